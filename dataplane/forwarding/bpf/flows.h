/* The flow table: slots in an array that user space maps into memory, and a hash index with one entry per direction.
 *
 * Nothing is ever evicted here. User space decides when a flow ends, and frees its slot only after packets in flight have let go. */
#pragma once
#include "free_slots.h"
#include "offsets.h"

#define set_flags(flow, bits) __sync_fetch_and_or(&(flow)->flags, bits)
#define clear_flags(flow, bits) __sync_fetch_and_and(&(flow)->flags, ~(u32)(bits))

/* An atomic operation is a memory barrier only if its result is fetched: arm64 may reorder the others with earlier stores. */
INLINE u64 ordered(u64 result)
{
	asm volatile("" : : "r"(result));
	return result;
}

/* Must follow the setting of ACTIVE or CHANGED. */
INLINE void mark_dirty(u32 slot)
{
	u64 *word = element(&dirty_slots, slot / 64);
	if (word)
		ordered(__sync_fetch_and_or(word, 1ULL << (slot & 63)));
}

/* Has the next sweep visit a flow, and sets further flags. Returns the previous ones. */
INLINE u32 note_change(struct flow *f, u32 slot, u32 flags)
{
	u32 before = ordered(set_flags(f, flags | CHANGED));
	mark_dirty(slot);
	return before;
}

/* A multilinear hash with a random key, so that clients cannot aim at a collision. Lookups compare the whole tuple. */
INLINE u64 index_key(const struct config *c, const struct tuple *tuple)
{
	const u32 *words = (const u32 *)tuple;
	u64 sum = c->index_key[9] * tuple->protocol;
#pragma unroll
	for (int word = 0; word < 9; word++)
		sum += c->index_key[word] * words[word];
	return sum;
}

INLINE int same_tuple(const struct tuple *one, const struct tuple *other)
{
	const u64 *a = (const u64 *)one, *b = (const u64 *)other;
	return ((a[0] ^ b[0]) | (a[1] ^ b[1]) | (a[2] ^ b[2]) | (a[3] ^ b[3]) | (a[4] ^ b[4]) << 8 * sizeof(one->padding)) == 0;
}

/* Returns the flow of a tuple, and sets `scratch.slot` to twice its slot plus the direction. */
INLINE struct flow *lookup(const struct config *c, struct scratch *s, const struct tuple *tuple)
{
	s->index_key = index_key(c, tuple);
	const u32 *found = map_lookup(&flow_index, &s->index_key);
	if (!found)
		return nullptr;
	s->slot = *found;
	s->low = s->slot >> 1;
	struct flow *f = map_lookup(&flows, &s->low);
	if (!f)
		return nullptr;
	if (s->slot & 1)
		return same_tuple(tuple, &f->mapping.reply) ? f : nullptr;
	return same_tuple(tuple, &f->mapping.client) ? f : nullptr;
}

/* The slot of the flow that has the tuple `scratch.wanted`, or NONE. */
GLOBAL int find(u32 context)
{
	SCRATCH(context, NONE);
	const struct config *c = &config;
	return lookup(c, s, &s->wanted) ? (int)(s->slot >> 1) : NONE;
}

INLINE void scope_key(struct key *key, u32 kind, u32 listener, u32 route, const struct mapping *mapping)
{
	*key = (struct key){ .kind = kind, .id = kind == OF_LISTENER || kind == OF_CLIENT ? listener : route };
	if (kind == OF_CLIENT)
		mask_address(&key->address, &mapping->client.source, mapping->client_prefix);
	if (kind == OF_ENDPOINT) {
		key->address = mapping->reply.source;
		key->port = mapping->reply.source_port;
	}
}

/* A count of zero is set to DELETED before it is removed, so that another CPU does not add to an entry that is about to go. */
enum { DELETED = -(1 << 30), COUNT_TRIES = 16 };

/* Adds one to the count of `scratch.key`. Returns its previous value, or NONE if another CPU is adding or removing the entry. */
GLOBAL int try_increment(u32 context)
{
	SCRATCH(context, NONE);
	s64 *value = map_lookup(&counts, &s->key), one = 1;
	if (value) {
		s64 before = __sync_fetch_and_add(value, 1);
		if (before >= 0)
			return before;
	}
	return map_update(&counts, &s->key, &one, BPF_NOEXIST) ? NONE : 0;
}

GLOBAL int increment(u32 context)
{
#pragma unroll
	for (int attempt = 0; attempt < COUNT_TRIES; attempt++) {
		int before = try_increment(context);
		if (before >= 0)
			return before;
	}
	return NONE;
}

INLINE void decrement(struct scratch *s)
{
	s64 *value = map_lookup(&counts, &s->key);
	if (value && __sync_fetch_and_add(value, -1) == 1 && __sync_val_compare_and_swap(value, 0, DELETED) == 0)
		map_delete(&counts, &s->key);
}

/* Stops counting a flow toward one kind of connection limit. */
GLOBAL int release_limit(u32 context, u32 slot, u32 kind)
{
	SCRATCH(context, 0);
	struct flow *f = element(&flows, slot);
	u32 flag = COUNTED << (kind & 3);
	if (!f || !(clear_flags(f, flag) & flag))
		return 0;
	scope_key(&s->key, kind, f->listener, f->route, &f->mapping);
	decrement(s);
	return 0;
}

INLINE int release_limits(u32 context, u32 slot)
{
	const struct flow *f = element(&flows, slot);
	if (f && f->flags & (COUNTED * 15))
#pragma unroll
		for (u32 kind = OF_LISTENER; kind <= OF_ENDPOINT; kind++)
			release_limit(context, slot, kind);
	return 0;
}

INLINE void release_half_open(void)
{
	__sync_fetch_and_add(&state.half_open, -1);
}

