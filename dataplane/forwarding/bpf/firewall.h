/* In mode Auto, the first packet of a flow passes the host's netfilter hooks before it opens the flow.
 *
 *   open_flow ── priority TO_FIREWALL ──▶ prerouting, input ──▶ the node's own chain (src/engine/firewall.rs)
 *                                                                  │ drops the packet, and copies it with the priority FROM_FIREWALL
 *   forward ◀── mark MARK_REQUEUED, with ADMITTED ── transmit ◀── loopback
 *
 * A priority, unlike a mark, is not rewritten by firewalls, selects no routing table and means nothing to their rules. */
#pragma once
#include "proxied.h"
#include "syn_options.h"

/* The low bits of both priorities are a `packet_form`. */
enum { TO_FIREWALL = 0x67770100, FROM_FIREWALL = 0x67770200, PACKET_FORMS = 4 };

enum packet_form {
	UNCHANGED,
	/* The copy always has the flag DF, which this packet lacks. */
	FRAGMENTABLE,
	/* The SYN that a cookie has answered. It has the cookie in place of an acknowledgement number. */
	COOKIE_SYN,
	/* A first fragment as a whole datagram. The host would reassemble the fragments, and could not send the copy. */
	SURROGATE,
};

/* The mark of a packet that the program has queued on an ingress again. Its low byte is `scratch.requeued`. */
enum { MARK_REQUEUED = 0x67770300 };
enum requeued_flag { WAS_LOOPED = 1, ADMITTED = 2, IS_COOKIE_SYN = 4, IS_SURROGATE = 8 };
/* The other bits count how often a fragment has waited. A local client's surrogate is queued twice before it opens the flow. */
enum { ONE_WAIT = 16, MAX_WAITS = 4 };

enum { IPV4_FRAGMENT = ETH_HLEN + 6, IPV6_PAYLOAD_LENGTH = ETH_HLEN + 4, IPV6_FRAGMENT_HEADER = 8 };
enum { UDP_LENGTH = 4, TCP_ACK_NUMBER = 8 };

/* The copies that have come back, for IPv4 and IPv6. */
MAP(admitted_packets, MAP_PERCPU_ARRAY, u32, u64, 2, 0);

/* The SYNs that have not come back, as a direct-mapped cache: the index is the top 16 bits of a tuple's hash, and the value the lowest 32. */
MAP(withheld_syns, MAP_ARRAY, u32, u32, 1 << 16, 0);

INLINE int has_priority(const struct __sk_buff *skb, u32 priority)
{
	return (skb->priority & ~(PACKET_FORMS - 1)) == priority;
}

/* Notes whether the firewall has the SYN in `scratch.packet`. */
GLOBAL int set_withheld(u32 is_withheld)
{
	volatile u64 mask = is_withheld ? ~0ULL : 0;
	SCRATCH(PACKET, 0);
	s->index_key = index_key(&config, &s->packet.tuple);
	u32 *entry = element(&withheld_syns, s->index_key >> 48);
	if (entry)
		*entry = s->index_key & mask;
	return 0;
}

/* Whether the firewall has kept the SYN of the segment in `scratch.packet`. A rule such as SYNPROXY may have answered it, and then needs the
 * segments that follow. */
GLOBAL int was_withheld(void)
{
	SCRATCH(PACKET, 0);
	s->index_key = index_key(&config, &s->packet.tuple);
	const u32 *entry = element(&withheld_syns, s->index_key >> 48);
	if (!entry)
		return 0;
	return *entry == (u32)s->index_key;
}

/* Whether the first packet in `scratch.packet` must pass the firewall now. So must a SYN for the tuple of an open connection, because the
 * endpoint may take it for a new one. */
