/* Connection tracking: counters, sequence numbers, and the flags from which user space derives a flow's state.
 *
 * The node may see one direction only, and may have taken the flow over with old sequence numbers. So it forwards a segment that it
 * cannot validate and leaves the verdict to the receiver, but does not let that segment open or end the flow. */
#pragma once
#include "selection.h"
#include "shares.h"
#include "timing.h"
#include "turns.h"

enum { MAX_SYN_DATA = 1 << 14 };

/* Results of tracking a segment, besides its number of new bytes. An ignored one is forwarded, but does not refresh the flow. */
enum { IGNORED = -1, HIDDEN = -2 };

INLINE int is_finished(u32 flags)
{
	return flags & (CLOSED | RST << FROM_CLIENT | RST << FROM_ENDPOINT) || (flags & FIN << FROM_CLIENT && flags & FIN << FROM_ENDPOINT);
}

INLINE int is_near(u32 number, u32 expected)
{
	return number - expected + SEQUENCE_WINDOW < 2 * SEQUENCE_WINDOW;
}

/* Whether all of the endpoint's packets pass this node. */
INLINE int sees_replies(const struct flow *f)
{
	const struct floating *source = map_lookup(&addresses, &f->mapping.reply.destination);
	if (!source)
		return 0;
	return source->flags & EXCLUSIVE;
}

/* Whether a segment of the endpoint answers the SYN that created the flow. */
INLINE int acknowledges_syn(const struct packet *p, const struct flow *f)
{
	u32 data = p->ack - f->mapping.initial;
	int knows_data = (f->flags & (HALF_OPEN | SEEN << FROM_CLIENT)) == (HALF_OPEN | SEEN << FROM_CLIENT);
	return p->tcp_flags & TCP_ACK && data <= MAX_SYN_DATA && (!knows_data || data <= f->bytes[FROM_CLIENT]);
}

/* Whether a segment or an ICMP error from the endpoint's side refuses a half-open connection. A reset that answers a stray ACK does not. */
INLINE int refuses_syn(const struct packet *p, const struct flow *f)
{
	if (f->flags & (KNOWN << FROM_ENDPOINT | UNVERIFIED_ACK))
		return 0;
	return p->kind == ICMP_ERROR ? p->is_unreachable : p->tcp_flags & TCP_RST && acknowledges_syn(p, f);
}

/* RFC 5961, section 3.2. Some stacks number a reset that follows their FIN like that FIN. A flow that the proxy hands over gets its
 * numbers a moment after it is created. */
INLINE int is_exact_reset(const struct packet *p, const struct flow *f, const u32 direction)
{
	u32 behind = f->sequence[direction] - p->sequence;
	if (!(f->flags & KNOWN << direction))
		return is_handed_over(&f->mapping);
	return behind == 0 || (behind == 1 && f->flags & FIN << direction);
}

INLINE void forget_stray_syns(struct flow *f, u32 slot)
{
	if (f->flags & STRAY_SYN) {
		clear_flags(f, STRAY_SYN | SECOND_STRAY_SYN);
		set_stray_syn_ms(slot, 0);
	}
}

/* Completes the handshake. */
GLOBAL int establish(u32 slot)
{
	SCRATCH(PACKET, 0);
	struct flow *f = element(&flows, slot);
	if (!f || !leave_half_open(f))
		return 0;
	clear_flags(f, UNVERIFIED_ACK);
	if (note_change(f, slot, 0) & STICKY)
		remember_client(PACKET, slot, 1);
	return 0;
}

/* Whether a connection with these flags no longer counts toward limits. */
INLINE int has_ended(const struct flow *f, u32 flags)
{
	return is_finished(flags) || (f->mapping.mode == MODE_DIRECT_RETURN && flags & FIN);
}

/* Notes a valid FIN or reset; `flag` includes its direction. */
GLOBAL int note_end(u32 slot, u32 flag)
{
	struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	if (flag & (FIN | RST) << FROM_ENDPOINT && !(f->flags & FIN << FROM_CLIENT))
		flag |= ENDPOINT_FIRST;
	u32 flags = note_change(f, slot, flag) | flag;
	if (has_ended(f, flags))
		release_limits(PACKET, slot);
	return 0;
}

