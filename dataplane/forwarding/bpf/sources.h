/* Allocates the source address and port of a NAT flow. All of a client's flows get one address (RFC 4787, REQ-2). */
#pragma once
#include "eviction.h"

enum { FIRST_PORT = 1024, PORTS = 65536 - FIRST_PORT, PORTS_IN_ORDER = 4, PORT_TRIES = 64, RESERVE_TRIES = 16 };
enum port_choice { IN_ORDER, AT_RANDOM, FROM_RESERVE };

/* Evicts the flow in `scratch.reclaimable`, and gives its source to `scratch.mapping`. Returns 0 if there is none. */
GLOBAL int reclaim_port(void)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, s->reclaimable);
	if (!f)
		return 0;
	s->mapping.reply.destination = f->mapping.reply.destination;
	s->mapping.reply.destination_port = f->mapping.reply.destination_port;
	count(PORTS_RECLAIMED);
	return evict(s);
}

/* Tries one of `scratch.ports` on the source address of `scratch.mapping`. A cursor for each endpoint and address hands them out in turn,
 * so that the one which has rested longest after TIME_WAIT comes first. Random tries get past a long run of ports that are still in use.
 *
 * Listeners that have an endpoint in common divide the last quarter of the ports between them. */
GLOBAL int try_port(u32 choice)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	struct tuple *reply = &s->mapping.reply;
	u32 pair = (reply->source.word[3] + reply->source_port) * 0x9e3779b1 + swap32(reply->destination.word[3]);
	u64 *cursor = element(&cursors, pair * 0x9e3779b1 >> 20);
	if (!cursor)
		return 0;
	u64 turn = choice == IN_ORDER ? __sync_fetch_and_add(cursor, 1) + c->first_turn : random_u32();
	const struct port_span *reserved = &s->listener.reserved_ports;
	u32 reserve = reserved->count ? s->ports.count / 4 : 0, first = s->ports.first, count = s->ports.count - reserve;
	if (reserve && choice == FROM_RESERVE) {
		first += count + (reserve * reserved->first >> 16);
		count = reserve * reserved->count >> 16 ?: 1;
	}
	reply->destination_port = swap16(first + turn % count);
	s->wanted = *reply;
	int slot = find(PACKET);
	return slot == NONE || compare_idle(slot);
}

/* The index in `sources` for the endpoint of `scratch.mapping`. */
GLOBAL int source_list(void)
{
	SCRATCH(PACKET, 0);
	const u32 *list = map_lookup(&endpoint_sources, &s->mapping.reply.source);
	if (!list)
		return s->packet.is_ipv6;
	u32 index = *list;
	opaque(index);
	return index;
}

/* Makes one of this node's addresses the source of `scratch.mapping`. */
GLOBAL int use_own_source(u32 choice)
{
	SCRATCH(PACKET, 0);
	const struct sources *own = element(&sources, source_list());
	if (!own || !own->count)
		return 0;
	u64 index = choice % own->count;
	opaque(index);
	s->mapping.reply.destination = own->addresses[index % MAX_SOURCES];
	return 1;
}

/* A UDP flow that has not ended keeps its port here, because another address may have a free one. */
GLOBAL int allocate_port(void)
{
	SCRATCH(PACKET, 0);
	s->reclaimable = NONE;
	s->reclaimable_since = coarse_now_ns();
#pragma unroll
	for (int attempt = 0; attempt < PORT_TRIES; attempt++)
		if (try_port(attempt < PORTS_IN_ORDER ? IN_ORDER : attempt < PORT_TRIES - RESERVE_TRIES ? AT_RANDOM : FROM_RESERVE))
			return 1;
	const struct flow *oldest = element(&flows, s->reclaimable);
	return oldest && is_finished(oldest->flags) ? reclaim_port() : 0;
}

/* Sets `scratch.ports` for the address that the client's affinity entry has left in `scratch.mapping`, which may be another node's.
 * Returns whether that is still a source address. */
GLOBAL int keep_source(void)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	const struct floating *address = map_lookup(&addresses, &s->mapping.reply.destination);
	if (!address || !(address->flags & SOURCE))
		return 0;
	s->ports = c->borrowed_ports;
	opaque(c);
	if (address->flags & HOME)
		s->ports = c->home_ports;
	return 1;
}

/* Makes the listener's address the source of `scratch.mapping`, and sets `scratch.ports`. Returns 0 if there is a source pool instead. */
GLOBAL int use_listener_address(void)
{
	SCRATCH(PACKET, 0);
	const struct floating *address = map_lookup(&addresses, &s->mapping.client.destination);
	if (!address || !address->nat_ports.count)
		return 0;
	s->ports = address->nat_ports;
	s->mapping.reply.destination = s->mapping.client.destination;
	return 1;
}

/* Completes the reply tuple of `scratch.mapping`. Returns 0, or the counter that says why there is no source port. */
GLOBAL int allocate_source(void)
{
	SCRATCH(PACKET, NO_SOURCE);
	const struct config *c = &config;
	if (coarse_now_ns() > c->lease_until)
		return NO_SOURCE;
	if (use_listener_address())
		return allocate_port() || reclaim_port() ? 0 : PORTS_EXHAUSTED;
	if (s->mapping.why == WHY_AFFINITY && keep_source() && allocate_port())
		return 0;
	s->ports = (struct port_span){ FIRST_PORT, PORTS };
	if (s->listener.affinity_seconds)
		s->ports = c->home_ports;
	const union address *client = &s->mapping.client.source;
	u64 hash = (client->half[0] * 0x9e3779b97f4a7c15 ^ __builtin_bswap64(client->half[1])) * 0x9e3779b97f4a7c15;
	if (!use_own_source(hash >> 32))
		return NO_SOURCE;
	if (allocate_port())
		return 0;
	/* Another address is better than no connection. */
#pragma unroll
	for (int attempt = 0; attempt < PORT_TRIES / 4; attempt++)
		if (use_own_source(random_u32()) && try_port(attempt % 4 == 3 ? FROM_RESERVE : AT_RANDOM))
			return 0;
	return reclaim_port() ? 0 : PORTS_EXHAUSTED;
}
