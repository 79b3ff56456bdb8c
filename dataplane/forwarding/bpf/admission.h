/* Admission control for new flows: source ACLs, connection limits and rate limits. */
#pragma once
#include "bans.h"
#include "eviction.h"
#include "selection.h"
#include "tracking.h"

INLINE int is_admitted(struct scratch *s)
{
	if (s->listener.acl == NO_TABLE)
		return 1;
	if (!load_header(s, s->listener.acl))
		return 0;
	s->key = (struct key){ .address = s->mapping.client.source };
	/* The entries are the addresses at which the verdict flips. */
	return (search(s, PACKET, s->listener.acl) ^ s->table.admits) & 1;
}

GLOBAL int is_at_limit(u32 kind, u32 limit)
{
	SCRATCH(PACKET, 0);
	scope_key(&s->key, kind, s->listener.id, s->listener.route, &s->mapping);
	const s64 *value = map_lookup(&counts, &s->key);
	return value && *value >= limit;
}

static const u64 RESERVE_PERIOD_NS = 60000000000;

/* Adds a full token bucket for `scratch.key`. */
GLOBAL int add_bucket(void)
{
	SCRATCH(PACKET, 0);
	u64 long_ago = 0;
	struct usage *usage = map_lookup(&usages, &s->listener.id);
	if (!usage || !s->listener.reserve_interval_ns || !keeps_pace(&usage->rates, s->listener.reserve_interval_ns, RESERVE_PERIOD_NS))
		return map_update(&rates, &s->key, &long_ago, BPF_NOEXIST);
	return map_update(&reserved_rates, &s->key, &long_ago, BPF_NOEXIST);
}

INLINE u64 *find_bucket(struct scratch *s)
{
	return map_lookup(&reserved_rates, &s->key) ?: map_lookup(&rates, &s->key);
}

/* The generic cell rate algorithm: the map holds the time at which the token bucket is full again. */
GLOBAL int exceeds_rate(u32 kind, u64 interval_ns, u64 burst_ns)
{
	SCRATCH(PACKET, 0);
	scope_key(&s->key, kind, s->listener.id, s->listener.route, &s->mapping);
	u64 *full_at = find_bucket(s);
	if (!full_at) {
		add_bucket();
		full_at = find_bucket(s);
		if (!full_at)
			return 0;
	}
	u64 before = *(volatile u64 *)full_at, now = now_ns();
	/* If this fails, another CPU has just done the same. */
	if (before < now)
		__sync_val_compare_and_swap(full_at, before, now);
	else if (before + interval_ns > now + burst_ns)
		return 1;
	/* That CPU may have read the clock later, so read it again. */
	u64 next = __sync_fetch_and_add(full_at, interval_ns) + interval_ns;
	if (next <= now_ns() + burst_ns)
		return 0;
	__sync_fetch_and_add(full_at, -interval_ns);
	return 1;
}

/* Returns 0, or the counter that says why the client's address is refused. */
GLOBAL int admit_client(void)
{
	SCRATCH(PACKET, ACL_DENIED);
	if (is_banned(s))
		return BANNED;
	return is_admitted(s) ? 0 : ACL_DENIED;
}

/* The same for a new flow. Another CPU may yet take the last place; `take_limits` decides that. */
GLOBAL int admit_flow(void)
{
	SCRATCH(PACKET, ACL_DENIED);
	const struct listener *listener = &s->listener;
	int refusal = admit_client();
	if (refusal)
		return refusal;
#pragma unroll
	for (u32 kind = OF_LISTENER; kind <= OF_CLIENT; kind++)
		if (listener->limits[kind] && is_at_limit(kind, listener->limits[kind]) && !make_room(kind))
			return CONNECTION_LIMIT;
	if (listener->client_rate.interval_ns && exceeds_rate(OF_CLIENT, listener->client_rate.interval_ns, listener->client_rate.burst_ns))
		return RATE_LIMITED;
	if (listener->rate.interval_ns && exceeds_rate(OF_LISTENER, listener->rate.interval_ns, listener->rate.burst_ns))
		return RATE_LIMITED;
	return 0;
}

/* Counts a flow toward one kind of connection limit. Returns how many others it counts, or NONE if the flow could not be counted. */
GLOBAL int take_limit(u32 context, u32 slot, u32 kind)
{
	SCRATCH(context, NONE);
	struct flow *f = element(&flows, slot);
	if (!f)
		return NONE;
	scope_key(&s->key, kind, f->listener, f->route, &f->mapping);
	volatile s64 others = increment(context);
	if (others < 0)
		return NONE;
	/* The flag follows the count, so that no release comes before it. */
	u32 flag = COUNTED << (kind & 3), before = set_flags(f, flag);
	if (before & flag)
		decrement(s);
	else if (before & UNLINKED)
		release_limit(context, slot, kind);
	return others;
}

