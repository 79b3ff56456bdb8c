/* Kernel forwarding. `forward` runs at tc ingress, `transmit` at the egress of loopback, and `egress` at that of other interfaces.
 * `forward` continues with `open_flow`, `receive_record` or `split_reply` by a tail call.
 * User space calls `control`, `inject`, `probe` and `retransmit` with BPF_PROG_TEST_RUN. scripts/bpf.sh builds the object.
 *
 * Lookup order: flow table, local socket, second chance, then drop (forwarded listener) or the host's stack (proxied listener). */
#include "allocators.h"
#include "fast_path.h"
#include "firewall.h"
#include "held_fragments.h"
#include "local_clients.h"
#include "open.h"
#include "parse.h"
#include "probes.h"
#include "proxied.h"
#include "quic.h"
#include "records.h"
#include "second_chance.h"
#include "split.h"
#include "syn_options.h"
#include "trace.h"

INLINE int forward_known(struct __sk_buff *skb, struct scratch *s, const struct flow *f)
{
	const struct packet *p = &s->packet;
	u32 flags = f->flags, is_udp = p->tuple.protocol == UDP;
	volatile s64 direction = s->slot & 1, slot = s->slot >> 1;
	if (direction == FROM_CLIENT && (p->tcp_flags == TCP_SYN || (is_udp && flags & (REFUSED | CLOSED) && p->kind <= FIRST_FRAGMENT))) {
		s->old_slot = slot;
		return CONTINUE_WITH(OPEN_FLOW);
	} else if (direction == FROM_CLIENT && is_udp && flags & CLOSED && awaits_firewall()) {
		return wait_for_flow(skb);
	} else if (flags & ABORTED && !(p->tcp_flags & TCP_RST)) {
		if (p->tcp_flags & TCP_ACK)
			report(skb, EVENT_ABORTED, slot);
		return TC_ACT_SHOT;
	} else if (direction == FROM_ENDPOINT && (is_udp || flags & HALF_OPEN)) {
		int is_refusal = is_udp ? p->kind == ICMP_ERROR && p->is_unreachable : refuses_syn(p, f);
		if (is_refusal && note_refusal(slot))
			return TC_ACT_SHOT;
	}
	return track_and_send(skb, slot, direction);
}

/* A packet without a flow. Loads `scratch.listener` for the stage OPEN_FLOW. */
GLOBAL int forward_unknown(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_UNSPEC);
	const struct config *c = &config;
	const struct packet *p = &s->packet;
	int is_tcp = p->tuple.protocol == TCP;
	if (p->tuple.destination_port == c->port && p->kind == PLAIN && !is_tcp && p->payload == sizeof(struct record) &&
	    same_address(&p->tuple.destination, &c->own))
		return CONTINUE_WITH(RECEIVE_RECORD);
	if (is_tcp ? p->tcp_flags > TCP_ACK && p->tcp_flags & (TCP_SYN | TCP_RST) && is_probe_answer(skb) : is_listener_answer(p)) {
		report(skb, EVENT_PROBE, 0);
		return TC_ACT_SHOT;
	}
	struct floating *address = map_lookup(&addresses, &p->tuple.destination);
	if (!address)
		return TC_ACT_UNSPEC;
	if (skb->ifindex != address->ifindex && is_from_guest(skb))
		return has_connection(skb) ? deliver(skb, address->flags) : TC_ACT_UNSPEC;
	if (c->flags & SHARES_SOURCES && find_allocator(skb))
		return pass_to_allocator(skb);
	if (p->tcp_flags > TCP_SYN)
		follow_sample(skb);
	if (c->flags & HAS_HANDOVERS && p->tcp_flags != TCP_SYN && address->flags & (HANDS_OVER | SOURCE) && has_connection(skb)) {
		note_segment(skb);
		return deliver(skb, address->flags);
	}
	if (address->flags & SOURCE && has_connection(skb))
		return deliver(skb, address->flags);
	/* Another node's proxy may have connected from it. */
	if (address->flags & SOURCE)
		return c->flags & HAS_HANDOVERS && address->candidates && p->ttl > 1 ? pass_on(skb, s, address) : drop(NO_MAPPING);
	volatile u64 is_forwarded = address->flags & FORWARDED && load_listener(s, &p->tuple);
	/* A service of the host keeps its port. */
	if (is_forwarded && s->listener.flags & UNBOUND && socket_state(skb))
		return TC_ACT_UNSPEC;
	int is_opening = is_tcp ? p->tcp_flags == TCP_SYN : p->kind <= FIRST_FRAGMENT;
	if (is_forwarded && !is_tcp && is_proxied_flow(s))
		return TC_ACT_UNSPEC;
	if (is_forwarded && is_opening && s->requeued & ADMITTED)
		return CONTINUE_WITH(OPEN_FLOW);
	if (is_forwarded && is_opening && is_tcp && s->listener.mode == MODE_NAT && c->flags & HAS_COOKIES && is_due_cookie(skb))
		return send_cookie(skb);
	/* The proxy has answered this SYN before the listener's mode changed, and the client must not get two SYN-ACKs. */
	if (is_forwarded && is_opening && is_tcp && socket_state(skb) == BPF_TCP_NEW_SYN_RECV)
		return deliver(skb, address->flags);
	if (is_forwarded && is_opening)
		return CONTINUE_WITH(OPEN_FLOW);
	if (is_forwarded && !is_tcp && awaits_firewall())
		return wait_for_flow(skb);
	if (!is_tcp)
		return is_forwarded ? forward_stray(skb) : address->flags & HANDS_OVER ? follow_proxied_datagram(skb) : TC_ACT_UNSPEC;
	if (is_forwarded && has_valid_cookie(skb) && !has_connection(skb))
		return restore_syn(skb) ? drop(MALFORMED) : CONTINUE_WITH(OPEN_FLOW);
	if (is_opening)
		return deliver_syn(skb, address->flags);
	if (is_forwarded && s->listener.flags & BEHIND_FIREWALL && was_withheld())
		return deliver(skb, address->flags);
	volatile u64 may_pass_on = address->candidates && p->ttl > 1;
	if (address->flags & HAS_LOST)
		report_stray(skb, may_pass_on);
	/* It may belong to a connection of a node that is about to resume. */
	if (!may_pass_on && address->flags & HAS_PAUSED && !is_forwarded && !has_connection(skb))
		return drop(NO_MAPPING);
	/* It may be an endpoint's reply whose record is late, and the host's stack would reset it. */
	if (!is_forwarded && !may_pass_on && address->nat_ports.count && !socket_state(skb))
		return drop(NO_MAPPING);
	if ((!is_forwarded && !may_pass_on) || has_connection(skb))
		return deliver(skb, address->flags);
	/* The host's stack would reset the connection, which may yet be repaired. */
	return may_pass_on ? pass_on(skb, s, address) : forward_stray(skb);
}

