/* Endpoint selection: pin, then affinity entry, then the Maglev table. User space has already folded health and drains into the
 * table's rows (src/tables.rs). */
#pragma once
#include "flows.h"
#include "siphash.h"

/* Rows that a redispatch walks before it follows the endpoints' fallback chain, and how far it follows that. */
enum { WALKED_ROWS = 64, FALLBACKS = 16, COMPARED_ENDPOINTS = 64, SEARCH_STEPS = 21, CLIENT_IP_KEY = 0x80, PROXIED_KEY = 0xff };

enum { EJECTED_KEY = 0xfd };
#define NO_STANDBY 0xffffffff

INLINE const union chunk *chunk(u32 table, u32 index)
{
	void *inner = element(&tables, table);
	return inner ? element(inner, index) : nullptr;
}

INLINE const struct entry *entry_at(const struct scratch *s, u32 table, u32 index)
{
	const union chunk *found = chunk(table, 1 + index / ENTRIES_PER_CHUNK);
	if (!found || index >= s->table.entries)
		return nullptr;
	opaque(index);
	return &found->entries[index % ENTRIES_PER_CHUNK];
}

/* Copies an entry of a table to `scratch.entry`. Returns 0 if there is none. */
GLOBAL int load_entry(u32 context, u32 table, u32 index)
{
	SCRATCH(context, 0);
	const struct entry *entry = entry_at(s, table, index);
	if (!entry)
		return 0;
	s->entry = *entry;
	return 1;
}

INLINE int load_header(struct scratch *s, u32 table)
{
	const union chunk *found = chunk(table, 0);
	if (found)
		s->table = found->header;
	return found != nullptr;
}

INLINE int is_after(const struct entry *entry, const struct key *key)
{
	if (entry->address.half[0] != key->address.half[0])
		return __builtin_bswap64(entry->address.half[0]) > __builtin_bswap64(key->address.half[0]);
	if (entry->address.half[1] != key->address.half[1])
		return __builtin_bswap64(entry->address.half[1]) > __builtin_bswap64(key->address.half[1]);
	return swap16(entry->port) > swap16(key->port);
}

GLOBAL int search_step(u32 context, u32 table)
{
	SCRATCH(context, 0);
	u32 middle = (s->low + s->high) / 2;
	const struct entry *entry = s->low < s->high ? entry_at(s, table, middle) : nullptr;
	if (!entry)
		return 0;
	s->entry = *entry;
	if (is_after(&s->entry, &s->key))
		s->high = middle;
	else
		s->low = middle + 1;
	return 1;
}

/* The number of entries up to and including `scratch.key`. */
INLINE int search(struct scratch *s, u32 context, u32 table)
{
	s->low = 0;
	s->high = s->table.entries;
#pragma unroll
	for (int step = 0; step < SEARCH_STEPS && search_step(context, table); step++) {}
	return s->low;
}

/* Loads the endpoint at `scratch.key`, and returns its flags; 0 if the table lacks it. */
GLOBAL int load_endpoint(u32 context)
{
	SCRATCH(context, 0);
	int is_any_port = s->listener.flags & (SAME_PORT | ANY_PORT);
	if (is_any_port)
		s->key.port = 0xffff;
	if (!load_entry(context, s->listener.table, search(s, context, s->listener.table) - 1))
		return 0;
	return same_address(&s->entry.address, &s->key.address) && (is_any_port || s->entry.port == s->key.port) ? s->entry.flags : 0;
}

/* The key under which pins and affinity entries are stored. It has the fields of a `FlowKey`. */
INLINE void selection_key(struct tuple *key, const struct listener *listener, const struct tuple *client, u32 scope)
{
	*key = (struct tuple){ .destination.word[0] = scope, .destination_port = listener->key_port, .protocol = listener->key_protocol };
	mask_address(&key->source, &client->source, listener->affinity_prefix);
	if (!(listener->key_protocol & CLIENT_IP_KEY))
		key->source_port = client->source_port;
}

