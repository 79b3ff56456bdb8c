/* Reads and writes TCP headers with their options. */
#pragma once
#include "replication.h"

enum { TCP_HEADER = 20, MAX_TCP_HEADER = 60, TCP_CHECKSUM = 16, TCP_OPTIONS = 16, OWN_TTL = 64, MAX_WINDOW = 0xffff, MIN_FRAME = 60 };
/* AE, CWR and ECE. */
enum { TCP_ECN_FLAGS = 0x1c0 };

enum { OPTION_END, OPTION_NOP, OPTION_MSS, OPTION_WINDOW_SCALE, OPTION_SACK_PERMITTED, OPTION_SACK, OPTION_TIMESTAMPS = 8 };
enum { OPTION_MPTCP = 30, OPTION_FAST_OPEN = 34 };

INLINE void add_to(void *field, u32 offset)
{
	*(u32 *)field = swap32(swap32(*(u32 *)field) + offset);
}

INLINE u64 sum_words(const u32 *words, const int count)
{
	u64 sum = 0;
#pragma unroll
	for (int word = 0; word < count; word++)
		sum += words[word];
	opaque(sum);
	return sum;
}

/* Whether the packet is neither a fragment nor an ICMP error, and has no IP options or extension headers. */
INLINE int has_plain_header(const struct packet *p)
{
	return p->kind == PLAIN && p->l4 == ETH_HLEN + (p->is_ipv6 ? 40 : 20);
}

/* Loads the TCP header into `scratch.buffer`. Its options are from `scratch.low` to `scratch.high`. Returns 0 on success. */
INLINE long load_tcp_header(struct __sk_buff *skb, struct scratch *s)
{
	const struct packet *p = &s->packet;
	s->low = TCP_HEADER;
	s->high = ETH_HLEN + p->length - p->l4 - p->payload;
	u64 rest = s->high - TCP_HEADER;
	opaque(rest);
	return load_bytes(skb, p->l4, s->buffer.bytes, TCP_HEADER + (rest & 63));
}

/* The option at `scratch.low`. */
INLINE u8 *current_option(struct scratch *s)
{
	u64 offset = s->low;
	opaque(offset);
	return &s->buffer.bytes[offset & 63];
}

/* Moves `scratch.low` past an option. Returns its length, or 0 at the end of the list or of its valid part. */
INLINE u32 pass_option(struct scratch *s, const u8 *option)
{
	if (s->low >= s->high || option[0] == OPTION_END)
		return 0;
	u32 length = 1;
	if (option[0] != OPTION_NOP) {
		length = option[1];
		if (length < 2)
			return 0;
	}
	s->low += length;
	return s->low <= s->high ? length : 0;
}

GLOBAL int read_option(void)
{
	SCRATCH(PACKET, 0);
	const u8 *option = current_option(s);
	u32 length = pass_option(s, option), kind = option[0] << 8 | length;
	if (kind == (OPTION_MSS << 8 | 4))
		s->options.mss = swap16(*(const u16 *)&option[2]);
	/* Otherwise the compiler joins these stores into one with a variable offset. */
	opaque(kind);
	if (kind == (OPTION_WINDOW_SCALE << 8 | 3))
		s->options.scale = option[2] < MAX_SCALE ? option[2] : MAX_SCALE;
	opaque(kind);
	if (kind == (OPTION_SACK_PERMITTED << 8 | 2))
		s->options.has_sack = 1;
	opaque(kind);
	if (kind == (OPTION_TIMESTAMPS << 8 | 10)) {
		s->options.has_timestamps = 1;
		s->options.timestamp = swap32(*(const u32 *)&option[2]);
		s->options.echo = swap32(*(const u32 *)&option[6]);
	}
	return length && s->low < s->high;
}

/* Sets `scratch.options` and `scratch.window` from the packet. Returns 0 on success. */
GLOBAL int read_options(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	s->options = (struct options){ .scale = NO_SCALE };
	if (!has_plain_header(&s->packet) || load_tcp_header(skb, s))
		return 1;
	s->window = swap16(s->buffer.shorts[7]);
	if (s->high == TCP_HEADER)
		return 0;
#pragma unroll
	for (int option = 0; option < TCP_OPTIONS && read_option(); option++) {}
	return 0;
}

/* Where `write_segment` builds the headers, in words of `scratch.buffer`. Either IP header ends where the TCP header begins. */
enum { OWN_IPV4 = 5, OWN_TCP = 10, OWN_TCP_WORDS = 10, NOPS = 0x01010101 };

/* Returns the length of the header. */
GLOBAL int build_tcp_header(void)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	const struct options *o = &s->options;
	u32 *words = &s->buffer.words[OWN_TCP];
	volatile u64 length = TCP_HEADER;
	words[0] = *(const u32 *)&p->tuple.source_port;
	words[1] = swap32(p->sequence);
	words[2] = swap32(p->ack);
	__builtin_memset(&words[4], 0, 4 * (OWN_TCP_WORDS - 4));
	u32 timestamps = OPTION_TIMESTAMPS << 8 | 10;
	if (p->tcp_flags & TCP_SYN) {
		words[5] = swap32(OPTION_MSS << 24 | 4 << 16 | o->mss);
		length = TCP_HEADER + 4;
		if (o->scale != NO_SCALE || o->has_sack || o->has_timestamps) {
			u32 sack = o->has_sack ? OPTION_SACK_PERMITTED << 8 | 2 : NOPS >> 16;
			words[6] = o->scale == NO_SCALE ? NOPS : swap32(OPTION_NOP << 24 | OPTION_WINDOW_SCALE << 16 | 3 << 8 | o->scale);
			words[7] = swap32(sack << 16 | (o->has_timestamps ? timestamps : NOPS >> 16));
			words[8] = swap32(o->timestamp) & -o->has_timestamps;
			words[9] = swap32(o->echo) & -o->has_timestamps;
			length = TCP_HEADER + 12 + 8 * o->has_timestamps;
		}
	} else if (o->has_timestamps) {
		words[5] = swap32(NOPS >> 16 << 16 | timestamps);
		words[6] = swap32(o->timestamp);
		words[7] = swap32(o->echo);
		length = TCP_HEADER + 12;
	}
	words[3] = swap32(length << 26 | p->tcp_flags << 16 | s->window);
	return length;
}

