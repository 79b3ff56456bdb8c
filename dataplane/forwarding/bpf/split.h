/* Splits a translated reply for `scratch.mtu`: TCP into smaller segments, and everything else into fragments. The listener's address is
 * their source, so the node does what the host's stack does for the proxy. */
#pragma once
#include "parts.h"
#include "rewrite.h"

enum { MAX_PARTS = 128, SUMMED_BYTES = 512, MAX_SUMS = 128, MAX_ADJUSTMENT = 4095, MORE_FRAGMENTS = 0x2000, UDP_CHECKSUM = 6, TCP_CWR = 0x80 };

/* Offsets count from the start of the frame. */
struct split {
	/* The next byte to send, the end of its datagram, and the end of the packet. */
	u32 next, datagram_end, end;
	/* Of the next fragment. `has_more` is set if the packet is itself a fragment, and not the last. */
	u32 fragment_offset, fragment_id, has_more;
	/* The header of the datagram whose first fragment is next. */
	u32 udp[2];
	/* `step` passes through memory, so that the verifier sees one range for it on all paths. */
	u32 sum, summed, sum_end, step;
	u8 buffer[SUMMED_BYTES + 8] __attribute__((aligned(8)));
};

MAP(splits, MAP_PERCPU_ARRAY, u32, struct split, 1, 0);

#define SPLIT(failure) struct split *t = map_lookup(&splits, &key_0); if (!t) return failure

/* Returns whether to go on. */
GLOBAL int sum_next_bytes(struct __sk_buff *skb)
{
	SPLIT(0);
	u32 left = t->sum_end - t->summed;
	if (!left)
		return 0;
	t->step = left < SUMMED_BYTES ? left : SUMMED_BYTES;
	reload();
	u64 length = bounded_length(t->step, SUMMED_BYTES);
	if (load_bytes(skb, t->summed, t->buffer, length))
		return 0;
	*(u32 *)&t->buffer[length] = 0;
	t->summed += length;
	/* The helper takes whole words. */
	t->sum = csum_diff(nullptr, 0, t->buffer, 4 * bounded_length((length + 3) / 4, SUMMED_BYTES / 4), t->sum);
	return 1;
}

/* The one's complement sum of the bytes up to `end`. */
GLOBAL int sum_bytes(struct __sk_buff *skb, u32 start, u32 end)
{
	volatile u64 range = (u64)end << 32 | start;
	SPLIT(0);
	t->sum = 0;
	t->summed = range;
	t->sum_end = range >> 32;
#pragma unroll
	for (int step = 0; step < MAX_SUMS && sum_next_bytes(skb); step++) {}
	return fold(t->sum);
}

/* The constant words of IPv4-mapped addresses add nothing. */
GLOBAL int sum_pseudo_header(u32 length)
{
	SCRATCH(PACKET, 0);
	return fold(sum_words((const u32 *)&s->translated, 8) + swap16(s->packet.tuple.protocol) + swap16(length));
}

/* The parts get new checksums, which must not make a corrupt packet valid. */
GLOBAL int is_intact(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	u32 field = p->l4 + (p->tuple.protocol == TCP ? TCP_CHECKSUM : UDP_CHECKSUM);
	if (skb->gso_size || has_checksum_offload(skb, field) || (p->tuple.protocol == UDP && !sum_bytes(skb, field, field + 2)))
		return 1;
	volatile u64 sum = sum_bytes(skb, p->l4, ETH_HLEN + p->length);
	sum += sum_pseudo_header(ETH_HLEN + p->length - p->l4);
	return fold(sum) == 0xffff;
}

/* Completes the IP header of the part, and sends it. */
GLOBAL int send_part(struct __sk_buff *skb)
{
	PART(0);
	u16 *header = part->headers.shorts;
	u32 length = part->header_length + part->length;
	if (skb->protocol == swap16(ETH_P_IPV6)) {
		header[2] = swap16(length - 40);
	} else {
		header[1] = swap16(length);
		header[5] = 0;
		header[5] = ~fold(sum_words(part->headers.words, 5));
	}
	transmit_clone(skb, MARK_PART);
	return 0;
}

/* Loads the headers and the next bytes of a segment into the part. `l4` must be a constant. Returns 0 on success. */
INLINE long build_segment(struct __sk_buff *skb, const struct scratch *s, struct split *t, struct part *part, const u32 l4)
{
	u32 header_length = s->packet.length - s->packet.payload, room = s->mtu - header_length, left = t->end - t->next;
	__builtin_memset(&part->headers.words[l4 / 4], 0, MAX_TCP_HEADER);
	if (load_part_headers(skb, part, header_length) || load_part_data(skb, part, t->next, left < room ? left : room))
		return 1;
	u32 sent = t->next - ETH_HLEN - part->header_length;
	t->next += part->length;
	add_to(&part->headers.words[l4 / 4 + 1], sent);
	part->headers.bytes[l4 + 13] &= ~((sent ? TCP_CWR : 0) | (t->next < t->end ? TCP_FIN | TCP_PSH : 0));
	part->headers.shorts[(l4 + TCP_CHECKSUM) / 2] = 0;
	volatile u64 sum = sum_bytes(skb, t->next - part->length, t->next);
	sum += sum_pseudo_header(part->header_length - l4 + part->length);
	part->headers.shorts[(l4 + TCP_CHECKSUM) / 2] = ~fold(sum + sum_words(&part->headers.words[l4 / 4], MAX_TCP_HEADER / 4));
	return 0;
}

/* Returns whether another segment follows. */
GLOBAL int send_next_segment(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	SPLIT(0);
	PART(0);
	if (s->packet.is_ipv6 ? build_segment(skb, s, t, part, 40) : build_segment(skb, s, t, part, 20))
		return 0;
	send_part(skb);
	return t->next < t->end;
}

