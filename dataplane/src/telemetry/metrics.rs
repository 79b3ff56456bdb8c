//! The data plane's metrics, with their units and labels.
//!
//! Events that a close reason identifies have no counter of their own. Idle closes, resets, failed sessions and
//! unmatched server names are `sessions_closed_total` with the `reason` `idle_timeout`, `client_rst`, `backend_rst`,
//! `connect_failed`, `no_endpoint`, `no_route`, `rejected_share`, `overload`, `no_sni` or `no_sni_match`. A session on
//! a TLS port counts as accepted once its listener is known. On a shared port, sessions that never select one count
//! under the listener `*:PORT`.

pub(crate) mod node;

pub use guideway_accounting::metrics::{
    ACCESS_LOG_LINES_DROPPED, CONNECT_ATTEMPTS, CONNECT_DURATION, CONNECT_FAILURES, DATAGRAMS, DATAGRAMS_DROPPED,
    DATAGRAMS_HANDED_OVER, ICMP_ERRORS, IDLE_CLOSES_ALIVE, LOCAL_PORTS_USED, Metric, MetricKind, PROXY_HEADERS,
    PROXY_HEADERS_REJECTED, REDISPATCHES, RELAYED_BYTES, RESPONSE_TIME, RETRANSMITS, ROUND_TRIP_TIME, SESSION_DURATION,
    SESSION_EVENTS_MISSED, SESSIONS_ACCEPTED, SESSIONS_ACTIVE, SESSIONS_CLOSED, SHARE_EXCEEDED, STATS_UNTRACKED,
    SUBJECTS_UNWATCHED, TLS_HANDSHAKE_DURATION, TLS_HANDSHAKES, TRACE_EVENTS_LOST, TRACES_ACTIVE,
};

