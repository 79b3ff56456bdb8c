/* Translates the TCP headers of a flow with offsets, whether it began with a SYN cookie or in the proxy. */
#pragma once
#include "cookie_replay.h"

/* Adds `scratch.offsets` to the option at `scratch.low`. Returns whether to go on. */
GLOBAL int shift_option(void)
{
	SCRATCH(PACKET, 0);
	u8 *option = current_option(s);
	u32 length = pass_option(s, option), ack = s->offsets.ack;
	if (option[0] == OPTION_TIMESTAMPS && length == 10) {
		add_to(&option[2], s->offsets.timestamp);
		add_to(&option[6], s->offsets.echo);
		*(u32 *)&option[6] &= s->offsets.echo_mask;
	} else if (option[0] == OPTION_SACK) {
#pragma unroll
		for (u32 edge = 2; edge < 34 && edge + 4 <= length; edge += 4)
			add_to(&option[edge], ack);
	}
	return length && s->low < s->high;
}

/* Adds `scratch.offsets` to the TCP header in `scratch.buffer`. */
GLOBAL int shift_header(void)
{
	SCRATCH(PACKET, 0);
	const struct offsets *o = &s->offsets;
	add_to(&s->buffer.words[1], o->sequence);
	add_to(&s->buffer.words[2], s->packet.tcp_flags & TCP_ACK ? o->ack : 0);
	u32 window = (u32)swap16(s->buffer.shorts[7]) << o->scale_from >> o->scale_to;
	s->buffer.shorts[7] = swap16(window < MAX_WINDOW ? window : MAX_WINDOW);
#pragma unroll
	for (int option = 0; option < TCP_OPTIONS && shift_option(); option++) {}
	return 0;
}

/* An endpoint ignores an ICMP error unless the quoted sequence number is one of its own. */
GLOBAL int shift_quote(struct __sk_buff *skb, u32 offset)
{
	SCRATCH(PACKET, 1);
	u32 *words = s->buffer.words;
	if (load_bytes(skb, s->packet.quoted_l4 + 4, words, 4))
		return 1;
	words[1] = words[0];
	add_to(words, offset);
	return store_bytes(skb, s->packet.quoted_l4 + 4, words, 4, 0) || l4_csum_replace(skb, s->packet.l4 + 2, words[1], words[0], 4);
}

/* Each side has negotiated ECN with the proxy, or has not, and would misread the other's signals. So a congestion mark becomes a loss, and
 * later routers see a packet that they must not mark. `translate` writes the IPv4 checksum. Returns 0, or the counter of a drop. */
GLOBAL int hide_ecn(struct __sk_buff *skb)
{
	SCRATCH(PACKET, MALFORMED);
	struct packet *p = &s->packet;
	if (load_bytes(skb, ETH_HLEN, s->buffer.bytes, 2))
		return MALFORMED;
	u32 mask = p->is_ipv6 ? 0x30 : 3, ecn = s->buffer.bytes[1] & mask;
	if (!ecn || ecn == mask)
		return ecn ? CONGESTION_MARKED : 0;
	s->buffer.bytes[1] &= ~mask;
	p->ipv4_checksum = ~fold((u64)(u16)~p->ipv4_checksum + (u16)~swap16(ecn));
	return store_bytes(skb, ETH_HLEN, s->buffer.bytes, 2, 0) ? MALFORMED : 0;
}

/* Translates between the numbers and window scales that the client knows and those of the endpoint. Returns 0 on success. */
GLOBAL int apply_offsets(struct __sk_buff *skb, u32 slot, u32 direction)
{
	SCRATCH(PACKET, 1);
	const struct packet *p = &s->packet;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 1;
	const struct mapping *m = &f->mapping;
	load_offsets(slot, direction);
	if (p->kind == ICMP_ERROR)
		return shift_quote(skb, s->offsets.ack);
	if (p->kind == LATER_FRAGMENT)
		return 0;
	/* After a handover both handshakes were the proxy's, and the flow must not carry another. */
	if (p->tcp_flags & TCP_SYN && (is_handed_over(m) || p->tcp_flags == TCP_SYN))
		return is_handed_over(m);
	volatile u64 hides_ecn = is_handed_over(m) && cookie_flags(m) & HIDES_ECN;
	int refusal = hides_ecn ? hide_ecn(skb) : 0;
	if (refusal || load_tcp_header(skb, s))
		return refusal ?: 1;
	volatile u64 before = sum_tcp_header();
	if (hides_ecn)
		s->buffer.shorts[6] &= ~swap16(TCP_ECN_FLAGS);
	if (is_handed_over(m) && direction == FROM_ENDPOINT)
		hide_stale_echo(slot);
	shift_header();
	if (is_handed_over(m) && direction == FROM_CLIENT && prevent_cookie_replay(skb, slot))
		return 1;
	return store_tcp_header(skb, before);
}
