/* The program's maps and their types. src/abi.rs declares the same types for user space, and documents their fields. */
#pragma once
#include "kernel.h"

/* IPv4 addresses are IPv4-mapped. */
union address {
	be32 word[4];
	u64 half[2];
};

struct tuple {
	union address source, destination;
	be16 source_port, destination_port;
	u8 protocol;
	/* No part of the tuple's identity. It is zero, except in a mapping, where only offsets.h reads and writes it. */
	u8 padding[3];
};

enum mode { MODE_NAT = 1, MODE_DIRECT_RETURN, MODE_AFFINITY, MODE_PATH_MTU };
enum direction { FROM_CLIENT, FROM_ENDPOINT };
enum why { WHY_TABLE, WHY_LEAVING, WHY_GRACE, WHY_REDISPATCH, WHY_PIN, WHY_AFFINITY, WHY_ROUND_ROBIN, WHY_LEAST_CONNECTIONS, WHY_STANDBY };

struct mapping {
	struct tuple client, reply;
	u64 id;
	union {
		u32 initial, next_free;
	};
	u8 mode, why, tries, client_prefix;
};

/* Flags that come in pairs are shifted left by the direction. */
enum flow_flag {
	ACTIVE = 1 << 0,
	SEEN = 1 << 2,
	KNOWN = 1 << 4,
	FIN = 1 << 6,
	RST = 1 << 8,
	ENDPOINT_FIRST = 1 << 10,
	HALF_OPEN = 1 << 11,
	REFUSED = 1 << 12,
	CLOSED = 1 << 13,
	ABORTED = 1 << 14,
	STICKY = 1 << 15,
	USED = 1 << 16,
	CHANGED = 1 << 17,
	UNLINKED = 1 << 18,
	REDISPATCHED = 1 << 19,
	/* Four flags, shifted left by `enum scope_kind`. */
	COUNTED = 1 << 20,
	EXPIRED = 1 << 24,
	UNVERIFIED_ACK = 1 << 25,
	INCONCLUSIVE = 1 << 26,
	/* That flag matters only to a handshake. */
	REQUESTED = INCONCLUSIVE,
	STRAY_SYN = 1 << 27,
	SECOND_STRAY_SYN = 1 << 28,
	GAP = 1 << 29,
	/* That flag matters only to TCP. */
	EVICTED = GAP,
	UNREPLICATED = 1 << 30,
};
/* Outside the enumeration, whose constants would otherwise become unsigned. */
#define NO_SOCKET (1U << 31)

/* The client has a small path MTU or is this node, so replies take the slow path. */
#define SLOW_REPLIES (1U << 31)

struct flow {
	struct mapping mapping;
	u32 flags, ifindex;
	u64 seen, bytes[2], packets[2];
	u32 sequence[2], ack, sample;
	u64 created;
	u32 carrier, term, listener, route;
};

/* In `flow.sample`. */
enum { AWAITS_REQUEST = 1 };
enum { RESPONSES = 8 };

struct timing {
	union {
		u32 connect_us, stray_syn_ms;
	};
	u32 rtt_us[2], retransmits[2], gap_end[2], answered;
	u16 responses[RESPONSES], longest, written, read, counted_retransmits[2];
	u8 requests, extra_responses;
	u32 is_tls;
};

struct rate {
	u64 interval_ns, burst_ns;
};

struct port_span {
	u32 first, count;
};

enum listener_flag { SAME_PORT = 1, DROP_REFUSED = 2, HAS_PINS = 4, HAS_PROXIED = 8, ANY_PORT = 16, UNBOUND = 32, PRESERVES_CLIENT = 64 };
enum { HAS_ACTIVE_CHECK = 128, KERNEL_ONLY = 256, WAITS_AT_LIMIT = 1024, HAS_CLIENT_EJECTIONS = 2048, EVICTS_FLOWS = 512 };
enum { BEHIND_FIREWALL = 1 << 16 };
/* Shifted left by `enum scope_kind`. */
enum { EVICTS_AT_LIMIT = 4096 };
enum algorithm { MAGLEV, ROUND_ROBIN, LEAST_CONNECTIONS };

