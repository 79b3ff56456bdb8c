/* Notes in the flag REQUESTED whether the client has sent the last data, so that a drain closes a connection only between two requests.
 *
 * User space sets ABORTED by a compare-and-swap that fails if REQUESTED is set, and a request sets REQUESTED by an operation that shows
 * ABORTED. So either the request passes or the connection is closed (src/engine/flow_table/idle_close.rs). */
#pragma once
#include "flows.h"

/* Call it before the flow's numbers advance. Returns whether to forward the segment. */
INLINE int take_turn(const struct packet *p, struct flow *f, const u32 direction)
{
	u32 flags = f->flags;
	int is_new = flags & KNOWN << direction ? (s32)(p->sequence + p->payload - f->sequence[direction]) > 0 : p->payload > 0;
	if (direction == FROM_CLIENT && is_new)
		return flags & REQUESTED || !(set_flags(f, REQUESTED) & ABORTED);
	if (!(flags & REQUESTED))
		return 1;
	/* Where the replies pass another node, the client's acknowledgements show them. */
	if (direction == FROM_CLIENT ? !(flags & SEEN << FROM_ENDPOINT) && p->ack != f->ack
				     : is_new && p->payload && (s32)(p->ack - f->sequence[FROM_CLIENT]) >= 0)
		clear_flags(f, REQUESTED);
	return 1;
}

/* The same for the segment in `scratch.packet`. */
GLOBAL int note_turn(u32 slot, u32 direction)
{
	SCRATCH(PACKET, 1);
	struct flow *f = element(&flows, slot);
	if (!f || is_pending(&f->mapping) || (s->packet.tcp_flags & (TCP_SYN | TCP_RST | TCP_ACK)) != TCP_ACK)
		return 1;
	return direction == FROM_CLIENT ? take_turn(&s->packet, f, FROM_CLIENT) : take_turn(&s->packet, f, FROM_ENDPOINT);
}