/* The client of a half-open flow has sent the ACK in `scratch.packet`. A spoofed client does not know the endpoint's sequence number. If
 * the SYN-ACK has not passed this node, user space compares the two once a peer has reported it (src/lifetime.rs). */
INLINE int verify_handshake(const struct scratch *s, struct flow *f, u32 slot)
{
	const struct config *c = &config;
	u32 flags = f->flags, unacknowledged = f->sequence[FROM_ENDPOINT] - s->packet.ack;
	if (f->mapping.mode == MODE_DIRECT_RETURN || (flags & KNOWN << FROM_ENDPOINT && unacknowledged <= f->bytes[FROM_ENDPOINT])) {
		time_handshake(slot);
		return establish(slot);
	}
	if (flags & (SEEN << FROM_ENDPOINT | UNVERIFIED_ACK))
		return 0;
	/* The endpoint's bytes count from here, should the node that saw the SYN-ACK never report it. */
	if (!f->sequence[FROM_ENDPOINT])
		f->sequence[FROM_ENDPOINT] = s->packet.ack;
	note_change(f, slot, UNVERIFIED_ACK);
	/* The client's next connection may come sooner than that report. */
	if (flags & STICKY && c->flags & SHARES_SOURCES)
		remember_client(PACKET, slot, 1);
	return 0;
}

/* Moves a sequence number forward to `end`. Counting by it leaves out retransmissions, and includes what a lost node had not reported. */
INLINE int advance(struct flow *f, const u32 direction, u32 end, u32 fin)
{
	s32 distance = end - f->sequence[direction];
	/* The FIN was lost, and has been counted as a byte of the segment after it. */
	if (fin && !distance && !(f->flags & FIN << direction) && f->bytes[direction])
		__sync_fetch_and_add(&f->bytes[direction], -1);
	if (distance <= 0)
		return 0;
	f->sequence[direction] = end;
	return distance - fin;
}

/* RFC 9293, section 3.5.2: a host that has no such connection answers with a reset without ACK. An application's abort has an ACK. */
INLINE u32 reset_flags(const struct packet *p, const u32 direction)
{
	return RST << direction | (p->tcp_flags & TCP_ACK ? 0 : NO_SOCKET);
}

INLINE int track_client_reset(const struct packet *p, const struct flow *f, u32 slot)
{
	u32 flags = f->flags;
	int is_exact = is_exact_reset(p, f, FROM_CLIENT) || (flags & HALF_OPEN && p->sequence == f->mapping.initial);
	/* A FIN beyond a gap has moved the sequence number, and may have been blind too. */
	if (!is_exact || (flags & GAP && flags & FIN << FROM_CLIENT))
		return IGNORED;
	return note_end(slot, reset_flags(p, FROM_CLIENT));
}