struct listener {
	struct rate rate, client_rate;
	u64 reserve_interval_ns;
	u32 id, route, scope, table, acl, limits[3], affinity_seconds, connect_ms;
	be16 key_port;
	u8 key_protocol, mode, retry_seconds, algorithm, client_prefix, affinity_prefix;
	struct port_span reserved_ports;
	u32 cluster_limits, cluster_rates, leased, flags;
};

enum budget { FOR_SLOTS, FOR_HALF_OPEN };
enum allowance_flag { UNDER_PRESSURE = 1, WAS_FLOODED = 2 };
/* The ID under which the capacity that all listeners may borrow is stored. */
enum { SPARE = 0 };

struct allowance {
	s64 own[2], most[2];
	u64 flags, fragment_interval_ns;
};

struct pace {
	u64 free_at, exceeded;
};

struct usage {
	s64 taken[2];
	u64 attempts, successes, sampled, last_stray;
	struct pace rates, fragments;
};

struct cookie_key {
	u64 key[2];
};

/* An address with a port and a number that qualifies them; the key of several maps. */
struct key {
	union address address;
	u32 id;
	be16 port;
	u8 kind, padding;
};

enum scope_kind { OF_LISTENER, OF_ROUTE, OF_CLIENT, OF_ENDPOINT };
/* Sets of kinds have one bit for each. */
enum { ALL_KINDS = 15 };
enum endpoint_flag { READY = 1, DRAINING = 2, WAITS = 4, STANDBY = 8, AVOIDED = 16, COUNTS_REPLICAS = 128 };

/* An endpoint of a table, or a boundary of an ACL. */
struct entry {
	union address address;
	be16 port;
	u16 fallback;
	u32 flags, weight, limit;
};

enum { ENTRIES_PER_CHUNK = 128, ROWS_PER_CHUNK = 2048, ROW_INDEX = 0x3fff, ROW_REJECTED = 0x3ffe, NO_TABLE = 0 };

struct table_header {
	u32 entries, rows, first_row_chunk, admits, primary_tries, last_primary, turns;
};

union chunk {
	struct table_header header;
	struct entry entries[ENTRIES_PER_CHUNK];
	u16 rows[ROWS_PER_CHUNK];
};

struct hop {
	u32 ifindex;
	struct bpf_redir_neigh next;
};

enum address_flag { FORWARDED = 1, SOURCE = 2, LOCAL = 4, HOME = 8, EXCLUSIVE = 16, HELD = 64, HANDS_OVER = 128 };
enum { HAS_UNDECIDED = 256, HAS_LOST = 512, HAS_PAUSED = 1024 };

struct floating {
	u32 flags, ifindex, candidates;
	struct hop second_chance;
	struct port_span nat_ports;
	u32 home_rank;
};

enum { MAX_SOURCES = 64, SOURCE_LISTS = 256, MAX_PEERS = 15, WINDOW = 1024, CURSORS = 4096, MAX_TABLES = 16384, MAX_ROUTES = 16384 };

struct sources {
	u64 count;
	union address addresses[MAX_SOURCES];
};

struct peer {
	union address address, own;
	struct hop hop;
};

struct sender {
	u64 key[2], floor;
};

struct window {
	u64 sequences[WINDOW];
};

struct route {
	u32 ifindex, is_ipv6;
	union address destination;
};

struct route_key {
	u32 prefix, ifindex, is_ipv6;
	be32 destination[4];
};

enum config_flag { HAS_ROUTES = 1, SHARES_SOURCES = 2, HAS_COOKIES = 4, ODD_EPOCH = 8, HAS_RETURN_PATHS = 16, HAS_HANDOVERS = 64 };
enum { HAS_CLUSTER_LIMITS = 128 };

