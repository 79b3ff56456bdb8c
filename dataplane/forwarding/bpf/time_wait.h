/* A NAT port may still be in TIME-WAIT at the endpoint. That accepts a SYN only if its numbers follow those of the port's last connection,
 * which another client has chosen. Otherwise it answers with an ACK, and the node resets the old connection and repeats the SYN
 * (RFC 9293, section 3.5.1). */
#pragma once
#include "cookies.h"

/* The options of the SYN that has created a flow on this node. */
struct saved_syn {
	/* `mapping.initial`, which tells whether the entry is that flow's. */
	u32 initial, timestamp;
	u16 mss;
	u8 scale, flags;
};

enum saved_syn_flag { IS_SAVED = 1, HAS_SACK = 2, HAS_TIMESTAMPS = 4, WAS_REPEATED = 8 };

/* By slot. The loader sets the size. */
MAP(saved_syns, MAP_ARRAY, u32, struct saved_syn, 1, 0);

GLOBAL int save_syn(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	struct saved_syn *syn = element(&saved_syns, slot);
	if (!syn)
		return 0;
	syn->flags = 0;
	if (read_options(skb))
		return 0;
	const struct options *o = &s->options;
	syn->initial = s->mapping.initial;
	syn->timestamp = o->timestamp;
	syn->mss = o->mss ?: mss_at(&s->packet, 0);
	syn->scale = o->scale;
	syn->flags = IS_SAVED | o->has_sack * HAS_SACK | o->has_timestamps * HAS_TIMESTAMPS;
	return 0;
}

/* The `enum saved_syn_flag` of a flow. */
GLOBAL int saved_syn_flags(u32 slot)
{
	const struct flow *f = element(&flows, slot);
	if (!f || f->carrier != config.node || f->term)
		return 0;
	const struct saved_syn *syn = element(&saved_syns, slot);
	if (!syn)
		return 0;
	return syn->initial == f->mapping.initial ? syn->flags : 0;
}

/* Whether the endpoint's segment in `scratch.packet` answers the SYN of a flow for an earlier connection. */
INLINE int is_from_time_wait(const struct packet *p, const struct flow *f)
{
	return p->tcp_flags == TCP_ACK && !p->payload && (f->flags & (HALF_OPEN | KNOWN << FROM_ENDPOINT | UNVERIFIED_ACK)) == HALF_OPEN &&
	       p->ack != f->mapping.initial && has_plain_header(p);
}

/* Turns that segment into a reset, and then into the flow's SYN. Returns a tc action, or TC_ACT_UNSPEC to leave both to the client. */
GLOBAL int reset_time_wait(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	volatile u64 saved = saved_syn_flags(slot);
	struct flow *f = element(&flows, slot);
	if (!f || (!saved && !is_pending(&f->mapping)))
		return TC_ACT_UNSPEC;
	set_flags(f, INCONCLUSIVE);
	count(TIME_WAIT_RESETS);
	struct packet *p = &s->packet;
	__builtin_memcpy(&p->tuple, &f->mapping.client, __builtin_offsetof(struct tuple, protocol));
	p->tcp_flags = TCP_RST;
	p->sequence = p->ack;
	p->ack = s->window = 0;
	s->options = (struct options){ .scale = NO_SCALE };
	if (write_segment(skb))
		return TC_ACT_SHOT;
	int action = send(skb, slot, FROM_CLIENT);
	if (action != TC_ACT_REDIRECT || !saved || saved & WAS_REPEATED)
		return action;
	transmit_clone(skb, MARK_COPY);
	p->sequence = f->mapping.initial - 1;
	struct saved_syn *syn = element(&saved_syns, slot);
	if (!syn)
		return TC_ACT_SHOT;
	syn->flags |= WAS_REPEATED;
	p->tcp_flags = TCP_SYN;
	s->window = FIRST_WINDOW;
	s->options = (struct options){ syn->mss, syn->scale, !!(syn->flags & HAS_SACK), !!(syn->flags & HAS_TIMESTAMPS), syn->timestamp, 0 };
	return write_segment(skb) ? TC_ACT_SHOT : send(skb, slot, FROM_CLIENT);
}
