/* With BGP, an endpoint's first reply may reach another node before the flow's replication record has. That node passes it to the one
 * that has allocated its port, which has the flow. */
#pragma once
#include "second_chance.h"

/* The TTL limits a reply to two such hops, and stays high enough for the way to the client. A reply is passed on only if its TTL is one
 * that an endpoint sends, or PASSED_TTL. So neither a router nor the ring of second chances, which lowers it, can make that a loop. */
enum { HIGHEST_USUAL_TTL = 128, PASSED_TTL = 254 };

/* The rank of the node whose share has a port, given this node's share. It is beyond the last rank if the port is in none. */
INLINE u32 rank_of_port(const struct port_span *own, u32 port)
{
	u32 count = own->count;
	if (!count)
		return MAX_PEERS + 1;
	return (port - (own->first - config.rank * count)) / count;
}

/* Whether `scratch.packet`, which has no flow, may be the first reply to another node's flow. Sets `scratch.hop` to that node. */
GLOBAL int find_allocator(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (p->tuple.protocol == TCP && (!(p->tcp_flags & TCP_ACK) || !(p->tcp_flags & (TCP_SYN | TCP_RST))))
		return 0;
	if (p->ttl <= MAX_PEERS + 1 || (p->ttl > HIGHEST_USUAL_TTL && p->ttl < PASSED_TTL))
		return 0;
	const struct floating *address = map_lookup(&addresses, &p->tuple.destination);
	if (!address)
		return 0;
	u32 port = swap16(p->tuple.destination_port), rank;
	if (!(address->flags & SOURCE))
		rank = rank_of_port(&address->nat_ports, port);
	else if (address->flags & HOME)
		rank = rank_of_port(&config.borrowed_ports, port);
	else
		rank = address->home_rank;
	if (rank > MAX_PEERS)
		return 0;
	s->array_key = 2 * rank + p->is_ipv6;
	const struct hop *hop = map_lookup(&ranked_peers, &s->array_key);
	if (!hop)
		return 0;
	s->hop = *hop;
	return !socket_state(skb);
}

/* Returns a tc action. */
GLOBAL int pass_to_allocator(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	if (set_ttl(skb, s, s->packet.ttl == PASSED_TTL ? PASSED_TTL - 1 : PASSED_TTL))
		return drop(MALFORMED);
	untag(skb);
	count(SECOND_CHANCES);
	return redirect_neigh(s->hop.ifindex, &s->hop.next, sizeof(s->hop.next), 0);
}