/* The hash of the 21 bytes of a `FlowKey`: protocol, listener port, client address, client port. */
GLOBAL int hash_flow_key(void)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	const struct tuple *key = &s->wanted;
	struct siphash h = sip_start(c->seed[0], c->seed[1]);
	sip_add(&h, key->protocol | (u64)key->destination_port << 8 | key->source.half[0] << 24);
	sip_add(&h, key->source.half[0] >> 40 | key->source.half[1] << 24);
	s->hash = sip_finish(&h, key->source.half[1] >> 40 | (u64)key->source_port << 24, 21);
	return 0;
}

/* Makes `scratch.entry` the endpoint of `scratch.mapping`. */
INLINE void use_entry(struct scratch *s)
{
	s->mapping.reply.source = s->entry.address;
	u32 same = s->mapping.client.destination_port, own = s->entry.port;
	opaque(same);
	opaque(own);
	s->mapping.reply.source_port = s->listener.flags & SAME_PORT ? same : own;
}

INLINE u64 endpoint_count(struct scratch *s)
{
	scope_key(&s->key, OF_ENDPOINT, 0, s->listener.route, &s->mapping);
	const s64 *value = map_lookup(&counts, &s->key);
	return value && *value > 0 ? *value : 0;
}

/* Whether the client of `scratch.mapping` avoids its endpoint, because that has not answered it. */
INLINE int is_ejected_for_client(struct scratch *s)
{
	s->wanted = (struct tuple){ .source_port = s->listener.route, .destination_port = s->entry.port, .protocol = EJECTED_KEY };
	s->wanted.source = s->mapping.client.source;
	s->wanted.destination = s->entry.address;
	return map_lookup(&pins, &s->wanted) != nullptr;
}

/* Uses `scratch.entry` unless it is the endpoint that just failed, is ejected for the client, or is at its connection limit. */
GLOBAL int try_entry(void)
{
	SCRATCH(PACKET, 0);
	use_entry(s);
	if (s->is_retry && same_address(&s->entry.address, &s->failed) && s->mapping.reply.source_port == s->failed_port)
		return 0;
	if (s->listener.flags & HAS_CLIENT_EJECTIONS && is_ejected_for_client(s))
		return 0;
	if (s->entry.limit && endpoint_count(s) >= s->entry.limit) {
		s->full = s->entry.flags;
		return 0;
	}
	return 1;
}

INLINE int row_at(const struct scratch *s, u32 row)
{
	const union chunk *found = chunk(s->listener.table, s->table.first_row_chunk + row / ROWS_PER_CHUNK);
	opaque(row);
	return found ? found->rows[row % ROWS_PER_CHUNK] : ROW_INDEX;
}

/* The content of `scratch.row`, which it advances. */
GLOBAL int next_row(void)
{
	SCRATCH(PACKET, ROW_INDEX);
	u32 row = s->row;
	s->row = row + 1 < s->table.rows ? row + 1 : 0;
	return row_at(s, row);
}

/* The next endpoint in the round robin schedule of `scratch.table`. */
GLOBAL int next_turn(void)
{
	SCRATCH(PACKET, ROW_INDEX);
	u64 *turn = element(&turns, s->listener.table);
	return turn ? row_at(s, s->table.rows + __sync_fetch_and_add(turn, 1) % s->table.turns) : ROW_INDEX;
}

GLOBAL int try_index(u32 index)
{
	SCRATCH(PACKET, 0);
	return index != s->first && load_entry(PACKET, s->listener.table, index) && try_entry();
}

/* Keeps the endpoint with the fewest connections for its weight in `scratch.best`. */
GLOBAL int compare_load(u32 index)
{
	SCRATCH(PACKET, 0);
	if (!load_entry(PACKET, s->listener.table, index) || !s->entry.weight || !try_entry())
		return 0;
	u64 connections = endpoint_count(s);
	if (!s->best_weight || connections * s->best_weight < s->best_count * s->entry.weight) {
		s->best = index;
		s->best_count = connections;
		s->best_weight = s->entry.weight;
	}
	return 0;
}

