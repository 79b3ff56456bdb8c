//! Descriptors of the per-session metrics. The data plane lists them together with its own.

pub use guideway_metrics::{Metric, MetricKind};

const LISTENER: [&str; 4] = ["namespace", "gateway", "listener", "route"];

guideway_metrics::declare! {
    /// Every metric of this module.
    pub const ALL = [];

    SESSIONS_ACCEPTED: Counter("guideway_dataplane_sessions_accepted_total", Count, LISTENER) =
        "Connections accepted from clients, and UDP flows opened.";
    SESSIONS_ACTIVE: Gauge("guideway_dataplane_sessions_active", Count, LISTENER) =
        "Active sessions, including those still connecting to an endpoint.";
    SESSIONS_CLOSED: Counter("guideway_dataplane_sessions_closed_total", Count, ["namespace", "gateway", "listener", "route", "reason"]) =
        "Sessions closed, including UDP flows, by close reason.";
    SESSION_DURATION: Histogram("guideway_dataplane_session_duration_seconds", Seconds, LISTENER) =
        "Session duration from accept to close; for a UDP flow, from its first datagram.";
    CONNECT_DURATION: Histogram("guideway_dataplane_connect_duration_seconds", Seconds, LISTENER) =
        "Time to connect to an endpoint, from the first attempt and including redispatches.";
    RELAYED_BYTES: Counter("guideway_dataplane_relayed_bytes_total", Bytes, ["namespace", "gateway", "listener", "route", "direction"]) =
        "Bytes forwarded; direction is to_endpoint or to_client.";
    REDISPATCHES: Counter("guideway_dataplane_redispatches_total", Count, LISTENER) =
        "Retries on another endpoint after a failed connection attempt.";
    IDLE_CLOSES_ALIVE: Counter("guideway_dataplane_idle_closes_alive_total", Count, LISTENER) =
        "Sessions closed with idle_timeout while the client was sending TCP keepalive probes, a sign that the idle \
         timeout is too short.";
    CONNECT_ATTEMPTS: Counter("guideway_dataplane_connect_attempts_total", Count, ["route", "endpoint"]) =
        "Connection attempts to endpoints.";
    CONNECT_FAILURES: Counter("guideway_dataplane_connect_failures_total", Count, ["route", "endpoint", "cause"]) =
        "Failed connection attempts to endpoints; cause is refused, timeout, unreachable, no_local_port, no_resource, \
         handshake_failed, full (the endpoint is at its connection limit) or other.";
    PROXY_HEADERS: Counter("guideway_dataplane_proxy_headers_total", Count, ["namespace", "gateway", "listener", "route", "kind"]) =
        "Connections accepted where a PROXY protocol header is expected, by header; kind is v1, v2, local (a header \
         without a client address) or none. Rejected connections are in sessions_closed_total with the reasons \
         proxy_untrusted, proxy_missing, proxy_tls_instead, bad_proxy_header and proxy_timeout.";
    PROXY_HEADERS_REJECTED: Counter("guideway_dataplane_proxy_headers_rejected_total", Count, ["route", "endpoint"]) =
        "Sessions whose endpoint closed the connection within 10 ms of the PROXY protocol header without sending \
         data; it probably expects no header, or another version.";
    LOCAL_PORTS_USED: Gauge("guideway_dataplane_local_ports_used", Count, ["route", "endpoint"]) =
        "Ephemeral ports in use by active sessions to an endpoint.";
    TLS_HANDSHAKES: Counter("guideway_dataplane_tls_handshakes_total", Count, ["namespace", "gateway", "listener", "route", "side", "outcome"]) =
        "TLS handshakes on this node; side is client (Terminate) or endpoint (BackendTLSPolicy); outcome is ok, \
         no_certificate, certificate, alert, incompatible, protocol, closed or timeout.";
    TLS_HANDSHAKE_DURATION: Histogram("guideway_dataplane_tls_handshake_duration_seconds", Seconds, ["namespace", "gateway", "listener", "route", "side"]) =
        "Duration of successful TLS handshakes, from the client's ClientHello or from the established endpoint \
         connection.";
    ACCESS_LOG_LINES_DROPPED: Counter("guideway_dataplane_access_log_lines_dropped_total", Count, []) =
        "Access log lines dropped because the writer fell behind or a write failed.";
    DATAGRAMS: Counter("guideway_dataplane_datagrams_total", Count, ["namespace", "gateway", "listener", "route", "direction"]) =
        "UDP datagrams forwarded; direction is to_endpoint or to_client.";
    DATAGRAMS_DROPPED: Counter("guideway_dataplane_datagrams_dropped_total", Count, ["namespace", "gateway", "listener", "route", "reason"]) =
        "UDP datagrams dropped. When no flow could be opened, reason is no_route, no_endpoint, rejected_share, \
         acl_denied, banned, rate_limited, flow_limit, ports_exhausted, overload, connect_failed or node_shutdown. On \
         an existing flow it is rate_limited (from the client), amplification (to the client), no_room, too_long, \
         unsendable, handover_full, handover_lost or refused (ICMP error, and no other endpoint accepted the \
         datagram). On a QUIC listener it may also be no_sni, no_sni_match, bad_hello, hello_timeout, \
         hello_buffer_full, initial_too_small, malformed_packet, unsupported_version or unknown_connection_id.";
    DATAGRAMS_HANDED_OVER: Counter("guideway_dataplane_datagrams_handed_over_total", Count, LISTENER) =
        "Datagrams received by a worker thread other than the one that owns their flow.";
    ICMP_ERRORS: Counter("guideway_dataplane_icmp_errors_total", Count, ["route", "endpoint"]) =
        "ICMP errors received for datagrams sent to an endpoint.";
    SESSION_EVENTS_MISSED: Counter("guideway_dataplane_session_events_missed_total", Count, []) =
        "Session open and close events dropped because a watcher fell behind.";
    TRACES_ACTIVE: Gauge("guideway_dataplane_traces_active", Count, []) =
        "Packet traces that run on this node.";
    TRACE_EVENTS_LOST: Counter("guideway_dataplane_trace_events_lost_total", Count, []) =
        "Events of packet traces dropped because their reader fell behind.";
    SUBJECTS_UNWATCHED: Counter("guideway_dataplane_subjects_unwatched_total", Count, []) =
        "Listener and route pairs left out of diagnosis because the tracking table was full; counted per thread.";
    STATS_UNTRACKED: Counter("guideway_dataplane_stats_untracked_total", Count, []) =
        "Listeners, routes and endpoints that got no TrafficStats because the table was full; counted per thread.";
    SHARE_EXCEEDED: Counter("guideway_dataplane_namespace_share_exceeded_total", Count, ["resource", "namespace"]) =
        "Times that a namespace was refused more of a shared resource; resource is access_log, acme_peeks, \
         client_rates, cluster_limit_report, diagnosis, fragments, idle_warnings, metric_labels, pipes, statistics, \
         suspects or traces.";
    RESPONSE_TIME: Histogram("guideway_dataplane_response_time_seconds", Seconds, ["route", "endpoint"]) =
        "Time from a client's last byte to the endpoint's next; for a UDP flow, to its first reply. Sampled.";
    ROUND_TRIP_TIME: Histogram("guideway_dataplane_round_trip_time_seconds", Seconds, ["route", "endpoint", "side"]) =
        "TCP round-trip time from the node; side is client or endpoint. Sampled.";
    RETRANSMITS: Counter("guideway_dataplane_retransmits_total", Count, ["route", "endpoint", "side"]) =
        "TCP retransmissions; side is client or endpoint, the side of the node on which the packet was lost.";
}
