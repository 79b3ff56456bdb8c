/* Creates flows: the first SYN or datagram, and redispatch when the endpoint does not answer. */
#pragma once
#include "admission.h"
#include "firewall.h"
#include "floods.h"
#include "handover.h"
#include "relay.h"
#include "sources.h"
#include "syn.h"
#include "time_wait.h"
#include "tracking.h"
#include "transparent.h"

/* A duplicate SYN that comes sooner was not caused by a timeout. */
#define RETRANSMISSION_NS 500000000ULL
#define PATIENT_NS 2500000000ULL
/* Longer than the 500 ms within which Linux sends only one challenge ACK, and shorter than a client's first retransmission timeout. */
#define STRAY_SYN_INTERVAL_MS 750

/* Removes a flow that has lost the last place under a limit to another CPU. It is closed, so user space reports no session. */
INLINE void withdraw(u32 slot)
{
	struct flow *f = element(&flows, slot);
	if (f)
		set_flags(f, CLOSED);
	unlink_flow(PACKET, slot);
}

/* The result of the selection for a listener with a single writer: NO_LEASE unless the node may pass data to the selected endpoint. */
GLOBAL int require_writer(int refusal)
{
	SCRATCH(PACKET, NO_LEASE);
	if (!s->listener.leased)
		return refusal;
	if (refusal)
		return refusal == NO_ENDPOINT || refusal == REJECTED_SHARE ? NO_LEASE : refusal;
	return has_lease(s, &s->mapping.reply.source, s->mapping.reply.source_port, FOR_NEW_FLOWS) ? 0 : NO_LEASE;
}

/* Creates the flow of the current packet in place of the one in slot `old`. Returns its slot, or the negated counter. */
GLOBAL int create(struct __sk_buff *skb, int old, u32 tries)
{
	SCRATCH(PACKET, -CONFLICT);
	const struct config *c = &config;
	const struct packet *p = &s->packet;
	s->mapping = (struct mapping){ .reply.protocol = p->tuple.protocol, .mode = s->listener.mode, .tries = tries };
	s->mapping.client = p->tuple;
	s->mapping.id = (u64)random_u32() << 32 | random_u32();
	s->mapping.initial = p->sequence + 1;
	s->mapping.client_prefix = s->listener.client_prefix;
	s->is_retry = tries > 1;
	s->is_quiet = 0;
	if (s->cookie_flags)
		set_cookie(&s->mapping, s->cookie, s->cookie_flags);
	int refusal = s->is_retry ? 0 : apply_shares(skb, old) ?: admit_flow();
	if (!refusal)
		refusal = require_writer(select_endpoint(s));
	if (!refusal && s->mapping.mode == MODE_NAT)
		refusal = s->listener.flags & PRESERVES_CLIENT ? preserve_source(old) : allocate_source() ?: is_source_taken(skb) ? CONFLICT : 0;
	if (refusal)
		return -refusal;
	s->mapping.why |= s->listener.leased;
	struct flow *replaced = element(&flows, old);
	if (replaced) {
		set_flags(replaced, s->is_retry ? REDISPATCHED : 0);
		unlink_flow(PACKET, old);
	}
	/* Where endpoints are checked, only the cluster's verdict moves a client. */
	volatile u64 keeps_entry = s->full || (s->is_diverted && s->listener.flags & HAS_ACTIVE_CHECK);
	u32 sticky = s->listener.affinity_seconds && !keeps_entry ? STICKY : 0, flags = sticky | (s->is_unreplicated ? UNREPLICATED : 0);
	if (p->tuple.protocol == TCP)
		flags |= HALF_OPEN | KNOWN | (is_ordinary_syn(skb) ? 0 : INCONCLUSIVE);
	int slot = install(PACKET, c->node, flags);
	if (slot < 0)
		return slot;
	refusal = take_limits(PACKET, slot, ALL_KINDS);
	if (refusal) {
		withdraw(slot);
		return -refusal;
	}
	charge(slot);
	if (p->tuple.protocol == TCP && s->mapping.mode == MODE_NAT)
		save_syn(skb, slot);
	/* A flow that began with a cookie is of no use to a peer before it has its offsets, unless the SYN-ACK may arrive there. */
	if (!s->is_unreplicated && (!s->cookie_flags || s->is_retry || c->flags & SHARES_SOURCES))
		replicate(skb);
	if (sticky && p->tuple.protocol == UDP)
		remember_client(PACKET, slot, 1);
	return slot;
}

/* Drops a packet that got no flow. User space counts it for its listener, and resets a TCP client unless a retransmission may succeed.
 * Under pressure the packet may get a SYN cookie instead, or be forwarded without a flow. */