/* Counts a flow toward those of `kinds` that `scratch.listener` and the endpoint in `scratch.entry` limit. Returns 0, or the counter that
 * says why a new flow must be refused. */
GLOBAL int take_limits(u32 context, u32 slot, u32 kinds)
{
	SCRATCH(context, 0);
	struct flow *f = element(&flows, slot);
	if (!f || f->flags & UNLINKED)
		return 0;
	/* The IDs are the keys under which its counts are released. */
	u32 counted = f->flags / COUNTED & ALL_KINDS;
	if (counted && (f->listener != s->listener.id || f->route != s->listener.route))
		return 0;
	f->listener = s->listener.id;
	f->route = s->listener.route;
	volatile u64 refusal = 0, wanted = kinds & ~counted;
	if (wanted & 1 << OF_ENDPOINT && (s->entry.limit || s->listener.algorithm == LEAST_CONNECTIONS)) {
		u32 others = take_limit(context, slot, OF_ENDPOINT);
		/* The client's retransmission goes to another endpoint. */
		if (s->entry.limit && others >= s->entry.limit)
			refusal = CONFLICT;
	}
#pragma unroll
	for (u32 kind = OF_LISTENER; kind <= OF_CLIENT; kind++) {
		int others = s->listener.limits[kind] && wanted & 1 << kind ? take_limit(context, slot, kind) : 0;
		if (others < 0)
			refusal = CONFLICT;
		else if (s->listener.limits[kind] && (u32)others >= s->listener.limits[kind])
			refusal = CONNECTION_LIMIT;
	}
	return refusal;
}

/* Loads a flow's listener and endpoint for `take_limits`. Returns the kinds that have the scope Cluster, or NONE without a listener. */
GLOBAL int load_limits(u32 context, u32 slot)
{
	SCRATCH(context, NONE);
	const struct flow *f = element(&flows, slot);
	if (!f || !load_listener(s, &f->mapping.client) || !load_header(s, s->listener.table))
		return NONE;
	s->key.address = f->mapping.reply.source;
	s->key.port = f->mapping.reply.source_port;
	u32 flags = load_endpoint(context);
	if (!flags)
		s->entry.limit = 0;
	return (s->listener.cluster_limits | (flags & COUNTS_REPLICAS ? 1 << OF_ENDPOINT : 0)) & ALL_KINDS;
}

/* Counts a flow that this node has taken over, which may exceed the limits. */
INLINE void adopt(u32 slot)
{
	if (load_limits(CONTROL, slot) >= 0)
		take_limits(CONTROL, slot, ALL_KINDS);
}

/* Makes another node's flow count toward the cluster-wide limits, and toward no others. Returns whether `scratch.listener` is its
 * listener. */
GLOBAL int count_replica(u32 context, u32 slot)
{
	const struct config *c = &config;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	volatile s64 kinds = NONE;
	if (c->flags & HAS_CLUSTER_LIMITS && !has_ended(f, f->flags))
		kinds = load_limits(context, slot);
	if (f->flags & (COUNTED * ALL_KINDS))
#pragma unroll
		for (u32 kind = OF_LISTENER; kind <= OF_ENDPOINT; kind++)
			if (kinds < 0 || !(kinds & 1 << kind))
				release_limit(context, slot, kind);
	if (kinds > 0)
		take_limits(context, slot, kinds);
	return kinds >= 0;
}

/* Takes the tokens of another node's new flow in `scratch.mapping` from the cluster-wide buckets of `scratch.listener`. They may be
 * overdrawn by one burst, so that what the nodes admit at the same moment is paid back. */
GLOBAL int charge_replica(void)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	/* A redispatch is no new connection. Neither is a splice, where the flow has had a record before it. */
	if (s->mapping.tries != 1 || (cookie_flags(&s->mapping) & SPLICED && c->flags & SHARES_SOURCES))
		return 0;
	const struct listener *listener = &s->listener;
	if (listener->cluster_rates & 1 << OF_CLIENT)
		exceeds_rate(OF_CLIENT, listener->client_rate.interval_ns, 2 * listener->client_rate.burst_ns);
	if (listener->cluster_rates & 1 << OF_LISTENER)
		exceeds_rate(OF_LISTENER, listener->rate.interval_ns, 2 * listener->rate.burst_ns);
	return 0;
}
