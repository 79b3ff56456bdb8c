//! Descriptors of the per-session metrics. The data plane lists them together with its own.

use metrics::Unit;

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only rises.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Distribution.
    Histogram,
}

/// The descriptor of one metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Full name.
    pub name: &'static str,
    /// Counter, gauge or histogram.
    pub kind: MetricKind,
    /// Base unit.
    pub unit: Unit,
    /// Label names.
    pub labels: &'static [&'static str],
    /// One sentence.
    pub help: &'static str,
}

const LISTENER: &[&str] = &["namespace", "gateway", "listener", "route"];

/// Declares a [`Metric`] constant; `Metric`, `MetricKind` and `Unit` must be in scope.
#[doc(hidden)]
#[macro_export]
macro_rules! metric {
    ($ident:ident, $name:literal, $kind:ident, $unit:ident, $labels:expr, $help:literal) => {
        #[doc = $help]
        pub const $ident: Metric = Metric {
            name: concat!("guideway_dataplane_", $name),
            kind: MetricKind::$kind,
            unit: Unit::$unit,
            labels: $labels,
            help: $help,
        };
    };
}

metric!(
    SESSIONS_ACCEPTED,
    "sessions_accepted_total",
    Counter,
    Count,
    LISTENER,
    "Connections accepted from clients, and UDP flows opened."
);
metric!(
    SESSIONS_ACTIVE,
    "sessions_active",
    Gauge,
    Count,
    LISTENER,
    "Active sessions, including those still connecting to an endpoint."
);
metric!(
    SESSIONS_CLOSED,
    "sessions_closed_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "reason"],
    "Sessions closed, including UDP flows, by close reason."
);
metric!(
    SESSION_DURATION,
    "session_duration_seconds",
    Histogram,
    Seconds,
    LISTENER,
    "Session duration from accept to close; for a UDP flow, from its first datagram."
);
metric!(
    CONNECT_DURATION,
    "connect_duration_seconds",
    Histogram,
    Seconds,
    LISTENER,
    "Time to connect to an endpoint, from the first attempt and including redispatches."
);
metric!(
    RELAYED_BYTES,
    "relayed_bytes_total",
    Counter,
    Bytes,
    &["namespace", "gateway", "listener", "route", "direction"],
    "Bytes forwarded; direction is to_endpoint or to_client."
);
metric!(
    REDISPATCHES,
    "redispatches_total",
    Counter,
    Count,
    LISTENER,
    "Retries on another endpoint after a failed connection attempt."
);
metric!(
    IDLE_CLOSES_ALIVE,
    "idle_closes_alive_total",
    Counter,
    Count,
    LISTENER,
    "Sessions closed with idle_timeout while the client was sending TCP keepalive probes, a sign that the idle timeout is too short."
);
metric!(
    CONNECT_ATTEMPTS,
    "connect_attempts_total",
    Counter,
    Count,
    &["route", "endpoint"],
    "Connection attempts to endpoints."
);
metric!(
    CONNECT_FAILURES,
    "connect_failures_total",
    Counter,
    Count,
    &["route", "endpoint", "cause"],
    "Failed connection attempts to endpoints; cause is refused, timeout, unreachable, no_local_port, no_resource, handshake_failed, full (the endpoint is at its connection limit) or other."
);
metric!(
    PROXY_HEADERS,
    "proxy_headers_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "kind"],
    "Connections accepted where a PROXY protocol header is expected, by header; kind is v1, v2, local (a header without a client address) or none. Rejected connections are in sessions_closed_total with the reasons proxy_untrusted, proxy_missing, proxy_tls_instead, bad_proxy_header and proxy_timeout."
);
metric!(
    PROXY_HEADERS_REJECTED,
    "proxy_headers_rejected_total",
    Counter,
    Count,
    &["route", "endpoint"],
    "Sessions whose endpoint closed the connection within 10 ms of the PROXY protocol header without sending data; it probably expects no header, or another version."
);
metric!(
    LOCAL_PORTS_USED,
    "local_ports_used",
    Gauge,
    Count,
    &["route", "endpoint"],
    "Ephemeral ports in use by active sessions to an endpoint."
);
metric!(
    TLS_HANDSHAKES,
    "tls_handshakes_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "side", "outcome"],
    "TLS handshakes on this node; side is client (Terminate) or endpoint (BackendTLSPolicy); outcome is ok, no_certificate, certificate, alert, incompatible, protocol, closed or timeout."
);
metric!(
    TLS_HANDSHAKE_DURATION,
    "tls_handshake_duration_seconds",
    Histogram,
    Seconds,
    &["namespace", "gateway", "listener", "route", "side"],
    "Duration of successful TLS handshakes, from the client's ClientHello or from the established endpoint connection."
);
metric!(
    ACCESS_LOG_LINES_DROPPED,
    "access_log_lines_dropped_total",
    Counter,
    Count,
    &[],
    "Access log lines dropped because the writer fell behind or a write failed."
);
metric!(
    DATAGRAMS,
    "datagrams_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "direction"],
    "UDP datagrams forwarded; direction is to_endpoint or to_client."
);
metric!(
    DATAGRAMS_DROPPED,
    "datagrams_dropped_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "reason"],
    "UDP datagrams dropped. When no flow could be opened, reason is no_route, no_endpoint, rejected_share, acl_denied, banned, rate_limited, flow_limit, ports_exhausted, overload, connect_failed or node_shutdown. On an existing flow it is rate_limited (from the client), amplification (to the client), no_room, too_long, unsendable, handover_full, handover_lost or refused (ICMP error, and no other endpoint accepted the datagram). On a QUIC listener it may also be no_sni, no_sni_match, bad_hello, hello_timeout, hello_buffer_full, initial_too_small, malformed_packet, unsupported_version or unknown_connection_id."
);
metric!(
    DATAGRAMS_HANDED_OVER,
    "datagrams_handed_over_total",
    Counter,
    Count,
    LISTENER,
    "Datagrams received by a worker thread other than the one that owns their flow."
);
metric!(
    ICMP_ERRORS,
    "icmp_errors_total",
    Counter,
    Count,
    &["route", "endpoint"],
    "ICMP errors received for datagrams sent to an endpoint."
);
metric!(
    SESSION_EVENTS_MISSED,
    "session_events_missed_total",
    Counter,
    Count,
    &[],
    "Session open and close events dropped because a watcher fell behind."
);
metric!(
    TRACES_ACTIVE,
    "traces_active",
    Gauge,
    Count,
    &[],
    "Packet traces that run on this node."
);
metric!(
    TRACE_EVENTS_LOST,
    "trace_events_lost_total",
    Counter,
    Count,
    &[],
    "Events of packet traces dropped because their reader fell behind."
);
metric!(
    SUBJECTS_UNWATCHED,
    "subjects_unwatched_total",
    Counter,
    Count,
    &[],
    "Listener and route pairs left out of diagnosis because the tracking table was full; counted per thread."
);
metric!(
    STATS_UNTRACKED,
    "stats_untracked_total",
    Counter,
    Count,
    &[],
    "Listeners, routes and endpoints that got no TrafficStats because the table was full; counted per thread."
);
metric!(
    SHARE_EXCEEDED,
    "namespace_share_exceeded_total",
    Counter,
    Count,
    &["resource", "namespace"],
    "Times that a namespace was refused more of a shared resource; resource is access_log, acme_peeks, client_rates, cluster_limit_report, diagnosis, fragments, idle_warnings, metric_labels, pipes, statistics, suspects or traces."
);
metric!(
    RESPONSE_TIME,
    "response_time_seconds",
    Histogram,
    Seconds,
    &["route", "endpoint"],
    "Time from a client's last byte to the endpoint's next; for a UDP flow, to its first reply. Sampled."
);
metric!(
    ROUND_TRIP_TIME,
    "round_trip_time_seconds",
    Histogram,
    Seconds,
    &["route", "endpoint", "side"],
    "TCP round-trip time from the node; side is client or endpoint. Sampled."
);
metric!(
    RETRANSMITS,
    "retransmits_total",
    Counter,
    Count,
    &["route", "endpoint", "side"],
    "TCP retransmissions; side is client or endpoint, the side of the node on which the packet was lost."
);
