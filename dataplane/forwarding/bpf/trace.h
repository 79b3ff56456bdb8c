/* Packet traces (src/engine/traces.rs). The rest of the program knows nothing of them: the verdict's reason is read from the counters
 * that a packet has changed, and its effect from its flow before and after. Without a trace, a packet pays two tests of `config`. */
#pragma once
#include "local.h"

enum { MAX_TRACES = 8, COUNTER_BITS = 64 };
enum trace_flag { TRACE_TCP = 1, TRACE_UDP = 2, TRACE_PORTLESS = 4, TRACE_DATA = 8 };
/* Continues `enum packet_kind`. */
enum { INVALID_HEADERS = 4 };
static_assert((int)COUNTERS <= COUNTER_BITS, "trace_event.counters has a bit for each");

struct trace_filter {
	union address client, mask, to;
	u64 id, until, limit;
	u32 flags;
	be16 port;
	u8 padding[2];
};

struct trace_count {
	u64 reported, lost;
};

struct trace_event {
	struct mapping mapping;
	u64 id, time, counters;
	u32 slot, flags_before, flags_after, is_new_flow, direction, kind, tcp_flags, payload, segments;
	s32 action;
};

struct trace_scratch {
	struct trace_event event;
	u64 is_matched, is_data, counters[COUNTER_BITS];
};

/* Only user space writes the filters, and only the program writes the counts. */
MAP(trace_filters, MAP_ARRAY, u32, struct trace_filter, MAX_TRACES, 0);
MAP(trace_counts, MAP_ARRAY, u32, struct trace_count, MAX_TRACES, 0);
MAP(trace_scratches, MAP_PERCPU_ARRAY, u32, struct trace_scratch, 1, 0);

/* Holds what all traces may report between two reads. */
struct {
	MAP_FIELDS(MAP_RINGBUF, 1 << 20, 0);
} trace_events SECTION(".maps");

#define TRACE_SCRATCH(failure) struct trace_scratch *t = element(&trace_scratches, 0); if (!t) return failure

/* Whether a trace is in force, and follows the client's tuple in the event. */
GLOBAL int matches_trace(u32 index)
{
	TRACE_SCRATCH(0);
	const struct trace_filter *filter = element(&trace_filters, index);
	if (!filter || filter->until <= t->event.time)
		return 0;
	const struct tuple *tuple = &t->event.mapping.client;
	u64 other_client = ((tuple->source.half[0] ^ filter->client.half[0]) & filter->mask.half[0]) |
			   ((tuple->source.half[1] ^ filter->client.half[1]) & filter->mask.half[1]);
	if (other_client || !same_address(&tuple->destination, &filter->to))
		return 0;
	if (!tuple->destination_port)
		return filter->flags & TRACE_PORTLESS;
	return tuple->destination_port == filter->port ? filter->flags & (tuple->protocol == TCP ? TRACE_TCP : TRACE_UDP) : 0;
}

/* Sets the counter's bit in the event if it has changed on this CPU since the last call. */
GLOBAL int sample_counter(u32 counter)
{
	TRACE_SCRATCH(0);
	const u64 *value = element(&counters, counter);
	if (!value)
		return 0;
	u64 index = counter;
	opaque(index);
	index %= COUNTER_BITS;
	if (t->counters[index] != *value)
		t->event.counters |= 1ULL << index;
	t->counters[index] = *value;
	return 0;
}

GLOBAL int sample_counters(void)
{
#pragma unroll
	for (u32 counter = 0; counter < COUNTERS; counter++)
		sample_counter(counter);
	return 0;
}

/* Copies the flow that has the event's tuple, in either direction, into the event. Returns its flags, or 0 if there is none. */
GLOBAL int sample_flow(void)
{
	SCRATCH(PACKET, 0);
	TRACE_SCRATCH(0);
	s->wanted = t->event.mapping.client;
	const struct flow *f = element(&flows, find(PACKET));
	if (!f)
		return 0;
	t->event.slot = s->slot >> 1;
	t->event.direction |= s->slot & 1;
	t->event.is_new_flow = f->mapping.id != t->event.mapping.id;
	t->event.mapping = f->mapping;
	return f->flags;
}

/* Starts an event with the packet's headers. Returns 0 if it is neither TCP nor UDP, nor an ICMP error about them. */
GLOBAL int sample_packet(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	TRACE_SCRATCH(0);
	struct packet *p = &s->packet;
	int parsed = parse_looped(skb);
	if (parsed == OTHER)
		return 0;
	if (parsed == BAD) {
		p->kind = INVALID_HEADERS;
		p->payload = 0;
	}
	if (p->kind == INVALID_HEADERS || (p->kind == LATER_FRAGMENT && !follow_fragments()))
		p->tuple.source_port = p->tuple.destination_port = 0;
	__builtin_memset(&t->event, 0, sizeof(t->event));
	t->event.mapping.client = p->tuple;
	t->event.time = now_ns();
	t->event.kind = p->kind;
	t->event.tcp_flags = p->tcp_flags;
	t->event.payload = p->payload;
	t->event.segments = skb->gso_segs;
	return 1;
}

/* Runs before the packet is classified, while its headers are unchanged. */
GLOBAL int begin_trace(struct __sk_buff *skb)
{
	TRACE_SCRATCH(0);
	const struct config *c = &config;
	t->is_matched = 0;
	if (coarse_now_ns() > c->trace_until || !sample_packet(skb))
		return 0;
	t->event.flags_before = sample_flow();
	t->event.is_new_flow = 0;
#pragma unroll
	for (u32 index = 0; index < MAX_TRACES; index++) {
		if (matches_trace(index)) {
			sample_counters();
			t->event.counters = 0;
			t->is_matched = 1;
			break;
		}
	}
	return 0;
}

/* Reports the event to one trace. User space raises the limit as it reads, so that no trace crowds out another. */
GLOBAL int report_trace(u32 index)
{
	TRACE_SCRATCH(0);
	const struct trace_filter *filter = element(&trace_filters, index);
	if (!filter || !matches_trace(index) || (t->is_data && !(filter->flags & TRACE_DATA)))
		return 0;
	struct trace_count *counted = element(&trace_counts, index);
	if (!counted)
		return 0;
	t->event.id = filter->id;
	if (counted->reported >= filter->limit || ringbuf_output(&trace_events, &t->event, sizeof(t->event), BPF_RB_NO_WAKEUP)) {
		__sync_fetch_and_add(&counted->lost, 1);
		return 0;
	}
	__sync_fetch_and_add(&counted->reported, 1);
	return 0;
}

/* Runs once the packet has its tc action. Returns that, so that the caller need not keep it in a register on the untraced path too. */
GLOBAL int end_trace(int verdict)
{
	volatile s64 action = verdict;
	SCRATCH(PACKET, action);
	TRACE_SCRATCH(action);
	struct trace_event *e = &t->event;
	if (!t->is_matched)
		return action;
	t->is_matched = 0;
	e->action = action;
	sample_counters();
	e->flags_after = sample_flow();
	if (e->counters & 1ULL << STATELESS)
		e->mapping.reply.source = s->entry.address;
	u32 progress = (e->flags_before ^ e->flags_after) & (HALF_OPEN | UNVERIFIED_ACK | SEEN << FROM_ENDPOINT);
	t->is_data = action != TC_ACT_SHOT && !e->counters && !e->is_new_flow && !progress && !(e->tcp_flags & ~TCP_ACK) && e->kind < ICMP_ERROR;
#pragma unroll
	for (u32 index = 0; index < MAX_TRACES; index++)
		report_trace(index);
	return action;
}