/* Whether the packet is for an address on which flows are forwarded. */
INLINE int is_ours(const struct packet *p)
{
	const struct floating *address = map_lookup(&addresses, &p->tuple.destination);
	return address && address->flags & (FORWARDED | SOURCE);
}

/* Handles the parsed packet in `scratch.packet`. */
INLINE int dispatch(struct __sk_buff *skb, struct scratch *s, const struct config *c)
{
	const struct packet *p = &s->packet;
	if (p->kind == FIRST_FRAGMENT || p->kind == LATER_FRAGMENT) {
		if (!is_ours(p) && !is_from_transparent_host())
			return accept_from_peer(skb);
		if (!follow_fragments())
			return drop(hold_fragment(skb));
		if (p->kind == FIRST_FRAGMENT)
			release_fragments(skb);
	}
	s->cookie_flags = 0;
	s->old_slot = NONE;
	if (s->requeued & ADMITTED && resume_admitted(skb))
		return drop(MALFORMED);
	if (s->requeued & IS_SURROGATE)
		return open_for_surrogate();
	const struct flow *f = lookup(c, s, &p->tuple);
	if (!f) {
		int action = accept_from_peer(skb);
		if (action != TC_ACT_UNSPEC)
			return action;
		action = c->flags & HAS_RETURN_PATHS ? follow_return_path(skb) : ORDINARY;
		return action == ORDINARY ? forward_unknown(skb) : action;
	}
	if (p->mtu && (s->slot & 1) == FROM_CLIENT && learn_path_mtu(skb, s->slot >> 1))
		return drop(PATH_MTU_ERRORS);
	if ((s->slot & 1) == FROM_ENDPOINT && is_from_time_wait(p, f)) {
		int action = reset_time_wait(skb, s->slot >> 1);
		if (action != TC_ACT_UNSPEC)
			return action;
	}
	if (cookie_flags(&f->mapping) && !(f->flags & ABORTED)) {
		if (p->tuple.protocol == UDP)
			return is_for_proxy(skb, s->slot >> 1, s->slot & 1) ? TC_ACT_UNSPEC : track_and_send(skb, s->slot >> 1, s->slot & 1);
		int action = follow_cookie_flow(skb, s->slot >> 1, s->slot & 1);
		if (action != TC_ACT_UNSPEC)
			return action;
	}
	return forward_known(skb, s, f);
}

