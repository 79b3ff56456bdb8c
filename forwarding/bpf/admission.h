/* Admission control for new flows: source ACLs, connection limits and rate limits. */
#pragma once
#include "selection.h"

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

/* The generic cell rate algorithm: the map holds the time at which the token bucket is full again. */
GLOBAL int exceeds_rate(u32 kind, u64 interval_ns, u64 burst_ns)
{
	SCRATCH(PACKET, 0);
	scope_key(&s->key, kind, s->listener.id, s->listener.route, &s->mapping);
	u64 *stored = map_lookup(&rates, &s->key), now = now_ns();
	u64 full_at = (stored && *stored > now ? *stored : now) + interval_ns;
	if (full_at > now + burst_ns)
		return 1;
	if (stored)
		*stored = full_at;
	else
		map_update(&rates, &s->key, &full_at, BPF_ANY);
	return 0;
}

/* Returns 0, or the counter that says why the client is refused. */
GLOBAL int admit(void)
{
	SCRATCH(PACKET, ACL_DENIED);
	const struct listener *listener = &s->listener;
	if (!is_admitted(s))
		return ACL_DENIED;
#pragma unroll
	for (u32 kind = OF_LISTENER; kind <= OF_CLIENT; kind++)
		if (listener->limits[kind] && is_at_limit(kind, listener->limits[kind]))
			return CONNECTION_LIMIT;
	if (listener->client_rate.interval_ns && exceeds_rate(OF_CLIENT, listener->client_rate.interval_ns, listener->client_rate.burst_ns))
		return RATE_LIMITED;
	if (listener->rate.interval_ns && exceeds_rate(OF_LISTENER, listener->rate.interval_ns, listener->rate.burst_ns))
		return RATE_LIMITED;
	return 0;
}

/* Counts a flow toward the limits that `scratch.listener` and the endpoint in `scratch.entry` have. */
GLOBAL int take_limits(u32 context, u32 slot)
{
	SCRATCH(context, 0);
	struct flow *f = element(&flows, slot);
	if (!f || f->flags & (COUNTED * 15 | UNLINKED))
		return 0;
	f->listener = s->listener.id;
	f->route = s->listener.route;
#pragma unroll
	for (u32 kind = OF_LISTENER; kind <= OF_CLIENT; kind++)
		if (s->listener.limits[kind])
			set_counted(context, slot, kind, 1);
	if (s->entry.limit || s->listener.algorithm == LEAST_CONNECTIONS)
		set_counted(context, slot, OF_ENDPOINT, 1);
	return 0;
}

/* The same for a flow that this node has taken over. */
GLOBAL int adopt(u32 slot)
{
	SCRATCH(CONTROL, 0);
	const struct flow *f = element(&flows, slot);
	if (!f || !load_listener(s, &f->mapping.client) || !load_header(s, s->listener.table))
		return 0;
	s->key.address = f->mapping.reply.source;
	s->key.port = f->mapping.reply.source_port;
	if (!load_endpoint(CONTROL))
		s->entry.limit = 0;
	return take_limits(CONTROL, slot);
}
