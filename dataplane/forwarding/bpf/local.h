/* NAT to an endpoint on the node itself. `redirect_to_host` in rewrite.h delivers the client's packets through loopback.
 *
 * While the node holds the flow's source address, the host routes the endpoint's replies to loopback too. `transmit` moves them to the
 * ingress of an Ethernet interface, where they are forwarded like those of any endpoint. That also releases the route that is attached
 * to them, which `redirect_neigh` would leak. */
#pragma once
#include "parse.h"
#include "probes.h"

/* A packet that `transmit` has moved from loopback to the ingress. */
enum { MARK_LOOPED = 0x67770031 };
enum { IPV4_DESTINATION = ETH_HLEN + 16, IPV6_DESTINATION = ETH_HLEN + 24, WILDCARD_TRIES = 8 };

/* The node's own addresses that are endpoints, for IPv4 and IPv6. */
MAP(local_endpoints, MAP_ARRAY, u32, struct sources, 2, 0);

INLINE u64 count_local_endpoints(const struct __sk_buff *skb)
{
	const struct sources *own = map_lookup(&local_endpoints, skb->protocol == swap16(ETH_P_IPV6) ? &key_1 : &key_0);
	return own ? own->count : 0;
}

/* Whether the source of `scratch.wanted` is an endpoint on this node. */
GLOBAL int is_local_endpoint(void)
{
	SCRATCH(PACKET, 0);
	const struct hop *hop = map_lookup(&hops, &s->wanted.source);
	if (!hop)
		return 0;
	return hop->ifindex == LOOPBACK;
}

/* The slot of the NAT flow whose replies have the tuple `scratch.wanted`, or NONE. */
INLINE int find_by_reply(struct scratch *s)
{
	int slot = find(PACKET);
	return slot != NONE && (s->slot & 1) == FROM_ENDPOINT ? slot : NONE;
}

/* Whether a peer has translated `scratch.packet` for an endpoint on this node, and given it a source address that this node holds too.
 * The host would drop it as a martian. Only the packets of a known flow are exempt from that check. */
GLOBAL int is_from_peer(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	const struct floating *source = map_lookup(&addresses, &p->tuple.source);
	if (!source)
		return 0;
	volatile u64 is_held = source->flags & HELD;
	s->wanted.source = p->tuple.destination;
	if (!is_local_endpoint() || ((p->kind == FIRST_FRAGMENT || p->kind == LATER_FRAGMENT) && !follow_fragments()))
		return 0;
	s->wanted = p->tuple;
	reverse(&s->wanted, &p->tuple);
	if (find_by_reply(s) == NONE)
		return 0;
	/* The address may move here later. */
	if (p->tcp_flags == TCP_SYN)
		clamp_mss(skb, config.min_mtu);
	return is_held;
}

/* Takes a packet that has no flow under its own tuple. Returns a tc action. */
INLINE int accept_from_peer(struct __sk_buff *skb)
{
	if (!count_local_endpoints(skb) || !is_from_peer(skb))
		return TC_ACT_UNSPEC;
	untag(skb);
	return redirect_to_host(skb);
}

/* Looks for the flow of `scratch.wanted` with one of the local endpoints as its source. */
GLOBAL int try_local_endpoint(u32 index)
{
	SCRATCH(PACKET, NONE);
	const struct sources *own = element(&local_endpoints, s->packet.is_ipv6);
	if (!own || index >= own->count)
		return NONE;
	u64 bounded = index;
	opaque(bounded);
	s->wanted.source = own->addresses[bounded % MAX_SOURCES];
	return find_by_reply(s);
}

/* A UDP server on the wildcard address leaves the choice of the source to the host, which answers a local address from that same
 * address. Returns the slot of such a reply, with its proper tuple in `scratch.wanted`, or NONE. */
GLOBAL int find_wildcard_reply(void)
{
	SCRATCH(PACKET, NONE);
	const struct packet *p = &s->packet;
	if (p->tuple.protocol != UDP || p->kind == ICMP_ERROR || !same_address(&p->tuple.source, &p->tuple.destination))
		return NONE;
	/* It is the proxy's reply to a client on the node. */
	s->key = (struct key){ .address = p->tuple.source, .port = p->tuple.source_port, .kind = UDP };
	const struct listener *listener = map_lookup(&listeners, &s->key);
	if (listener && !(listener->flags & KERNEL_ONLY))
		return NONE;
#pragma unroll
	for (u32 index = 0; index < WILDCARD_TRIES; index++) {
		int slot = try_local_endpoint(index);
		if (slot != NONE)
			return slot;
	}
	return NONE;
}

/* Gives the packet the tuple `scratch.wanted`. Returns 0 on success. */
GLOBAL int correct_source(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	s->translated = s->wanted;
	return translate(skb, s) != 0;
}

/* Whether a packet on loopback goes to a floating address. */
GLOBAL int is_for_floating_address(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	set_ipv4(&s->looped, 0);
	if (skb->protocol == swap16(ETH_P_IP)) {
		if (load_bytes(skb, IPV4_DESTINATION, &s->looped.word[3], 4))
			return 0;
	} else if (skb->protocol != swap16(ETH_P_IPV6) || load_bytes(skb, IPV6_DESTINATION, &s->looped, 16)) {
		return 0;
	}
	if (!config.address_filter[swap32(s->looped.word[3]) & 255])
		return 0;
	const struct floating *address = map_lookup(&addresses, &s->looped);
	if (!address)
		return 0;
	return address->flags | address->candidates;
}

GLOBAL int parse_looped(struct __sk_buff *skb)
{
	SCRATCH(PACKET, OTHER);
	return parse(skb, s);
}

/* Moves a reply to the ingress of the interface of its flow's client. */
GLOBAL int redirect_reply(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return TC_ACT_SHOT;
	volatile u64 ifindex = f->ifindex;
	if (!ifindex) {
		const struct floating *address = map_lookup(&addresses, &f->mapping.client.destination);
		if (address)
			ifindex = address->ifindex;
	}
	/* No route leads through an interface with that index, so the main routing table decides. */
	if (!ifindex) {
		s->translated.destination = f->mapping.client.source;
		ifindex = (u32)reply_interface(NONE);
	}
	if (!ifindex)
		return drop(NO_ROUTE);
	skb->mark = MARK_LOOPED;
	return redirect(ifindex, BPF_F_INGRESS);
}

/* Returns a tc action, or TC_ACT_UNSPEC if `scratch.packet` is no reply of a local endpoint after all. It has no flow under its own tuple. */
GLOBAL int take_stray_reply(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_UNSPEC);
	const struct packet *p = &s->packet;
	if (!count_local_endpoints(skb))
		return TC_ACT_UNSPEC;
	if (p->tcp_flags > TCP_ACK && p->tcp_flags & (TCP_SYN | TCP_RST) && is_local_endpoint() && is_probe_answer(skb) && !has_connection(skb))
		report(skb, EVENT_PROBE, 0);
	volatile s64 slot = find_wildcard_reply();
	if (slot == NONE)
		return TC_ACT_UNSPEC;
	return correct_source(skb) ? drop(MALFORMED) : redirect_reply(skb, slot);
}
