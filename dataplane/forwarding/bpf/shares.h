/* Each listener's share of the flow table. The program only counts the flows that it creates. After each sweep, user space sets how far
 * those counts may rise (src/shares.rs). Several CPUs may each take the last place, which the next sweep corrects. */
#pragma once
#include "flows.h"

enum shortage { NO_SLOT = 1, NO_HALF_OPEN = 2, IS_PRESSED = 4 };

#define SAMPLE_INTERVAL_NS 10000000ULL
/* Far longer than user space takes to set WAS_FLOODED. */
#define RECENTLY_NS 10000000000ULL

/* Whether a flow has more behind it than the packet or two that a flood spends on each. Until then it uses the half-open budget.
 * `Flow::is_assured` in src/abi.rs is the same. */
INLINE int is_assured(const struct flow *f)
{
	if (f->flags & HALF_OPEN)
		return cookie_flags(&f->mapping) != 0;
	if (f->packets[FROM_CLIENT] > 2)
		return 1;
	u64 replies = f->packets[FROM_ENDPOINT], bytes = f->bytes[FROM_CLIENT];
	opaque(replies);
	opaque(bytes);
	if (f->mapping.client.protocol != TCP)
		return replies != 0;
	return f->mapping.mode == MODE_NAT || bytes != 0;
}

GLOBAL int has_spare(u32 budget)
{
	const struct allowance *allowance = element(&allowances, SPARE);
	if (!allowance)
		return 0;
	s64 own = allowance->own[budget & 1];
	const struct usage *usage = element(&usages, SPARE);
	if (!usage)
		return 0;
	return usage->taken[budget & 1] < own;
}

INLINE int has_room(const struct allowance *allowance, const struct usage *usage, const u32 budget)
{
	s64 taken = usage->taken[budget];
	return taken < allowance->most[budget] && (taken < allowance->own[budget] || has_spare(budget));
}

/* The `enum shortage` of a listener. */
GLOBAL int shortages(u32 listener)
{
	const struct allowance *allowance = element(&allowances, listener);
	if (!allowance)
		return 0;
	const struct usage *usage = element(&usages, listener);
	if (!usage)
		return 0;
	volatile u64 found = allowance->flags & UNDER_PRESSURE ? IS_PRESSED : 0;
	if (!has_room(allowance, usage, FOR_SLOTS))
		found |= NO_SLOT;
	if (!has_room(allowance, usage, FOR_HALF_OPEN))
		found |= NO_HALF_OPEN;
	return found;
}

/* Takes a place from a listener's budget, or with an `amount` of -1 gives one back. What exceeds its own part is borrowed. */
GLOBAL int take(u32 listener, u32 budget, int amount)
{
	const struct allowance *allowance = element(&allowances, listener);
	if (!allowance)
		return 0;
	s64 own = allowance->own[budget & 1];
	struct usage *usage = element(&usages, listener);
	if (!usage)
		return 0;
	if (__sync_fetch_and_add(&usage->taken[budget & 1], amount) - (amount < 0) < own)
		return 0;
	usage = element(&usages, SPARE);
	if (usage)
		__sync_fetch_and_add(&usage->taken[budget & 1], amount);
	return 0;
}

/* Counts a new flow. */
GLOBAL int charge(u32 slot)
{
	SCRATCH(PACKET, 0);
	struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	take(f->listener, FOR_SLOTS, 1);
	if (!s->cookie_flags)
		return take(f->listener, FOR_HALF_OPEN, 1);
	/* User space needs the client's timestamp to repeat the SYN. The field is free until the endpoint answers. */
	f->sequence[FROM_ENDPOINT] = s->options.timestamp;
	return 0;
}

/* Counts an attempt that came from a real client. Pressure ends when few others remain. */
GLOBAL int note_success(u32 listener)
{
	struct usage *usage = element(&usages, listener);
	if (usage)
		__sync_fetch_and_add(&usage->successes, 1);
	return 0;
}

GLOBAL int note_assured(u32 slot)
{
	struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	/* Another node has created it. */
	u32 flags = note_change(f, slot, 0);
	if (f->listener == SPARE || flags & UNLINKED)
		return 0;
	take(f->listener, FOR_HALF_OPEN, -1);
	return note_success(f->listener);
}

/* Counts a first packet that has met pressure. Returns whether to report it as a sample. */
GLOBAL int note_attempt(u32 listener)
{
	struct usage *usage = element(&usages, listener);
	if (!usage)
		return 0;
	__sync_fetch_and_add(&usage->attempts, 1);
	u64 now = coarse_now_ns();
	if (now < usage->sampled + SAMPLE_INTERVAL_NS)
		return 0;
	usage->sampled = now;
	return 1;
}

/* Whether the listener may have connections that have no flow, because it has been under pressure on some node. */
GLOBAL int was_flooded(u32 listener)
{
	const struct allowance *allowance = element(&allowances, listener);
	if (!allowance)
		return 0;
	if (allowance->flags & WAS_FLOODED)
		return 1;
	const struct usage *usage = element(&usages, listener);
	if (!usage)
		return 0;
	return usage->sampled && coarse_now_ns() < usage->sampled + RECENTLY_NS;
}

/* Keeps WAS_FLOODED set while connections without a flow are in use. */
GLOBAL int note_stray(u32 listener)
{
	struct usage *usage = element(&usages, listener);
	if (!usage)
		return 0;
	u64 now = coarse_now_ns();
	if (usage->last_stray != now)
		usage->last_stray = now;
	return 0;
}
