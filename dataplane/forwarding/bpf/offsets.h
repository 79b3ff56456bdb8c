/* The offsets of a flow whose client and endpoint have had separate handshakes. They are packed into its mapping, whose layout is that of
 * replication records and of the stream, and so is fixed. `load_offsets` unpacks them.
 *
 * | place             | after a SYN cookie                       | after a handover (src/offsets.rs)                            |
 * |-------------------|------------------------------------------|--------------------------------------------------------------|
 * | reply.padding     | the endpoint's sequence offset, 3 bytes  | the same                                                     |
 * | client.padding[0] | its high byte                            | the same                                                     |
 * | client.padding[1] | the high byte of its timestamp offset    | the same                                                     |
 * | client.padding[2] | `enum cookie_flag`, its window scale     | SPLICED, HANDED_OVER and HIDES_ECN                           |
 * | initial           | as in any flow                           | the client's sequence offset                                 |
 * | id, bits 0 to 15  | the cookie                               | window scales: the client's from and to, then the endpoint's |
 * | id, bits 16 to 23 | the cookie                               | the high byte of the client's timestamp offset               |
 * | id, bits 24 to 55 | the cookie, up to bit 31                 | the endpoint's initial sequence number minus the proxy's     |
 *
 * Timestamps only have to move forward, so their high byte is enough. src/quic.rs describes a UDP flow's use of these places. */
#pragma once
#include "maps.h"

/* SPLICED: the endpoint has answered, and the offsets are set. */
enum cookie_flag { BY_COOKIE = 0x80, SPLICED = 0x40, WITH_TIMESTAMPS = 0x20, HANDED_OVER = 0x10, HIDES_ECN = 1 };
/* Only in a UDP flow. */
enum { QUIC_FLOW = 2 };
/* The window scale of a side that has none, and the one that a SYN cookie announces, which allows a window of 8 MiB. */
enum { NO_SCALE = 15, MAX_SCALE = 14, COOKIE_SCALE = 7 };

/* A cookie has the client's MSS in bits 0 and 1, its window scale in the next four, then SACK, the epoch, and 24 bits of a MAC. */
enum { COOKIE_MSS = 3, COOKIE_SCALE_SHIFT = 2, COOKIE_SACK = 0x40, COOKIE_EPOCH = 0x80 };

INLINE u32 cookie_flags(const struct mapping *mapping)
{
	return mapping->client.padding[2];
}

INLINE int is_pending(const struct mapping *mapping)
{
	return (cookie_flags(mapping) & (BY_COOKIE | SPLICED)) == BY_COOKIE;
}

INLINE void set_cookie(struct mapping *mapping, u32 cookie, u32 flags)
{
	mapping->id = mapping->id >> 32 << 32 | cookie;
	mapping->client.padding[2] = flags;
}

INLINE u32 client_scale(u32 cookie)
{
	return cookie >> COOKIE_SCALE_SHIFT & NO_SCALE;
}

INLINE u32 endpoint_scale(const struct mapping *mapping)
{
	return cookie_flags(mapping) & NO_SCALE;
}

INLINE u32 sequence_offset(const struct mapping *mapping)
{
	return *(const u32 *)&mapping->reply.protocol >> 8 | (u32)mapping->client.padding[0] << 24;
}

INLINE u32 timestamp_offset(const struct mapping *mapping)
{
	return (u32)mapping->client.padding[1] << 24;
}

INLINE int is_handed_over(const struct mapping *mapping)
{
	return cookie_flags(mapping) & HANDED_OVER;
}

INLINE int is_quic(const struct mapping *mapping)
{
	return mapping->client.protocol == UDP && cookie_flags(mapping) & QUIC_FLOW;
}

INLINE u32 handshake_difference(const struct mapping *mapping)
{
	return mapping->id >> 24;
}

/* The four window scales of a flow, in the layout of a handover. Those that need no translation are 0. */
INLINE u32 window_scales(const struct mapping *mapping)
{
	u32 client = client_scale(mapping->id), endpoint = endpoint_scale(mapping);
	if (is_handed_over(mapping))
		return (u16)mapping->id;
	if (client == NO_SCALE)
		return 0;
	return (endpoint == NO_SCALE ? client : endpoint << 8) | COOKIE_SCALE << 12;
}

/* Sets `scratch.offsets` for a flow's segments of one direction. */
GLOBAL int load_offsets(u32 slot, u32 direction)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	const struct mapping *m = &f->mapping;
	u32 has_own = -!!is_handed_over(m), scales = window_scales(m) >> 8 * (direction & 1);
	u32 sequence = m->initial & has_own, timestamp = (u32)m->id >> 16 << 24 & has_own;
	u32 other_sequence = sequence_offset(m), other_timestamp = timestamp_offset(m);
	struct offsets *o = &s->offsets;
	o->scale_from = scales & 15;
	o->scale_to = scales >> 4 & 15;
	o->sequence = direction == FROM_CLIENT ? sequence : other_sequence;
	o->ack = o->sequence - sequence - other_sequence;
	o->timestamp = direction == FROM_CLIENT ? timestamp : other_timestamp;
	o->echo = o->timestamp - timestamp - other_timestamp;
	o->echo_mask = ~0U;
	return 0;
}

/* SPLICED is written last, so another CPU sees the offsets whole or not at all. */
INLINE void store_offsets(struct mapping *mapping, u32 of_reply, u32 of_client)
{
	__sync_lock_test_and_set((u32 *)&mapping->reply.protocol, of_reply);
	__sync_lock_test_and_set((u32 *)&mapping->client.protocol, of_client);
}

INLINE void set_offsets(struct mapping *mapping, u32 sequence, u32 timestamp, u32 scale)
{
	u32 flags = (cookie_flags(mapping) & ~NO_SCALE) | SPLICED | scale;
	store_offsets(mapping, TCP | sequence << 8, TCP | sequence >> 24 << 8 | timestamp >> 24 << 16 | flags << 24);
}

INLINE void copy_offsets(struct mapping *to, const struct mapping *from)
{
	store_offsets(to, *(const u32 *)&from->reply.protocol, *(const u32 *)&from->client.protocol);
}
