/* QUIC flows that the proxy has handed over (src/engine/quic.rs).
 *
 * The proxy keeps its socket, and gets the datagrams that it must read: those with a long header, and the client's with a connection ID
 * that it has not listed. The list is not replicated, so after a failover the client's first datagram resumes the session in the proxy. */
#pragma once
#include "local.h"
#include "transparent.h"

enum { LONG_HEADER = 0x80, QUIC_IDS = 4, QUIC_ID_WORDS = 6, RECENT_CLIENTS = 1 << 16 };

struct quic_ids {
	u32 mask[QUIC_ID_WORDS];
	u32 ids[QUIC_IDS][QUIC_ID_WORDS];
};

/* By flow ID. The loader sets the sizes of both maps. */
MAP(connection_ids, MAP_HASH, u64, struct quic_ids, 1, BPF_F_NO_PREALLOC);
/* A direct-mapped cache. The index is the top 16 bits of a tuple's hash, and the value has the next 32 bits and the ingress interface. */
MAP(recent_clients, MAP_ARRAY, u32, u64, 1, 0);

/* Notes the interface of the datagram in `scratch.packet`, which goes to the proxy. A flow is handed over only if its client's datagrams
 * pass the program, since replies could not reach a client on the node itself or behind a tunnel. */
GLOBAL int note_client(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	s->index_key = index_key(c, &s->packet.tuple);
	u64 *entry = element(&recent_clients, s->index_key >> 48);
	if (!entry)
		return 0;
	u64 value = s->index_key >> 16 << 32 | skb->ifindex;
	if (*entry == value)
		return 0;
	*entry = value;
	struct last_segment *watched = map_lookup(&watched_sockets, &s->packet.tuple);
	if (watched)
		watched->ifindex = skb->ifindex;
	return 0;
}

/* Whether the client's datagram in `scratch.packet` has a short header with one of its flow's IDs. Writes `scratch.buffer`. */
GLOBAL int has_known_id(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (p->kind != PLAIN || p->payload < 4 * QUIC_ID_WORDS || load_bytes(skb, p->l4 + 8, s->buffer.words, 4 * QUIC_ID_WORDS))
		return 0;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	const struct quic_ids *known = map_lookup(&connection_ids, &f->mapping.id);
	if (!known)
		return 0;
#pragma unroll
	for (int word = 0; word < QUIC_ID_WORDS; word++)
		s->buffer.words[word] &= known->mask[word];
#pragma unroll
	for (int id = 0; id < QUIC_IDS; id++) {
		u32 difference = 0;
#pragma unroll
		for (int word = 0; word < QUIC_ID_WORDS; word++)
			difference |= s->buffer.words[word] ^ known->ids[id][word];
		if (!difference)
			return 1;
	}
	return 0;
}

/* Whether the proxy takes the endpoint's packet in `scratch.packet`; if so, marks it for delivery. It learns connection IDs from long
 * headers, and leaves an endpoint after ICMP errors. It lists no IDs for a flow whose replies it filters. Writes `scratch.buffer` and
 * `scratch.wanted`. */
GLOBAL int take_quic_reply(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	if (p->kind == ICMP_ERROR) {
		if (!p->is_unreachable)
			return 0;
	} else if (p->kind != PLAIN || load_bytes(skb, p->l4 + 8, s->buffer.bytes, 1)) {
		return 0;
	} else if (!(s->buffer.bytes[0] & LONG_HEADER) && map_lookup(&connection_ids, &f->mapping.id)) {
		return 0;
	}
	/* The host would drop a packet from its own address as a martian. */
	s->wanted.source = p->tuple.source;
	if (is_local_endpoint() || !has_connection(skb))
		return 0;
	const struct floating *address = map_lookup(&addresses, &p->tuple.destination);
	if (!address) {
		skb->mark = MARK_TRANSPARENT;
		return 1;
	}
	if (!(address->flags & (HELD | LOCAL)))
		return 0;
	deliver(skb, address->flags);
	return 1;
}

/* Whether a packet of a QUIC flow goes to the proxy instead of being forwarded. */
GLOBAL int is_for_proxy(struct __sk_buff *skb, u32 slot, u32 direction)
{
	SCRATCH(PACKET, 0);
	if (direction == FROM_ENDPOINT)
		return take_quic_reply(skb, slot);
	if (s->packet.kind == ICMP_ERROR || has_known_id(skb, slot))
		return 0;
	note_client(skb);
	return 1;
}

/* Handles a datagram without a flow for a listener address on which the proxy hands flows over. If no socket has its port, it may be a
 * reply to another node's proxy. Returns a tc action. */
GLOBAL int follow_proxied_datagram(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_UNSPEC);
	if (s->packet.kind != ICMP_ERROR)
		note_client(skb);
	struct floating *address = map_lookup(&addresses, &s->packet.tuple.destination);
	if (!address)
		return TC_ACT_UNSPEC;
	if (!address->nat_ports.count || !address->candidates || s->packet.ttl <= 1 || socket_state(skb))
		return TC_ACT_UNSPEC;
	return pass_on(skb, s, address);
}
