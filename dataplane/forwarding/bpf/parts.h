/* Packets that the program builds from a buffer: the parts of a split reply, and fragments that it has held. */
#pragma once
#include "segments.h"

/* Powers of two, because the verifier needs masks. */
enum { PART_HEADERS = 128, PART_DATA = 2048 };

/* An IP packet in two pieces, neither of which is empty. */
struct part {
	u64 until;
	u32 header_length, length;
	union {
		u8 bytes[PART_HEADERS];
		u16 shorts[PART_HEADERS / 2];
		u32 words[PART_HEADERS / 4];
	} headers;
	u8 data[PART_DATA];
};

MAP(parts, MAP_PERCPU_ARRAY, u32, struct part, 1, 0);

#define PART(failure) struct part *part = map_lookup(&parts, &key_0); if (!part) return failure

/* A length from 1 to `room`, in a form that the verifier can bound. */
INLINE u32 bounded_length(u32 length, const u32 room)
{
	u64 last = length - 1;
	opaque(last);
	return 1 + (last & (room - 1));
}

/* Gives a clone the length of an IP packet. On the way it cancels the offloads, as `resize_clone` does. Returns 0 on success. */
GLOBAL int resize_for_part(struct __sk_buff *skb, u32 length)
{
	SCRATCH(PACKET, 1);
	s32 removed = s->packet.l4 + 2;
	untag(skb);
	return change_tail(skb, ETH_HLEN + removed + 40, 0) || adjust_room(skb, -removed, BPF_ADJ_ROOM_MAC, 0) ||
	       adjust_room(skb, removed, BPF_ADJ_ROOM_MAC, 0) || change_tail(skb, ETH_HLEN + length, 0);
}

/* Turns a clone into a part. Returns 0 on success. */
INLINE long store_part(struct __sk_buff *skb, const struct part *part)
{
	return resize_for_part(skb, part->header_length + part->length) ||
	       store_bytes(skb, ETH_HLEN, part->headers.bytes, bounded_length(part->header_length, PART_HEADERS), 0) ||
	       store_bytes(skb, ETH_HLEN + part->header_length, part->data, bounded_length(part->length, PART_DATA), 0);
}

/* Loads the first `header_length` bytes of the IP packet into the part's headers. Returns 0 on success. */
INLINE long load_part_headers(struct __sk_buff *skb, struct part *part, u32 header_length)
{
	part->header_length = header_length;
	return load_bytes(skb, ETH_HLEN, part->headers.bytes, bounded_length(header_length, PART_HEADERS));
}

INLINE long load_part_data(struct __sk_buff *skb, struct part *part, u32 offset, u32 length)
{
	part->length = length;
	return load_bytes(skb, offset, part->data, bounded_length(length, PART_DATA));
}
