//! The data plane's metrics, with their units and labels.
//!
//! Events that a close reason identifies have no counter of their own. Idle closes, resets, failed sessions and
//! unmatched server names are `sessions_closed_total` with the `reason` `idle_timeout`, `client_rst`, `backend_rst`,
//! `connect_failed`, `no_endpoint`, `no_route`, `rejected_share`, `overload`, `no_sni` or `no_sni_match`. A session on
//! a TLS port counts as accepted once its listener is known. On a shared port, sessions that never select one count
//! under the listener `*:PORT`.

pub(crate) mod node;

use guideway_accounting::metric;
use metrics::Unit;

pub use guideway_accounting::metrics::{
    ACCESS_LOG_LINES_DROPPED, CONNECT_ATTEMPTS, CONNECT_DURATION, CONNECT_FAILURES, DATAGRAMS, DATAGRAMS_DROPPED,
    DATAGRAMS_HANDED_OVER, ICMP_ERRORS, IDLE_CLOSES_ALIVE, LOCAL_PORTS_USED, Metric, MetricKind, PROXY_HEADERS,
    PROXY_HEADERS_REJECTED, REDISPATCHES, RELAYED_BYTES, RESPONSE_TIME, RETRANSMITS, ROUND_TRIP_TIME, SESSION_DURATION,
    SESSION_EVENTS_MISSED, SESSIONS_ACCEPTED, SESSIONS_ACTIVE, SESSIONS_CLOSED, SHARE_EXCEEDED, STATS_UNTRACKED,
    SUBJECTS_UNWATCHED, TLS_HANDSHAKE_DURATION, TLS_HANDSHAKES, TRACE_EVENTS_LOST, TRACES_ACTIVE,
};

metric!(
    EJECTIONS,
    "ejections_total",
    Counter,
    Count,
    &["route", "endpoint", "cause"],
    "Endpoints ejected on this node by passive health checks; cause is NotAccepting, Resetting or OftenFailing."
);
metric!(
    EJECTIONS_SPARED,
    "ejections_spared_total",
    Counter,
    Count,
    &[],
    "Ejections skipped because too few other endpoints would have remained."
);
metric!(
    ENDPOINTS_EJECTED,
    "endpoints_ejected",
    Gauge,
    Count,
    &[],
    "Endpoints currently ejected on this node by passive health checks, counted once per route."
);
metric!(
    ACCEPT_ERRORS,
    "accept_errors_total",
    Counter,
    Count,
    &["errno"],
    "Failed accept calls, by errno, including those caused by the client (ECONNABORTED)."
);
metric!(
    ACCEPT_PAUSES,
    "accept_pauses_total",
    Counter,
    Count,
    &["cause"],
    "Times a listening socket paused accepting; cause is shortage (out of file descriptors or memory), sessions (the node is at its session capacity) or accept_limit (clients wait at one of the listener's acceptLimits)."
);
metric!(
    FAIR_SHARE_REFUSALS,
    "fair_share_refusals_total",
    Counter,
    Count,
    &[],
    "Connections and new UDP flows rejected because their listener had reached its fair share of the node's session capacity."
);
metric!(
    SESSIONS_CAPACITY,
    "sessions_capacity",
    Gauge,
    Count,
    &[],
    "Maximum number of TCP sessions, derived from the file descriptor limit (RLIMIT_NOFILE)."
);
metric!(
    PLAN_GENERATION,
    "plan_generation",
    Gauge,
    Count,
    &[],
    "Generation of the plan that all worker threads run."
);
metric!(
    DRIVER,
    "driver",
    Gauge,
    Count,
    &["driver", "reason"],
    "1 for the I/O driver in use, `io_uring` or `epoll`; reason says why it was selected."
);
metric!(
    BINDS_FAILED,
    "binds_failed",
    Gauge,
    Count,
    &[],
    "Socket groups in the plan that failed to bind."
);
metric!(
    PIPES_USED,
    "pipes_used",
    Gauge,
    Count,
    &[],
    "Splice pipes allocated, in use or pooled."
);
metric!(
    PIPES_CAPACITY,
    "pipes_capacity",
    Gauge,
    Count,
    &[],
    "Maximum number of splice pipes; not configurable."
);
metric!(
    BUFFER_BYTES_USED,
    "buffer_bytes_used",
    Gauge,
    Bytes,
    &[],
    "Bytes buffered for slow receivers."
);
metric!(
    SESSION_RECORD_BYTES,
    "session_record_bytes",
    Gauge,
    Bytes,
    &[],
    "Memory used by session and UDP flow records; unused memory is returned to the system starting ten seconds after a peak."
);
metric!(
    BUFFER_BYTES_CAPACITY,
    "buffer_bytes_capacity",
    Gauge,
    Bytes,
    &[],
    "Maximum bytes buffered for slow receivers; not configurable."
);

