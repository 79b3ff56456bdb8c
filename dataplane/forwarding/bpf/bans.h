/* Bans: the clients that get no new flow. User space removes a Ban when it expires (src/kernel/bans.rs). */
#pragma once
#include "maps.h"

/* Twice the limit of the API, because new entries are added before old ones are removed. */
enum { MAX_BANS = 500000, ALL_GATEWAYS = 0 };

/* The key is that of a route, with a scope in place of the interface. */
MAP(bans, MAP_LPM_TRIE, struct route_key, u8, MAX_BANS, BPF_F_NO_PREALLOC);
/* From a listener's ID to the scope of its Gateway, if a Ban names that. */
MAP(ban_scopes, MAP_HASH, u32, u32, 1, BPF_F_NO_PREALLOC);

/* Whether a Ban keeps the sender of the current packet from `scratch.listener`. */
INLINE int is_banned(struct scratch *s)
{
	s->route.prefix = 8 * (sizeof(s->route) - sizeof(s->route.prefix));
	s->route.ifindex = ALL_GATEWAYS;
	s->route.is_ipv6 = s->packet.is_ipv6;
#pragma unroll
	for (int word = 0; word < 4; word++)
		s->route.destination[word] = s->packet.tuple.source.word[word];
	if (map_lookup(&bans, &s->route))
		return 1;
	const u32 *scope = map_lookup(&ban_scopes, &s->listener.id);
	if (!scope)
		return 0;
	s->route.ifindex = *scope;
	const u8 *entry = map_lookup(&bans, &s->route);
	if (!entry)
		return 0;
	/* Always 1. A test of the pointer alone would compile to arithmetic on it. */
	return *entry;
}
