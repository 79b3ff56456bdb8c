/* Fragments that arrive before their first, which has the ports. They wait in a map, and arrive again behind it. */
#pragma once
#include "parse.h"
#include "parts.h"

/* Fragments of one datagram that can wait, and for how long. */
enum { HELD_PER_DATAGRAM = 48 };
#define HOLD_NS 1000000000ULL

/* The key is that of `fragments`, with a number in its padding. The loader sets the size. */
MAP(held_fragments, MAP_LRU_HASH, struct tuple, struct part, 1, 0);

/* Stores the part under `scratch.wanted` and a number. Returns whether that was free. */
GLOBAL int try_hold(u32 number)
{
	SCRATCH(PACKET, 0);
	s->wanted.padding[0] = number;
	const struct part *earlier = map_lookup(&held_fragments, &s->wanted);
	if (earlier && coarse_now_ns() < earlier->until)
		return 0;
	PART(0);
	return !map_update(&held_fragments, &s->wanted, part, BPF_ANY);
}

/* Holds the fragment in `scratch.packet`, whose key is `scratch.wanted`. Returns the counter for it. */
GLOBAL int hold_fragment(struct __sk_buff *skb)
{
	SCRATCH(PACKET, ORPHAN_FRAGMENT);
	PART(ORPHAN_FRAGMENT);
	u32 length = s->packet.length - 20;
	if (!length || length > PART_DATA || load_part_headers(skb, part, 20) || load_part_data(skb, part, ETH_HLEN + 20, length))
		return ORPHAN_FRAGMENT;
	part->until = coarse_now_ns() + HOLD_NS;
#pragma unroll
	for (u32 number = 0; number < HELD_PER_DATAGRAM; number++)
		if (try_hold(number))
			return FRAGMENTS_HELD;
	return ORPHAN_FRAGMENT;
}

/* Returns whether there was a fragment with this number. */
GLOBAL int release_fragment(struct __sk_buff *skb, u32 number)
{
	SCRATCH(PACKET, 0);
	s->wanted.padding[0] = number;
	const struct part *held = map_lookup(&held_fragments, &s->wanted);
	if (!held)
		return 0;
	s->hop.ifindex = skb->ifindex;
	if (coarse_now_ns() < held->until)
		transmit_clone(skb, MARK_HELD);
	map_delete(&held_fragments, &s->wanted);
	return 1;
}

/* Queues the fragments with the key `scratch.wanted` on the interface of their first. */
GLOBAL int release_fragments(struct __sk_buff *skb)
{
#pragma unroll
	for (u32 number = 0; number < HELD_PER_DATAGRAM && release_fragment(skb, number); number++) {}
	return 0;
}

/* Turns a clone into the held fragment `scratch.wanted`. */
GLOBAL int transmit_held(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct part *held = map_lookup(&held_fragments, &s->wanted);
	if (!held || store_part(skb, held))
		return TC_ACT_SHOT;
	return redirect(s->hop.ifindex, BPF_F_INGRESS);
}