GLOBAL int needs_firewall(void)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (s->requeued & ADMITTED)
		return 0;
	const struct flow *f = element(&flows, s->old_slot);
	if (!f)
		return s->listener.flags & BEHIND_FIREWALL;
	u32 flags = f->flags;
	if (p->tuple.protocol == UDP && !(flags & CLOSED))
		return 0;
	if (p->tuple.protocol == TCP && flags & HALF_OPEN && p->sequence + 1 == f->mapping.initial && !has_ended(f, flags))
		return 0;
	return load_listener(s, &p->tuple) && s->listener.flags & BEHIND_FIREWALL;
}

/* Whether the packet in `scratch.packet`, which has no open flow, is a later fragment whose first may be in the firewall. */
GLOBAL int awaits_firewall(void)
{
	SCRATCH(PACKET, 0);
	return s->packet.kind == LATER_FRAGMENT && load_listener(s, &s->packet.tuple) && s->listener.flags & BEHIND_FIREWALL;
}

INLINE u32 mark_of_next_wait(const struct scratch *s)
{
	return MARK_REQUEUED | (s->requeued + ONE_WAIT);
}

/* Queues the fragment in `scratch.packet` again, behind the surrogate that may open its flow. Returns a tc action. */
GLOBAL int wait_for_flow(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	if (s->requeued / ONE_WAIT >= MAX_WAITS)
		return drop(NO_MAPPING);
	count(FRAGMENTS_HELD);
	skb->mark = mark_of_next_wait(s);
	return redirect(skb->ifindex, BPF_F_INGRESS);
}

/* Sets the flags and the fragment offset of an IPv4 header to zero. Returns 0 on success. */
GLOBAL int clear_fragment_field(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	u16 *shorts = s->buffer.shorts;
	shorts[1] = 0;
	return load_bytes(skb, IPV4_FRAGMENT, &shorts[0], 2) || store_bytes(skb, IPV4_FRAGMENT, &shorts[1], 2, 0) ||
	       l3_csum_replace(skb, IPV4_CHECKSUM, shorts[0], 0, 2);
}

/* Returns 0 on success. */
GLOBAL int remove_fragment_header(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	struct packet *p = &s->packet;
	if (p->l4 != ETH_HLEN + 40 + IPV6_FRAGMENT_HEADER || adjust_room(skb, -IPV6_FRAGMENT_HEADER, BPF_ADJ_ROOM_NET, 0))
		return 1;
	p->l4 -= IPV6_FRAGMENT_HEADER;
	p->length -= IPV6_FRAGMENT_HEADER;
	/* The next header follows the length. */
	s->buffer.shorts[0] = swap16(p->length - 40);
	s->buffer.bytes[2] = UDP;
	return store_bytes(skb, IPV6_PAYLOAD_LENGTH, s->buffer.bytes, 3, 0) != 0;
}

/* Lets a clone of the first fragment in `scratch.packet` wait, and turns the packet into its surrogate. Returns 0 on success. */
GLOBAL int make_surrogate(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	const struct packet *p = &s->packet;
	if (p->tuple.protocol != UDP)
		return 1;
	skb->mark = mark_of_next_wait(s);
	clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
	skb->mark = 0;
	if (p->is_ipv6 ? remove_fragment_header(skb) : clear_fragment_field(skb))
		return 1;
	/* The length, and no checksum. */
	s->buffer.shorts[0] = swap16(ETH_HLEN + p->length - p->l4);
	s->buffer.shorts[1] = 0;
	return store_bytes(skb, p->l4 + UDP_LENGTH, s->buffer.shorts, 4, 0) != 0;
}

