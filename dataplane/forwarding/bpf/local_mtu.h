/* Keeps the replies of an endpoint on the node itself within the path MTU. Their route has loopback's MTU, and Linux ignores ICMP errors
 * for it: in IPv4 unless the address is on loopback, and in IPv6 unless they name less than the MTU of the address's interface. */
#pragma once
#include "segments.h"

enum { IPV4_FLAGS = ETH_HLEN + 6, IPV4_HEADER_CHECKSUM = ETH_HLEN + 10, DONT_FRAGMENT = 0x4000 };

/* The UDP replies that user space fragments (src/engine/local_endpoints.rs). */
struct {
	MAP_FIELDS(MAP_RINGBUF, 1 << 18, 0);
} oversized SECTION(".maps");

/* Only wakes user space. */
enum { EVENT_OVERSIZED = 64 };

/* The payload follows it. */
struct datagram {
	struct tuple tuple;
	u32 ifindex, length;
};

/* Lowers the option at `scratch.low` if it is a greater MSS. Returns whether to go on. */
GLOBAL int clamp_option(u32 most)
{
	SCRATCH(PACKET, 0);
	u8 *option = current_option(s);
	u32 length = pass_option(s, option);
	if (option[0] == OPTION_MSS && length == 4 && swap16(*(u16 *)&option[2]) > most)
		*(u16 *)&option[2] = swap16(most);
	return length && s->low < s->high;
}

GLOBAL int clamp_options(u32 most)
{
#pragma unroll
	for (int option = 0; option < TCP_OPTIONS && clamp_option(most); option++) {}
	return 0;
}

/* Lowers the MSS of the SYN in `scratch.packet` to what the node's interfaces carry. */
GLOBAL int clamp_mss(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	const struct packet *p = &s->packet;
	if (p->kind != PLAIN || load_tcp_header(skb, s))
		return 0;
	volatile u64 difference = (u16)~sum_tcp_header();
	clamp_options(c->min_mtu - TCP_HEADER - (p->is_ipv6 ? 40 : 20));
	difference += sum_tcp_header();
	u64 rest = s->high - TCP_HEADER;
	opaque(rest);
	if (!store_bytes(skb, p->l4, s->buffer.bytes, TCP_HEADER + (rest & 63), 0))
		l4_csum_replace(skb, p->l4 + TCP_CHECKSUM, 0, fold(difference), 0);
	return 0;
}

/* Lets routers fragment the IPv4 packet in `scratch.packet`. */
GLOBAL int allow_fragmentation(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	if (s->packet.is_ipv6 || s->packet.may_fragment || s->packet.kind != PLAIN)
		return 0;
	s->buffer.shorts[0] = 0;
	if (!store_bytes(skb, IPV4_FLAGS, s->buffer.shorts, 2, 0))
		l3_csum_replace(skb, IPV4_HEADER_CHECKSUM, swap16(DONT_FRAGMENT), 0, 2);
	return 0;
}

/* `room` is a power of two. */
INLINE int copy_datagram(struct __sk_buff *skb, const struct scratch *s, const u32 room)
{
	struct datagram *copy = ringbuf_reserve(&oversized, sizeof(*copy) + room, 0);
	if (!copy)
		return 0;
	copy->tuple = s->wanted;
	copy->ifindex = s->hop.ifindex;
	copy->length = s->packet.payload;
	u64 last = s->packet.payload - 1;
	opaque(last);
	load_bytes(skb, s->packet.l4 + 8, copy + 1, 1 + (last & (room - 1)));
	ringbuf_submit(copy, 0);
	return 1;
}

GLOBAL int copy_small_datagram(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	return copy_datagram(skb, s, 1 << 12);
}

GLOBAL int copy_large_datagram(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	return copy_datagram(skb, s, 1 << 16);
}

/* Hands a UDP reply to user space if it exceeds the MTU of `scratch.hop`; its tuple is `scratch.wanted`. Returns whether it does. */
GLOBAL int divert_oversized(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (p->tuple.protocol != UDP || p->kind != PLAIN || skb->gso_size)
		return 0;
	const u32 *mtu = map_lookup(&mtus, &s->hop.ifindex);
	if (!mtu || p->length <= *mtu)
		return 0;
	if (p->payload <= 1 << 12 ? copy_small_datagram(skb) : copy_large_datagram(skb))
		report(skb, EVENT_OVERSIZED, 0);
	else
		count(TOO_BIG);
	return 1;
}