GLOBAL int refuse(struct __sk_buff *skb, u32 reason)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	if (reason == COOKIES_SENT)
		return send_cookie(skb);
	if (reason == STATELESS)
		return forward_stateless(skb, 1);
	/* The client has completed its handshake, and would wait forever. */
	if (s->cookie_flags) {
		s->packet.ack = s->cookie + 1;
		s->packet.tcp_flags = 0;
		if (!(s->listener.flags & DROP_REFUSED))
			report(skb, EVENT_ABORTED, 0);
	}
	if (reason == ENDPOINT_LIMIT && s->full & WAITS)
		s->packet.tcp_flags = 0;
	if (reason == CONNECTION_LIMIT && s->listener.flags & WAITS_AT_LIMIT && is_at_limit(OF_LISTENER, s->listener.limits[OF_LISTENER]))
		s->packet.tcp_flags = 0;
	if (reason >= ACL_DENIED && reason <= CONNECTION_LIMIT && s->listener.flags & DROP_REFUSED)
		s->packet.tcp_flags = 0;
	/* User space holds the SYN, and repeats it with the same options. */
	if (reason == NO_LEASE) {
		if (read_options(skb) || s->packet.payload)
			s->packet.tcp_flags = 0;
		__builtin_memcpy(s->event.quote, &s->options, sizeof(s->options));
	}
	if (!s->is_quiet)
		report(skb, EVENT_REFUSED, reason);
	return drop(reason);
}

INLINE int has_tries_left(const struct config *c, struct scratch *s, const struct flow *f)
{
	return f->mapping.tries < c->max_tries && load_listener(s, &f->mapping.client);
}

/* How long an endpoint has to answer a SYN. One that passes its health checks gets longer if the client is sticky. So it does with
 * DirectReturn or source addresses on several nodes, where this node does not see its SYN-ACK: that may have been the lost packet, and
 * is retransmitted at about the same time. */
INLINE u64 connect_timeout(const struct config *c, struct scratch *s, const struct flow *f)
{
	s->key.address = f->mapping.reply.source;
	s->key.port = f->mapping.reply.source_port;
	if (!load_header(s, s->listener.table) || (load_endpoint(PACKET) & (READY | AVOIDED)) != READY)
		return RETRANSMISSION_NS;
	if (s->listener.connect_ms)
		return s->listener.connect_ms * 1000000ULL;
	return f->flags & STICKY || f->mapping.mode == MODE_DIRECT_RETURN || c->flags & SHARES_SOURCES ? PATIENT_NS : RETRANSMISSION_NS;
}

/* Notes a SYN for the tuple of an open connection, and returns whether that connection is gone.
 *
 * An endpoint that has the connection answers with a challenge ACK (RFC 5961, section 4.2), so two SYNs must go unanswered first. Where
 * this node does not see that answer, the endpoint must also have left the table or have failed its checks. */
GLOBAL int is_stale(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, 0);
	struct flow *f = element(&flows, slot);
	if (!f || !is_ordinary_syn(skb))
		return 0;
	u32 now_ms = coarse_now_ns() / 1000000, flags = f->flags;
	if (flags & STRAY_SYN && now_ms - stray_syn_ms(slot) < STRAY_SYN_INTERVAL_MS)
		return 0;
	if (!(flags & SECOND_STRAY_SYN) || !(flags & STRAY_SYN)) {
		set_flags(f, flags & STRAY_SYN ? SECOND_STRAY_SYN : STRAY_SYN);
		set_stray_syn_ms(slot, now_ms);
		return 0;
	}
	if (sees_replies(f) || !load_listener(s, &f->mapping.client) || !load_header(s, s->listener.table))
		return 1;
	s->key.address = f->mapping.reply.source;
	s->key.port = f->mapping.reply.source_port;
	flags = load_endpoint(PACKET);
	return flags & AVOIDED || !(flags & (READY | DRAINING));
}

/* The result of `reopen` if the listener is proxied now. */
enum { NOT_FORWARDED = -COUNTERS };

enum syn_kind { SAME_CONNECTION, NEW_CONNECTION, UNANSWERED, CHALLENGED };

/* What the SYN in `scratch.packet` means for the flow that has its tuple.
 *
 * A client can end the endpoint's connection without this node noticing, so any SYN that passes may open a new one. None passes where
 * connections begin in the proxy, which sends the PROXY header and checks the server name. */
