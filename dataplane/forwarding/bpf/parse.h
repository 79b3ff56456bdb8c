/* Parses IPv4, IPv6, TCP, UDP and ICMP errors into `scratch.packet`. */
#pragma once
#include "maps.h"

/* After BAD, the destination address is valid. */
enum parsed { OTHER, GOOD, BAD };

enum { HOP_BY_HOP = 0, ROUTING = 43, FRAGMENT = 44, DESTINATION_OPTIONS = 60, EXTENSION_HEADERS = 6 };
enum { MIN_IPV4_MTU = 576, MIN_IPV6_MTU = 1280 };

INLINE void set_ipv4(union address *address, be32 value)
{
	address->half[0] = 0;
	address->word[2] = swap32(0xffff);
	address->word[3] = value;
}

INLINE void set_ipv6(union address *address, const be32 *words)
{
	__builtin_memcpy(address->word, words, sizeof(*address));
}

/* BIG TCP leaves the IP header's length field at zero. */
INLINE u32 ip_length(const struct __sk_buff *skb, u32 field, u32 header)
{
	return field == 0 && skb->gso_size ? skb->len - ETH_HLEN : field + header;
}

INLINE int parse_ipv4(struct __sk_buff *skb, struct scratch *s)
{
	struct packet *p = &s->packet;
	if (load_bytes(skb, ETH_HLEN, s->buffer.bytes, 20))
		return OTHER;
	set_ipv4(&p->tuple.source, s->buffer.words[3]);
	set_ipv4(&p->tuple.destination, s->buffer.words[4]);
	u32 first = s->buffer.bytes[0], fragment = swap16(s->buffer.shorts[3]);
	p->length = ip_length(skb, swap16(s->buffer.shorts[1]), 0);
	p->l4 = ETH_HLEN + (first & 15) * 4;
	p->ttl = s->buffer.bytes[8];
	p->tuple.protocol = s->buffer.bytes[9];
	p->ipv4_checksum = s->buffer.shorts[5];
	p->may_fragment = !(fragment & 0x4000);
	p->fragment_id = s->buffer.shorts[2];
	p->kind = fragment & 0x1fff ? LATER_FRAGMENT : fragment & 0x2000 ? FIRST_FRAGMENT : PLAIN;
	/* This fragment would overwrite the TCP flags that were checked in the first (RFC 1858, section 3.2). */
	if ((fragment & 0x1fff) == 1 && p->tuple.protocol == TCP)
		return BAD;
	return first < 0x45 || first > 0x4f ? BAD : GOOD;
}

/* Skips one IPv6 extension header. Returns OTHER when there is none. */
GLOBAL int skip_extension(struct __sk_buff *skb)
{
	SCRATCH(PACKET, BAD);
	struct packet *p = &s->packet;
	u8 type = p->tuple.protocol;
	if (p->kind == LATER_FRAGMENT || (type != HOP_BY_HOP && type != ROUTING && type != FRAGMENT && type != DESTINATION_OPTIONS))
		return OTHER;
	if (load_bytes(skb, p->l4, s->buffer.bytes, 8))
		return BAD;
	p->tuple.protocol = s->buffer.bytes[0];
	if (type == FRAGMENT) {
		u32 fragment = swap16(s->buffer.shorts[1]);
		p->fragment_id = s->buffer.words[1];
		p->fragment_id_offset = p->l4 + 4;
		p->kind = fragment & 0xfff8 ? LATER_FRAGMENT : fragment & 1 ? FIRST_FRAGMENT : PLAIN;
		p->l4 += 8;
	} else {
		p->l4 += (s->buffer.bytes[1] + 1) * 8;
	}
	return GOOD;
}

INLINE int parse_ipv6(struct __sk_buff *skb, struct scratch *s)
{
	struct packet *p = &s->packet;
	if (load_bytes(skb, ETH_HLEN, s->buffer.bytes, 40))
		return OTHER;
	set_ipv6(&p->tuple.source, &s->buffer.words[2]);
	set_ipv6(&p->tuple.destination, &s->buffer.words[6]);
	if (is_ipv4(&p->tuple.destination))
		return OTHER;
	if (s->buffer.bytes[0] >> 4 != 6 || is_ipv4(&p->tuple.source))
		return BAD;
	p->length = ip_length(skb, swap16(s->buffer.shorts[2]), 40);
	p->l4 = ETH_HLEN + 40;
	p->tuple.protocol = s->buffer.bytes[6];
	p->ttl = s->buffer.bytes[7];
	p->may_fragment = 0;
	p->kind = PLAIN;
	if (p->tuple.protocol == TCP || p->tuple.protocol == UDP)
		return GOOD;
#pragma unroll
	for (int header = 0; header < EXTENSION_HEADERS; header++) {
		int skipped = skip_extension(skb);
		if (skipped != GOOD)
			return skipped == OTHER ? GOOD : BAD;
	}
	return BAD;
}

