/* SYN cookies (RFC 4987, section 3.6) for NAT.
 *
 *   client                      node                      endpoint
 *     SYN ─────────────────────▶
 *     ◀──── SYN-ACK, window 0 ──  no state
 *     ACK ─────────────────────▶  flow, record ── SYN ───▶
 *                                 offsets, record ◀── SYN-ACK
 *     ◀──── window update ──────  ─────────────── ACK ───▶
 *
 * The closed window keeps the client from sending data that the node could not hold. */
#pragma once
#include "rewrite.h"
#include "tracking.h"

/* The MSS values that a cookie can hold, 16 bits each, in IPv4 and in IPv6. src/cookies.rs has the same. */
#define IPV4_MSS (536ULL | 1300ULL << 16 | 1400ULL << 32 | 1460ULL << 48)
#define IPV6_MSS (1220ULL | 1300ULL << 16 | 1380ULL << 32 | 1440ULL << 48)

/* The window that the endpoint gets in place of the client's until that sends again: the initial window of RFC 6928. */
enum { FIRST_WINDOW = 14600, MAX_COOKIE_MTU = 1500 };

INLINE u32 mss_at(const struct packet *p, u32 index)
{
	return (u16)((p->is_ipv6 ? IPV6_MSS : IPV4_MSS) >> 16 * index);
}

/* Completes the low byte of a cookie with the MAC of the packet's tuple, the client's next sequence number and whether it has timestamps. */
GLOBAL int sign(u32 bits, u32 initial)
{
	SCRATCH(PACKET, 0);
	const struct cookie_key *key = element(&cookie_keys, bits / COOKIE_EPOCH);
	if (!key)
		return 0;
	const u64 *words = (const u64 *)&s->packet.tuple;
	struct siphash h = sip_start(key->key[0], key->key[1]);
#pragma unroll
	for (int word = 0; word < 4; word++)
		sip_add(&h, words[word]);
	sip_add(&h, (u32)words[4] | (u64)initial << 32);
	return sip_finish(&h, bits | s->options.has_timestamps << 8, 42) << 8 | bits;
}

/* Gives `scratch.packet` the addresses and ports of its answer. */
INLINE void turn_around(struct scratch *s)
{
	reverse(&s->translated, &s->packet.tuple);
	__builtin_memcpy(&s->packet.tuple, &s->translated, __builtin_offsetof(struct tuple, protocol));
}

/* Sends the segment that `scratch.packet` describes to the sender of the current packet. */
INLINE int answer(struct __sk_buff *skb, struct scratch *s, const struct config *c)
{
	turn_around(s);
	s->hop.ifindex = skb->ifindex;
	if (c->flags & HAS_ROUTES && s->hop.ifindex != c->default_ifindex[s->packet.is_ipv6 & 1])
		s->hop.ifindex = reply_interface(s->hop.ifindex);
	if (!s->hop.ifindex)
		return drop(NO_ROUTE);
	untag(skb);
	return write_segment(skb) ? drop(MALFORMED) : redirect_neigh(s->hop.ifindex, nullptr, 0, 0);
}

/* Answers the SYN in `scratch.packet`. */
GLOBAL int send_cookie(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct config *c = &config;
	struct packet *p = &s->packet;
	struct options *o = &s->options;
	if (has_plain_header(p) && ETH_HLEN + p->length - p->payload == p->l4 + TCP_HEADER)
		*o = (struct options){ .scale = NO_SCALE };
	else if (read_options(skb))
		return drop(HALF_OPEN_FULL);
	u32 mss = (o->mss >= mss_at(p, 1)) + (o->mss >= mss_at(p, 2)) + (o->mss >= mss_at(p, 3));
	p->ack = p->sequence + 1;
	p->sequence = sign(mss | o->scale << COOKIE_SCALE_SHIFT | o->has_sack * COOKIE_SACK | (c->flags & ODD_EPOCH ? COOKIE_EPOCH : 0), p->ack);
	p->tcp_flags = TCP_SYN | TCP_ACK;
	o->mss = (c->min_mtu < MAX_COOKIE_MTU ? c->min_mtu : MAX_COOKIE_MTU) - (p->l4 - ETH_HLEN) - TCP_HEADER;
	o->scale = o->scale == NO_SCALE ? NO_SCALE : COOKIE_SCALE;
	o->echo = o->timestamp;
	o->timestamp = p->sequence;
	s->window = 0;
	if (answer(skb, s, c) != TC_ACT_REDIRECT)
		return TC_ACT_SHOT;
	count(COOKIES_SENT);
	return TC_ACT_REDIRECT;
}

/* Answers a SYN for an open connection in the endpoint's place (RFC 5961, section 4.2). A client that has lost the connection replies with
 * an exact reset, which ends the flow. One that has it discards the segment, whose number lies before its window. */
GLOBAL int send_challenge_ack(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return TC_ACT_SHOT;
	if (!has_plain_header(&s->packet))
		return drop(MALFORMED);
	s->packet.sequence = f->ack - 1;
	s->packet.ack = f->sequence[FROM_CLIENT];
	s->packet.tcp_flags = TCP_ACK;
	s->options = (struct options){ .scale = NO_SCALE };
	s->window = 0;
	count(CHALLENGE_ACKS);
	return answer(skb, s, &config);
}