struct config {
	u64 index_key[10], lease_until, seed[2], record_key[2];
	union address own;
	u32 node, peers, max_half_open, min_mtu;
	be16 port;
	u16 max_tries;
	u32 flags, first_turn, rank, default_ifindex[2];
	struct port_span home_ports, borrowed_ports;
	u64 trace_until;
	u8 address_filter[256];
};

struct state {
	u64 sequence, slots, half_open;
};

struct record {
	u32 magic, node;
	u64 sequence;
	struct mapping mapping;
	u64 mac;
};

struct last_segment {
	u32 timestamp, ack, ifindex;
};

enum event_kind { EVENT_REFUSED, EVENT_ABORTED, EVENT_TOO_BIG, EVENT_PROBE, EVENT_PEER_PROBE, EVENT_FLOOD };
enum { EVENT_UNDECIDED = 6, EVENT_SYN, EVENT_SYN_ANSWERED, EVENT_STRAY, EVENT_UNVERIFIED_RESET };

struct event {
	struct tuple tuple;
	u32 kind, value, ifindex, sequence, ack, tcp_flags;
	u8 quote[64];
};

/* Why a packet was dropped, and other counters. */
enum counter {
	NO_MAPPING, MALFORMED, ORPHAN_FRAGMENT, TABLE_FULL, HALF_OPEN_FULL, PORTS_EXHAUSTED, NO_SOURCE, NO_ROUTE, TOO_BIG, TTL_EXPIRED,
	ACL_DENIED, BANNED, RATE_LIMITED, CONNECTION_LIMIT, ENDPOINT_LIMIT, NO_ENDPOINT, REJECTED_SHARE, CONFLICT,
	RECORDS_SENT, RECORDS_ACCEPTED, RECORDS_FORGED, RECORDS_REPLAYED, SECOND_CHANCES, EVENTS_LOST,
	COOKIES_SENT, COOKIES_ACCEPTED, STATELESS, CLIENT_PORT_CONFLICT, CHALLENGE_ACKS, NO_LEASE,
	PATH_MTU_ERRORS, FRAGMENTS_HELD, PACKETS_SPLIT, PORTS_RECLAIMED, TIME_WAIT_RESETS, CONGESTION_MARKED, UNDECIDED, COUNTERS
};

enum packet_kind { PLAIN, FIRST_FRAGMENT, LATER_FRAGMENT, ICMP_ERROR };

struct packet {
	/* Of an ICMP error: the quoted tuple reversed, which is the tuple of a packet that travels the same way as the error. */
	struct tuple tuple;
	union address icmp_source;
	u32 kind, is_ipv6, length, l4, quoted_l4, payload, fragment_id, fragment_id_offset, sequence, ack;
	/* The MTU that an ICMP error names, or 0. */
	u32 mtu;
	u8 tcp_flags, ttl, may_fragment, is_unreachable;
	u16 ipv4_checksum;
};

/* The options of a TCP segment. */
struct options {
	u32 mss, scale, has_sack, has_timestamps, timestamp, echo;
};

/* What is added to the numbers of a segment, and the window scale that it has and gets (offsets.h). */
struct offsets {
	u32 sequence, ack, timestamp, echo, scale_from, scale_to;
	/* The bits of the timestamp echo that are kept: all, or none (cookie_replay.h). */
	u32 echo_mask;
};

struct path_mtu {
	u64 until, mtu;
};

struct operation {
	u32 code, slot;
	struct mapping mapping;
};