INLINE int classify(struct __sk_buff *skb, const struct config *c, u32 requeued)
{
	SCRATCH(PACKET, TC_ACT_UNSPEC);
	s->requeued = requeued;
	/* On its way to the firewall, a packet from a bridge's port arrives on the bridge too. */
	if (has_priority(skb, TO_FIREWALL) || coarse_now_ns() > c->lease_until + ABANDONED_NS)
		return TC_ACT_UNSPEC;
	int parsed = parse(skb, s);
	if (parsed != GOOD)
		return parsed == BAD && is_ours(&s->packet) ? drop(MALFORMED) : TC_ACT_UNSPEC;
	int action = dispatch(skb, s, c);
	return action == TC_ACT_UNSPEC && (s->requeued & WAS_LOOPED || is_local_martian(skb)) ? redirect_to_host(skb) : action;
}

/* The last step of the ingress program, in whichever stage. */
INLINE int finish(struct __sk_buff *skb, int action)
{
	const struct config *c = &config;
	if (action == TC_ACT_UNSPEC) {
		skb->cb[2] = c->first_turn;
		skb->cb[3] = skb->ifindex;
	}
	return c->trace_until ? end_trace(action) : action;
}

SECTION("classifier") int forward(struct __sk_buff *skb)
{
	volatile u64 requeued = 0;
	if (skb->mark == MARK_LOOPED) {
		requeued = WAS_LOOPED;
		skb->mark = 0;
	} else if ((skb->mark & ~0xff) == MARK_REQUEUED) {
		requeued = skb->mark & 0xff;
		skb->mark = 0;
		/* It may have loopback's MAC addresses. */
		change_type(skb, PACKET_HOST);
	} else if (skb->mark == MARK_RETRANSMITTED) {
		/* It has no MAC addresses, and may go on to the proxy. */
		skb->mark = 0;
		change_type(skb, PACKET_HOST);
	} else if (skb->pkt_type != PACKET_HOST) {
		u64 ifindex = skb->ifindex;
		return skb->mark == MARK_PROBE && !map_delete(&pending_probes, &ifindex) ? TC_ACT_SHOT : TC_ACT_UNSPEC;
	}
	/* A frame with a VLAN ID comes again on its VLAN interface. */
	if ((skb->vlan_present && skb->vlan_tci & VLAN_ID_MASK) || (skb->protocol != swap16(ETH_P_IP) && skb->protocol != swap16(ETH_P_IPV6)))
		return TC_ACT_UNSPEC;
	const struct config *c = &config;
	/* The program is attached twice where there is TCX. The first run leaves a random token, which spares the second its work. */
	if (skb->cb[2] == c->first_turn && skb->cb[3] == skb->ifindex) {
		skb->cb[3] = 0;
		return TC_ACT_UNSPEC;
	}
	int action = SLOW_PATH;
	if (c->trace_until)
		begin_trace(skb);
	else if (!(requeued & ADMITTED))
		action = skb->protocol == swap16(ETH_P_IP) ? fast_path_ipv4(skb) : fast_path_ipv6(skb);
	if (action == SLOW_PATH)
		action = classify(skb, c, requeued);
	if (action > CONTINUE_WITH(0))
		return finish(skb, action);
	tail_call(skb, &stages, CONTINUE_WITH(0) - action);
	return TC_ACT_SHOT;
}

SECTION("classifier") int open_flow(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	return finish(skb, open_or_reopen(skb, s));
}

SECTION("classifier") int receive_record(struct __sk_buff *skb)
{
	return finish(skb, accept_record(skb));
}

SECTION("classifier") int split_reply(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	int action = split(skb, s);
	if (action != WAS_SPLIT)
		return finish(skb, action);
	finish(skb, TC_ACT_REDIRECT);
	return TC_ACT_SHOT;
}

/* Any packet on loopback that `transmit` does not have to send. */
INLINE int pass_loopback(struct __sk_buff *skb)
{
	if (has_priority(skb, FROM_FIREWALL)) {
		count_copy(skb);
		return parse_looped(skb) == GOOD ? requeue_copy(skb) : drop(MALFORMED);
	}
	/* The program has sent it to the host, and the scratch area may be in use. */
	if (skb->mark == MARK_LOCAL) {
		skb->mark = 0;
		return TC_ACT_UNSPEC;
	}
	const struct config *c = &config;
	return coarse_now_ns() > c->lease_until + ABANDONED_NS ? TC_ACT_UNSPEC : take_looped(skb);
}