/* Stores the two headers that `write_segment` has built. Returns 0 on success. */
GLOBAL int store_headers(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	const struct packet *p = &s->packet;
	u64 rest = skb->len - p->l4 - TCP_HEADER;
	const u32 *ipv6 = s->buffer.words, *ipv4 = &s->buffer.words[OWN_IPV4];
	opaque(rest);
	opaque(ipv6);
	opaque(ipv4);
	if (p->is_ipv6)
		return store_bytes(skb, ETH_HLEN, ipv6, 40 + TCP_HEADER + (rest & 31), 0) != 0;
	return store_bytes(skb, ETH_HLEN, ipv4, 20 + TCP_HEADER + (rest & 31), 0) != 0;
}

/* Completes a checksum field of zero. With an offload the kernel applies only the pseudo-header to it. Returns 0 on success. */
GLOBAL int store_checksum(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	const struct packet *p = &s->packet;
	u64 pseudo_header = sum_words((const u32 *)&p->tuple, 8) + swap16(TCP) + swap16(ETH_HLEN + p->length - p->l4);
	if (l4_csum_replace(skb, p->l4 + TCP_CHECKSUM, 0, fold(pseudo_header), BPF_F_PSEUDO_HDR))
		return 1;
	return l4_csum_replace(skb, p->l4 + TCP_CHECKSUM, 0, fold(sum_words(&s->buffer.words[OWN_TCP], OWN_TCP_WORDS)), 0) != 0;
}

/* Turns the packet into a segment without payload that has the tuple, numbers and flags of `scratch.packet`, and `scratch.options` and
 * `scratch.window`. The packet must have a plain header: a pending checksum offload keeps its offset. Returns 0 on success. */
GLOBAL int write_segment(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	struct packet *p = &s->packet;
	u32 *words = s->buffer.words;
	u64 tcp = build_tcp_header();
	p->length = p->l4 - ETH_HLEN + tcp;
	p->payload = p->may_fragment = 0;
	p->ttl = OWN_TTL;
	if (p->is_ipv6) {
		words[0] = swap32(0x60000000);
		words[1] = swap32(tcp << 16 | TCP << 8 | OWN_TTL);
		__builtin_memcpy(&words[2], &p->tuple, 32);
	} else {
		words += OWN_IPV4;
		words[0] = swap32(0x45000000 | p->length);
		words[1] = swap32(0x4000);
		words[2] = swap32(OWN_TTL << 24 | TCP << 16);
		words[3] = p->tuple.source.word[3];
		words[4] = p->tuple.destination.word[3];
		s->buffer.shorts[2 * OWN_IPV4 + 5] = p->ipv4_checksum = ~fold(sum_words(words, 5));
	}
	/* The answer to a padded SYN without options fits its frame, and `store_headers` zeroes the rest. */
	u32 frame = ETH_HLEN + p->length;
	if (skb->len != frame && (skb->len != MIN_FRAME || frame > MIN_FRAME) && change_tail(skb, frame, 0))
		return 1;
	return store_headers(skb) ?: store_checksum(skb);
}

GLOBAL int sum_tcp_header(void)
{
	SCRATCH(PACKET, 0);
	return fold(sum_words(s->buffer.words, MAX_TCP_HEADER / 4));
}

/* Writes the changed TCP header in `scratch.buffer` back. `before` is what `sum_tcp_header` returned for the old one. Returns 0 on success. */
GLOBAL int store_tcp_header(struct __sk_buff *skb, u32 before)
{
	SCRATCH(PACKET, 1);
	volatile u64 difference = (u16)~before;
	difference += sum_tcp_header();
	u64 rest = s->high - TCP_HEADER;
	opaque(rest);
	return store_bytes(skb, s->packet.l4, s->buffer.bytes, TCP_HEADER + (rest & 63), 0) ||
	       l4_csum_replace(skb, s->packet.l4 + TCP_CHECKSUM, 0, fold(difference), 0);
}

/* Whether the sender has left the checksum at this offset to an offload, as on veth and virtio. No helper tells, but then the kernel does
 * not apply a change of the payload to the field. */
GLOBAL int has_checksum_offload(struct __sk_buff *skb, u32 offset)
{
	SCRATCH(PACKET, 0);
	u16 *field = &s->buffer.shorts[MAX_TCP_HEADER / 2];
	if (load_bytes(skb, offset, field, 2) || l4_csum_replace(skb, offset, 0, 1, 2))
		return 0;
	load_bytes(skb, offset, field + 1, 2);
	l4_csum_replace(skb, offset, 1, 0, 2);
	return field[0] == field[1];
}
