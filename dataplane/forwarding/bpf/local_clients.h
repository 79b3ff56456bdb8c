/* Clients on the node itself. While the node holds a floating address, the host routes their packets to loopback, and treats those of
 * their servers as martians. The proxy needs no help with that. But a connection may be a flow, or another node's since the address moved. */
#pragma once
#include "local.h"

/* Whether the packet on loopback in `scratch.packet`, which has no flow, is not for a socket of the host. */
GLOBAL int is_for_ingress(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (p->kind == ICMP_ERROR)
		return 0;
	if (load_listener(s, &p->tuple) && s->listener.flags & KERNEL_ONLY)
		return !has_connection(skb);
	const struct floating *address = map_lookup(&addresses, &p->tuple.destination);
	if (!address || !address->candidates)
		return 0;
	return p->tcp_flags && !(p->tcp_flags & TCP_SYN) && !has_connection(skb);
}

/* Moves `scratch.packet` to the ingress on which other clients' packets for its address arrive. */
GLOBAL int redirect_request(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_UNSPEC);
	const struct floating *address = map_lookup(&addresses, &s->packet.tuple.destination);
	if (!address || !address->ifindex)
		return TC_ACT_UNSPEC;
	skb->mark = MARK_LOOPED;
	return redirect(address->ifindex, BPF_F_INGRESS);
}

/* Handles a packet that the host sends to itself. Returns a tc action. */
GLOBAL int take_looped(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_UNSPEC);
	const struct packet *p = &s->packet;
	if (!is_for_floating_address(skb) || parse_looped(skb) != GOOD)
		return TC_ACT_UNSPEC;
	if ((p->kind == FIRST_FRAGMENT || p->kind == LATER_FRAGMENT) && !follow_fragments())
		return TC_ACT_UNSPEC;
	s->wanted = p->tuple;
	volatile s64 slot = find(PACKET);
	if (slot != NONE)
		return s->slot & 1 ? redirect_reply(skb, slot) : redirect_request(skb);
	int action = take_stray_reply(skb);
	return action == TC_ACT_UNSPEC && is_for_ingress(skb) ? redirect_request(skb) : action;
}

/* Whether `scratch.packet`, which has no flow, comes from one of the host's containers or virtual machines. Only this host can reach those,
 * so it must route and masquerade the packet, or pass it to its proxy. */
GLOBAL int is_from_guest(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	u64 ifindex = skb->ifindex;
	if (!map_lookup(&guest_interfaces, &ifindex))
		return 0;
	const struct floating *address = map_lookup(&addresses, &s->packet.tuple.destination);
	if (!address || !(address->flags & HELD))
		return 1;
	return !(load_listener(s, &s->packet.tuple) && s->listener.flags & KERNEL_ONLY);
}

/* Whether `scratch.packet` is from or for a local client, and has a source address of the host. It may be a reply that has come by another
 * node or by DirectReturn, or a second chance. */
GLOBAL int is_local_martian(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (p->is_ipv6)
		return 0;
	const struct floating *source = map_lookup(&addresses, &p->tuple.source);
	if (source && source->flags & HELD)
		return has_connection(skb);
	if (!p->tcp_flags || p->tcp_flags & TCP_SYN || !map_lookup(&own_addresses, &p->tuple.source))
		return 0;
	const struct floating *destination = map_lookup(&addresses, &p->tuple.destination);
	if (!destination)
		return 0;
	return destination->flags & (HELD | LOCAL);
}
