/* Tracks and sends a packet that has a flow. */
#pragma once
#include "parse.h"
#include "rewrite.h"
#include "tracking.h"

static const u64 FRAGMENT_PERIOD_NS = 100000000;

/* Keeps the ports of a flow's first fragment where a flood on another listener cannot evict them. */
GLOBAL int reserve_fragment(u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, slot);
	if (!f || !load_listener(s, &f->mapping.client))
		return 0;
	const struct allowance *allowance = map_lookup(&allowances, &s->listener.id);
	if (!allowance)
		return 0;
	u64 interval_ns = allowance->fragment_interval_ns;
	struct usage *usage = map_lookup(&usages, &s->listener.id);
	if (!usage || !keeps_pace(&usage->fragments, interval_ns, FRAGMENT_PERIOD_NS))
		return 0;
	fragment_key(s);
	return map_update(&reserved_fragments, &s->wanted, &s->packet.tuple.source_port, BPF_ANY);
}

GLOBAL int track_and_send(struct __sk_buff *skb, u32 slot, u32 direction)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	struct flow *f = element(&flows, slot);
	if (!f)
		return TC_ACT_SHOT;
	if (s->packet.kind != ICMP_ERROR && !(direction == FROM_CLIENT ? track(skb, s, f, slot, FROM_CLIENT) : track(skb, s, f, slot, FROM_ENDPOINT)))
		return TC_ACT_SHOT;
	/* Its number would mean nothing to the client, which user space resets. */
	if (direction == FROM_ENDPOINT && is_pending(&f->mapping))
		return TC_ACT_SHOT;
	if (s->packet.kind == FIRST_FRAGMENT)
		reserve_fragment(slot);
	return send(skb, slot, direction);
}
