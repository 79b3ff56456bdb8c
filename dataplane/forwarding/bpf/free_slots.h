/* The free slots of the flow table, in several lock-free stacks, so that CPUs seldom meet when they create flows.
 *
 * A free slot links to the next. A stack's head has the top slot plus one in its low half, and in its high half a count of changes, so that
 * a compare-and-swap fails if the same slot has been taken and freed meanwhile. */
#pragma once
#include "maps.h"

enum { NONE = -1, FREE_STACKS = 16 };

/* One cache line. */
struct free_stack {
	u64 head, padding[7];
};

MAP(free_stacks, MAP_ARRAY, u32, struct free_stack, FREE_STACKS, 0);

INLINE int replace_head(struct free_stack *stack, u64 head, u32 top)
{
	return __sync_val_compare_and_swap(&stack->head, head, (((head >> 32) + 1) << 32) | top) == head;
}

/* Returns a slot, or NONE if the stack is empty or another CPU was faster. The random ID of `scratch.mapping` selects the first stack. */
GLOBAL int try_pop(u32 context, u32 turn)
{
	SCRATCH(context, NONE);
	s->array_key = ((s->mapping.id >> 32) + turn) % FREE_STACKS;
	struct free_stack *stack = map_lookup(&free_stacks, &s->array_key);
	if (!stack)
		return NONE;
	u64 head = *(volatile u64 *)&stack->head;
	s->array_key = head - 1;
	const struct flow *f = map_lookup(&flows, &s->array_key);
	if (!f)
		return NONE;
	return replace_head(stack, head, f->mapping.next_free) ? (int)(head - 1) : NONE;
}

INLINE int pop_slot(u32 context)
{
#pragma unroll
	for (u32 turn = 0; turn < FREE_STACKS; turn++) {
		int slot = try_pop(context, turn);
		if (slot != NONE)
			return slot;
	}
	return NONE;
}

GLOBAL int try_push(u32 slot, u32 turn)
{
	struct flow *f = element(&flows, slot);
	if (!f)
		return 1;
	struct free_stack *stack = element(&free_stacks, (slot + turn) % FREE_STACKS);
	if (!stack)
		return 1;
	u64 head = *(volatile u64 *)&stack->head;
	f->mapping.next_free = head;
	return replace_head(stack, head, slot + 1);
}

/* Any stack will do. To lose the slot, another CPU would have to win the race for every stack, twice. */
INLINE void push_slot(u32 slot)
{
#pragma unroll
	for (u32 turn = 0; turn < 2 * FREE_STACKS && !try_push(slot, turn); turn++) {}
}
