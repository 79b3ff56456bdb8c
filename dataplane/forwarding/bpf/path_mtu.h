/* The path MTU toward the clients of NAT flows.
 *
 * An endpoint stores a path MTU by destination, which is the source address that all clients share. So the node keeps a client's ICMP
 * errors to itself. It lowers the MSS of that client's next connections, and splits the replies that are still too large (split.h). */
#pragma once
#include "segments.h"
#include "tracking.h"

/* As long as Linux keeps one. */
#define PATH_MTU_LIFETIME_NS 600000000000ULL

/* The largest MTU that replies are split for. */
enum { MAX_SPLIT_MTU = 1500 };

/* The MTU toward a flow's client, or `most` if that is less. */
GLOBAL int mtu_toward_client(u32 slot, u32 most)
{
	volatile u64 limit = most;
	const struct flow *f = element(&flows, slot);
	if (!f || !(f->flags & SLOW_REPLIES))
		return limit;
	const struct path_mtu *path = map_lookup(&path_mtus, &f->mapping.client.source);
	if (!path)
		return limit;
	return path->mtu < limit ? path->mtu : limit;
}

/* Stores the MTU in `scratch.mapping`, which has the mode MODE_PATH_MTU, and applies it to the flow of its client tuple. */
GLOBAL int store_path_mtu(void)
{
	SCRATCH(PACKET, 0);
	s->path_mtu = (struct path_mtu){ coarse_now_ns() + PATH_MTU_LIFETIME_NS, s->mapping.initial };
	/* An error never raises it (RFC 1191, section 3). */
	const struct path_mtu *known = map_lookup(&path_mtus, &s->mapping.client.source);
	if (known && known->mtu < s->path_mtu.mtu && known->until + PATH_MTU_LIFETIME_NS > s->path_mtu.until)
		s->path_mtu = *known;
	map_update(&path_mtus, &s->mapping.client.source, &s->path_mtu, BPF_ANY);
	s->wanted = s->mapping.client;
	struct flow *f = element(&flows, find(PACKET));
	if (f)
		set_flags(f, SLOW_REPLIES);
	return 0;
}

/* Whether the ICMP error in `scratch.packet` quotes a segment far from what the client has acknowledged (RFC 5927, section 4.1). */
INLINE int is_forged(struct __sk_buff *skb, struct scratch *s, const struct flow *f)
{
	const u32 state = SEEN << FROM_CLIENT | FIN << FROM_CLIENT | HALF_OPEN;
	if (s->packet.tuple.protocol != TCP || (f->flags & state) != SEEN << FROM_CLIENT)
		return 0;
	return load_bytes(skb, s->packet.quoted_l4 + 4, s->buffer.words, 4) || !is_near(swap32(s->buffer.words[0]), f->ack);
}

/* Takes the ICMP error in `scratch.packet`, which is about a reply of a flow. Returns whether to keep it from the endpoint. */
GLOBAL int learn_path_mtu(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct flow *f = element(&flows, slot);
	if (!f || f->mapping.mode != MODE_NAT)
		return 0;
	if (is_forged(skb, s, f))
		return 1;
	s->mapping = (struct mapping){ .mode = MODE_PATH_MTU, .initial = s->packet.mtu };
	s->mapping.client = s->packet.tuple;
	store_path_mtu();
	replicate(skb);
	return 1;
}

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

/* Lowers the MSS of the SYN in `scratch.packet` to fit an MTU. */
GLOBAL int clamp_mss(struct __sk_buff *skb, u32 mtu)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	s->mtu = mtu;
	if (p->kind != PLAIN || load_tcp_header(skb, s))
		return 0;
	/* The MSS is usually the first option, and small enough. */
	if (s->high == TCP_HEADER || (s->buffer.bytes[TCP_HEADER] == OPTION_MSS && swap16(s->buffer.shorts[TCP_HEADER / 2 + 1]) + TCP_HEADER + (p->is_ipv6 ? 40U : 20U) <= s->mtu))
		return 0;
	volatile u64 before = sum_tcp_header();
	clamp_options(s->mtu - TCP_HEADER - (p->is_ipv6 ? 40 : 20));
	return store_tcp_header(skb, before);
}