/* Working memory. The stack is too small, and without CAP_PERFMON the verifier adds a speculation barrier to stack stores. */
struct scratch {
	struct packet packet;
	struct tuple translated, wanted;
	struct listener listener;
	struct mapping mapping;
	struct entry entry;
	struct key key, pin, writer;
	struct hop hop;
	struct route_key route;
	struct peer peer;
	struct record record;
	struct event event;
	struct operation operation;
	struct table_header table;
	struct port_span ports;
	struct options options;
	struct offsets offsets;
	struct path_mtu path_mtu;
	u32 cookie, cookie_flags, window, is_quiet, is_unreplicated, is_diverted, leaves_server;
	/* The input of a stage: the slot of the flow that a first packet has met or NONE, and the MTU that a reply must fit. */
	u32 old_slot, mtu;
	/* What the program has done with the packet before (firewall.h). */
	u32 requeued;
	u64 hash, index_key, best_count, tick, now, reclaimable_since;
	u32 slot, low, high, row, first, best, best_weight, full, is_retry, zero, difference, array_key, reclaimable;
	union address failed, looped;
	be16 failed_port;
	union {
		u8 bytes[128];
		u16 shorts[64];
		u32 words[32];
	} __attribute__((aligned(8))) buffer;
};

/* User space has its own scratch, because its calls may be interrupted by a packet. */
enum context { PACKET, CONTROL };

/* Global variables need no lookup. To user space, each section is an array with one entry. */
struct config config SECTION(".data.config");
struct state state SECTION(".data.state");
/* By the last byte of an address: whether any flow has had such a destination, in either direction. */
u8 flow_destinations[256] SECTION(".data.flows");
/* Keys that need not be stored on the stack first. */
const u32 key_0 SECTION(".rodata") = 0, key_1 SECTION(".rodata") = 1;

/* The programs that `forward` continues with by a tail call, each with a call stack of its own. The kernel empties the map when the process
 * has ended. */
enum stage { OPEN_FLOW, RECEIVE_RECORD, SPLIT_REPLY, STAGES };
MAP(stages, MAP_PROG_ARRAY, u32, u32, STAGES, 0);

/* A function that returns a tc action may return this instead. */
#define CONTINUE_WITH(stage) (-16 - (stage))

MAP(scratches, MAP_PERCPU_ARRAY, u32, struct scratch, 2, 0);
MAP(counters, MAP_PERCPU_ARRAY, u32, u64, COUNTERS, 0);
MAP(addresses, MAP_HASH, union address, struct floating, 2048, BPF_F_NO_PREALLOC);
/* The addresses of the host itself, without floating ones. */
MAP(own_addresses, MAP_HASH, union address, u8, 4096, BPF_F_NO_PREALLOC);
/* The interfaces toward the host's own containers and virtual machines (src/engine/guests.rs). */
MAP(guest_interfaces, MAP_HASH, u32, u8, 4096, BPF_F_NO_PREALLOC);
/* The ways to the other nodes, at twice their rank for IPv4, and one more for IPv6 (allocators.h). */
MAP(ranked_peers, MAP_HASH, u32, struct hop, 2 * (MAX_PEERS + 1), BPF_F_NO_PREALLOC);
MAP(hops, MAP_HASH, union address, struct hop, 65536, BPF_F_NO_PREALLOC);
MAP(mtus, MAP_HASH, u32, u32, 4096, BPF_F_NO_PREALLOC);
MAP(routes, MAP_LPM_TRIE, struct route_key, u32, MAX_ROUTES, BPF_F_NO_PREALLOC);
/* The interfaces whose probe has not arrived yet (src/engine/bypass.rs). */
MAP(pending_probes, MAP_HASH, u32, u32, 4096, BPF_F_NO_PREALLOC);
/* By listener ID (shares.h). */
MAP(allowances, MAP_HASH, u32, struct allowance, MAX_TABLES, BPF_F_NO_PREALLOC);
MAP(usages, MAP_HASH, u32, struct usage, MAX_TABLES, BPF_F_NO_PREALLOC);
/* By the lowest bit of the epoch. */
MAP(cookie_keys, MAP_ARRAY, u32, struct cookie_key, 2, 0);
/* Lists of this node's source addresses: all of IPv4, all of IPv6, and then those of each network (src/engine/source_choice.rs). */
MAP(sources, MAP_ARRAY, u32, struct sources, SOURCE_LISTS, 0);
MAP(cursors, MAP_ARRAY, u32, u64, CURSORS, 0);
MAP(turns, MAP_ARRAY, u32, u64, MAX_TABLES, 0);
MAP(peers, MAP_ARRAY, u32, struct peer, MAX_PEERS, 0);
MAP(senders, MAP_HASH, u32, struct sender, MAX_PEERS, BPF_F_NO_PREALLOC);
MAP(windows, MAP_HASH, u32, struct window, MAX_PEERS, BPF_F_NO_PREALLOC);