guideway_metrics::declare! {
    /// Every metric of the data plane.
    pub const ALL = [
        SESSIONS_ACCEPTED, SESSIONS_ACTIVE, SESSIONS_CLOSED, SESSION_DURATION, CONNECT_DURATION, RELAYED_BYTES,
        REDISPATCHES, IDLE_CLOSES_ALIVE, CONNECT_ATTEMPTS, CONNECT_FAILURES, PROXY_HEADERS, PROXY_HEADERS_REJECTED,
        LOCAL_PORTS_USED, TLS_HANDSHAKES, TLS_HANDSHAKE_DURATION, ACCESS_LOG_LINES_DROPPED, DATAGRAMS,
        DATAGRAMS_DROPPED, DATAGRAMS_HANDED_OVER, ICMP_ERRORS, SESSION_EVENTS_MISSED, TRACES_ACTIVE,
        TRACE_EVENTS_LOST, SUBJECTS_UNWATCHED, STATS_UNTRACKED, SHARE_EXCEEDED, RESPONSE_TIME, ROUND_TRIP_TIME,
        RETRANSMITS,
    ];

    EJECTIONS: Counter("guideway_dataplane_ejections_total", Count, ["route", "endpoint", "cause"]) =
        "Endpoints ejected on this node by passive health checks; cause is NotAccepting, Resetting or OftenFailing.";
    EJECTIONS_SPARED: Counter("guideway_dataplane_ejections_spared_total", Count, []) =
        "Ejections skipped because too few other endpoints would have remained.";
    ENDPOINTS_EJECTED: Gauge("guideway_dataplane_endpoints_ejected", Count, []) =
        "Endpoints currently ejected on this node by passive health checks, counted once per route.";
    ACCEPT_ERRORS: Counter("guideway_dataplane_accept_errors_total", Count, ["errno"]) =
        "Failed accept calls, by errno, including those caused by the client (ECONNABORTED).";
    ACCEPT_PAUSES: Counter("guideway_dataplane_accept_pauses_total", Count, ["cause"]) =
        "Times a listening socket paused accepting; cause is shortage (out of file descriptors or memory), sessions \
         (the node is at its session capacity) or accept_limit (clients wait at one of the listener's acceptLimits).";
    FAIR_SHARE_REFUSALS: Counter("guideway_dataplane_fair_share_refusals_total", Count, []) =
        "Connections and new UDP flows rejected because their listener had reached its fair share of the node's \
         session capacity.";
    SESSIONS_CAPACITY: Gauge("guideway_dataplane_sessions_capacity", Count, []) =
        "Maximum number of TCP sessions, derived from the file descriptor limit (RLIMIT_NOFILE).";
    PLAN_GENERATION: Gauge("guideway_dataplane_plan_generation", Count, []) =
        "Generation of the plan that all worker threads run.";
    DRIVER: Gauge("guideway_dataplane_driver", Count, ["driver", "reason"]) =
        "1 for the I/O driver in use, `io_uring` or `epoll`; reason says why it was selected.";
    BINDS_FAILED: Gauge("guideway_dataplane_binds_failed", Count, []) =
        "Socket groups in the plan that failed to bind.";
    PIPES_USED: Gauge("guideway_dataplane_pipes_used", Count, []) =
        "Splice pipes allocated, in use or pooled.";
    PIPES_CAPACITY: Gauge("guideway_dataplane_pipes_capacity", Count, []) =
        "Maximum number of splice pipes; not configurable.";
    BUFFER_BYTES_USED: Gauge("guideway_dataplane_buffer_bytes_used", Bytes, []) =
        "Bytes buffered for slow receivers.";
    SESSION_RECORD_BYTES: Gauge("guideway_dataplane_session_record_bytes", Bytes, []) =
        "Memory used by session and UDP flow records; unused memory is returned to the system starting ten seconds \
         after a peak.";
    BUFFER_BYTES_CAPACITY: Gauge("guideway_dataplane_buffer_bytes_capacity", Bytes, []) =
        "Maximum bytes buffered for slow receivers; not configurable.";
    FLOW_TABLE_USED: Gauge("guideway_dataplane_flow_table_used", Count, []) =
        "Open UDP flows.";
    FLOW_TABLE_CAPACITY: Gauge("guideway_dataplane_flow_table_capacity", Count, []) =
        "Maximum number of UDP flows if there were no TCP sessions; a flow needs one file descriptor and a TCP \
         session two.";
    FLOW_PORTS_CAPACITY: Gauge("guideway_dataplane_flow_ports_capacity", Count, ["family"]) =
        "Ephemeral ports available to UDP flows per endpoint, over all source addresses; family is ipv4 or ipv6. \
         Compare with local_ports_used.";
    AFFINITY_ENTRIES_USED: Gauge("guideway_dataplane_affinity_entries_used", Count, []) =
        "Client-IP affinity entries in use.";
    AFFINITY_ENTRIES_CAPACITY: Gauge("guideway_dataplane_affinity_entries_capacity", Count, []) =
        "Maximum number of client-IP affinity entries (data.max_affinity_entries).";
    AFFINITY_ENTRIES_SHED: Counter("guideway_dataplane_affinity_entries_shed_total", Count, []) =
        "Client-IP affinity entries evicted early or not created because the table was full.";
    CLUSTER_LIMIT_ROUNDS: Counter("guideway_dataplane_cluster_limit_rounds_total", Count, []) =
        "Rounds in which this node exchanged the counts of `scope: Cluster` with its peers.";
    CLUSTER_LIMIT_WAITS: Counter("guideway_dataplane_cluster_limit_waits_total", Count, []) =
        "Connections that had to wait because this node's share of a cluster-wide limit was used up.";
    CLUSTER_LIMIT_PEERS_LOST: Gauge("guideway_dataplane_cluster_limit_peers_lost", Count, []) =
        "Members that have been silent for so long that their proxied connections no longer count toward cluster-wide \
         limits.";
    CLUSTER_LIMIT_CUT_OFF: Gauge("guideway_dataplane_cluster_limit_cut_off", Count, []) =
        "1 while this node hears no majority, and so admits only its share of each cluster-wide limit.";
    CLUSTER_LIMIT_CLIENTS: Gauge("guideway_dataplane_cluster_limit_clients", Count, []) =
        "Clients whose share of a cluster-wide limit is negotiated between the nodes.";
    CLUSTER_LIMIT_OVERFLOWS: Counter("guideway_dataplane_cluster_limit_overflows_total", Count, []) =
        "Sessions that were checked only against this node's own count, because the table of negotiated clients was \
         full.";
    SESSIONS_WAITING: Gauge("guideway_dataplane_sessions_waiting", Count, []) =
        "Sessions queued for an endpoint that is at its connection limit.";
    SOURCES_USED: Gauge("guideway_dataplane_sources_used", Count, []) =
        "Clients tracked for per-client connection and rate limits: those with sessions, and those whose token bucket \
         has not refilled yet.";
    SOURCES_CAPACITY: Gauge("guideway_dataplane_sources_capacity", Count, []) =
        "Maximum number of clients without sessions that are tracked for per-client limits; not configurable.";
    SOURCES_SHED: Counter("guideway_dataplane_sources_shed_total", Count, []) =
        "Tracked clients evicted before their token bucket had refilled because the table was full; those that used \
         the fewest tokens go first.";
    RINGS_MISSING: Gauge("guideway_dataplane_rings_missing", Count, []) =
        "Worker threads that fell back to epoll although the driver is io_uring.";
    RING_ACCEPTS_RECALLED: Counter("guideway_dataplane_ring_accepts_recalled_total", Count, []) =
        "Times an io_uring multishot accept was cancelled because it delivered more connections than the thread \
         admits (64 per loop iteration, fewer at a limit); they wait in order, and later ones stay in the listen \
         backlog.";
    RING_BUFFERS_EXHAUSTED: Counter("guideway_dataplane_ring_buffers_exhausted_total", Count, []) =
        "io_uring receives that stopped because all of the thread's buffers were in use (128 for UDP, 512 for TCP); \
         data waits in the socket until they resume.";
    RING_CLIENTS_PASSED_OVER: Counter("guideway_dataplane_ring_clients_passed_over_total", Count, []) =
        "Connections in a burst that bypassed io_uring because earlier sessions were moved back to epoll by bulk \
         transfers, resets or distant endpoints (16 per such session, at most 1024 in a row).";
    KERNEL_HANDOVERS: Counter("guideway_dataplane_kernel_handovers_total", Count, []) =
        "Proxied connections that were handed over to NAT.";
    KERNEL_HANDOVER_FAILURES: Counter("guideway_dataplane_kernel_handover_failures_total", Count, ["reason"]) =
        "Connections that stayed in the proxy although their route is handed over; reason is no_source_address, \
         options_differ, mss_differs, not_drained, too_far, flow_table_full, path_not_supported or system_error.";
    RING_CONNECTS_DECLINED: Counter("guideway_dataplane_ring_connects_declined_total", Count, []) =
        "Connects made by system call because the io_uring was full (128 in flight per thread, 256 operations per \
         loop iteration).";
    RING_LISTENERS: Gauge("guideway_dataplane_ring_listeners", Count, []) =
        "Listening sockets currently using io_uring multishot accept, which needs a burst of connections and 4096 \
         spare file descriptors per thread.";
    RING_SESSIONS: Gauge("guideway_dataplane_ring_sessions", Count, []) =
        "TCP sessions currently connecting or forwarding through io_uring; the others use epoll.";
    FLOW_REPLICAS_USED: Gauge("guideway_dataplane_flow_replicas_used", Count, []) =
        "UDP flows of other nodes, and their QUIC connection IDs, that this node holds.";
    FLOW_REPLICAS_CAPACITY: Gauge("guideway_dataplane_flow_replicas_capacity", Count, []) =
        "Maximum number of UDP flows and QUIC connection IDs of other nodes that this node holds.";
    FLOW_REPLICAS_SHED: Counter("guideway_dataplane_flow_replicas_shed_total", Count, []) =
        "Records of other nodes' UDP flows that were discarded because the table was full.";
    FLOW_REPLICATION_RESYNCS: Counter("guideway_dataplane_flow_replication_resyncs_total", Count, []) =
        "Times this node sent all its proxied UDP flows to a peer again, because the peer had restarted or fallen \
         behind.";
    QUIC_HELLO_BYTES: Gauge("guideway_dataplane_quic_hello_buffer_bytes", Bytes, []) =
        "Memory held for QUIC connections whose ClientHello is incomplete; at most 8 MiB per worker thread.";
    QUIC_DATAGRAMS_COPIED: Counter("guideway_dataplane_quic_datagrams_copied_total", Count, []) =
        "Extra copies of QUIC datagrams whose connection ID could belong to several endpoints.";
    PINS_NEEDED: Gauge("guideway_dataplane_pins_needed", Count, []) =
        "Flow keys of this node's UDP flows and affinity entries that need a pin, because the active or the prepared \
         table maps them to another endpoint.";
    PIN_CHANGES_WAITING: Gauge("guideway_dataplane_pin_changes_waiting", Count, []) =
        "Flow keys whose pin is still waiting to be proposed to the cluster, for creation or release.";
}

/// Registers each metric's unit and help text with the recorder.
pub(crate) fn describe() {
    guideway_metrics::describe(ALL);
}

#[cfg(test)]
mod tests {
    use metrics::Unit;

    use super::*;

    #[test]
    fn the_list_has_the_metrics_of_the_accounting() {
        for theirs in guideway_accounting::metrics::ALL {
            assert!(ALL.iter().any(|own| own.name == theirs.name), "{}", theirs.name);
        }
    }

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
