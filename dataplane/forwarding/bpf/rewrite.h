/* Address translation, and the way out of the node. */
#pragma once
#include "leases.h"
#include "path_mtu.h"
#include "translation.h"

enum { IPV4_ID = ETH_HLEN + 4, IPV4_TTL = ETH_HLEN + 8, IPV4_CHECKSUM = ETH_HLEN + 10, IPV4_SOURCE = ETH_HLEN + 12, IPV6_HOP_LIMIT = ETH_HLEN + 7 };

/* A routing rule delivers packets with this mark locally: on a node that no longer has the address, and to an endpoint on the node itself
 * (src/host/delivery.rs). */
enum { MARK_LOCAL = 0x67770003 };

/* What a checksum gains when one address replaces another. The constant words of IPv4-mapped addresses cancel out. */
INLINE u64 address_difference(const union address *from, const union address *to)
{
	u64 sum = 0;
#pragma unroll
	for (int word = 0; word < 4; word++)
		sum += (u64)(u32)~from->word[word] + to->word[word];
	/* Otherwise the compiler keeps the words on the stack until the sum is used. */
	opaque(sum);
	return sum;
}

INLINE long set_ttl(struct __sk_buff *skb, struct scratch *s, u8 ttl)
{
	s->buffer.bytes[0] = ttl;
	if (s->packet.is_ipv6)
		return store_bytes(skb, IPV6_HOP_LIMIT, s->buffer.bytes, 1, 0);
	return store_bytes(skb, IPV4_TTL, s->buffer.bytes, 1, 0) || l3_csum_replace(skb, IPV4_CHECKSUM, s->packet.ttl, ttl, 2);
}

/* Writes two addresses into the IP header at `offset`. */
INLINE long store_addresses(struct __sk_buff *skb, struct scratch *s, u32 offset, const union address *source, const union address *destination)
{
	if (s->packet.is_ipv6)
		return store_bytes(skb, offset + 8, source, 16, 0) || store_bytes(skb, offset + 24, destination, 16, 0);
	s->buffer.words[0] = source->word[3];
	s->buffer.words[1] = destination->word[3];
	return store_bytes(skb, offset + 12, s->buffer.words, 8, 0);
}

/* Translates the packet that an ICMP error quotes, which travelled in the opposite direction. */
GLOBAL int translate_quote(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	const struct packet *p = &s->packet;
	const struct tuple *from = &p->tuple, *to = &s->translated;
	u64 addresses = address_difference(&from->source, &to->source) + address_difference(&from->destination, &to->destination);
	u64 difference = (u64)(u16)~from->source_port + (u16)~from->destination_port + to->source_port + to->destination_port;
	if (store_addresses(skb, s, p->l4 + 8, &to->destination, &to->source))
		return 1;
	/* In IPv4 the quoted header's own checksum makes up for its addresses. */
	if (p->is_ipv6)
		difference += addresses;
	else if (l3_csum_replace(skb, p->l4 + 8 + 10, 0, fold(addresses), 0))
		return 1;
	s->buffer.shorts[0] = to->destination_port;
	s->buffer.shorts[1] = to->source_port;
	return store_bytes(skb, p->quoted_l4, s->buffer.shorts, 4, 0) || l4_csum_replace(skb, p->l4 + 2, 0, fold(difference), 0);
}

/* Writes the IPv4 header from the TTL on. `addresses` is what the new addresses add to its checksum. */
INLINE long rewrite_ipv4(struct __sk_buff *skb, struct scratch *s, u32 addresses, int with_ports)
{
	const struct packet *p = &s->packet;
	const struct tuple *to = &s->translated;
	s->buffer.bytes[0] = p->ttl - 1;
	s->buffer.bytes[1] = p->kind == ICMP_ERROR ? ICMP : p->tuple.protocol;
	s->buffer.shorts[1] = ~fold((u64)(u16)~p->ipv4_checksum + (u16)~swap16(0x0100) + addresses);
	s->buffer.words[1] = to->source.word[3];
	s->buffer.words[2] = to->destination.word[3];
	s->buffer.words[3] = *(const u32 *)&to->source_port;
	if (with_ports)
		return store_bytes(skb, IPV4_TTL, s->buffer.words, 16, 0);
	return store_bytes(skb, IPV4_TTL, s->buffer.words, 12, 0);
}