/* The loader sets the sizes of the following maps. */
MAP(flows, MAP_ARRAY, u32, struct flow, 1, BPF_F_MMAPABLE);
/* By slot. Unlike a flow, it stays on its node. */
MAP(timings, MAP_ARRAY, u32, struct timing, 1, BPF_F_MMAPABLE);
/* One bit for each slot that the next sweep must read. User space clears them. */
MAP(dirty_slots, MAP_ARRAY, u32, u64, 1, BPF_F_MMAPABLE);
/* From the hash of a tuple to twice the flow's slot, plus the direction. */
MAP(flow_index, MAP_HASH, u64, u32, 1, 0);
MAP(listeners, MAP_HASH, struct key, struct listener, 1, BPF_F_NO_PREALLOC);
/* Pins, and the UDP flows that the proxy had when their route changed its mode. */
MAP(pins, MAP_HASH, struct tuple, struct key, 1, BPF_F_NO_PREALLOC);
/* The index in `sources` of each endpoint that only some of its family's source addresses reach. */
MAP(endpoint_sources, MAP_HASH, union address, u32, 1, BPF_F_NO_PREALLOC);
MAP(counts, MAP_HASH, struct key, s64, 1, BPF_F_NO_PREALLOC);
MAP(rates, MAP_LRU_HASH, struct key, u64, 1, 0);
/* As `rates`, but each listener adds to it only at its own pace, so that a flood on one evicts nothing of the others. */
MAP(reserved_rates, MAP_LRU_HASH, struct key, u64, 1, 0);
/* Of proxied connections that may be handed over. */
MAP(last_segments, MAP_LRU_HASH, struct tuple, struct last_segment, 1, 0);
/* The sockets that the proxy did not find in `last_segments` or `recent_clients`. Only user space adds to it, so no packet evicts one. */
MAP(watched_sockets, MAP_LRU_HASH, struct tuple, struct last_segment, 1, 0);
/* By the client's address (path_mtu.h). */
MAP(path_mtus, MAP_LRU_HASH, union address, struct path_mtu, 1, 0);
/* From the addresses and identification of a fragmented packet to its ports. */
MAP(fragments, MAP_LRU_HASH, struct tuple, u32, 1, 0);
/* Copies of those entries, which each listener adds only at its own pace. */
MAP(reserved_fragments, MAP_LRU_HASH, struct tuple, u32, 1, 0);

enum { EVENT_BYTES = 1 << 19, EVENT_PACE_BITS = 12, BPF_RB_AVAIL_DATA = 0 };

struct {
	MAP_FIELDS(MAP_RINGBUF, EVENT_BYTES, 0);
} events SECTION(".maps");
/* By a hash of the destination of the reported packet. */
MAP(event_paces, MAP_ARRAY, u32, struct pace, 1 << EVENT_PACE_BITS, 0);

struct table {
	MAP_FIELDS(MAP_ARRAY, 1, BPF_F_INNER_MAP);
	int (*key_size)[sizeof(u32)];
	int (*value_size)[sizeof(union chunk)];
};

struct {
	MAP_FIELDS(MAP_ARRAY_OF_MAPS, MAX_TABLES, 0);
	u32 *key;
	struct table *values[];
} tables SECTION(".maps");