/* Compares up to COMPARED_ENDPOINTS, beginning with the one whose turn it is. */
GLOBAL int least_loaded(u32 first)
{
	SCRATCH(PACKET, first);
	s->best = first;
	s->best_weight = 0;
#pragma unroll
	for (u32 step = 0; step < COMPARED_ENDPOINTS && step < s->table.entries; step++)
		compare_load((first + step) % s->table.entries);
	return s->best;
}

/* Loads the endpoint of the client's affinity entry into `scratch.key`. With NAT it leaves the entry's source address in
 * `scratch.mapping`. Returns 0 if there is no entry. */
GLOBAL int load_affinity_entry(void)
{
	SCRATCH(PACKET, 0);
	if (!s->listener.affinity_seconds)
		return 0;
	selection_key(&s->wanted, &s->listener, &s->mapping.client, s->listener.scope);
	const struct flow *entry = element(&flows, find(PACKET));
	if (!entry)
		return 0;
	s->key.address = entry->mapping.reply.source;
	s->key.port = entry->mapping.reply.source_port;
	s->mapping.why = WHY_AFFINITY;
	if (s->listener.mode == MODE_NAT)
		s->mapping.reply.destination = entry->mapping.reply.destination;
	return 1;
}

/* Uses the endpoint at `scratch.key`. Sets `scratch.is_diverted` if it keeps its clients, but cannot take this flow from this node. */
GLOBAL int try_pinned(void)
{
	SCRATCH(PACKET, 0);
	u32 flags = load_endpoint(PACKET);
	if (!(flags & (s->listener.affinity_seconds ? READY : READY | DRAINING)))
		return 0;
	if (!(flags & AVOIDED) && try_entry())
		return 1;
	s->is_diverted = 1;
	return 0;
}

/* Follows a pin, or else an affinity entry. Returns 0 if there is neither, or if its endpoint cannot take the flow. */
GLOBAL int follow_affinity(void)
{
	SCRATCH(PACKET, 0);
	if (!(s->listener.flags & HAS_PINS))
		return 0;
	selection_key(&s->wanted, &s->listener, &s->mapping.client, s->listener.scope);
	const struct key *pin = map_lookup(&pins, &s->wanted);
	if (pin) {
		s->pin = *pin;
		s->mapping.why = WHY_PIN;
		load_affinity_entry();
		s->key = s->pin;
		if (try_pinned())
			return 1;
		if (s->is_diverted)
			return 0;
		s->leaves_server = s->listener.flags & ANY_PORT;
	}
	return load_affinity_entry() && try_pinned();
}

/* Finds another endpoint than the row's: along the table, then along the fallback chain, which ends with the standby endpoints. */
GLOBAL int redispatch(u32 index)
{
	SCRATCH(PACKET, 0);
	s->best = s->table.last_primary;
	s->key.address = s->failed;
	s->key.port = s->failed_port;
	if (s->mapping.tries > 2 && s->table.primary_tries == NO_STANDBY && load_endpoint(PACKET)) {
		/* The walk would return to the endpoint of the second try. */
		s->best = s->low - 1;
	} else if (s->mapping.tries <= s->table.primary_tries) {
#pragma unroll
		for (int step = 0; step < WALKED_ROWS; step++)
			if (try_index(next_row() & ROW_INDEX))
				return 1;
		s->best = index;
	}
#pragma unroll
	for (int step = 0; step < FALLBACKS && load_entry(PACKET, s->listener.table, s->best); step++) {
		s->best = s->entry.fallback;
		if (try_index(s->best))
			return 1;
	}
	return 0;
}