/* Tracks the client's segment in `scratch.packet`. */
GLOBAL int track_client(u32 slot)
{
	SCRATCH(PACKET, IGNORED);
	struct flow *f = element(&flows, slot);
	if (!f)
		return IGNORED;
	const struct packet *p = &s->packet;
	u32 tcp = p->tcp_flags, flags = f->flags, fin = tcp & TCP_FIN;
	volatile u64 end = p->sequence + p->payload + fin;
	if (tcp & TCP_RST)
		return track_client_reset(p, f, slot);
	if (tcp == TCP_SYN && (flags & (HALF_OPEN | UNVERIFIED_ACK)) == HALF_OPEN && p->sequence + 1 == f->mapping.initial)
		return advance(f, FROM_CLIENT, end + 1, 0);
	if ((tcp & (TCP_SYN | TCP_ACK)) != TCP_ACK)
		return IGNORED;
	forget_stray_syns(f, slot);
	/* RFC 5961, section 5.2: a blind segment must guess the acknowledgement too. */
	s32 gap = p->sequence - f->sequence[FROM_CLIENT];
	int has_ack = (flags & (SEEN << FROM_CLIENT | HALF_OPEN)) == SEEN << FROM_CLIENT;
	if (!(flags & KNOWN << FROM_CLIENT) || !is_near(gap, 0) || (gap && has_ack && !is_near(p->ack, f->ack))) {
		if (flags & SEEN << FROM_CLIENT)
			return 0;
		/* The numbers are from another node, and out of date. */
		f->sequence[FROM_CLIENT] = p->sequence;
		set_flags(f, KNOWN << FROM_CLIENT);
	} else if (gap > 0 && flags & SEEN << FROM_CLIENT && sees_replies(f)) {
		/* The endpoint's acknowledgements tell whether it is real. Otherwise it could choose the number of an exact reset. */
		set_flags(f, GAP);
		if (!fin)
			end = f->sequence[FROM_CLIENT];
	} else if (!gap && fin && (flags & (GAP | FIN << FROM_CLIENT)) == GAP) {
		clear_flags(f, GAP);
	}
	/* With NAT, what the client's FIN acknowledges tells which side closed first. */
	if (!(flags & FIN << FROM_CLIENT && f->mapping.mode == MODE_NAT))
		f->ack = p->ack;
	if (flags & HALF_OPEN)
		verify_handshake(s, f, slot);
	volatile s64 bytes = advance(f, FROM_CLIENT, end, fin);
	if (fin && end == f->sequence[FROM_CLIENT])
		note_end(slot, FIN << FROM_CLIENT);
	return bytes;
}

/* Tracks the endpoint's SYN or reset in `scratch.packet`. */
GLOBAL int track_endpoint_control(u32 slot)
{
	SCRATCH(PACKET, IGNORED);
	struct flow *f = element(&flows, slot);
	if (!f)
		return IGNORED;
	const struct packet *p = &s->packet;
	u32 tcp = p->tcp_flags, flags = f->flags;
	/* It has accepted or refused a stray SYN, so it no longer has this connection. The retransmitted SYN gets a flow of its own. */
	if (flags & STRAY_SYN && tcp & TCP_ACK && (tcp & TCP_RST ? p->sequence == 0 : !acknowledges_syn(p, f))) {
		note_end(slot, RST << FROM_ENDPOINT);
		return HIDDEN;
	}
	if (tcp & TCP_RST) {
		/* A reset that answers a segment has that segment's acknowledgement as its number. */
		if (is_exact_reset(p, f, FROM_ENDPOINT) || (flags & HALF_OPEN ? refuses_syn(p, f) : p->sequence == f->ack))
			return note_end(slot, reset_flags(p, FROM_ENDPOINT));
		return IGNORED;
	}
	if (!(flags & HALF_OPEN) || !acknowledges_syn(p, f))
		return IGNORED;
	f->sequence[FROM_ENDPOINT] = p->sequence + 1 + p->payload;
	if (set_flags(f, KNOWN << FROM_ENDPOINT) & KNOWN << FROM_ENDPOINT)
		return 0;
	time_syn_ack(slot);
	return p->payload;
}

/* Follows the acknowledgement in `scratch.packet` across a gap in the client's segments, unless another node counts those now. */
GLOBAL int close_gap(u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	struct flow *f = element(&flows, slot);
	if (!f || f->carrier != c->node)
		return 0;
	if (!(f->flags & FIN << FROM_CLIENT))
		__sync_fetch_and_add(&f->bytes[FROM_CLIENT], advance(f, FROM_CLIENT, s->packet.ack, 0));
	else if (s->packet.ack == f->sequence[FROM_CLIENT])
		clear_flags(f, GAP);
	return 0;
}