/* Starts the next datagram; a GSO packet has several. */
GLOBAL int begin_datagram(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	SPLIT(0);
	u32 left = t->end - t->next, length = skb->gso_size && skb->gso_size < left ? skb->gso_size : left;
	t->datagram_end = t->next + length;
	t->fragment_offset = 0;
	t->fragment_id = random_u32();
	t->udp[0] = *(const u32 *)&s->translated.source_port;
	t->udp[1] = swap16(8 + length);
	volatile u64 sum = sum_bytes(skb, t->next, t->datagram_end);
	sum += sum_pseudo_header(8 + t->datagram_end - t->next);
	t->udp[1] |= (u32)((u16)~fold(sum + t->udp[0] + t->udp[1]) ?: 0xffff) << 16;
	return 0;
}

/* Loads the headers and the next bytes of a fragment into the part. `is_ipv6` must be a constant. Returns 0 on success. */
INLINE long build_fragment(struct __sk_buff *skb, const struct scratch *s, struct split *t, struct part *part, const int is_ipv6)
{
	const u32 l4 = is_ipv6 ? 48 : 20;
	if (load_part_headers(skb, part, l4))
		return 1;
	part->headers.words[l4 / 4] = t->udp[0];
	part->headers.words[l4 / 4 + 1] = t->udp[1];
	if (s->packet.kind == PLAIN && !t->fragment_offset)
		part->header_length += 8;
	u32 room = ((s->mtu - l4) & ~7) + l4 - part->header_length, left = t->datagram_end - t->next;
	if (load_part_data(skb, part, t->next, left < room ? left : room))
		return 1;
	t->next += part->length;
	u32 has_more = t->next < t->datagram_end || t->has_more;
	if (is_ipv6) {
		part->headers.bytes[6] = FRAGMENT;
		part->headers.words[10] = swap32(s->packet.tuple.protocol << 24 | t->fragment_offset | has_more);
		part->headers.words[11] = t->fragment_id;
	} else {
		part->headers.shorts[2] = t->fragment_id;
		part->headers.shorts[3] = swap16(t->fragment_offset / 8 | has_more * MORE_FRAGMENTS);
	}
	t->fragment_offset += part->header_length - l4 + part->length;
	return 0;
}

/* Returns whether another fragment follows. */
GLOBAL int send_next_fragment(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	SPLIT(0);
	if (t->next == t->datagram_end)
		begin_datagram(skb);
	PART(0);
	if (s->packet.is_ipv6 ? build_fragment(skb, s, t, part, 1) : build_fragment(skb, s, t, part, 0))
		return 0;
	send_part(skb);
	return t->next < t->end;
}

/* Sets up the split of `scratch.packet`. Returns 0 on success. */
GLOBAL int begin_split(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	SPLIT(1);
	const struct packet *p = &s->packet;
	t->end = ETH_HLEN + p->length;
	t->next = t->datagram_end = t->end - p->payload;
	t->has_more = 0;
	if (p->kind == PLAIN)
		return !is_intact(skb);
	t->next = p->l4;
	t->datagram_end = t->end;
	if (load_bytes(skb, ETH_HLEN + (p->is_ipv6 ? 40 : 0), s->buffer.bytes, 8))
		return 1;
	u32 of_ipv6 = swap16(s->buffer.shorts[1]), of_ipv4 = swap16(s->buffer.shorts[3]), id = s->buffer.words[1];
	t->fragment_offset = p->is_ipv6 ? of_ipv6 & ~7 : of_ipv4 % MORE_FRAGMENTS * 8;
	t->has_more = (p->is_ipv6 ? of_ipv6 : of_ipv4 / MORE_FRAGMENTS) & 1;
	t->fragment_id = id;
	return 0;
}

/* Brings the segment size of a GSO packet closer to the MTU. No helper sets it, but adding room lowers it, and removing that need not
 * raise it again. Returns 0 on success. */
GLOBAL int shrink_segments(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 1);
	s32 excess = wire_length(skb, &s->packet) - s->mtu;
	if (excess <= 0)
		return 0;
	excess = excess < MAX_ADJUSTMENT ? excess : MAX_ADJUSTMENT;
	return adjust_room(skb, excess, BPF_ADJ_ROOM_MAC, 0) || adjust_room(skb, -excess, BPF_ADJ_ROOM_MAC, BPF_F_ADJ_ROOM_FIXED_GSO);
}

GLOBAL int send_segments(struct __sk_buff *skb)
{
#pragma unroll
	for (int part = 0; part < MAX_PARTS && send_next_segment(skb); part++) {}
	return 0;
}

GLOBAL int send_fragments(struct __sk_buff *skb)
{
#pragma unroll
	for (int part = 0; part < MAX_PARTS && send_next_fragment(skb); part++) {}
	return 0;
}

/* The result of `split` for a packet whose parts have been sent. */
enum { WAS_SPLIT = -5 };

/* Returns a tc action, or WAS_SPLIT. */
INLINE int split(struct __sk_buff *skb, const struct scratch *s)
{
	volatile u64 is_segment = s->packet.kind == PLAIN && s->packet.tuple.protocol == TCP;
	count(PACKETS_SPLIT);
	if (is_segment && skb->gso_size) {
		if (shrink_segments(skb) || shrink_segments(skb) || shrink_segments(skb))
			return drop(TOO_BIG);
		return redirect_neigh(s->hop.ifindex, nullptr, 0, 0);
	}
	if (begin_split(skb))
		return drop(MALFORMED);
	if (is_segment)
		send_segments(skb);
	else
		send_fragments(skb);
	return WAS_SPLIT;
}
