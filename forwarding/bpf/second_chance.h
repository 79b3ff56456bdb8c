/* Keeps proxied TCP connections working after their address has moved, or ECMP has rehashed. */
#pragma once
#include "rewrite.h"

/* A routing rule delivers packets with this mark locally, also on a node that no longer has the address (src/host.rs). */
enum { MARK_LOCAL = 0x67770003 };

INLINE int deliver(struct __sk_buff *skb, u32 address_flags)
{
	if (address_flags & LOCAL && !skb->mark)
		skb->mark = MARK_LOCAL;
	return TC_ACT_UNSPEC;
}

/* Whether this node has a socket for the packet's connection. */
GLOBAL int has_socket(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct tuple *tuple = &s->packet.tuple;
	struct bpf_sock *socket;
	if (s->packet.is_ipv6) {
		socket = skc_lookup_tcp(skb, &s->packet.tuple, 36, BPF_F_CURRENT_NETNS, 0);
	} else {
		s->buffer.words[0] = tuple->source.word[3];
		s->buffer.words[1] = tuple->destination.word[3];
		s->buffer.words[2] = *(const u32 *)&tuple->source_port;
		socket = skc_lookup_tcp(skb, s->buffer.words, 12, BPF_F_CURRENT_NETNS, 0);
	}
	if (!socket)
		return 0;
	int is_connected = socket->state != BPF_TCP_LISTEN;
	sk_release(socket);
	return is_connected;
}

/* Passes the packet to the next node that may have its connection. The nodes form a ring, and the TTL is the hop limit: the packet
 * comes back to the first node with a TTL of 1, because it may be the ACK that answers a SYN cookie. */
INLINE int pass_on(struct __sk_buff *skb, struct scratch *s, struct floating *address)
{
	u32 ttl = s->packet.ttl - 1;
	if (set_ttl(skb, s, ttl < address->candidates + 1 ? ttl : address->candidates + 1))
		return drop(MALFORMED);
	count(SECOND_CHANCES);
	return redirect_neigh(address->second_chance.ifindex, &address->second_chance.next, sizeof(address->second_chance.next), 0);
}