/* Tracks any other segment of the endpoint. */
GLOBAL int track_endpoint(u32 slot)
{
	SCRATCH(PACKET, IGNORED);
	struct flow *f = element(&flows, slot);
	const struct packet *p = &s->packet;
	if (!f || !(p->tcp_flags & TCP_ACK))
		return IGNORED;
	u32 flags = f->flags, fin = p->tcp_flags & TCP_FIN, end = p->sequence + p->payload + fin;
	forget_stray_syns(f, slot);
	if (flags & HALF_OPEN) {
		/* An endpoint also sends bare ACKs in SYN-RECEIVED, and in TIME-WAIT of the port's previous connection. */
		u32 acknowledged = p->ack - f->mapping.initial;
		if (acknowledged >= SEQUENCE_WINDOW || (!acknowledged && end == p->sequence)) {
			set_flags(f, INCONCLUSIVE);
			return IGNORED;
		}
		establish(slot);
	}
	if (!(flags & KNOWN << FROM_ENDPOINT) || !is_near(end, f->sequence[FROM_ENDPOINT])) {
		if ((flags & (SEEN << FROM_ENDPOINT | HALF_OPEN)) == SEEN << FROM_ENDPOINT)
			return 0;
		/* See `verify_handshake`. */
		if (!f->sequence[FROM_ENDPOINT] || p->sequence - f->sequence[FROM_ENDPOINT] >= SEQUENCE_WINDOW)
			f->sequence[FROM_ENDPOINT] = p->sequence;
		set_flags(f, KNOWN << FROM_ENDPOINT);
	}
	if (flags & GAP)
		close_gap(slot);
	volatile s64 bytes = advance(f, FROM_ENDPOINT, end, fin);
	if (fin && end == f->sequence[FROM_ENDPOINT])
		note_end(slot, FIN << FROM_ENDPOINT);
	return bytes;
}

/* Returns whether the caller must mark the slot as dirty. */
INLINE int note_activity(const struct __sk_buff *skb, struct flow *f, const u32 direction, u64 now)
{
	const u32 added = (ACTIVE | SEEN) << direction;
	if (direction == FROM_CLIENT)
		f->ifindex = skb->ifindex;
	/* The coarse clock may be behind the time of the last packet. */
	if (now > f->seen)
		f->seen = now;
	if ((f->flags & added) == added)
		return 0;
	set_flags(f, added);
	return 1;
}

/* Tracks and counts `scratch.packet`, and returns whether to forward it.
 * `direction` must be a constant: without CAP_PERFMON the verifier rejects an offset that differs between paths. */
INLINE int track(struct __sk_buff *skb, struct scratch *s, struct flow *f, u32 slot, const u32 direction)
{
	const struct packet *p = &s->packet;
	volatile u64 was_assured = is_assured(f);
	if (p->tcp_flags && !note_turn(slot, direction))
		return 0;
	/* A single old byte is a keepalive. */
	if ((p->tcp_flags & ~TCP_FIN) == TCP_ACK && p->payload > 1 && p->sequence != f->sequence[direction] && f->flags & SEEN << direction)
		note_loss(slot, direction);
	int bytes = p->payload;
	if (p->tcp_flags && direction == FROM_CLIENT)
		bytes = track_client(slot);
	else if (p->tcp_flags)
		bytes = p->tcp_flags & (TCP_SYN | TCP_RST) ? track_endpoint_control(slot) : track_endpoint(slot);
	else if (direction == FROM_ENDPOINT && f->flags & REFUSED)
		clear_flags(f, REFUSED);
	/* It is exact if this node's numbers are out of date. User space finds out (src/lifecycle/doubt.rs). */
	if (bytes == IGNORED && p->tcp_flags & TCP_RST && !is_finished(f->flags))
		report(skb, EVENT_UNVERIFIED_RESET, slot);
	if (bytes < 0)
		return bytes == IGNORED;
	if (p->tcp_flags && direction == FROM_CLIENT && bytes)
		time_request(skb, slot);
	else if (p->tcp_flags && direction == FROM_ENDPOINT && (bytes || p->tcp_flags & TCP_FIN))
		time_response(slot);
	else if (p->tuple.protocol == UDP && direction == FROM_ENDPOINT && f->sample && !f->packets[FROM_ENDPOINT])
		add_response(slot, (now_ns() - f->created) / 1000);
	if (bytes)
		__sync_fetch_and_add(&f->bytes[direction], bytes);
	if (p->kind != LATER_FRAGMENT)
		__sync_fetch_and_add(&f->packets[direction], skb->gso_segs ?: 1);
	if (!was_assured && is_assured(f))
		note_assured(slot);
	if (note_activity(skb, f, direction, now_ns()))
		mark_dirty(slot);
	return 1;
}
