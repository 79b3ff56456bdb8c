/* Keeps proxied TCP connections working after their address has moved, or ECMP has rehashed. */
#pragma once
#include "rewrite.h"

INLINE int deliver(struct __sk_buff *skb, u32 address_flags)
{
	if (address_flags & LOCAL && !skb->mark)
		skb->mark = MARK_LOCAL;
	return TC_ACT_UNSPEC;
}

/* The state of the local socket that would receive `scratch.packet`, or 0 if there is none. A UDP socket is established if it is
 * connected, and listening otherwise. */
GLOBAL int socket_state(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct tuple *tuple = &s->packet.tuple;
	u64 size = 36;
	if (s->packet.is_ipv6) {
		__builtin_memcpy(s->buffer.words, tuple, 36);
	} else {
		s->buffer.words[0] = tuple->source.word[3];
		s->buffer.words[1] = tuple->destination.word[3];
		s->buffer.words[2] = *(const u32 *)&tuple->source_port;
		size = 12;
	}
	if (tuple->protocol == UDP) {
		struct bpf_sock *bound = sk_lookup_udp(skb, s->buffer.words, size, BPF_F_CURRENT_NETNS, 0);
		if (!bound)
			return 0;
		int is_connected = bound->state == BPF_TCP_ESTABLISHED;
		sk_release(bound);
		return is_connected ? BPF_TCP_ESTABLISHED : BPF_TCP_LISTEN;
	}
	struct bpf_sock *socket = skc_lookup_tcp(skb, s->buffer.words, size, BPF_F_CURRENT_NETNS, 0);
	if (!socket)
		return 0;
	int state = socket->state;
	sk_release(socket);
	return state;
}

INLINE int has_connection(struct __sk_buff *skb)
{
	int state = socket_state(skb);
	return state && state != BPF_TCP_LISTEN;
}

/* Passes the packet to the next node that may have its connection. The nodes form a ring, and the TTL is the hop limit: the packet
 * comes back to the first node with a TTL of 1, because it may be the ACK that answers a SYN cookie. */
INLINE int pass_on(struct __sk_buff *skb, struct scratch *s, struct floating *address)
{
	u32 ttl = s->packet.ttl - 1;
	if (set_ttl(skb, s, ttl < address->candidates + 1 ? ttl : address->candidates + 1))
		return drop(MALFORMED);
	untag(skb);
	count(SECOND_CHANCES);
	return redirect_neigh(address->second_chance.ifindex, &address->second_chance.next, sizeof(address->second_chance.next), 0);
}