/* The key is the low half of a whole stack slot, because older verifiers refuse some narrower stores. */
INLINE void *element(void *array, u32 index)
{
	u64 key = index;
	return map_lookup(array, &key);
}

/* Array lookups cannot fail, but the verifier requires the check. */
#define SCRATCH(context, failure) struct scratch *s = map_lookup(&scratches, (context) == PACKET ? &key_0 : &key_1); if (!s) return failure

INLINE void count(u32 counter)
{
	u64 *value = element(&counters, counter);
	if (value)
		*value += 1;
}

INLINE int drop(u32 reason)
{
	count(reason);
	return TC_ACT_SHOT;
}

/* Whether a listener may add an entry to a reserve, at one for each interval. A race between CPUs lets it exceed that by one. */
INLINE int keeps_pace(struct pace *pace, u64 interval_ns, u64 period_ns)
{
	u64 now = now_ns(), free_at = pace->free_at;
	if (free_at > now + period_ns) {
		pace->exceeded++;
		return 0;
	}
	pace->free_at = (free_at > now ? free_at : now) + interval_ns;
	return 1;
}

/* Removes a priority tag (VLAN ID 0) from a packet that leaves the node, as routing it would. */
INLINE void untag(struct __sk_buff *skb)
{
	if (skb->vlan_present)
		vlan_pop(skb);
}

INLINE int is_ipv4(const union address *address)
{
	return address->half[0] == 0 && address->word[2] == swap32(0xffff);
}

INLINE int same_address(const union address *one, const union address *other)
{
	return ((one->half[0] ^ other->half[0]) | (one->half[1] ^ other->half[1])) == 0;
}

INLINE u64 prefix_mask(s32 bits)
{
	return bits <= 0 ? 0 : bits >= 64 ? ~0ULL : __builtin_bswap64(~0ULL << (64 - bits));
}

INLINE void mask_address(union address *masked, const union address *address, s32 prefix)
{
	masked->half[0] = address->half[0] & prefix_mask(prefix);
	masked->half[1] = address->half[1] & prefix_mask(prefix - 64);
}

/* Whether the ring has room for an event that a client has caused. Once it is half full, each listener may add a thousand a second, and the
 * last eighth is left to probes. */
INLINE int has_event_room(const struct tuple *tuple)
{
	u64 used = ringbuf_query(&events, BPF_RB_AVAIL_DATA);
	if (used < EVENT_BYTES / 2)
		return 1;
	u64 listener = tuple->destination.half[0] ^ tuple->destination.half[1] ^ tuple->destination_port ^ tuple->protocol << 16;
	struct pace *pace = element(&event_paces, listener * 0x9e3779b97f4a7c15 >> (64 - EVENT_PACE_BITS));
	if (!pace || used >= EVENT_BYTES / 8 * 7)
		return 0;
	return keeps_pace(pace, 1000000, 100000000);
}

/* Reports the current packet to user space. */
GLOBAL int report(struct __sk_buff *skb, u32 kind, u32 value)
{
	SCRATCH(PACKET, 0);
	const struct packet *p = &s->packet;
	if (kind != EVENT_PROBE && kind != EVENT_PEER_PROBE && !has_event_room(&p->tuple)) {
		count(EVENTS_LOST);
		return 0;
	}
	s->event.tuple = p->tuple;
	s->event.kind = kind;
	s->event.value = value;
	s->event.ifindex = skb->ifindex;
	s->event.sequence = p->sequence + p->payload;
	s->event.ack = p->ack;
	s->event.tcp_flags = p->tcp_flags;
	if (kind == EVENT_TOO_BIG)
		load_bytes(skb, ETH_HLEN, s->event.quote, sizeof(s->event.quote));
	if (ringbuf_output(&events, &s->event, sizeof(s->event), 0))
		count(EVENTS_LOST);
	return 0;
}