/* Whether `scratch.packet`, which has no flow, acknowledges a cookie. If so, its sequence number is the one after the SYN's. */
GLOBAL int has_valid_cookie(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	struct packet *p = &s->packet;
	if ((p->tcp_flags & ~TCP_FIN) != TCP_ACK || s->listener.mode != MODE_NAT || !(c->flags & HAS_COOKIES))
		return 0;
	if (!was_flooded(s->listener.id) || read_options(skb))
		return 0;
	s->cookie = p->ack - 1;
	if ((u32)sign(s->cookie & 0xff, p->sequence) == s->cookie)
		return 1;
	/* If the ACK was lost, a zero window probe follows, which Linux numbers like the SYN. */
	if (p->payload || (u32)sign(s->cookie & 0xff, p->sequence + 1) != s->cookie)
		return 0;
	p->sequence += 1;
	return 1;
}

/* Turns the ACK of a valid cookie into the SYN that the cookie answered. Returns 0 on success. */
GLOBAL int restore_syn(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	struct packet *p = &s->packet;
	s->cookie_flags = BY_COOKIE | s->options.has_timestamps * WITH_TIMESTAMPS;
	s->options.mss = mss_at(p, s->cookie & COOKIE_MSS);
	s->options.scale = client_scale(s->cookie);
	s->options.has_sack = s->cookie & COOKIE_SACK;
	s->options.echo = p->ack = 0;
	s->window = FIRST_WINDOW;
	p->sequence -= 1;
	p->tcp_flags = TCP_SYN;
	count(COOKIES_ACCEPTED);
	note_success(s->listener.id);
	return write_segment(skb);
}

/* Fixes a flow's offsets by the endpoint's SYN-ACK, and tells the peers. */
GLOBAL int splice(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	/* The cookie was also the node's timestamp. */
	u32 cookie = f->mapping.id;
	set_offsets(&f->mapping, cookie - s->packet.sequence, cookie - s->options.timestamp + (1 << 24), s->options.scale);
	f->sequence[FROM_ENDPOINT] = f->ack = cookie + 1;
	time_syn_ack(slot);
	f->seen = coarse_now_ns();
	set_flags(f, (ACTIVE | SEEN | KNOWN) << FROM_ENDPOINT);
	mark_dirty(slot);
	s->mapping = f->mapping;
	replicate(skb);
	return establish(slot);
}

/* Answers the endpoint's SYN-ACK, and turns it into a window update for the client. */
GLOBAL int finish_handshakes(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return TC_ACT_SHOT;
	const struct mapping *m = &f->mapping;
	struct packet *p = &s->packet;
	struct options *o = &s->options;
	volatile u64 window = s->window, timestamp = o->timestamp;
	reverse(&p->tuple, &m->client);
	turn_around(s);
	p->tcp_flags = TCP_ACK;
	p->sequence = m->initial;
	p->ack = m->id + 1;
	o->timestamp = o->echo;
	o->echo = timestamp + timestamp_offset(m);
	s->window = client_scale(m->id) == NO_SCALE ? FIRST_WINDOW : FIRST_WINDOW >> client_scale(m->id) ?: 1;
	if (write_segment(skb) || send(skb, slot, FROM_CLIENT) != TC_ACT_REDIRECT)
		return TC_ACT_SHOT;
	transmit_clone(skb, MARK_COPY);

	reverse(&p->tuple, &m->reply);
	turn_around(s);
	p->sequence = m->id + 1 - sequence_offset(m);
	p->ack = m->initial;
	o->echo = o->timestamp;
	o->timestamp = timestamp;
	/* The window of a SYN-ACK is never scaled. */
	s->window = endpoint_scale(m) == NO_SCALE ? window : window >> endpoint_scale(m) ?: 1;
	return write_segment(skb) ? TC_ACT_SHOT : send(skb, slot, FROM_ENDPOINT);
}

/* Handles a packet of a flow that has offsets. Returns a tc action, or TC_ACT_UNSPEC to go on as with any flow. In that case
 * `scratch.packet` has the numbers that the client knows. */
GLOBAL int follow_cookie_flow(struct __sk_buff *skb, u32 slot, u32 direction)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return TC_ACT_SHOT;
	struct packet *p = &s->packet;
	if (is_handed_over(&f->mapping)) {
		if (direction == FROM_ENDPOINT)
			p->ack -= f->mapping.initial;
	} else if (direction == FROM_ENDPOINT && p->tcp_flags == (TCP_SYN | TCP_ACK) && p->ack == f->mapping.initial) {
		if (is_finished(f->flags) || read_options(skb))
			return TC_ACT_SHOT;
		if (is_pending(&f->mapping))
			splice(skb, slot);
		/* The endpoint repeats it if the ACK was lost. */
		return p->sequence + sequence_offset(&f->mapping) == (u32)f->mapping.id ? finish_handshakes(skb, slot) : TC_ACT_SHOT;
	}
	if (is_pending(&f->mapping)) {
		if (p->tcp_flags == TCP_SYN || p->tcp_flags & TCP_RST || p->kind == ICMP_ERROR)
			return TC_ACT_UNSPEC;
		return TC_ACT_SHOT;
	}
	/* A reset that refuses a SYN has the number 0. */
	if (direction == FROM_ENDPOINT && (p->sequence || !(p->tcp_flags & TCP_RST)))
		p->sequence += sequence_offset(&f->mapping);
	return TC_ACT_UNSPEC;
}