/* Updates the TCP or UDP checksum of `scratch.packet`. With an offload, only the addresses' difference applies. */
INLINE long update_checksum(struct __sk_buff *skb, const struct scratch *s, u8 protocol, u32 l4, u32 addresses, const u32 *ports)
{
	u32 checksum = l4 + (protocol == TCP ? 16 : 6), flags = protocol == UDP ? BPF_F_MARK_MANGLED_0 : 0;
	return l4_csum_replace(skb, checksum, 0, addresses, flags | BPF_F_PSEUDO_HDR) ||
	       l4_csum_replace(skb, checksum, *(const u32 *)&s->packet.tuple.source_port, *ports, flags | 4);
}

/* Gives the packet the tuple `scratch.translated`. Returns 0 on success. */
INLINE long translate(struct __sk_buff *skb, struct scratch *s)
{
	const struct packet *p = &s->packet;
	const struct tuple *from = &p->tuple, *to = &s->translated;
	u64 sum = address_difference(&from->destination, &to->destination);
	if (p->kind == ICMP_ERROR) {
		sum += address_difference(&p->icmp_source, &to->source);
		opaque(sum);
	} else {
		sum += address_difference(&from->source, &to->source);
	}
	u32 addresses = fold(sum);
	/* Without IPv4 options the ports follow the addresses, and one helper call writes both. */
	int with_ports = p->l4 == ETH_HLEN + 20 && p->kind <= FIRST_FRAGMENT;
	if (p->is_ipv6 ? set_ttl(skb, s, p->ttl - 1) || store_addresses(skb, s, ETH_HLEN, &to->source, &to->destination)
		       : rewrite_ipv4(skb, s, addresses, with_ports))
		return 1;
	if (p->kind == LATER_FRAGMENT)
		return 0;
	if (p->kind == ICMP_ERROR)
		return translate_quote(skb) || (p->is_ipv6 && l4_csum_replace(skb, p->l4 + 2, 0, addresses, BPF_F_PSEUDO_HDR));
	return update_checksum(skb, s, from->protocol, p->l4, addresses, (const u32 *)&to->source_port) ||
	       (!with_ports && store_bytes(skb, p->l4, &to->source_port, 4, 0));
}

/* Translation gives the datagrams of different senders the same addresses, so equal identifications would let the receiver reassemble one
 * from the fragments of two (RFC 6864, section 5.3.1). `offset` is random for each flow, and the same on every node. Returns 0 on success. */
GLOBAL int translate_fragment_id(struct __sk_buff *skb, u32 offset)
{
	SCRATCH(PACKET, 1);
	const struct packet *p = &s->packet;
	if (p->is_ipv6) {
		s->buffer.words[0] = swap32(swap32(p->fragment_id) + offset);
		return store_bytes(skb, p->fragment_id_offset, s->buffer.words, 4, 0) != 0;
	}
	s->buffer.shorts[0] = swap16(swap16(p->fragment_id) + offset);
	return store_bytes(skb, IPV4_ID, s->buffer.shorts, 2, 0) || l3_csum_replace(skb, IPV4_CHECKSUM, p->fragment_id, s->buffer.shorts[0], 2);
}

/* Whether the packet, or each segment of a GSO packet, exceeds the MTU of an interface. User space answers with ICMP. */
GLOBAL int is_too_big(struct __sk_buff *skb, u32 ifindex, u32 length)
{
	SCRATCH(PACKET, 0);
	const u32 *mtu = map_lookup(&mtus, &ifindex);
	if (!mtu || length <= *mtu)
		return 0;
	if (!s->packet.may_fragment && s->packet.kind <= FIRST_FRAGMENT)
		report(skb, EVENT_TOO_BIG, *mtu);
	return 1;
}

