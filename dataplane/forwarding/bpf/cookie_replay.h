/* Keeps the client of a handed-over flow from opening a second connection with the endpoint's SYN cookie. */
#pragma once
#include "segments.h"

/* Longer than an endpoint accepts its SYN cookie; Linux does for up to two minutes. */
#define COOKIE_LIFETIME_NS 150000000000ULL
/* Linux accepts a cookie that is off by up to 3, and the proxy's figure may be off by its SYN and a FIN. */
enum { COOKIE_MARGIN = 8, COOKIE_SHIFT = 2 * COOKIE_MARGIN };

/* Keeps the client's translated header in `scratch.buffer` from completing the proxy's handshake a second time.
 *
 * If the endpoint answered the proxy with a SYN cookie and has lost the connection since, it takes any segment whose acknowledgement and
 * sequence number differ as in that handshake for a new connection. Such a segment acknowledges a little less instead, or, if it has
 * nothing to deliver, is numbered a little higher. An open connection accepts both. Returns whether to drop the packet. */
GLOBAL int prevent_cookie_replay(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 1);
	const struct packet *p = &s->packet;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 1;
	u32 *words = s->buffer.words, segment = skb->gso_size;
	u32 distance = swap32(words[2]) - swap32(words[1]) - handshake_difference(&f->mapping) + COOKIE_MARGIN;
	/* Each segment of a GSO packet has a number of its own. */
	if (segment && distance < p->payload + COOKIE_SHIFT)
		distance %= segment;
	if (distance > COOKIE_SHIFT || p->tcp_flags & TCP_RST || now_ns() - f->created > COOKIE_LIFETIME_NS)
		return 0;
	/* The shift would move the match to another of them. */
	if (segment && segment <= 2 * COOKIE_SHIFT)
		return 1;
	u32 is_empty = !p->payload && p->tcp_flags == TCP_ACK && p->kind == PLAIN;
	opaque(is_empty);
	add_to(&words[1], is_empty * COOKIE_SHIFT);
	add_to(&words[2], (is_empty - 1) * COOKIE_SHIFT);
	return 0;
}

/* Clears the timestamp echo of the endpoint's untranslated header in `scratch.buffer`, if it may answer a shifted segment.
 *
 * A segment that acknowledges less is an old ACK. Linux takes its data but not its timestamp, unless it has the fix "tcp: refresh TS.Recent
 * for accepted old ACKs" of September 2026. From the stale echo a client concludes that its retransmission was spurious, and that the round
 * trip took as long as the outage. With an echo server that repeats for every segment, each after a longer timeout. Linux, the BSDs and
 * macOS ignore an echo of 0. The rule needs no state, because the replies may pass another node. */
GLOBAL int hide_stale_echo(u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	const u32 *words = s->buffer.words;
	u32 acknowledged = swap32(words[2]) - swap32(words[1]) + handshake_difference(&f->mapping) + COOKIE_MARGIN;
	if (acknowledged <= MAX_WINDOW + COOKIE_SHIFT && now_ns() - f->created <= COOKIE_LIFETIME_NS)
		s->offsets.echo_mask = 0;
	return 0;
}
