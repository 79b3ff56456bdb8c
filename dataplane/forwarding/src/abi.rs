//! The types that user space shares with the program; `bpf/maps.h` declares the same. A test compares every offset and size.
//!
//! Longer than 600 lines because it is read side by side with that one header.

#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use bytemuck::{Pod, Zeroable};
use guideway_plan::flow::FlowKey;
use guideway_plan::node::Protocol;

/// Declares structs without padding, which maps can hold.
macro_rules! shared {
    ($($(#[$meta:meta])* struct $name:ident { $($(#[$field_meta:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$meta])*
        #[repr(C)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Pod, Zeroable)]
        pub(crate) struct $name { $($(#[$field_meta])* pub(crate) $field: $type,)* }

        impl Default for $name {
            fn default() -> Self {
                Self::zeroed()
            }
        }

        // SAFETY: the derived `bytemuck::Pod` has checked that the type has no padding and no invalid bit pattern.
        unsafe impl aya::Pod for $name {}
    )*
        #[cfg(test)]
        const LAYOUTS: &[tests::Layout] = &[$(tests::Layout {
            name: stringify!($name),
            size: size_of::<$name>(),
            fields: &[$((stringify!($field), std::mem::offset_of!($name, $field), size_of::<$type>()),)*],
        },)*];
    };
}

/// In [`Flow::sample`]: the client's next data starts a sample.
pub(crate) const AWAITS_REQUEST: u32 = 1;
pub(crate) const RESPONSES: usize = 8;
pub(crate) const LONG_TIME: u16 = 0x8000;
pub(crate) const LONG_TIME_SHIFT: u32 = 11;

/// An IPv6 or IPv4-mapped address.
pub(crate) type Address = [u8; 16];

/// A port in network byte order.
pub(crate) type Port = [u8; 2];

/// A term (`term.rs`) as the flow table and the replication stream have it. The program only compares it with zero.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Pod, Zeroable)]
pub(crate) struct PackedTerm(pub(crate) u32);

shared! {
    /// The addresses of a packet.
    struct Tuple {
        source: Address,
        destination: Address,
        source_port: Port,
        destination_port: Port,
        protocol: u8,
        /// In a mapping, the offsets of a flow that began with a SYN cookie or in the proxy (`bpf/offsets.h`); otherwise zero.
        padding: [u8; 3],
    }

    /// The part of a flow that never changes, except that its offsets are set once. An affinity entry is a mapping from a [`Tuple::of_key`] to an endpoint.
    struct Mapping {
        /// From the client to the listener.
        client: Tuple,
        /// From the endpoint to the NAT source address.
        reply: Tuple,
        /// Random; tells apart the flows that have the same tuple one after another.
        id: u64,
        /// The sequence number after the client's SYN. In an affinity entry, its timeout in seconds; after a handover, an offset.
        initial: u32,
        mode: u8,
        /// An index into `tables::WHYS`, and the bit [`LEASED`].
        why: u8,
        tries: u8,
        /// The prefix length by which per-client limits count the flow.
        client_prefix: u8,
    }

    /// A slot of the flow table, which is also what the stream carries. Arrays are indexed by direction.
    struct Flow {
        mapping: Mapping,
        flags: u32,
        /// The ingress interface of the client's last packet.
        ifindex: u32,
        /// The last packet on any node, in nanoseconds of this node's monotonic clock.
        seen: i64,
        bytes: [u64; 2],
        packets: [u64; 2],
        /// The next sequence numbers.
        sequence: [u32; 2],
        /// The client's last acknowledgement; with NAT, the last up to its FIN.
        ack: u32,
        /// [`AWAITS_REQUEST`], and the time of the request whose response is being timed. It means nothing to another node or process.
        sample: u32,
        created: i64,
        /// The node that lists and ends the flow. The higher term wins, then the higher node.
        carrier: u32,
        term: PackedTerm,
        /// The IDs under which connection limits count the flow.
        listener: u32,
        route: u32,
    }

    /// The measurements of a flow on this node (`bpf/timing.h`). Arrays of two are indexed by side.
    struct Timing {
        /// The time from the SYN to the SYN-ACK. With [`flag::STRAY_SYN`], the time of the last such SYN in milliseconds.
        connect_us: u32,
        /// From the handshake; 0 if unknown.
        rtt_us: [u32; 2],
        retransmits: [u32; 2],
        /// The sequence number after the last gap.
        gap_end: [u32; 2],
        /// The client's sequence number at the endpoint's last data; 0 if unknown.
        answered: u32,
        /// A ring of response times in microseconds, or with [`LONG_TIME`] in larger units.
        responses: [u16; RESPONSES],
        longest: u16,
        /// Positions in the ring. User space writes `read` and `counted_retransmits`.
        written: u16,
        read: u16,
        counted_retransmits: [u16; 2],
        requests: u8,
        extra_responses: u8,
        is_tls: u32,
    }

    /// A token bucket; an interval of zero means no limit.
    struct Rate {
        interval_ns: u64,
        burst_ns: u64,
    }

    /// One port of a forwarded listener. Limits of zero mean no limit.
    struct Listener {
        rate: Rate,
        client_rate: Rate,
        /// The time between two of its buckets in `reserved_rates`; 0 if it does not use that map.
        reserve_interval_ns: u64,
        id: u32,
        route: u32,
        /// The pool number under which pins and affinity entries are stored.
        scope: u32,
        table: u32,
        acl: u32,
        /// Sessions of the listener, the route and one client.
        limits: [u32; 3],
        affinity_seconds: u32,
        /// How long an endpoint has to answer before a retransmitted SYN goes to another; 0 leaves it to the program.
        connect_ms: u32,
        /// The listener port and protocol byte of the flow key.
        key_port: Port,
        key_protocol: u8,
        mode: u8,
        /// For how long the refusals of the last endpoint are hidden from a client.
        retry_seconds: u8,
        algorithm: u8,
        /// Prefix lengths of 128-bit addresses.
        client_prefix: u8,
        affinity_prefix: u8,
        /// Its part of the reserve of NAT ports, in 65 536ths; empty if it shares no endpoint with another listener.
        reserved_ports: PortSpan,
        /// The bits of those of `limits` that count other nodes' flows too.
        cluster_limits: u32,
        /// The same for `rate` and `client_rate`, with the bits of the listener and the client.
        cluster_rates: u32,
        /// [`LEASED`] if its route has a single writer, and otherwise 0.
        leased: u32,
        flags: u32,
    }

    /// How far a listener's [`Usage::taken`] may rise: without borrowing, and at all. Arrays are indexed by budget.
    struct Allowance {
        own: [i64; 2],
        most: [i64; 2],
        flags: u64,
        /// The time between two of its entries in `reserved_fragments`.
        fragment_interval_ns: u64,
    }

    /// Paces a listener's entries in a reserve, and counts those that exceeded its share.
    struct Pace {
        free_at: i64,
        exceeded: u64,
    }

    /// The program's counts for a listener.
    struct Usage {
        /// Flows created; of the half-open budget, less those that were assured.
        taken: [i64; 2],
        /// First packets that met pressure, and signs that one came from a real client.
        attempts: i64,
        successes: i64,
        /// When an attempt was last reported, and when a packet that opens no flow was last forwarded without one.
        sampled: i64,
        last_stray: i64,
        /// For `reserved_rates` and `reserved_fragments`.
        rates: Pace,
        fragments: Pace,
    }

    /// The key of the SYN cookies of one epoch.
    struct CookieKey {
        key: [u64; 2],
    }

    /// The key of a listener, with its protocol as `kind`; also the endpoint of a pin.
    struct Key {
        address: Address,
        id: u32,
        port: Port,
        kind: u8,
        padding: u8,
    }

    /// An endpoint of a table, or a boundary of an ACL.
    struct Entry {
        address: Address,
        port: Port,
        /// The endpoint to try after this one.
        fallback: u16,
        flags: u32,
        weight: u32,
        limit: u32,
    }

    /// The first chunk of a table. Entries follow in ascending order, then rows.
    struct TableHeader {
        entries: u32,
        rows: u32,
        first_row_chunk: u32,
        /// Of an ACL: the verdict below its first boundary.
        admits: u32,
        /// Tries after which a flow goes on with the fallback of `last_primary`.
        primary_tries: u32,
        last_primary: u32,
        /// The length of the round robin schedule, which follows the rows.
        turns: u32,
    }

    /// An interface and a next hop on it. With a family of zero the kernel routes the packet.
    struct Hop {
        ifindex: u32,
        family: u32,
        address: [u8; 16],
    }

    /// An address for which the program looks at packets.
    struct Floating {
        flags: u32,
        /// The interface toward clients.
        ifindex: u32,
        /// Other nodes that may have its proxied connections, and the next of them.
        candidates: u32,
        second_chance: Hop,
        /// The ports that this node allocates, if the address is the NAT source of its own listeners.
        nat_ports: PortSpan,
        /// The rank of the node to which a source address belongs.
        home_rank: u32,
    }

    /// The source addresses of one family from which this node may allocate ports.
    struct Sources {
        count: u64,
        addresses: [Address; MAX_SOURCES],
    }

    /// A node that gets this one's replication records.
    struct Peer {
        address: Address,
        own: Address,
        hop: Hop,
    }

    /// A replication record. With a sequence number of zero it is a probe.
    struct Record {
        magic: u32,
        node: u32,
        sequence: u64,
        mapping: Mapping,
        /// SipHash-2-4 of the other fields.
        mac: u64,
    }

    /// A node whose replication records this one accepts, if their sequence number is above the floor.
    struct Sender {
        key: [u64; 2],
        floor: u64,
    }

    /// A prefix that is routed through an interface, or with an index of zero, one of the main routing table.
    struct Route {
        ifindex: u32,
        is_ipv6: u32,
        destination: Address,
    }

    /// Consecutive ports of a NAT source address.
    struct PortSpan {
        first: u32,
        count: u32,
    }

    /// The program's settings.
    struct Config {
        index_key: [u64; 10],
        /// No port is allocated after this time.
        lease_until: i64,
        seed: [u8; 16],
        record_key: [u64; 2],
        own: Address,
        node: u32,
        peers: u32,
        max_half_open: u32,
        min_mtu: u32,
        port: Port,
        max_tries: u16,
        flags: u32,
        /// Where the cursors of NAT ports begin, so that a restarted node does not reuse its last ports first.
        first_turn: u32,
        /// This node's place among the members, which selects its share of NAT ports.
        rank: u32,
        /// The interfaces of the IPv4 and IPv6 default routes, through which replies need no route lookup.
        default_ifindex: [u32; 2],
        /// The ports for clients with affinity: on this node's source addresses, and on those of other nodes.
        home_ports: PortSpan,
        borrowed_ports: PortSpan,
        /// The latest [`TraceFilter::until`]; 0 without a trace.
        trace_until: i64,
        /// By the last byte of an address: 1 if the map of [`Floating`] addresses has such a key.
        address_filter: [u8; 256],
    }

    /// The program's own counters.
    struct State {
        /// The number of the last replication record.
        sequence: u64,
        /// Slots that have ever been used.
        slots: u64,
        half_open: u64,
    }

    /// The latest segment that a proxied connection has received.
    struct LastSegment {
        timestamp: u32,
        ack: u32,
        ifindex: u32,
    }

    /// The short headers that the program forwards for a QUIC flow: those whose first bytes, masked, equal one of `ids`.
    struct QuicIds {
        mask: [u8; QUIC_HEADER_BYTES],
        ids: [[u8; QUIC_HEADER_BYTES]; QUIC_IDS],
    }

    /// A packet that user space must count or answer.
    struct Event {
        tuple: Tuple,
        kind: u32,
        /// The reason of a refusal, the slot of a flow, the MTU, or the ID of a flooded listener.
        value: u32,
        ifindex: u32,
        /// The sequence number after the payload.
        sequence: u32,
        ack: u32,
        /// Zero if the packet must not be answered.
        tcp_flags: u32,
        quote: [u8; 64],
    }

    /// The options of a TCP segment. A SYN that is refused for lack of a lease has them in [`Event::quote`].
    struct Options {
        mss: u32,
        scale: u32,
        has_sack: u32,
        has_timestamps: u32,
        timestamp: u32,
        echo: u32,
    }

    /// The packets that one trace follows (`bpf/trace.h`).
    struct TraceFilter {
        client: Address,
        mask: Address,
        to: Address,
        id: u64,
        /// It matches nothing from this time on.
        until: i64,
        /// How far [`TraceCount::reported`] may rise.
        limit: u64,
        flags: u32,
        port: Port,
        padding: [u8; 2],
    }

    /// The packets that the filters of one index have matched.
    struct TraceCount {
        reported: u64,
        lost: u64,
    }

    /// A traced packet. It holds no payload.
    struct TraceEvent {
        /// That of its flow. Without one, the mode is 0 and the client's tuple is the packet's.
        mapping: Mapping,
        /// [`TraceFilter::id`]
        id: u64,
        time: i64,
        /// One bit for each [`Counter`] that it has raised.
        counters: u64,
        slot: u32,
        /// The flow's flags; 0 without a flow.
        flags_before: u32,
        flags_after: u32,
        is_new_flow: u32,
        direction: u32,
        kind: u32,
        tcp_flags: u32,
        /// The length of its payload.
        payload: u32,
        /// Of a GSO packet; otherwise 0.
        segments: u32,
        /// The tc action.
        action: i32,
    }

    /// A request to the `control` program, which writes its result to `slot`.
    struct Operation {
        code: u32,
        slot: u32,
        mapping: Mapping,
    }
}

pub(crate) const MAX_SOURCES: usize = 64;
pub(crate) const MAX_PEERS: usize = 15;
pub(crate) const MAX_TABLES: u32 = 16_384;
pub(crate) const MAX_ROUTES: usize = 16_384;
pub(crate) const WINDOW: usize = 1024;
pub(crate) const CHUNK_BYTES: usize = 4096;
pub(crate) const OPERATIONS: usize = 32;
pub(crate) const QUIC_IDS: usize = 4;
pub(crate) const QUIC_HEADER_BYTES: usize = 24;
pub(crate) const RECENT_CLIENTS: u32 = 1 << 16;
pub(crate) const MARK_LOCAL: u32 = 0x6777_0003;
pub(crate) const MARK_TRANSPARENT: u32 = 0x6777_0020;
/// The `skb->priority` of a first packet on its way to the host's firewall, and of its copy. The low bits are one of [`PACKET_FORMS`] values.
pub(crate) const TO_FIREWALL: u32 = 0x6777_0100;
pub(crate) const FROM_FIREWALL: u32 = 0x6777_0200;
pub(crate) const PACKET_FORMS: u32 = 4;
pub(crate) const FIRST_PORT: u32 = 1024;
/// [`Record::magic`]
pub(crate) const RECORD_MAGIC: u32 = 0x314d_5747;
pub(crate) const FROM_CLIENT: usize = 0;
pub(crate) const FROM_ENDPOINT: usize = 1;
pub(crate) const FOR_SLOTS: usize = 0;
pub(crate) const FOR_HALF_OPEN: usize = 1;
/// No listener's ID. The [`Allowance`] and [`Usage`] of what all may borrow are stored under it.
pub(crate) const SPARE: u32 = 0;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
pub(crate) const TCP_FIN: u32 = 1;
pub(crate) const TCP_SYN: u32 = 2;
pub(crate) const TCP_RST: u32 = 4;
pub(crate) const TCP_ACK: u32 = 16;
/// The protocol byte of the keys of UDP flows that stay with the proxy.
pub(crate) const PROXIED_KEY: u8 = 0xff;
/// The same for an endpoint that one client avoids.
pub(crate) const EJECTED_KEY: u8 = 0xfd;
/// The kind of a key in `listeners` whose SYNs wait for the decision of mode Auto.
pub(crate) const UNDECIDED_KEY: u8 = 0xfe;
/// The entries of the map `sources`.
pub(crate) const SOURCE_LISTS: usize = 256;

pub(crate) mod mode {
    pub(crate) const NAT: u8 = 1;
    pub(crate) const DIRECT_RETURN: u8 = 2;
    pub(crate) const AFFINITY: u8 = 3;
}

/// [`Flow::flags`]. Arrays are indexed by direction.
pub(crate) mod flag {
    /// A packet has passed since the last sweep.
    pub(crate) const ACTIVE: [u32; 2] = [1, 1 << 1];
    pub(crate) const ANY_ACTIVE: u32 = ACTIVE[0] | ACTIVE[1];
    /// This node has seen the latest packets, so its sequence number is current.
    pub(crate) const SEEN: [u32; 2] = [1 << 2, 1 << 3];
    /// The sequence number is set.
    pub(crate) const KNOWN: [u32; 2] = [1 << 4, 1 << 5];
    pub(crate) const FIN: [u32; 2] = [1 << 6, 1 << 7];
    pub(crate) const RST: [u32; 2] = [1 << 8, 1 << 9];
    pub(crate) const ENDPOINT_FIRST: u32 = 1 << 10;
    pub(crate) const HALF_OPEN: u32 = 1 << 11;
    /// The endpoint has answered with a reset or an ICMP error.
    pub(crate) const REFUSED: u32 = 1 << 12;
    /// The session has ended. The mapping lingers for late packets.
    pub(crate) const CLOSED: u32 = 1 << 13;
    /// Guideway has closed it, and answers its packets with resets.
    pub(crate) const ABORTED: u32 = 1 << 14;
    /// Its client has an affinity entry.
    pub(crate) const STICKY: u32 = 1 << 15;
    pub(crate) const USED: u32 = 1 << 16;
    /// The sweep must look at it.
    pub(crate) const CHANGED: u32 = 1 << 17;
    /// It is no longer in the index.
    pub(crate) const UNLINKED: u32 = 1 << 18;
    /// A flow to another endpoint has replaced it.
    pub(crate) const REDISPATCHED: u32 = 1 << 19;
    /// Any of the four flags that say which connection limits count it.
    pub(crate) const COUNTED: u32 = 15 << 20;
    /// It was closed for being idle, which a node that has seen later packets overrules; or its port was reclaimed.
    pub(crate) const EXPIRED: u32 = 1 << 24;
    /// The client of a half-open flow has sent an ACK, but the SYN-ACK had not passed this node.
    pub(crate) const UNVERIFIED_ACK: u32 = 1 << 25;
    /// A working endpoint may not have accepted the SYN either, so a timeout is not its failure.
    pub(crate) const INCONCLUSIVE: u32 = 1 << 26;
    /// After the handshake: the client has sent the last data (`bpf/turns.h`).
    pub(crate) const REQUESTED: u32 = INCONCLUSIVE;
    /// One SYN, or two, have arrived for the open connection, and no other packet since.
    pub(crate) const STRAY_SYN: u32 = 1 << 27;
    pub(crate) const SECOND_STRAY_SYN: u32 = 1 << 28;
    /// The client's sequence number follows the endpoint's acknowledgements, because a segment has arrived out of order.
    pub(crate) const GAP: u32 = 1 << 29;
    /// A UDP flow has made room for a new one. Only TCP uses the same bit as [`GAP`].
    pub(crate) const EVICTED: u32 = GAP;
    /// It was created under pressure, and the peers hear of it only once its client has proved real.
    pub(crate) const UNREPLICATED: u32 = 1 << 30;
    /// The reset came from a host that no longer had the connection, and not from an application that aborted it.
    pub(crate) const NO_SOCKET: u32 = 1 << 31;
}

/// The flags of a flow that began with a SYN cookie, and the low byte of a cookie (`bpf/offsets.h`).
pub(crate) mod cookie {
    pub(crate) const BY_COOKIE: u8 = 0x80;
    /// The endpoint has answered, and the offsets are set.
    pub(crate) const SPLICED: u8 = 0x40;
    pub(crate) const WITH_TIMESTAMPS: u8 = 0x20;
    /// It began in the proxy, not with a cookie.
    pub(crate) const HANDED_OVER: u8 = 0x10;
    /// Only with [`HANDED_OVER`].
    pub(crate) const HIDES_ECN: u8 = 1;
    /// Only in a UDP flow: the proxy has handed it over, and has its session.
    pub(crate) const QUIC_FLOW: u8 = 2;
    pub(crate) const NO_SCALE: u8 = 15;
    pub(crate) const COOKIE_MSS: u8 = 3;
    pub(crate) const COOKIE_SCALE_SHIFT: u8 = 2;
    pub(crate) const COOKIE_SACK: u8 = 0x40;
}

pub(crate) mod allowance_flag {
    pub(crate) const UNDER_PRESSURE: u64 = 1;
    /// It may have connections without a flow: cookies on their way back, or stateless ones.
    pub(crate) const WAS_FLOODED: u64 = 2;
}

pub(crate) mod listener_flag {
    pub(crate) const SAME_PORT: u32 = 1;
    pub(crate) const DROP_REFUSED: u32 = 2;
    pub(crate) const HAS_PINS: u32 = 4;
    pub(crate) const HAS_PROXIED: u32 = 8;
    pub(crate) const ANY_PORT: u32 = 16;
    /// The proxy has no socket on the port, so a service of the host may have one.
    pub(crate) const UNBOUND: u32 = 32;
    /// NAT keeps the client's address and port.
    pub(crate) const PRESERVES_CLIENT: u32 = 64;
    /// A redispatch does not move the client's affinity entry.
    pub(crate) const HAS_ACTIVE_CHECK: u32 = 128;
    /// A service of the host has the port on the wildcard address, so the program takes the packets of local clients too.
    pub(crate) const KERNEL_ONLY: u32 = 256;
    /// Its first packets pass the host's firewall.
    pub(crate) const BEHIND_FIREWALL: u32 = 1 << 16;
    /// The listener's limit is an accept limit: a SYN beyond it is dropped, and the client repeats it.
    pub(crate) const WAITS_AT_LIMIT: u32 = 1024;
    /// Its idle UDP flows give way to new ones when the NAT ports run out, and at the limits that allow it.
    pub(crate) const EVICTS_FLOWS: u32 = 512;
    /// Some client avoids an endpoint that does not answer it.
    pub(crate) const HAS_CLIENT_EJECTIONS: u32 = 2048;
    /// At the listener's limit an idle UDP flow makes room. Shifted left by two, the same for the limit of each client.
    pub(crate) const EVICTS_AT_LIMIT: u32 = 4096;
}

pub(crate) mod config_flag {
    /// The map of routes is complete.
    pub(crate) const HAS_ROUTES: u32 = 1;
    /// Other nodes hold this node's NAT source addresses too.
    pub(crate) const SHARES_SOURCES: u32 = 2;
    /// The keys of SYN cookies are set.
    pub(crate) const HAS_COOKIES: u32 = 4;
    pub(crate) const ODD_EPOCH: u32 = 8;
    /// The proxy connects from NAT source addresses too.
    pub(crate) const HAS_HANDOVERS: u32 = 64;
    /// Some endpoints route their replies through the nodes.
    pub(crate) const HAS_RETURN_PATHS: u32 = 16;
    /// Some listener or endpoint counts other nodes' flows.
    pub(crate) const HAS_CLUSTER_LIMITS: u32 = 128;
}

pub(crate) mod endpoint_flag {
    pub(crate) const READY: u32 = 1;
    pub(crate) const DRAINING: u32 = 2;
    pub(crate) const WAITS: u32 = 4;
    pub(crate) const STANDBY: u32 = 8;
    pub(crate) const AVOIDED: u32 = 16;
    /// Other nodes' flows count toward its limit and for least connections.
    pub(crate) const COUNTS_REPLICAS: u32 = 128;
}

pub(crate) mod address_flag {
    pub(crate) const FORWARDED: u32 = 1;
    pub(crate) const SOURCE: u32 = 2;
    /// The node no longer holds it, but may have proxied connections on it.
    pub(crate) const LOCAL: u32 = 4;
    /// A source address whose home is this node.
    pub(crate) const HOME: u32 = 8;
    /// A source address that only this node holds, so that it sees all replies.
    pub(crate) const EXCLUSIVE: u32 = 16;
    /// It is on one of the node's interfaces.
    pub(crate) const HELD: u32 = 64;
    /// Its proxied connections may be handed over.
    pub(crate) const HANDS_OVER: u32 = 128;
    /// It has a listener whose SYNs wait for the decision of mode Auto.
    pub(crate) const HAS_UNDECIDED: u32 = 256;
    /// A lost node had proxied connections on it.
    pub(crate) const HAS_LOST: u32 = 512;
    /// A peer that may have connections on it may be paused.
    pub(crate) const HAS_PAUSED: u32 = 1024;
}

/// The kinds and host flags of the map `return_paths`, and the ports of its probes (`bpf/transparent.h`).
pub(crate) mod transparent {
    pub(crate) const FOR_HOST: u8 = 0;
    pub(crate) const FOR_PORT: u8 = 1;
    pub(crate) const FOR_PORTS: u8 = 2;
    pub(crate) const ENDPOINT_HOST: u32 = 1;
    pub(crate) const OWN_HOST: u32 = 2;
    pub(crate) const PEER_HOST: u32 = 4;
    pub(crate) const PROBE_HOST: u32 = 8;
    pub(crate) const FIRST_PROBE_PORT: u32 = 1024;
    pub(crate) const PROBE_PORTS: u32 = 32_768;
}

pub(crate) mod event {
    pub(crate) const REFUSED: u32 = 0;
    pub(crate) const ABORTED: u32 = 1;
    pub(crate) const TOO_BIG: u32 = 2;
    pub(crate) const PROBE: u32 = 3;
    pub(crate) const PEER_PROBE: u32 = 4;
    pub(crate) const FLOOD: u32 = 5;
    pub(crate) const UNDECIDED: u32 = 6;
    pub(crate) const SYN: u32 = 7;
    pub(crate) const SYN_ANSWERED: u32 = 8;
    pub(crate) const STRAY: u32 = 9;
    pub(crate) const UNVERIFIED_RESET: u32 = 10;
}

/// [`TraceFilter::flags`], [`TraceEvent::kind`] and [`TraceEvent::action`].
pub(crate) mod trace {
    pub(crate) const TRACE_TCP: u32 = 1;
    pub(crate) const TRACE_UDP: u32 = 2;
    /// Also malformed packets and orphan fragments, by their addresses alone.
    pub(crate) const TRACE_PORTLESS: u32 = 4;
    /// Also data and acknowledgements that go their usual way.
    pub(crate) const TRACE_DATA: u32 = 8;
    pub(crate) const LATER_FRAGMENT: u32 = 2;
    pub(crate) const ICMP_ERROR: u32 = 3;
    pub(crate) const INVALID_HEADERS: u32 = 4;
    pub(crate) const TC_ACT_UNSPEC: i32 = -1;
    pub(crate) const TC_ACT_SHOT: i32 = 2;
}

/// [`Operation::code`]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Find,
    /// Takes the initial flags in place of a slot.
    Install,
    Unlink,
    Free,
    Establish,
    Adopt,
    Release,
    RefreshAffinity,
    /// Leaves a flow only in the counts of cluster-wide limits.
    CountReplica,
}

/// The program's counters, in its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Counter {
    NoMapping,
    Malformed,
    OrphanFragment,
    TableFull,
    HalfOpenFull,
    PortsExhausted,
    NoSource,
    NoRoute,
    TooBig,
    TtlExpired,
    AclDenied,
    Banned,
    RateLimited,
    ConnectionLimit,
    EndpointLimit,
    NoEndpoint,
    RejectedShare,
    Conflict,
    RecordsSent,
    RecordsAccepted,
    RecordsForged,
    RecordsReplayed,
    SecondChances,
    EventsLost,
    CookiesSent,
    CookiesAccepted,
    Stateless,
    ClientPortConflict,
    ChallengeAcks,
    NoLease,
    PathMtuErrors,
    FragmentsHeld,
    PacketsSplit,
    PortsReclaimed,
    TimeWaitResets,
    CongestionMarked,
    Undecided,
}

impl Counter {
    /// Every counter, with its label in metrics.
    pub(crate) const ALL: [(Counter, &str); 37] = [
        (Counter::NoMapping, "no_mapping"),
        (Counter::Malformed, "malformed"),
        (Counter::OrphanFragment, "orphan_fragment"),
        (Counter::TableFull, "table_full"),
        (Counter::HalfOpenFull, "half_open_full"),
        (Counter::PortsExhausted, "ports_exhausted"),
        (Counter::NoSource, "no_source_address"),
        (Counter::NoRoute, "no_route"),
        (Counter::TooBig, "too_big"),
        (Counter::TtlExpired, "ttl_expired"),
        (Counter::AclDenied, "acl_denied"),
        (Counter::Banned, "banned"),
        (Counter::RateLimited, "rate_limited"),
        (Counter::ConnectionLimit, "connection_limit"),
        (Counter::EndpointLimit, "endpoint_limit"),
        (Counter::NoEndpoint, "no_endpoint"),
        (Counter::RejectedShare, "rejected_share"),
        (Counter::Conflict, "conflict"),
        (Counter::RecordsSent, "sent"),
        (Counter::RecordsAccepted, "accepted"),
        (Counter::RecordsForged, "unauthenticated"),
        (Counter::RecordsReplayed, "replayed"),
        (Counter::SecondChances, ""),
        (Counter::EventsLost, ""),
        (Counter::CookiesSent, "sent"),
        (Counter::CookiesAccepted, "accepted"),
        (Counter::Stateless, ""),
        (Counter::ClientPortConflict, "client_port_conflict"),
        (Counter::ChallengeAcks, "syn_on_open_connection"),
        (Counter::NoLease, "no_writer_lease"),
        (Counter::PathMtuErrors, "path_mtu_learned"),
        (Counter::FragmentsHeld, "fragment_held"),
        (Counter::PacketsSplit, ""),
        (Counter::PortsReclaimed, ""),
        (Counter::TimeWaitResets, ""),
        (Counter::CongestionMarked, "congestion_marked"),
        (Counter::Undecided, "undecided"),
    ];
}

pub(crate) fn address(ip: IpAddr) -> Address {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

#[inline]
pub(crate) fn ip(address: Address) -> IpAddr {
    Ipv6Addr::from(address).to_canonical()
}

pub(crate) fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => TCP,
        Protocol::Udp => UDP,
    }
}

impl Tuple {
    /// The tuple of a TCP segment.
    pub(crate) fn tcp(source: SocketAddr, destination: SocketAddr) -> Tuple {
        Tuple {
            source: address(source.ip()),
            destination: address(destination.ip()),
            source_port: source.port().to_be_bytes(),
            destination_port: destination.port().to_be_bytes(),
            protocol: TCP,
            padding: [0; 3],
        }
    }

    /// The tuple of a UDP datagram.
    pub(crate) fn udp(source: SocketAddr, destination: SocketAddr) -> Tuple {
        Tuple {
            protocol: UDP,
            ..Tuple::tcp(source, destination)
        }
    }

    #[inline]
    pub(crate) fn source(&self) -> SocketAddr {
        SocketAddr::new(ip(self.source), u16::from_be_bytes(self.source_port))
    }

    #[inline]
    pub(crate) fn destination(&self) -> SocketAddr {
        SocketAddr::new(ip(self.destination), u16::from_be_bytes(self.destination_port))
    }

    pub(crate) fn protocol(&self) -> Protocol {
        if self.protocol == TCP {
            Protocol::Tcp
        } else {
            Protocol::Udp
        }
    }

    /// The key of a pin or an affinity entry: the fields of a flow key, with a pool number in place of the destination.
    pub(crate) fn of_key(scope: u32, key: &FlowKey) -> Tuple {
        let bytes = key.as_bytes();
        let mut tuple = Tuple {
            protocol: bytes[0],
            destination_port: [bytes[1], bytes[2]],
            source_port: [bytes[19], bytes[20]],
            ..Tuple::default()
        };
        tuple.source.copy_from_slice(&bytes[3..19]);
        tuple.destination[..4].copy_from_slice(&scope.to_ne_bytes());
        tuple
    }

    /// The pool number of [`Tuple::of_key`].
    pub(crate) fn scope(&self) -> u32 {
        bytemuck::pod_read_unaligned(&self.destination[..4])
    }
}

/// In [`Mapping::why`]: the client's packets need a lease on a single writer.
pub(crate) const LEASED: u8 = 0x80;
/// [`Key::kind`] of a lease.
pub(crate) const FOR_DATA: u8 = 0;
pub(crate) const FOR_NEW_FLOWS: u8 = 1;

impl Mapping {
    /// Why its endpoint was selected, as an index into `tables::WHYS`.
    pub(crate) fn why_index(&self) -> usize {
        usize::from(self.why & !LEASED)
    }

    pub(crate) fn is_leased(&self) -> bool {
        self.why & LEASED != 0
    }
}

impl Key {
    pub(crate) fn new(socket: SocketAddr, kind: u8) -> Key {
        Key {
            address: address(socket.ip()),
            port: socket.port().to_be_bytes(),
            kind,
            ..Key::default()
        }
    }
}

impl Hop {
    pub(crate) fn new(ifindex: u32, next: Option<IpAddr>) -> Hop {
        let mut hop = Hop {
            ifindex,
            ..Hop::default()
        };
        match next {
            Some(IpAddr::V4(next)) => {
                hop.family = 2;
                hop.address[..4].copy_from_slice(&next.octets());
            }
            Some(IpAddr::V6(next)) => (hop.family, hop.address) = (10, next.octets()),
            None => {}
        }
        hop
    }
}

impl Flow {
    /// Whether any of these flags is set.
    pub(crate) fn has(&self, flags: u32) -> bool {
        self.flags & flags != 0
    }

    pub(crate) fn is_tcp(&self) -> bool {
        self.mapping.client.protocol == TCP
    }

    pub(crate) fn is_affinity_entry(&self) -> bool {
        self.mapping.mode == mode::AFFINITY
    }

    /// Whether it is in use, and has neither closed nor left the index.
    pub(crate) fn is_open(&self) -> bool {
        self.has(flag::USED) && !self.has(flag::CLOSED | flag::UNLINKED)
    }

    /// The proxy keeps the session of a QUIC flow.
    pub(crate) fn is_session(&self) -> bool {
        !self.is_affinity_entry() && !self.is_quic()
    }

    pub(crate) fn has_cookie_flag(&self, flag: u8) -> bool {
        self.mapping.client.padding[2] & flag != 0
    }

    pub(crate) fn is_handed_over(&self) -> bool {
        self.has_cookie_flag(cookie::HANDED_OVER)
    }

    pub(crate) fn is_quic(&self) -> bool {
        !self.is_tcp() && self.has_cookie_flag(cookie::QUIC_FLOW)
    }

    /// Whether it has closed, and not by a timeout, which a node that has seen later packets overrules.
    pub(crate) fn is_closed_for_good(&self) -> bool {
        self.has(flag::CLOSED) && !self.has(flag::EXPIRED)
    }

    /// Whether the client has completed its handshake by a cookie, and the endpoint has not answered yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.has_cookie_flag(cookie::BY_COOKIE) && !self.has_cookie_flag(cookie::SPLICED)
    }

    /// Whether it has more behind it than the packet or two that a flood spends on each flow. Until then it uses the half-open budget.
    /// `is_assured` in `bpf/shares.h` is the same.
    pub(crate) fn is_assured(&self) -> bool {
        if self.has(flag::HALF_OPEN) {
            return self.has_cookie_flag(cookie::BY_COOKIE);
        }
        let has_proof = match self.is_tcp() {
            true => self.mapping.mode == mode::NAT || self.bytes[FROM_CLIENT] > 0,
            false => self.packets[FROM_ENDPOINT] > 0,
        };
        has_proof || self.packets[FROM_CLIENT] > 2
    }
}
