/* Measures response times, round-trip times and retransmissions, by the rules of dataplane/src/core/exchange.rs.
 *
 * Reading the clock would add half to the fast path, so responses are sampled: a flow's first RESPONSES, and then one whenever user
 * space asks (src/engine/flow_table/timing.rs). `flow.sample` says which packets the fast path must leave to this file. */
#pragma once
#include "flows.h"

enum { CLOSING_BYTES = 64, TLS_ALERT_BYTES = 31, TLS_EXTRA_RESPONSES = 3, TLS_HANDSHAKE = 22 };
enum { SEQUENCE_WINDOW = 1 << 22 };
/* A response time is stored in microseconds, or with LONG_TIME in units of 2 048 microseconds. */
enum { LONG_TIME = 0x8000, LONG_TIME_SHIFT = 11 };

/* A time for `flow.sample`, in units of 1 024 ns. It is never 0, and leaves AWAITS_REQUEST clear. */
INLINE u32 sample_time(u64 ns)
{
	return ((u32)(ns >> 10) & ~AWAITS_REQUEST) | 2;
}

/* Whether a segment with data belongs to a sample, or follows a loss. */
INLINE int needs_timing(const struct packet *p, const struct flow *f, const u32 direction)
{
	if (direction == FROM_CLIENT ? f->sample & AWAITS_REQUEST : f->sample > AWAITS_REQUEST)
		return 1;
	return p->sequence != f->sequence[direction] && p->payload > 1;
}

/* Moves the start of a sample to a later segment of the request. The coarse clock may be behind the first. */
INLINE void continue_request(struct flow *f, u64 coarse_now)
{
	u32 sample = f->sample, time = sample_time(coarse_now);
	if (sample > AWAITS_REQUEST && (s32)(time - sample) > 0)
		f->sample = time;
}

GLOBAL int add_response(u32 slot, u32 us)
{
	struct timing *t = element(&timings, slot);
	if (!t)
		return 0;
	u32 units = us >> LONG_TIME_SHIFT, time = us < LONG_TIME ? us ?: 1 : LONG_TIME | (units < LONG_TIME ? units : LONG_TIME - 1);
	u64 index = t->written;
	opaque(index);
	t->responses[index & (RESPONSES - 1)] = time;
	if (time > t->longest)
		t->longest = time;
	reload();
	return ++t->written;
}

/* New data of the client is in `scratch.packet`. */
GLOBAL int time_request(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	struct flow *f = element(&flows, slot);
	if (!f || !f->sample)
		return 0;
	struct timing *t = element(&timings, slot);
	if (!t)
		return 0;
	if (f->sample & AWAITS_REQUEST && t->requests < 255)
		t->requests++;
	f->sample = sample_time(now_ns());
	const struct packet *p = &s->packet;
	if (!f->bytes[FROM_CLIENT] && !load_bytes(skb, ETH_HLEN + p->length - p->payload, s->buffer.bytes, 1))
		t->is_tls = s->buffer.bytes[0] == TLS_HANDSHAKE;
	return 0;
}

/* New data or the FIN of the endpoint is in `scratch.packet`. */
GLOBAL int time_response(u32 slot)
{
	SCRATCH(PACKET, 0);
	struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	struct timing *t = element(&timings, slot);
	if (!t)
		return 0;
	const struct packet *p = &s->packet;
	/* Without a sample under way, the fast path may have taken later data than that which set it. */
	if (p->payload > (t->is_tls ? TLS_ALERT_BYTES : 0) || (p->tcp_flags & TCP_FIN && t->written >= RESPONSES))
		t->answered = f->sequence[FROM_CLIENT];
	if (f->sample <= AWAITS_REQUEST || p->payload <= (f->sample & AWAITS_REQUEST ? CLOSING_BYTES : 0))
		return 0;
	t->extra_responses += f->sample & AWAITS_REQUEST;
	u64 us = (u64)(sample_time(now_ns()) - (f->sample & ~AWAITS_REQUEST)) * 1024 / 1000;
	if (add_response(slot, us >> 32 ? ~0U : us) >= RESPONSES)
		f->sample = 0;
	else if (t->is_tls && (t->requests | 1) == 3 && t->extra_responses < TLS_EXTRA_RESPONSES)
		f->sample |= AWAITS_REQUEST;
	else
		f->sample = AWAITS_REQUEST;
	return 0;
}

/* Counts a segment that is not the next. A gap shows a loss on the sender's side, and data that has passed before one on the other. */
INLINE void count_loss(const struct packet *p, const struct flow *f, struct timing *t, const u32 direction)
{
	u32 next = f->sequence[direction];
	if (p->sequence - next < SEQUENCE_WINDOW) {
		/* The client's sequence number may wait at the start of a gap. */
		if (t->gap_end[direction] - next - 1 >= SEQUENCE_WINDOW)
			t->retransmits[direction]++;
		t->gap_end[direction] = p->sequence;
	} else if (next - p->sequence <= SEQUENCE_WINDOW && t->gap_end[direction] - p->sequence - 1 >= SEQUENCE_WINDOW) {
		t->retransmits[!direction]++;
	}
}

GLOBAL int note_loss(u32 slot, u32 direction)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	struct timing *t = element(&timings, slot);
	if (!t)
		return 0;
	if (direction == FROM_CLIENT)
		count_loss(&s->packet, f, t, FROM_CLIENT);
	else
		count_loss(&s->packet, f, t, FROM_ENDPOINT);
	return 0;
}

GLOBAL int stray_syn_ms(u32 slot)
{
	const struct timing *t = element(&timings, slot);
	return t ? t->stray_syn_ms : 0;
}

GLOBAL int set_stray_syn_ms(u32 slot, u32 now_ms)
{
	struct timing *t = element(&timings, slot);
	if (t)
		t->stray_syn_ms = now_ms;
	return 0;
}

/* The endpoint has answered the SYN. Its round-trip time is known only if one SYN was sent. */
GLOBAL int time_syn_ack(u32 slot)
{
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	struct timing *t = element(&timings, slot);
	if (!t)
		return 0;
	t->connect_us = (now_ns() - f->created) / 1000 + 1;
	if (f->packets[FROM_CLIENT] == 1)
		t->rtt_us[FROM_ENDPOINT] = t->connect_us;
	else if (f->packets[FROM_CLIENT])
		t->retransmits[FROM_ENDPOINT]++;
	return 0;
}

/* The client has acknowledged the SYN-ACK. */
GLOBAL int time_handshake(u32 slot)
{
	const struct flow *f = element(&flows, slot);
	if (!f || cookie_flags(&f->mapping))
		return 0;
	struct timing *t = element(&timings, slot);
	if (t && t->connect_us && f->packets[FROM_ENDPOINT] == 1)
		t->rtt_us[FROM_CLIENT] = (now_ns() - f->created) / 1000 + 2 - t->connect_us;
	return 0;
}
