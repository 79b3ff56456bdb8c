/* What a listener does under pressure, when new flows exceed its share of the flow table (docs/concepts/floods.md). */
#pragma once
#include "admission.h"
#include "cookies.h"

/* Decides whether the first packet in `scratch.packet` may have a flow, in place of the one in slot `old`. Returns 0, COOKIES_SENT,
 * STATELESS, or the counter that says why it is dropped. */
GLOBAL int apply_shares(struct __sk_buff *skb, int old)
{
	SCRATCH(PACKET, CONFLICT);
	const struct config *c = &config;
	s->is_unreplicated = 0;
	volatile u64 shortage = shortages(s->listener.id), is_tcp = s->packet.tuple.protocol == TCP;
	/* With NAT only verified clients fill the slots, and a cookie would not get them one. */
	if (s->cookie_flags || (is_tcp && s->listener.mode == MODE_NAT && shortage == NO_SLOT))
		return shortage & NO_SLOT ? TABLE_FULL : 0;
	if (!shortage)
		return 0;
	int refusal = admit_client();
	if (refusal)
		return refusal;
	/* Reporting every packet would crowd out the events of other listeners, and the answers to probes. */
	s->is_quiet = !note_attempt(s->listener.id);
	if (!s->is_quiet)
		report(skb, EVENT_FLOOD, s->listener.id);
	if (s->listener.mode == MODE_DIRECT_RETURN) {
		/* A flow must keep the endpoint that its packets had without one. */
		s->listener.algorithm = MAGLEV;
		if (is_tcp || shortage != IS_PRESSED) {
			unlink_flow(PACKET, old);
			return STATELESS;
		}
	} else if (is_tcp && c->flags & HAS_COOKIES) {
		unlink_flow(PACKET, old);
		return COOKIES_SENT;
	}
	/* Where replies may pass other nodes, those need the flow at once. */
	s->is_unreplicated = s->listener.mode == MODE_DIRECT_RETURN || !(c->flags & SHARES_SOURCES);
	return shortage & NO_SLOT ? TABLE_FULL : shortage & NO_HALF_OPEN ? HALF_OPEN_FULL : 0;
}

/* The short way for a SYN flood. Returns whether the SYN in `scratch.packet` gets a cookie because `scratch.listener` is under pressure.
 * Otherwise `apply_shares` decides, which also refuses and reports. */
GLOBAL int is_due_cookie(struct __sk_buff *skb)
{
	SCRATCH(PACKET, 0);
	const struct allowance *allowance = map_lookup(&allowances, &s->listener.id);
	if (!allowance || !(allowance->flags & UNDER_PRESSURE))
		return 0;
	s->mapping.client.source = s->packet.tuple.source;
	if (admit_client())
		return 0;
	if (note_attempt(s->listener.id))
		report(skb, EVENT_FLOOD, s->listener.id);
	return 1;
}

/* Sends a DirectReturn packet to the endpoint of its row in the Maglev table, which every node has. */
GLOBAL int forward_stateless(struct __sk_buff *skb, u32 is_new_flow)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct config *c = &config;
	s->mapping.client = s->packet.tuple;
	s->mapping.client_prefix = s->listener.client_prefix;
	int refusal = is_new_flow ? admit_flow() : admit_client();
	if (refusal)
		return drop(refusal);
	if (!load_header(s, s->listener.table))
		return drop(NO_ENDPOINT);
	selection_key(&s->wanted, &s->listener, &s->packet.tuple, 0);
	hash_flow_key();
	s->row = (s->hash >> 32) * s->table.rows >> 32;
	if (!load_entry(PACKET, s->listener.table, next_row() & ROW_INDEX))
		return drop(NO_ENDPOINT);
	if (s->listener.leased && !has_lease(s, &s->entry.address, s->entry.port, FOR_DATA))
		return drop(NO_LEASE);
	const struct hop *hop = map_lookup(&hops, &s->entry.address);
	if (!hop)
		return drop(NO_ROUTE);
	s->hop = *hop;
	untag(skb);
	if (!fits(skb, s, c, s->hop.ifindex))
		return drop(TOO_BIG);
	count(STATELESS);
	return redirect_neigh(s->hop.ifindex, &s->hop.next, sizeof(s->hop.next), 0);
}

/* A packet for `scratch.listener` that neither has a flow nor opens one. It may belong to a connection that began under pressure. */
GLOBAL int forward_stray(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	if (s->listener.mode != MODE_DIRECT_RETURN || !was_flooded(s->listener.id))
		return drop(NO_MAPPING);
	/* The end of a connection is the only sign that its SYN was real. */
	if (s->packet.tcp_flags & (TCP_FIN | TCP_RST))
		note_success(s->listener.id);
	note_stray(s->listener.id);
	return forward_stateless(skb, 0);
}