metric!(FLOW_TABLE_USED, "flow_table_used", Gauge, Count, &[], "Open UDP flows.");
metric!(
    FLOW_TABLE_CAPACITY,
    "flow_table_capacity",
    Gauge,
    Count,
    &[],
    "Maximum number of UDP flows if there were no TCP sessions; a flow needs one file descriptor and a TCP session two."
);
metric!(
    FLOW_PORTS_CAPACITY,
    "flow_ports_capacity",
    Gauge,
    Count,
    &["family"],
    "Ephemeral ports available to UDP flows per endpoint, over all source addresses; family is ipv4 or ipv6. Compare with local_ports_used."
);
metric!(
    AFFINITY_ENTRIES_USED,
    "affinity_entries_used",
    Gauge,
    Count,
    &[],
    "Client-IP affinity entries in use."
);
metric!(
    AFFINITY_ENTRIES_CAPACITY,
    "affinity_entries_capacity",
    Gauge,
    Count,
    &[],
    "Maximum number of client-IP affinity entries (data.max_affinity_entries)."
);
metric!(
    AFFINITY_ENTRIES_SHED,
    "affinity_entries_shed_total",
    Counter,
    Count,
    &[],
    "Client-IP affinity entries evicted early or not created because the table was full."
);
metric!(
    CLUSTER_LIMIT_ROUNDS,
    "cluster_limit_rounds_total",
    Counter,
    Count,
    &[],
    "Rounds in which this node exchanged the counts of `scope: Cluster` with its peers."
);
metric!(
    CLUSTER_LIMIT_WAITS,
    "cluster_limit_waits_total",
    Counter,
    Count,
    &[],
    "Connections that had to wait because this node's share of a cluster-wide limit was used up."
);
metric!(
    CLUSTER_LIMIT_PEERS_LOST,
    "cluster_limit_peers_lost",
    Gauge,
    Count,
    &[],
    "Members that have been silent for so long that their proxied connections no longer count toward cluster-wide limits."
);
metric!(
    CLUSTER_LIMIT_CUT_OFF,
    "cluster_limit_cut_off",
    Gauge,
    Count,
    &[],
    "1 while this node hears no majority, and so admits only its share of each cluster-wide limit."
);
metric!(
    CLUSTER_LIMIT_CLIENTS,
    "cluster_limit_clients",
    Gauge,
    Count,
    &[],
    "Clients whose share of a cluster-wide limit is negotiated between the nodes."
);
metric!(
    CLUSTER_LIMIT_OVERFLOWS,
    "cluster_limit_overflows_total",
    Counter,
    Count,
    &[],
    "Sessions that were checked only against this node's own count, because the table of negotiated clients was full."
);
metric!(
    SESSIONS_WAITING,
    "sessions_waiting",
    Gauge,
    Count,
    &[],
    "Sessions queued for an endpoint that is at its connection limit."
);
metric!(
    SOURCES_USED,
    "sources_used",
    Gauge,
    Count,
    &[],
    "Clients tracked for per-client connection and rate limits: those with sessions, and those whose token bucket has not refilled yet."
);
metric!(
    SOURCES_CAPACITY,
    "sources_capacity",
    Gauge,
    Count,
    &[],
    "Maximum number of clients without sessions that are tracked for per-client limits; not configurable."
);
metric!(
    SOURCES_SHED,
    "sources_shed_total",
    Counter,
    Count,
    &[],
    "Tracked clients evicted before their token bucket had refilled because the table was full; those that used the fewest tokens go first."
);
metric!(
    RINGS_MISSING,
    "rings_missing",
    Gauge,
    Count,
    &[],
    "Worker threads that fell back to epoll although the driver is io_uring."
);
metric!(
    RING_ACCEPTS_RECALLED,
    "ring_accepts_recalled_total",
    Counter,
    Count,
    &[],
    "Times an io_uring multishot accept was cancelled because it delivered more connections than the thread admits (64 per loop iteration, fewer at a limit); they wait in order, and later ones stay in the listen backlog."
);
metric!(
    RING_BUFFERS_EXHAUSTED,
    "ring_buffers_exhausted_total",
    Counter,
    Count,
    &[],
    "io_uring receives that stopped because all of the thread's buffers were in use (128 for UDP, 512 for TCP); data waits in the socket until they resume."
);
metric!(
    RING_CLIENTS_PASSED_OVER,
    "ring_clients_passed_over_total",
    Counter,
    Count,
    &[],
    "Connections in a burst that bypassed io_uring because earlier sessions were moved back to epoll by bulk transfers, resets or distant endpoints (16 per such session, at most 1024 in a row)."
);
metric!(
    KERNEL_HANDOVERS,
    "kernel_handovers_total",
    Counter,
    Count,
    &[],
    "Proxied connections that were handed over to NAT."
);
metric!(
    KERNEL_HANDOVER_FAILURES,
    "kernel_handover_failures_total",
    Counter,
    Count,
    &["reason"],
    "Connections that stayed in the proxy although their route is handed over; reason is no_source_address, options_differ, mss_differs, not_drained, too_far, flow_table_full, path_not_supported or system_error."
);
metric!(
    RING_CONNECTS_DECLINED,
    "ring_connects_declined_total",
    Counter,
    Count,
    &[],
    "Connects made by system call because the io_uring was full (128 in flight per thread, 256 operations per loop iteration)."
);
metric!(
    RING_LISTENERS,
    "ring_listeners",
    Gauge,
    Count,
    &[],
    "Listening sockets currently using io_uring multishot accept, which needs a burst of connections and 4096 spare file descriptors per thread."
);
metric!(
    RING_SESSIONS,
    "ring_sessions",
    Gauge,
    Count,
    &[],
    "TCP sessions currently connecting or forwarding through io_uring; the others use epoll."
);
metric!(
    FLOW_REPLICAS_USED,
    "flow_replicas_used",
    Gauge,
    Count,
    &[],
    "UDP flows of other nodes, and their QUIC connection IDs, that this node holds."
);
metric!(
    FLOW_REPLICAS_CAPACITY,
    "flow_replicas_capacity",
    Gauge,
    Count,
    &[],
    "Maximum number of UDP flows and QUIC connection IDs of other nodes that this node holds."
);
metric!(
    FLOW_REPLICAS_SHED,
    "flow_replicas_shed_total",
    Counter,
    Count,
    &[],
    "Records of other nodes' UDP flows that were discarded because the table was full."
);
metric!(
    FLOW_REPLICATION_RESYNCS,
    "flow_replication_resyncs_total",
    Counter,
    Count,
    &[],
    "Times this node sent all its proxied UDP flows to a peer again, because the peer had restarted or fallen behind."
);
metric!(
    QUIC_HELLO_BYTES,
    "quic_hello_buffer_bytes",
    Gauge,
    Bytes,
    &[],
    "Memory held for QUIC connections whose ClientHello is incomplete; at most 8 MiB per worker thread."
);
metric!(
    QUIC_DATAGRAMS_COPIED,
    "quic_datagrams_copied_total",
    Counter,
    Count,
    &[],
    "Extra copies of QUIC datagrams whose connection ID could belong to several endpoints."
);
metric!(
    PINS_NEEDED,
    "pins_needed",
    Gauge,
    Count,
    &[],
    "Flow keys of this node's UDP flows and affinity entries that need a pin, because the active or the prepared table maps them to another endpoint."
);
metric!(
    PIN_CHANGES_WAITING,
    "pin_changes_waiting",
    Gauge,
    Count,
    &[],
    "Flow keys whose pin is still waiting to be proposed to the cluster, for creation or release."
);

