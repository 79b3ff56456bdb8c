/* Makes room for a new UDP flow at a default limit. A client that sends each request from a new port would otherwise fill its limit with
 * flows that it never uses again. The proxy does the same (dataplane/src/udp/eviction.rs). */
#pragma once
#include "tracking.h"

/* How long a flow must be idle before it gives way. */
#define RECLAIM_IDLE_NS 1000000000ULL

/* The slots that are compared. They are spread over the table, so the flow is the oldest only of a sample. */
enum { EVICTION_SAMPLES = 128 };

/* Keeps a flow in `scratch.reclaimable` if it has been idle for the longest, and is finished or a UDP flow that has had its answer. Only its
 * carrier knows that time. */
GLOBAL int compare_idle(u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, slot);
	if (!f || f->carrier != config.node || f->listener != s->listener.id || (f->flags & (USED | UNLINKED)) != USED)
		return 0;
	if (!is_finished(f->flags) && (!(s->listener.flags & EVICTS_FLOWS) || !f->packets[FROM_ENDPOINT] || cookie_flags(&f->mapping)))
		return 0;
	u64 since = f->seen + RECLAIM_IDLE_NS;
	if (since < s->reclaimable_since) {
		s->reclaimable_since = since;
		s->reclaimable = slot;
	}
	return 0;
}

/* Removes the flow in `scratch.reclaimable`. Returns 0 if there is none. */
INLINE int evict(const struct scratch *s)
{
	struct flow *f = element(&flows, s->reclaimable);
	if (!f)
		return 0;
	if (!is_finished(f->flags))
		set_flags(f, EVICTED);
	unlink_flow(PACKET, s->reclaimable);
	return 1;
}

/* `compare_idle` for a flow that counts toward the same limit as the one of `scratch.mapping`. */
GLOBAL int compare_counted(u32 slot, u32 kind)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, slot);
	if (!f || !(f->flags & COUNTED << (kind & 3)))
		return 0;
	if (kind == OF_CLIENT) {
		mask_address(&s->looped, &f->mapping.client.source, s->mapping.client_prefix);
		if (!same_address(&s->looped, &s->key.address))
			return 0;
	}
	return compare_idle(slot);
}

/* Evicts a flow that counts toward the limit in `scratch.key`. Returns 0 if none may give way. */
GLOBAL int make_room(u32 kind)
{
	SCRATCH(PACKET, 0);
	if (!(s->listener.flags & EVICTS_AT_LIMIT << (kind & 3)))
		return 0;
	s->reclaimable = NONE;
	s->reclaimable_since = coarse_now_ns();
	s->high = state.slots / EVICTION_SAMPLES + 1;
	s->low = random_u32() % s->high;
#pragma unroll
	for (u32 sample = 0; sample < EVICTION_SAMPLES; sample++)
		compare_counted(s->low + sample * s->high, kind);
	return evict(s);
}
