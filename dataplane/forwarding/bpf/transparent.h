/* preserveClientAddress: transparent NAT, and the endpoints' side of the transparent proxy.
 *
 * An endpoint routes everything that it sends from its service port to a floating address. What has no flow belongs to a transparent socket
 * of some node, or else to a direct connection. So it visits the other nodes, and the last one routes it to its destination. */
#pragma once
#include "handover.h"
#include "tracking.h"

/* A routing rule delivers packets with this mark locally, whatever their destination (src/host/transparent.rs). */
enum { MARK_TRANSPARENT = 0x67770020 };
/* The proxy's transparent UDP sockets have the ports from here on. */
enum { FIRST_TRANSPARENT_PORT = 61000 };
/* A node sends its probes from this port plus its number, so that the others pass the answers on. */
enum { FIRST_PROBE_PORT = 1024, PROBE_PORTS = 32768 };

/* `key.kind` in `return_paths`. An entry of the kind FOR_PORTS has the port 0, and its ports in `nat_ports`. */
enum path_kind { FOR_HOST, FOR_PORT, FOR_PORTS };
/* `floating.flags` of FOR_HOST. */
enum host_flag { ENDPOINT_HOST = 1, OWN_HOST = 2, PEER_HOST = 4, PROBE_HOST = 8 };

/* The TTL tells where a packet has been. From MIN_ENDPOINT_TTL on it comes from the endpoint, and up to MAX_RING_TTL from another node. It
 * leaves the ring just below the former. In a routing loop it is dropped at MAX_LOOP_TTL, before it would look like a packet of the ring. */
enum { MAX_RING_TTL = MAX_PEERS + 1, MAX_LOOP_TTL = 32, MIN_ENDPOINT_TTL = 60 };

/* The result of `follow_return_path` for a packet that is treated like any other. */
enum { ORDINARY = -3 };

MAP(return_paths, MAP_HASH, struct key, struct floating, 65536, BPF_F_NO_PREALLOC);

INLINE u32 host_flags(struct scratch *s, const union address *address)
{
	s->key = (struct key){ .kind = FOR_HOST };
	s->key.address = *address;
	const struct floating *host = map_lookup(&return_paths, &s->key);
	return host ? host->flags : 0;
}

/* Whether `scratch.packet` comes from the host of an endpoint that sees its clients' addresses. */
GLOBAL int is_from_transparent_host(void)
{
	SCRATCH(PACKET, 0);
	const struct config *c = &config;
	return c->flags & HAS_RETURN_PATHS ? host_flags(s, &s->packet.tuple.source) & ENDPOINT_HOST : 0;
}

/* Whether it comes from such an endpoint's port. If so, `scratch.key` is the endpoint's key. */
GLOBAL int is_from_transparent_port(void)
{
	SCRATCH(PACKET, 0);
	s->key = (struct key){ .kind = FOR_PORT, .port = s->packet.tuple.source_port };
	s->key.address = s->packet.tuple.source;
	if (map_lookup(&return_paths, &s->key))
		return 1;
	s->key.kind = FOR_PORTS;
	s->key.port = 0;
	const struct floating *path = map_lookup(&return_paths, &s->key);
	if (!path)
		return 0;
	return swap16(s->packet.tuple.source_port) - path->nat_ports.first < path->nat_ports.count;
}

/* Routes `scratch.packet` to its destination, with only its TTL changed. */
GLOBAL int route_onward(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	const struct config *c = &config;
	if (s->packet.ttl > MAX_RING_TTL && s->packet.ttl <= MAX_LOOP_TTL)
		return drop(TTL_EXPIRED);
	s->translated.destination = s->packet.tuple.destination;
	s->hop.ifindex = c->flags & HAS_ROUTES ? (u32)reply_interface(skb->ifindex) : skb->ifindex;
	if (!s->hop.ifindex)
		return drop(NO_ROUTE);
	untag(skb);
	if (!fits(skb, s, c, s->hop.ifindex))
		return drop(TOO_BIG);
	if (set_ttl(skb, s, (s->packet.ttl <= MAX_RING_TTL ? MIN_ENDPOINT_TTL : s->packet.ttl) - 1))
		return drop(MALFORMED);
	return redirect_neigh(s->hop.ifindex, nullptr, 0, 0);
}

/* Passes `scratch.packet` to the next node of the ring of the endpoint `scratch.key`. Returns ORDINARY if all have seen it. */
GLOBAL int visit_next_node(struct __sk_buff *skb)
{
	SCRATCH(PACKET, TC_ACT_SHOT);
	struct floating *path = map_lookup(&return_paths, &s->key);
	if (!path)
		return ORDINARY;
	u32 ttl = s->packet.ttl;
	if (!path->candidates || ttl <= 2 || (ttl > MAX_RING_TTL && ttl < MIN_ENDPOINT_TTL))
		return ORDINARY;
	return pass_on(skb, s, path);
}

/* Handles `scratch.packet`, which has no flow, if an endpoint's routing rule has sent it here. Returns a tc action, or ORDINARY. */
GLOBAL int follow_return_path(struct __sk_buff *skb)
{
	SCRATCH(PACKET, ORDINARY);
	const struct config *c = &config;
	const struct packet *p = &s->packet;
	volatile u64 destination = host_flags(s, &p->tuple.destination);
	if (destination & OWN_HOST)
		return ORDINARY;
	/* The rule for "port unreachable" cannot tell the ports apart. */
	if (!is_from_transparent_port())
		return p->kind == ICMP_ERROR && p->is_unreachable && is_from_transparent_host() ? route_onward(skb) : ORDINARY;
	if (destination & PEER_HOST)
		return route_onward(skb);
	if (destination & PROBE_HOST) {
		if (swap16(p->tuple.destination_port) == FIRST_PROBE_PORT + c->node % PROBE_PORTS) {
			report(skb, EVENT_PROBE, 0);
			return TC_ACT_SHOT;
		}
	} else if (p->tuple.protocol == TCP ? has_connection(skb) : swap16(p->tuple.destination_port) >= FIRST_TRANSPARENT_PORT && socket_state(skb)) {
		if (c->flags & HAS_HANDOVERS)
			note_segment(skb);
		skb->mark = MARK_TRANSPARENT;
		return TC_ACT_UNSPEC;
	}
	int action = visit_next_node(skb);
	if (action != ORDINARY)
		return action;
	return destination & PROBE_HOST ? TC_ACT_SHOT : route_onward(skb);
}

/* Makes the client the source of `scratch.mapping`. Returns 0, or the counter that says why it cannot be: the endpoint could not tell two
 * flows apart that have the same client port and differ only in their listener. `old` is the slot of the flow that is being replaced. */
GLOBAL int preserve_source(int old)
{
	SCRATCH(PACKET, CONFLICT);
	s->mapping.reply.destination = s->mapping.client.source;
	s->mapping.reply.destination_port = s->mapping.client.source_port;
	s->wanted = s->mapping.reply;
	int slot = find(PACKET);
	if (slot == NONE || slot == old)
		return 0;
	const struct flow *other = element(&flows, slot);
	if (!other)
		return 0;
	if (!is_finished(other->flags))
		return CLIENT_PORT_CONFLICT;
	unlink_flow(PACKET, slot);
	return 0;
}