GLOBAL int parse_icmp(struct __sk_buff *skb)
{
	SCRATCH(PACKET, OTHER);
	struct packet *p = &s->packet;
	if (p->kind != PLAIN || load_bytes(skb, p->l4, s->buffer.bytes, 8))
		return OTHER;
	u8 type = s->buffer.bytes[0], code = s->buffer.bytes[1];
	u32 quote = p->l4 + 8;
	p->icmp_source = p->tuple.source;
	u32 mtu = swap32(s->buffer.words[1]) & (p->is_ipv6 ? ~0 : 0xffff), least = p->is_ipv6 ? MIN_IPV6_MTU : MIN_IPV4_MTU;
	p->mtu = !(p->is_ipv6 ? type == 2 : type == 3 && code == 4) ? 0 : mtu < least ? least : mtu;
	if (p->is_ipv6) {
		if (type < 1 || type > 4)
			return OTHER;
		if (load_bytes(skb, quote, s->buffer.bytes, 48))
			return BAD;
		set_ipv6(&s->key.address, &s->buffer.words[2]);
		set_ipv6(&p->tuple.source, &s->buffer.words[6]);
		p->is_unreachable = type == 1;
		int is_fragment = s->buffer.bytes[6] == FRAGMENT;
		if (is_fragment && swap16(s->buffer.shorts[21]) & 0xfff8)
			return OTHER;
		p->tuple.protocol = is_fragment ? s->buffer.bytes[40] : s->buffer.bytes[6];
		p->quoted_l4 = quote + (is_fragment ? 48 : 40);
	} else {
		if (type != 3 && type != 11 && type != 12)
			return OTHER;
		if (load_bytes(skb, quote, s->buffer.bytes, 20) || (s->buffer.bytes[0] & 15) < 5)
			return BAD;
		if (swap16(s->buffer.shorts[3]) & 0x1fff)
			return OTHER;
		set_ipv4(&s->key.address, s->buffer.words[3]);
		set_ipv4(&p->tuple.source, s->buffer.words[4]);
		p->is_unreachable = type == 3 && code != 4;
		p->tuple.protocol = s->buffer.bytes[9];
		p->quoted_l4 = quote + (s->buffer.bytes[0] & 15) * 4;
	}
	if (p->tuple.protocol != TCP && p->tuple.protocol != UDP)
		return OTHER;
	if (!same_address(&s->key.address, &p->tuple.destination) || load_bytes(skb, p->quoted_l4, s->buffer.bytes, 4))
		return BAD;
	p->tuple.source_port = s->buffer.shorts[1];
	p->tuple.destination_port = s->buffer.shorts[0];
	p->kind = ICMP_ERROR;
	return GOOD;
}

INLINE int parse(struct __sk_buff *skb, struct scratch *s)
{
	struct packet *p = &s->packet;
	p->is_ipv6 = skb->protocol == swap16(ETH_P_IPV6);
	p->tcp_flags = 0;
	p->mtu = 0;
	int parsed = p->is_ipv6 ? parse_ipv6(skb, s) : parse_ipv4(skb, s);
	if (parsed != GOOD)
		return parsed;
	u32 end = ETH_HLEN + p->length;
	if (end > skb->len || p->l4 > end)
		return BAD;
	u32 segment = end - p->l4, header = 8;
	u8 protocol = p->tuple.protocol;
	if (protocol != TCP && protocol != UDP) {
		p->payload = 0;
		return protocol == (p->is_ipv6 ? ICMPV6 : ICMP) ? parse_icmp(skb) : OTHER;
	}
	if (p->kind == LATER_FRAGMENT) {
		p->payload = segment;
		return GOOD;
	}
	if (protocol == TCP) {
		if (load_bytes(skb, p->l4, s->buffer.bytes, 20))
			return BAD;
		header = (s->buffer.bytes[12] >> 4) * 4;
		p->sequence = swap32(s->buffer.words[1]);
		p->ack = swap32(s->buffer.words[2]);
		p->tcp_flags = s->buffer.bytes[13] & (TCP_FIN | TCP_SYN | TCP_RST | TCP_ACK);
		if (header < 20 || !p->tcp_flags || (p->tcp_flags & TCP_SYN && p->tcp_flags & (TCP_FIN | TCP_RST)))
			return BAD;
	} else {
		if (load_bytes(skb, p->l4, s->buffer.bytes, 8))
			return BAD;
		u32 length = swap16(s->buffer.shorts[2]);
		if (length < 8 || (p->kind == PLAIN && length > segment))
			return BAD;
	}
	p->tuple.source_port = s->buffer.shorts[0];
	p->tuple.destination_port = s->buffer.shorts[1];
	p->payload = segment - header;
	return header > segment ? BAD : GOOD;
}

INLINE void fragment_key(struct scratch *s)
{
	s->wanted = s->packet.tuple;
	s->wanted.source_port = s->packet.fragment_id >> 16;
	s->wanted.destination_port = s->packet.fragment_id;
}

/* Remembers the ports of a first fragment, or gives them to a later one. Returns 0 if they are unknown. */
GLOBAL int follow_fragments(void)
{
	SCRATCH(PACKET, 0);
	struct packet *p = &s->packet;
	fragment_key(s);
	if (p->kind == FIRST_FRAGMENT) {
		map_update(&fragments, &s->wanted, &p->tuple.source_port, BPF_ANY);
		return 1;
	}
	const be16 *ports = map_lookup(&fragments, &s->wanted) ?: map_lookup(&reserved_fragments, &s->wanted);
	if (!ports)
		return 0;
	p->tuple.source_port = ports[0];
	p->tuple.destination_port = ports[1];
	return 1;
}