GLOBAL int classify_syn(struct __sk_buff *skb, u32 slot)
{
	SCRATCH(PACKET, SAME_CONNECTION);
	const struct flow *f = element(&flows, slot);
	if (!f)
		return SAME_CONNECTION;
	u32 flags = f->flags, is_repeated = s->packet.sequence + 1 == f->mapping.initial;
	if (has_ended(f, flags))
		return NEW_CONNECTION;
	volatile u64 is_proxied = is_handed_over(&f->mapping) || !load_listener(s, &s->packet.tuple);
	/* After a takeover, the handshake may have finished on the other node. */
	if ((flags & (HALF_OPEN | UNVERIFIED_ACK)) == HALF_OPEN && (is_repeated || !f->term))
		return !is_repeated || is_proxied ? NEW_CONNECTION : flags & KNOWN << FROM_ENDPOINT ? SAME_CONNECTION : UNANSWERED;
	if (is_proxied)
		return CHALLENGED;
	if (!is_stale(skb, slot))
		return SAME_CONNECTION;
	release_limits(PACKET, slot);
	return NEW_CONNECTION;
}

/* A SYN, or a datagram after an ICMP error or a close, has arrived for an existing flow. Returns the slot to use, or the negated counter. */
INLINE int reopen(struct __sk_buff *skb, struct scratch *s, u32 slot)
{
	const struct config *c = &config;
	const struct flow *f = element(&flows, slot);
	if (!f)
		return slot;
	int kind = s->packet.tuple.protocol == TCP ? classify_syn(skb, slot) : f->flags & CLOSED ? NEW_CONNECTION : UNANSWERED;
	if (kind == SAME_CONNECTION)
		return slot;
	if (kind == CHALLENGED)
		return -CHALLENGE_ACKS;
	if (kind == NEW_CONNECTION)
		return load_listener(s, &s->packet.tuple) ? create(skb, slot, 1) : NOT_FORWARDED;
	/* The endpoint has ignored the reset of its TIME-WAIT (RFC 1337), so the connection needs another port. */
	volatile u64 needs_port = !(f->flags & REFUSED) && saved_syn_flags(slot) & WAS_REPEATED && load_listener(s, &f->mapping.client);
	if (!needs_port && (!has_tries_left(c, s, f) || (!(f->flags & REFUSED) && now_ns() - f->created < connect_timeout(c, s, f))))
		return slot;
	s->cookie = f->mapping.id;
	s->cookie_flags = cookie_flags(&f->mapping);
	s->options.timestamp = f->sequence[FROM_ENDPOINT];
	s->is_unreplicated = f->flags & UNREPLICATED;
	s->failed = f->mapping.reply.source;
	s->failed_port = f->mapping.reply.source_port;
	int next = create(skb, slot, f->mapping.tries + !needs_port);
	return next >= 0 || f->flags & UNLINKED ? next : (int)slot;
}

/* Handles a first packet, in place of or for the flow in `scratch.old_slot`. Returns a tc action. */
INLINE int open_or_reopen(struct __sk_buff *skb, struct scratch *s)
{
	if (needs_firewall())
		return send_to_firewall(skb);
	int slot = (int)s->old_slot == NONE ? create(skb, NONE, 1) : reopen(skb, s, s->old_slot);
	if (slot == -CHALLENGE_ACKS)
		return send_challenge_ack(skb, s->old_slot);
	if (slot == NOT_FORWARDED) {
		unlink_flow(PACKET, s->old_slot);
		return TC_ACT_UNSPEC;
	}
	if (slot < 0)
		return refuse(skb, -slot);
	return s->requeued & IS_SURROGATE ? drop(FRAGMENTS_HELD) : track_and_send(skb, slot, FROM_CLIENT);
}

/* A client retransmits its SYN after whole seconds, and the flow's time is coarse. */
#define RETRY_MARGIN_NS 500000000ULL

/* The endpoint has refused a flow. Returns whether to hide that from the client, because its next packet goes to another endpoint, or
 * tries the last one again. */
GLOBAL int note_refusal(u32 slot)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	struct flow *f = element(&flows, slot);
	if (!f)
		return 0;
	volatile u64 has_next = has_tries_left(c, s, f) && load_header(s, s->listener.table);
	if (has_next) {
		s->key.address = f->mapping.reply.source;
		s->key.port = f->mapping.reply.source_port;
		has_next = !load_endpoint(PACKET) || s->entry.fallback != ROW_INDEX;
	}
	if (!has_next && load_listener(s, &f->mapping.client) && now_ns() - f->created + RETRY_MARGIN_NS < s->listener.retry_seconds * 1000000000ULL)
		return 1;
	return !(note_change(f, slot, REFUSED) & REFUSED) && has_next;
}

/* Whether the proxy had this UDP flow when its route changed to kernel forwarding. */
INLINE int is_proxied_flow(struct scratch *s)
{
	const struct tuple *tuple = &s->packet.tuple;
	s->wanted = (struct tuple){ .source = tuple->source, .source_port = tuple->source_port, .protocol = PROXIED_KEY };
	s->wanted.destination.word[0] = s->listener.id;
	return s->listener.flags & HAS_PROXIED && map_lookup(&pins, &s->wanted);
}