/* Passes the first packet in `scratch.packet` to the host. Returns a tc action. */
GLOBAL int send_to_firewall(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct packet *p = &s->packet;
	if (p->kind == FIRST_FRAGMENT) {
		if (s->requeued >= ONE_WAIT)
			return wait_for_flow(skb);
		if (make_surrogate(skb))
			return drop(MALFORMED);
		skb->priority = TO_FIREWALL | SURROGATE;
	} else if (s->cookie_flags) {
		if (replace_tcp_word(skb, p->l4, TCP_ACK_NUMBER, s->cookie))
			return drop(MALFORMED);
		skb->priority = TO_FIREWALL | COOKIE_SYN;
	} else {
		skb->priority = TO_FIREWALL | (p->may_fragment ? FRAGMENTABLE : UNCHANGED);
		if (p->tuple.protocol == TCP)
			set_withheld(1);
	}
	sample_syn(skb);
	if (s->requeued & WAS_LOOPED)
		return redirect_to_host(skb);
	const struct floating *address = map_lookup(&addresses, &p->tuple.destination);
	if (!address)
		return TC_ACT_UNSPEC;
	return deliver(skb, address->flags);
}

/* Undoes what the kernel has changed in the copy in `scratch.packet`. Returns 0 on success. */
GLOBAL int repair_copy(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	/* A checksum from the NIC does not cover loopback's Ethernet header, but the next ingress subtracts it. Only its type is not zero. */
	csum_update(skb, skb->protocol);
	if (skb->priority == (FROM_FIREWALL | FRAGMENTABLE) && clear_fragment_field(skb))
		return 1;
	return set_ttl(skb, s, s->packet.ttl + 1) != 0;
}

INLINE void count_copy(const struct __sk_buff *skb)
{
	u64 *admitted = map_lookup(&admitted_packets, skb->protocol == swap16(ETH_P_IPV6) ? &key_1 : &key_0);
	if (admitted)
		*admitted += 1;
}

/* Moves the copy in `scratch.packet` from loopback to the ingress on which the packet has arrived. Returns a tc action. */
GLOBAL int requeue_copy(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	if (repair_copy(skb))
		return drop(MALFORMED);
	u32 form = skb->priority % PACKET_FORMS;
	skb->mark = MARK_REQUEUED | ADMITTED | (form == COOKIE_SYN ? IS_COOKIE_SYN : 0) | (form == SURROGATE ? IS_SURROGATE : 0);
	skb->priority = 0;
	if (skb->ingress_ifindex != LOOPBACK)
		return redirect(skb->ingress_ifindex, BPF_F_INGRESS);
	const struct floating *address = map_lookup(&addresses, &s->packet.tuple.destination);
	if (!address)
		return TC_ACT_SHOT;
	skb->mark |= WAS_LOOPED;
	return redirect(address->ifindex, BPF_F_INGRESS);
}

/* Any admitted packet ends its listener's sample, also that of another client. Otherwise the clients that the firewall is meant to drop
 * could take all samples. */
GLOBAL int end_sample(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	struct syn_sample *sample = sample_of(&s->packet.tuple);
	if ((u16)(sample->client >> 16) != s->packet.tuple.destination_port)
		return 0;
	sample->client = 0;
	return report(skb, EVENT_SYN_ANSWERED, 0);
}

/* For the admitted packet in `scratch.packet`. Restores the state in which a cookie's SYN has left the program. Returns 0 on success. */
GLOBAL int resume_admitted(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	struct packet *p = &s->packet;
	end_sample(skb);
	if (p->tuple.protocol == TCP)
		set_withheld(0);
	if (!(s->requeued & IS_COOKIE_SYN))
		return 0;
	s->cookie = p->ack;
	p->ack = 0;
	if (replace_tcp_word(skb, p->l4, TCP_ACK_NUMBER, 0) || read_options(skb))
		return 1;
	s->cookie_flags = BY_COOKIE | s->options.has_timestamps * WITH_TIMESTAMPS;
	return 0;
}

/* An admitted surrogate only opens the flow. Returns a tc action. */
GLOBAL int open_for_surrogate(void)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	s->wanted = s->packet.tuple;
	s->old_slot = find(PACKET);
	const struct flow *f = element(&flows, s->old_slot);
	if (f && !(f->flags & CLOSED))
		return drop(FRAGMENTS_HELD);
	return load_listener(s, &s->packet.tuple) ? CONTINUE_WITH(OPEN_FLOW) : drop(NO_MAPPING);
}
