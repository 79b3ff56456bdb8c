/* Whether an endpoint's silence after a SYN says anything about the endpoint. A client can send SYNs that the node, a router or the
 * endpoint's stack discards, and must not get an endpoint ejected or a connection replaced with them. */
#pragma once
#include "segments.h"

/* A SYN with a lower TTL may expire between the node and the endpoint. */
enum { MIN_TTL = 16 };

/* Stacks discard a SYN with some others, such as an unexpected MD5 signature. */
#define ORDINARY_OPTIONS (1ULL << OPTION_MSS | 1ULL << OPTION_WINDOW_SCALE | 1ULL << OPTION_SACK_PERMITTED | 1ULL << OPTION_TIMESTAMPS | \
			  1ULL << OPTION_MPTCP | 1ULL << OPTION_FAST_OPEN)

/* Moves `scratch.low` past an ordinary option of the TCP header in `scratch.buffer`, which ends at `scratch.high`. Returns whether to go on. */
GLOBAL int skip_option(void)
{
	SCRATCH(PACKET, 0);
	u64 offset = s->low;
	opaque(offset);
	const u8 *option = &s->buffer.bytes[offset & 63];
	u32 kind = option[0], length = option[1];
	if (kind == OPTION_END)
		s->low = s->high;
	else if (kind == OPTION_NOP)
		s->low += 1;
	else if (kind < 64 && ORDINARY_OPTIONS >> kind & 1 && length >= 2)
		s->low += length;
	else
		return 0;
	return s->low < s->high;
}

/* Loads the TCP header of a segment without payload into `scratch.buffer`, and its length into `scratch.high`. */
GLOBAL int has_valid_checksums(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (!p->is_ipv6 && (load_bytes(skb, ETH_HLEN, s->buffer.bytes, 20) || fold(sum_words(s->buffer.words, 5)) != 0xffff))
		return 0;
	s->high = ETH_HLEN + p->length - p->l4;
	__builtin_memset(s->buffer.bytes, 0, MAX_TCP_HEADER);
	u64 rest = s->high - TCP_HEADER;
	opaque(rest);
	if (load_bytes(skb, p->l4, s->buffer.bytes, TCP_HEADER + (rest & 63)))
		return 0;
	/* The constant words of IPv4-mapped addresses add nothing. */
	u64 pseudo_header = sum_words((const u32 *)&p->tuple, 8) + swap16(TCP) + swap16(s->high);
	if (fold(pseudo_header + sum_words(s->buffer.words, MAX_TCP_HEADER / 4)) == 0xffff)
		return 1;
	return fold(pseudo_header) == s->buffer.shorts[TCP_CHECKSUM / 2] && has_checksum_offload(skb, p->l4 + TCP_CHECKSUM);
}

/* Whether a working endpoint answers the SYN in `scratch.packet`. One without payload and IP options fits every MTU. */
GLOBAL int is_ordinary_syn(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (p->ttl < MIN_TTL || p->payload || !has_plain_header(p) || !has_valid_checksums(skb))
		return 0;
	s->low = TCP_HEADER;
#pragma unroll
	for (int option = 0; option < TCP_OPTIONS && skip_option(); option++) {}
	return s->low == s->high;
}
