/* What a flow that began with a SYN cookie keeps in its mapping, so that records and the stream carry it.
 *
 * | place             | content                                                                             |
 * |-------------------|-------------------------------------------------------------------------------------|
 * | id, low half      | the cookie                                                                          |
 * | reply.padding     | the low three bytes of what is added to the endpoint's sequence numbers             |
 * | client.padding[0] | the high byte of that                                                               |
 * | client.padding[1] | the high byte of what is added to its timestamps, which only have to move forward   |
 * | client.padding[2] | `enum cookie_flag`, and the endpoint's window scale                                 |
 *
 * The client's own numbers reach the endpoint unchanged.
 *
 * A connection that the proxy has handed over had two handshakes, so it needs the other direction too (src/offsets.rs):
 *
 * | place             | content                                                                             |
 * |-------------------|-------------------------------------------------------------------------------------|
 * | initial           | what is added to the client's sequence numbers                                      |
 * | id, bits 0 to 15  | four window scales: of the client as sent and as read, then those of the endpoint   |
 * | id, bits 16 to 23 | the high byte of what is added to the client's timestamps                           |
 * | id, bits 24 to 55 | the endpoint's initial sequence number minus the proxy's, or else random            |
 * | client.padding[2] | SPLICED, HANDED_OVER and HIDES_ECN                                                  |
 *
 * src/quic.rs describes what a UDP flow has in these places. */
#pragma once
#include "maps.h"

/* SPLICED: the endpoint has answered, and the offsets are set. */
enum cookie_flag { BY_COOKIE = 0x80, SPLICED = 0x40, WITH_TIMESTAMPS = 0x20, HANDED_OVER = 0x10, HIDES_ECN = 1 };
/* The window scale of a side that has none. */
enum { NO_SCALE = 15, MAX_SCALE = 14 };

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

INLINE u32 client_timestamp_offset(const struct mapping *mapping)
{
	return (u32)mapping->id >> 16 << 24;
}

INLINE u32 handshake_difference(const struct mapping *mapping)
{
	return mapping->id >> 24;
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