SECTION("classifier") int transmit(struct __sk_buff *skb)
{
	u32 mark = skb->mark;
	if (mark != MARK_RECORD && mark != MARK_INJECTED && mark != MARK_COPY && mark != MARK_PART && mark != MARK_HELD)
		return pass_loopback(skb);
	SCRATCH(mark == MARK_INJECTED ? CONTROL : PACKET, TC_ACT_SHOT);
	const struct config *c = &config;
	skb->mark = 0;
	if (mark == MARK_RECORD)
		return is_ipv4(&s->peer.address) ? transmit_record(skb, s, c, 1) : transmit_record(skb, s, c, 0);
	if (mark == MARK_HELD)
		return transmit_held(skb);
	if (mark == MARK_PART) {
		PART(TC_ACT_SHOT);
		return store_part(skb, part) ? TC_ACT_SHOT : redirect_neigh(s->hop.ifindex, nullptr, 0, 0);
	}
	if (s->hop.ifindex == LOOPBACK)
		return redirect_to_host(skb);
	if (s->hop.next.family)
		return redirect_neigh(s->hop.ifindex, &s->hop.next, sizeof(s->hop.next), 0);
	return redirect_neigh(s->hop.ifindex, nullptr, 0, 0);
}

SECTION("classifier") int egress(struct __sk_buff *skb)
{
	omit_requested_options(skb);
	return TC_ACT_UNSPEC;
}

/* Sends a packet that user space has built. Its last bytes are the next hop. */
SECTION("classifier") int inject(struct __sk_buff *skb)
{
	SCRATCH(CONTROL, 1);
	u32 length = skb->len - sizeof(s->hop);
	if (load_bytes(skb, length, &s->hop, sizeof(s->hop)) || change_tail(skb, length, 0))
		return 1;
	skb->mark = MARK_INJECTED;
	clone_redirect(skb, LOOPBACK, 0);
	return 0;
}

/* Delivers a frame to the ingress of the interface whose index is in its last bytes. */
INLINE int receive(struct __sk_buff *skb, u32 mark)
{
	SCRATCH(CONTROL, 1);
	if (load_bytes(skb, skb->len - sizeof(s->hop.ifindex), &s->hop.ifindex, sizeof(s->hop.ifindex)))
		return 1;
	skb->mark = mark;
	return clone_redirect(skb, s->hop.ifindex, BPF_F_INGRESS);
}

SECTION("classifier") int probe(struct __sk_buff *skb)
{
	return receive(skb, MARK_PROBE);
}

/* Receives a SYN that user space repeats for a client that was answered with a cookie, or that was held. */
SECTION("classifier") int retransmit(struct __sk_buff *skb)
{
	return receive(skb, MARK_RETRANSMITTED);
}

enum operation_code { FIND, INSTALL, UNLINK, FREE, ESTABLISH, ADOPT, RELEASE, REFRESH_AFFINITY, COUNT_REPLICA };
enum { OPERATIONS = 32 };

/* Runs the operation at an offset, and writes the resulting slot back. */
GLOBAL int operate(struct __sk_buff *skb, u32 offset)
{
	SCRATCH(CONTROL, 0);
	if (load_bytes(skb, offset, &s->operation, sizeof(s->operation)))
		return 0;
	u32 slot = s->operation.slot, code = s->operation.code;
	struct flow *f;
	s->mapping = s->operation.mapping;
	s->wanted = s->mapping.client;
	if (code == FIND) {
		slot = find(CONTROL);
	} else if (code == INSTALL) {
		/* In place of a slot it has the flags. */
		slot = install_replica(CONTROL, 0, slot);
	} else if (code == UNLINK) {
		unlink_flow(CONTROL, slot);
	} else if (code == FREE && (f = element(&flows, slot))) {
		f->flags = 0;
		push_slot(slot);
	} else if (code == ESTABLISH && (f = element(&flows, slot))) {
		leave_half_open(f);
		clear_flags(f, UNVERIFIED_ACK);
	} else if (code == ADOPT) {
		adopt(slot);
	} else if (code == RELEASE) {
		release_limits(CONTROL, slot);
	} else if (code == REFRESH_AFFINITY) {
		remember_client(CONTROL, slot, 0);
	} else if (code == COUNT_REPLICA) {
		count_replica(CONTROL, slot);
	}
	s->operation.slot = slot;
	return !store_bytes(skb, offset, &s->operation, 8, 0);
}

SECTION("classifier") int control(struct __sk_buff *skb)
{
#pragma unroll
	for (u32 index = 0; index < OPERATIONS && operate(skb, ETH_HLEN + index * sizeof(struct operation)); index++) {}
	return 0;
}

char program_license[] SECTION("license") = "Apache-2.0";