/* Sets the endpoint of `scratch.mapping` and leaves it in `scratch.entry`. Returns 0, or the counter that says why there is none. */
INLINE int select_endpoint(struct scratch *s)
{
	const struct listener *listener = &s->listener;
	s->full = 0;
	s->is_diverted = 0;
	s->leaves_server = 0;
	s->first = ROW_INDEX;
	if (!load_header(s, listener->table))
		return NO_ENDPOINT;
	if (!s->is_retry && follow_affinity())
		return 0;
	selection_key(&s->wanted, listener, &s->mapping.client, 0);
	hash_flow_key();
	s->row = (s->hash >> 32) * s->table.rows >> 32;
	u32 row = next_row(), index = row & ROW_INDEX;
	if (index >= ROW_REJECTED)
		return index == ROW_REJECTED ? REJECTED_SHARE : NO_ENDPOINT;
	s->mapping.why = listener->algorithm == MAGLEV ? row >> 14 : WHY_ROUND_ROBIN - ROUND_ROBIN + listener->algorithm;
	if (s->table.turns && listener->algorithm != MAGLEV && !s->is_retry)
		index = next_turn();
	if (listener->algorithm == LEAST_CONNECTIONS)
		index = least_loaded(index);
	/* From the third try on, the row's endpoint has failed too. */
	if (s->mapping.tries > 2)
		s->first = index;
	int is_first_choice = s->mapping.tries <= s->table.primary_tries && try_index(index);
	if (!is_first_choice && !redispatch(index))
		return s->full ? ENDPOINT_LIMIT : NO_ENDPOINT;
	if (s->is_retry || !is_first_choice || s->is_diverted)
		s->mapping.why = WHY_REDISPATCH;
	if (s->mapping.why == WHY_REDISPATCH)
		s->is_diverted = 1;
	else if (s->leaves_server)
		s->mapping.why = WHY_LEAVING;
	if (s->entry.flags & STANDBY)
		s->mapping.why = WHY_STANDBY;
	return 0;
}

/* Copies the listener of a client's tuple to `scratch.listener`. */
INLINE int load_listener(struct scratch *s, const struct tuple *client)
{
	s->key = (struct key){ .address = client->destination, .port = client->destination_port, .kind = client->protocol };
	const struct listener *listener = map_lookup(&listeners, &s->key);
	if (!listener)
		return 0;
	s->listener = *listener;
	int loaded = 1;
	opaque(loaded);
	return loaded;
}

/* Refreshes the affinity entry of a flow's client. With `may_move`, also creates it or points it to the flow's endpoint and source
 * address. User space then proposes that choice, or overwrites it with the client's pin (src/engine/affinity.rs). */
GLOBAL int remember_client(u32 context, u32 slot, u32 may_move)
{
	SCRATCH(context, 0);
	const struct config *c = &config;
	const struct flow *f = element(&flows, slot);
	if (!f || !load_listener(s, &f->mapping.client) || !s->listener.affinity_seconds)
		return 0;
	selection_key(&s->wanted, &s->listener, &f->mapping.client, s->listener.scope);
	int found = find(context);
	struct flow *entry = element(&flows, found);
	if (entry && same_address(&entry->mapping.reply.source, &f->mapping.reply.source) &&
	    (s->listener.flags & (SAME_PORT | ANY_PORT) || entry->mapping.reply.source_port == f->mapping.reply.source_port) &&
	    (!may_move || f->mapping.mode != MODE_NAT || same_address(&entry->mapping.reply.destination, &f->mapping.reply.destination))) {
		entry->seen = coarse_now_ns();
		set_flags(entry, ACTIVE);
		mark_dirty(found);
		return 0;
	}
	if (!may_move)
		return 0;
	s->mapping = (struct mapping){ .id = ~f->mapping.id, .initial = s->listener.affinity_seconds, .mode = MODE_AFFINITY, .why = f->mapping.why };
	s->mapping.client = s->wanted;
	s->mapping.reply = f->mapping.reply;
	unlink_flow(context, found);
	install(context, c->node, ACTIVE);
	return 0;
}
