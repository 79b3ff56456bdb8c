/* Sends each new mapping to the other nodes before its first packet is forwarded. records.h installs theirs.
 *
 * A tc program cannot allocate a packet, but it can clone one to an interface, whose egress program runs before the call returns.
 * So the first packet is cloned to loopback once for each peer, and `transmit` turns the clone into a UDP datagram. */
#pragma once
#include "admission.h"
#include "flows.h"
#include "siphash.h"

/* "GWM1" on the wire; the digit is the record's version. */
#define RECORD_MAGIC 0x314d5747
enum { MARK_RECORD = 0x67770001, MARK_INJECTED = 0x67770002, MARK_PROBE = 0x67770004 };
enum { MARK_COPY = 0x67770011, MARK_RETRANSMITTED = 0x67770012, MARK_PART = 0x67770013, MARK_HELD = 0x67770014 };
/* The client's tuple selects one of 256 source ports, so that a peer's NIC spreads the records over its receive queues, and keeps those of
 * one tuple in order. */
enum { FIRST_RECORD_PORT = 0xc000 };

GLOBAL int authenticate(u64 k0, u64 k1)
{
	SCRATCH(PACKET, 0);
	const u64 *words = (const u64 *)&s->record;
	struct siphash h = sip_start(k0, k1);
#pragma unroll
	for (u32 word = 0; word < __builtin_offsetof(struct record, mac) / 8; word++)
		sip_add(&h, words[word]);
	s->hash = sip_finish(&h, 0, __builtin_offsetof(struct record, mac));
	return 0;
}

/* Passes a clone of the packet to `transmit`, which tells by the mark what to make of it. */
INLINE void transmit_clone(struct __sk_buff *skb, u32 mark)
{
	u32 before = skb->mark;
	skb->mark = mark;
	clone_redirect(skb, LOOPBACK, 0);
	skb->mark = before;
}

/* Returns whether another peer follows. */
GLOBAL int send_record(struct __sk_buff *skb, u32 index)
{
	SCRATCH(PACKET, 0);
	const struct peer *peer = element(&peers, index);
	if (!peer)
		return 0;
	s->peer = *peer;
	transmit_clone(skb, MARK_RECORD);
	return index + 1 < config.peers;
}

GLOBAL int replicate(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	if (!c->peers)
		return 0;
	s->record.magic = RECORD_MAGIC;
	s->record.node = c->node;
	s->record.sequence = __sync_fetch_and_add(&state.sequence, 1) + 1;
	s->record.mapping = s->mapping;
	authenticate(c->record_key[0], c->record_key[1]);
	s->record.mac = s->hash;
#pragma unroll
	for (u32 index = 0; index < MAX_PEERS && send_record(skb, index); index++) {}
	return 0;
}

INLINE u16 fold(u64 sum)
{
	sum = (sum & 0xffffffff) + (sum >> 32);
	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	return sum + (sum >> 16);
}

/* Resizes the clone to a datagram with an IP header of this length. Returns 0 on success.
 *
 * The clone may have a pending checksum offload. A NIC would write that checksum into the record, and br_netfilter drops a frame in which
 * it points behind the datagram. No helper cancels it, but the kernel does so when the bytes up to the transport header are removed. */
INLINE long resize_clone(struct __sk_buff *skb, const struct scratch *s, u32 header, u64 flags)
{
	s32 removed = s->packet.l4 + 2;
	untag(skb);
	return change_tail(skb, ETH_HLEN + removed + sizeof(struct record), 0) || adjust_room(skb, -removed, BPF_ADJ_ROOM_MAC, 0) ||
	       adjust_room(skb, header + 8, BPF_ADJ_ROOM_MAC, flags);
}

/* Turns the clone into a datagram with `scratch.record` for `scratch.peer`. The UDP checksum is zero: the authenticator covers the record. */
INLINE int transmit_record(struct __sk_buff *skb, struct scratch *s, const struct config *c, const u32 to_ipv4)
{
	u32 *words = s->buffer.words, header = to_ipv4 ? 20 : 40, datagram = 8 + sizeof(struct record);
	u64 flags = to_ipv4 != s->packet.is_ipv6 ? 0 : to_ipv4 ? BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 : BPF_F_ADJ_ROOM_ENCAP_L3_IPV6;
	if (resize_clone(skb, s, header, flags))
		return TC_ACT_SHOT;
	if (to_ipv4) {
		words[0] = swap32(0x45000000 | (20 + datagram));
		words[1] = swap32(0x4000);
		words[2] = swap32(64 << 24 | UDP << 16);
		words[3] = s->peer.own.word[3];
		words[4] = s->peer.address.word[3];
		s->buffer.shorts[5] = ~fold((u64)words[0] + words[1] + words[2] + words[3] + words[4]);
	} else {
		words[0] = swap32(0x60000000);
		words[1] = swap32(datagram << 16 | UDP << 8 | 64);
		__builtin_memcpy(&words[2], &s->peer.own, 16);
		__builtin_memcpy(&words[6], &s->peer.address, 16);
	}
	store_bytes(skb, ETH_HLEN, words, header, 0);
	s->buffer.shorts[0] = swap16(FIRST_RECORD_PORT + (index_key(c, &s->record.mapping.client) >> 56));
	s->buffer.shorts[1] = c->port;
	words[1] = swap32(datagram << 16);
	if (store_bytes(skb, ETH_HLEN + header, words, 8, 0) || store_bytes(skb, ETH_HLEN + header + 8, &s->record, sizeof(s->record), 0))
		return TC_ACT_SHOT;
	count(RECORDS_SENT);
	return redirect_neigh(s->peer.hop.ifindex, &s->peer.hop.next, sizeof(s->peer.hop.next), 0);
}