/* The length of the IP packet, or of each segment of a GSO packet. */
INLINE u32 wire_length(const struct __sk_buff *skb, const struct packet *p)
{
	return skb->gso_size ? p->length - p->payload + skb->gso_size : p->length;
}

INLINE int fits(struct __sk_buff *skb, const struct scratch *s, const struct config *c, u32 ifindex)
{
	u32 length = wire_length(skb, &s->packet);
	return length <= c->min_mtu || !is_too_big(skb, ifindex, length);
}

INLINE void reverse(struct tuple *reversed, const struct tuple *tuple)
{
	reversed->source = tuple->destination;
	reversed->destination = tuple->source;
	reversed->source_port = tuple->destination_port;
	reversed->destination_port = tuple->source_port;
}

/* The interface for a reply to `scratch.translated`: the one on which the client's packets arrive if a route leads back through it, and
 * otherwise that of the main routing table. Returns 0 without a route. */
GLOBAL int reply_interface(u32 ifindex)
{
	SCRATCH(PACKET, 0);
	s->route.prefix = 8 * sizeof(struct route);
	s->route.ifindex = ifindex;
	s->route.is_ipv6 = s->packet.is_ipv6;
	__builtin_memcpy(s->route.destination, &s->translated.destination, sizeof(s->route.destination));
	if (map_lookup(&routes, &s->route))
		return ifindex;
	s->route.ifindex = 0;
	const u32 *found = map_lookup(&routes, &s->route);
	return found ? *found : 0;
}

/* Delivers the packet to this host. Without a next hop the helper attaches a route, so the host does not check the packet's source, which
 * may be one of its own addresses. The mark selects a route of the type `local`, without which a closed port sends no reset. */
INLINE int redirect_to_host(struct __sk_buff *skb)
{
	skb->mark = MARK_LOCAL;
	/* Loopback keeps the type, which is another for the packets that the node has passed to its own ingress. */
	change_type(skb, PACKET_HOST);
	return redirect_neigh(LOOPBACK, nullptr, 0, 0);
}

/* Whether the reply in `scratch.packet` exceeds the MTU toward its client, and can be split for `scratch.mtu`. QUIC must not be fragmented
 * (RFC 9000, section 14), and finds the MTU by the loss of its probes. */
GLOBAL int needs_split(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	const struct flow *f = element(&flows, slot);
	if (!f || p->kind == ICMP_ERROR || is_quic(&f->mapping) || p->l4 != ETH_HLEN + (p->is_ipv6 ? p->kind == PLAIN ? 40 : 48 : 20))
		return 0;
	const u32 *of_interface = map_lookup(&mtus, &s->hop.ifindex);
	if (!of_interface)
		return 0;
	u32 mtu = mtu_toward_client(slot, *of_interface);
	s->mtu = mtu < MAX_SPLIT_MTU ? mtu : MAX_SPLIT_MTU;
	return wire_length(skb, p) > mtu;
}

/* Sets `scratch.hop` for a flow's reply, whose new tuple is `scratch.translated`. Its interface is 0 without a route. */
GLOBAL int route_reply(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	if (f->flags & SLOW_REPLIES && is_local_client(&f->mapping.client.source)) {
		s->hop.ifindex = LOOPBACK;
		return 0;
	}
	/* A node that has taken over a flow may see replies before any packet of the client. */
	s->hop.ifindex = f->ifindex;
	if (!s->hop.ifindex) {
		const struct floating *address = map_lookup(&addresses, &f->mapping.client.destination);
		s->hop.ifindex = skb->ifindex;
		if (address && address->ifindex)
			s->hop.ifindex = address->ifindex;
	}
	if (c->flags & HAS_ROUTES && s->hop.ifindex != c->default_ifindex[s->packet.is_ipv6 & 1])
		s->hop.ifindex = reply_interface(s->hop.ifindex);
	return 0;
}