/* Returns whether the flow was half-open. The budget counts the flows with HALF_OPEN and without UNLINKED, so whoever changes one of the
 * two first releases the flow's share. */
INLINE int leave_half_open(struct flow *f)
{
	u32 before = clear_flags(f, HALF_OPEN);
	if (!(before & HALF_OPEN))
		return 0;
	if (before & UNLINKED) {
		/* The flag stays, to tell user space that the handshake never finished. */
		set_flags(f, HALF_OPEN);
		return 0;
	}
	release_half_open();
	return 1;
}

/* Removes a flow from the index. Only the first caller does, so that nobody deletes the entries of its successor. */
GLOBAL int unlink_flow(u32 context, u32 slot)
{
	SCRATCH(context, 0);
	const struct config *c = &config;
	struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	u32 before = note_change(f, slot, UNLINKED);
	if (before & UNLINKED)
		return 0;
	if (before & HALF_OPEN)
		release_half_open();
	s->index_key = index_key(c, &f->mapping.client);
	map_delete(&flow_index, &s->index_key);
	if (f->mapping.mode == MODE_NAT) {
		s->index_key = index_key(c, &f->mapping.reply);
		map_delete(&flow_index, &s->index_key);
	}
	return release_limits(context, slot);
}

/* Freed slots come first, because the sweep's cost grows with those that have ever been used. */
INLINE int allocate_slot(u32 context)
{
	int freed = pop_slot(context);
	if (freed != NONE)
		return freed;
	u32 slot = __sync_fetch_and_add(&state.slots, 1);
	if (element(&flows, slot))
		return slot;
	__sync_fetch_and_add(&state.slots, -1);
	return NONE;
}

/* Writes only once, because every CPU reads the array. */
INLINE void note_destination(const union address *address)
{
	u8 *is_used = &flow_destinations[swap32(address->word[3]) & 255];
	if (!*is_used)
		*is_used = 1;
}

/* Whether a client is the node itself. */
INLINE int is_local_client(const union address *client)
{
	if (map_lookup(&own_addresses, client))
		return 1;
	const struct floating *address = map_lookup(&addresses, client);
	if (!address)
		return 0;
	return address->flags & HELD;
}

/* SLOW_REPLIES or 0, for the flow of `scratch.mapping`. */
GLOBAL int reply_flags(u32 context)
{
	SCRATCH(context, 0);
	if (s->mapping.mode != MODE_NAT)
		return 0;
	if (is_local_client(&s->mapping.client.source))
		return SLOW_REPLIES;
	const struct path_mtu *path = map_lookup(&path_mtus, &s->mapping.client.source);
	if (!path)
		return 0;
	return coarse_now_ns() < path->until ? SLOW_REPLIES : 0;
}

GLOBAL int clear_timing(u32 slot)
{
	struct timing *t = element(&timings, slot);
	if (t)
		__builtin_memset(t, 0, sizeof(*t));
	return 0;
}

INLINE int fill_slot(u32 context, struct scratch *s, const struct config *c, u32 carrier, u32 flags)
{
	int slot = allocate_slot(context);
	struct flow *f = element(&flows, slot);
	if (!f)
		return -TABLE_FULL;
	__builtin_memset(&f->ifindex, 0, sizeof(*f) - __builtin_offsetof(struct flow, ifindex));
	f->mapping = s->mapping;
	f->flags = flags;
	f->seen = f->created = now_ns();
	f->sequence[FROM_CLIENT] = s->mapping.initial;
	f->carrier = carrier;
	f->sample = AWAITS_REQUEST;
	clear_timing(slot);
	note_destination(&s->mapping.client.destination);
	note_destination(&s->mapping.reply.destination);
	u64 reply = index_key(c, &s->mapping.reply);
	int is_nat = s->mapping.mode == MODE_NAT;
	s->slot = slot * 2 + FROM_ENDPOINT;
	if (!is_nat || !map_update(&flow_index, &reply, &s->slot, BPF_NOEXIST)) {
		s->slot = slot * 2 + FROM_CLIENT;
		u64 client = index_key(c, &s->mapping.client);
		if (!map_update(&flow_index, &client, &s->slot, BPF_NOEXIST)) {
			note_change(f, slot, USED);
			return slot;
		}
		if (is_nat)
			map_delete(&flow_index, &reply);
	}
	push_slot(slot);
	return -CONFLICT;
}

/* Adds a flow for `scratch.mapping`. Returns its slot, or the negated counter that says why not. */
GLOBAL int install(u32 context, u32 carrier, u32 flags)
{
	SCRATCH(context, -CONFLICT);
	const struct config *c = &config;
	int slot = -HALF_OPEN_FULL;
	if (!(flags & HALF_OPEN) || __sync_fetch_and_add(&state.half_open, 1) < c->max_half_open || cookie_flags(&s->mapping))
		slot = fill_slot(context, s, c, carrier, flags | reply_flags(context));
	if (slot < 0 && flags & HALF_OPEN)
		release_half_open();
	return slot;
}

/* Adds another node's mapping in place of any that has one of its tuples. */
GLOBAL int install_replica(u32 context, u32 carrier, u32 flags)
{
	SCRATCH(context, -CONFLICT);
	s->wanted = s->mapping.client;
	int slot = find(context);
	struct flow *old = element(&flows, slot);
	if (old && old->mapping.id == s->mapping.id) {
		if (cookie_flags(&s->mapping) & SPLICED)
			copy_offsets(&old->mapping, &s->mapping);
		return slot;
	}
	if (old)
		unlink_flow(context, slot);
	if (s->mapping.mode == MODE_NAT) {
		s->wanted = s->mapping.reply;
		unlink_flow(context, find(context));
	}
	return install(context, carrier, flags);
}