/// Every metric of the data plane.
pub const ALL: &[Metric] = &[
    SESSIONS_ACCEPTED,
    SESSIONS_ACTIVE,
    SESSIONS_CLOSED,
    SESSION_DURATION,
    CONNECT_DURATION,
    RELAYED_BYTES,
    REDISPATCHES,
    IDLE_CLOSES_ALIVE,
    CONNECT_ATTEMPTS,
    CONNECT_FAILURES,
    RESPONSE_TIME,
    ROUND_TRIP_TIME,
    RETRANSMITS,
    EJECTIONS,
    EJECTIONS_SPARED,
    ENDPOINTS_EJECTED,
    PROXY_HEADERS,
    PROXY_HEADERS_REJECTED,
    LOCAL_PORTS_USED,
    TLS_HANDSHAKES,
    TLS_HANDSHAKE_DURATION,
    ACCEPT_ERRORS,
    ACCEPT_PAUSES,
    FAIR_SHARE_REFUSALS,
    SESSIONS_CAPACITY,
    PLAN_GENERATION,
    DRIVER,
    BINDS_FAILED,
    PIPES_USED,
    PIPES_CAPACITY,
    BUFFER_BYTES_USED,
    BUFFER_BYTES_CAPACITY,
    SESSION_RECORD_BYTES,
    ACCESS_LOG_LINES_DROPPED,
    DATAGRAMS,
    DATAGRAMS_DROPPED,
    DATAGRAMS_HANDED_OVER,
    ICMP_ERRORS,
    FLOW_TABLE_USED,
    FLOW_TABLE_CAPACITY,
    FLOW_PORTS_CAPACITY,
    FLOW_REPLICAS_USED,
    FLOW_REPLICAS_CAPACITY,
    FLOW_REPLICAS_SHED,
    FLOW_REPLICATION_RESYNCS,
    QUIC_HELLO_BYTES,
    QUIC_DATAGRAMS_COPIED,
    AFFINITY_ENTRIES_USED,
    AFFINITY_ENTRIES_CAPACITY,
    AFFINITY_ENTRIES_SHED,
    SESSIONS_WAITING,
    CLUSTER_LIMIT_ROUNDS,
    CLUSTER_LIMIT_WAITS,
    CLUSTER_LIMIT_PEERS_LOST,
    CLUSTER_LIMIT_CUT_OFF,
    CLUSTER_LIMIT_CLIENTS,
    CLUSTER_LIMIT_OVERFLOWS,
    SOURCES_USED,
    SOURCES_CAPACITY,
    SOURCES_SHED,
    RINGS_MISSING,
    RING_ACCEPTS_RECALLED,
    RING_BUFFERS_EXHAUSTED,
    RING_CLIENTS_PASSED_OVER,
    KERNEL_HANDOVERS,
    KERNEL_HANDOVER_FAILURES,
    RING_CONNECTS_DECLINED,
    RING_LISTENERS,
    RING_SESSIONS,
    PINS_NEEDED,
    PIN_CHANGES_WAITING,
    SESSION_EVENTS_MISSED,
    TRACES_ACTIVE,
    TRACE_EVENTS_LOST,
    STATS_UNTRACKED,
    SUBJECTS_UNWATCHED,
    SHARE_EXCEEDED,
];

/// Registers each metric's unit and help text with the recorder.
pub(crate) fn describe() {
    for metric in ALL {
        match metric.kind {
            MetricKind::Counter => metrics::describe_counter!(metric.name, metric.unit, metric.help),
            MetricKind::Gauge => metrics::describe_gauge!(metric.name, metric.unit, metric.help),
            MetricKind::Histogram => metrics::describe_histogram!(metric.name, metric.unit, metric.help),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_the_convention() {
        let names: std::collections::BTreeSet<_> = ALL.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), ALL.len());
        for metric in ALL {
            assert_eq!(
                metric.name.ends_with("_total"),
                metric.kind == MetricKind::Counter,
                "{}",
                metric.name
            );
            let unit = match metric.unit {
                Unit::Seconds => "_seconds",
                Unit::Bytes => "_bytes",
                _ => "",
            };
            assert!(metric.name.contains(unit), "{}", metric.name);
        }
    }
}