/* The lower MTU of the interfaces by which the packet has arrived and leaves. */
GLOBAL int mtu_of_links(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const u32 *mtu = element(&mtus, skb->ifindex);
	if (!mtu)
		return config.min_mtu;
	volatile u64 of_ingress = *mtu;
	mtu = map_lookup(&mtus, &s->hop.ifindex);
	if (!mtu)
		return config.min_mtu;
	u64 of_egress = *mtu;
	opaque(of_egress);
	return of_egress < of_ingress ? of_egress : of_ingress;
}

/* Drops a reply that has no route. It must not count as a sign that the flow works. */
GLOBAL int drop_unrouted_reply(u32 slot)
{
	struct flow *f = element(&flows, slot);
	if (f && f->packets[FROM_ENDPOINT]) {
		__sync_fetch_and_add(&f->packets[FROM_ENDPOINT], -1);
		clear_flags(f, ACTIVE << FROM_ENDPOINT);
	}
	return drop(NO_ROUTE);
}

/* Sends the packet of a flow on its way. */
GLOBAL int send(struct __sk_buff *skb, u32 slot, u32 from)
{
	volatile u64 direction = from;
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct config *c = &config;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return TC_ACT_SHOT;
	s->slot = slot;
	if (direction == FROM_CLIENT) {
		if (lacks_lease(s, &f->mapping) && !(s->packet.tcp_flags & TCP_RST))
			return drop(NO_LEASE);
		const struct hop *hop = map_lookup(&hops, &f->mapping.reply.source);
		if (!hop || (hop->ifindex == LOOPBACK && f->mapping.mode != MODE_NAT))
			return drop(NO_ROUTE);
		s->hop = *hop;
		reverse(&s->translated, &f->mapping.reply);
	} else {
		reverse(&s->translated, &f->mapping.client);
		route_reply(skb, s->slot);
		if (!s->hop.ifindex)
			return drop_unrouted_reply(s->slot);
	}
	untag(skb);
	volatile u64 is_split = direction == FROM_ENDPOINT && (f->flags & SLOW_REPLIES || wire_length(skb, &s->packet) > c->min_mtu) &&
				needs_split(skb, s->slot);
	if (!is_split && !fits(skb, s, c, s->hop.ifindex))
		return drop(TOO_BIG);
	if (f->mapping.mode == MODE_NAT) {
		if (s->packet.ttl <= 1)
			return drop(TTL_EXPIRED);
		int refusal = cookie_flags(&f->mapping) & SPLICED ? apply_offsets(skb, s->slot, direction) : 0;
		if (refusal)
			return drop(refusal == CONGESTION_MARKED ? CONGESTION_MARKED : MALFORMED);
		if (translate(skb, s))
			return drop(MALFORMED);
		int is_atomic = !s->packet.may_fragment && (s->packet.kind == PLAIN || s->packet.kind == ICMP_ERROR);
		if (!is_atomic && translate_fragment_id(skb, f->mapping.id))
			return drop(MALFORMED);
	}
	if (is_split)
		return CONTINUE_WITH(SPLIT_REPLY);
	/* A frame above the MTU of a link is lost before the node can answer it with ICMP. With DirectReturn, the SYN limits only the
	 * replies, which do not pass the node. */
	if (s->packet.tcp_flags & TCP_SYN && f->mapping.mode == MODE_NAT)
		clamp_mss(skb, direction == FROM_CLIENT ? mtu_toward_client(s->slot, mtu_of_links(skb)) : mtu_of_links(skb));
	if (s->hop.ifindex == LOOPBACK)
		return redirect_to_host(skb);
	if (direction == FROM_CLIENT)
		return redirect_neigh(s->hop.ifindex, &s->hop.next, sizeof(s->hop.next), 0);
	return redirect_neigh(s->hop.ifindex, nullptr, 0, 0);
}
