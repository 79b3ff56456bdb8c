//! The data plane's metrics: every name with its unit and labels in one list.
//!
//! Counters per side or per cause that close reasons already tell are not counted twice: idle closes, resets by side and
//! failed sessions are `sessions_closed_total` with `reason` `idle_timeout`, `client_rst` or `backend_rst`, and
//! `connect_failed`, `no_endpoint`, `no_route`, `rejected_share` or `overload`; names that lead nowhere are those with
//! `no_sni` or `no_sni_match`. A session of a TLS port counts as accepted when its listener is known. Where several
//! listeners share the port, sessions that never tell count under the listener `*:` and the port.

pub(crate) mod active;
pub(crate) mod counters;
pub(crate) mod datagrams;
pub(crate) mod handshakes;
pub(crate) mod node;
pub(crate) mod proxy;

use metrics::Unit;

/// What a metric is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Only rises.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Distribution.
    Histogram,
}

/// One metric: what it is called, counts and is told apart by.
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
    "Live sessions, those that still connect to an endpoint included."
);
metric!(
    SESSIONS_CLOSED,
    "sessions_closed_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "reason"],
    "Sessions ended, UDP flows included, by close reason."
);
metric!(
    SESSION_DURATION,
    "session_duration_seconds",
    Histogram,
    Seconds,
    LISTENER,
    "From accept to close; of a UDP flow from its first datagram."
);
metric!(
    CONNECT_DURATION,
    "connect_duration_seconds",
    Histogram,
    Seconds,
    LISTENER,
    "From the first attempt to the endpoint's accepting, redispatches included."
);
metric!(
    RELAYED_BYTES,
    "relayed_bytes_total",
    Counter,
    Bytes,
    &["namespace", "gateway", "listener", "route", "direction"],
    "Bytes taken from one side for the other; direction is to_endpoint or to_client."
);
metric!(
    REDISPATCHES,
    "redispatches_total",
    Counter,
    Count,
    LISTENER,
    "Further endpoints tried after one that did not accept."
);
metric!(
    IDLE_CLOSES_ALIVE,
    "idle_closes_alive_total",
    Counter,
    Count,
    LISTENER,
    "Sessions closed with idle_timeout whose client was sending TCP keepalive probes: it wanted to keep the connection longer than the idle timeout allows."
);
metric!(
    CONNECT_ATTEMPTS,
    "connect_attempts_total",
    Counter,
    Count,
    &["route", "endpoint"],
    "Connections begun toward an endpoint."
);
metric!(
    CONNECT_FAILURES,
    "connect_failures_total",
    Counter,
    Count,
    &["route", "endpoint", "cause"],
    "Connections that an endpoint did not accept; cause is refused, timeout, unreachable, no_local_port, no_resource, handshake_failed, full (it had as many sessions as it may) or other."
);
metric!(
    EJECTIONS,
    "ejections_total",
    Counter,
    Count,
    &["route", "endpoint", "cause"],
    "Endpoints that this node has left out for what its sessions met there; cause is NotAccepting, Resetting or OftenFailing."
);
metric!(
    EJECTIONS_SPARED,
    "ejections_spared_total",
    Counter,
    Count,
    &[],
    "Endpoints that would have been left out so, had enough others been left."
);
metric!(
    ENDPOINTS_EJECTED,
    "endpoints_ejected",
    Gauge,
    Count,
    &[],
    "Endpoints that get no new session from this node for what its sessions met there, each once for each route."
);
metric!(
    PROXY_HEADERS,
    "proxy_headers_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "kind"],
    "Connections that passed where a PROXY header is expected, by what they began with; kind is v1, v2, local (a header that names nobody) or none. Those that did not pass are in sessions_closed_total with the reasons proxy_untrusted, proxy_missing, proxy_tls_instead, bad_proxy_header and proxy_timeout."
);
metric!(
    PROXY_HEADERS_REJECTED,
    "proxy_headers_rejected_total",
    Counter,
    Count,
    &["route", "endpoint"],
    "Sessions whose endpoint closed within 10 ms of the PROXY header that it was sent, without a byte: it is likely to expect none, or another version."
);
metric!(
    LOCAL_PORTS_USED,
    "local_ports_used",
    Gauge,
    Count,
    &["route", "endpoint"],
    "Local ports in use toward an endpoint by live sessions."
);
metric!(
    TLS_HANDSHAKES,
    "tls_handshakes_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "side", "outcome"],
    "TLS handshakes that this node took part in; side is client (Terminate) or endpoint (BackendTLSPolicy); outcome is ok, no_certificate, certificate, alert, incompatible, protocol, closed or timeout."
);
metric!(
    TLS_HANDSHAKE_DURATION,
    "tls_handshake_duration_seconds",
    Histogram,
    Seconds,
    &["namespace", "gateway", "listener", "route", "side"],
    "From the client's ClientHello, or from the endpoint's accepting, to the end of a handshake that succeeded."
);
metric!(
    ACCEPT_ERRORS,
    "accept_errors_total",
    Counter,
    Count,
    &["errno"],
    "accept calls that failed, by errno; those of the client's own making (ECONNABORTED) included."
);
metric!(
    ACCEPT_PAUSES,
    "accept_pauses_total",
    Counter,
    Count,
    &["cause"],
    "Times a listening socket was left alone for a moment; cause is shortage (descriptors or memory) or sessions (max_sessions reached)."
);
metric!(
    FAIR_SHARE_REFUSALS,
    "fair_share_refusals_total",
    Counter,
    Count,
    &[],
    "Connections and new UDP flows refused because their listener had its fair share of the node's sessions."
);
metric!(
    SESSIONS_CAPACITY,
    "sessions_capacity",
    Gauge,
    Count,
    &[],
    "Sessions at most (max_sessions)."
);
metric!(
    PLAN_GENERATION,
    "plan_generation",
    Gauge,
    Count,
    &[],
    "Generation of the plan that every relay thread runs."
);
metric!(
    DRIVER,
    "driver",
    Gauge,
    Count,
    &["driver", "reason"],
    "1 for the driver that carries datagrams and the messages of sessions: `io_uring` or `epoll`, and why that one."
);
metric!(
    BINDS_FAILED,
    "binds_failed",
    Gauge,
    Count,
    &[],
    "Socket groups of the plan that do not listen."
);
metric!(
    PIPES_USED,
    "pipes_used",
    Gauge,
    Count,
    &[],
    "Splice pipes that exist, leased or kept ready."
);
metric!(
    PIPES_CAPACITY,
    "pipes_capacity",
    Gauge,
    Count,
    &[],
    "Splice pipes at most (max_pipes)."
);
metric!(
    BUFFER_BYTES_USED,
    "buffer_bytes_used",
    Gauge,
    Bytes,
    &[],
    "Bytes that wait for slow receivers."
);
metric!(
    SESSION_RECORD_BYTES,
    "session_record_bytes",
    Gauge,
    Bytes,
    &[],
    "Memory that the records of sessions and UDP flows take; what a peak has left goes back to the system, from ten seconds after it on."
);
metric!(
    BUFFER_BYTES_CAPACITY,
    "buffer_bytes_capacity",
    Gauge,
    Bytes,
    &[],
    "Bytes that may wait for slow receivers (max_buffer_bytes)."
);
metric!(
    ACCESS_LOG_LINES_DROPPED,
    "access_log_lines_dropped_total",
    Counter,
    Count,
    &[],
    "Access log lines lost because the writer fell behind or could not write."
);

metric!(
    DATAGRAMS,
    "datagrams_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "direction"],
    "Datagrams of UDP flows taken from one side for the other; direction is to_endpoint or to_client."
);
metric!(
    DATAGRAMS_DROPPED,
    "datagrams_dropped_total",
    Counter,
    Count,
    &["namespace", "gateway", "listener", "route", "reason"],
    "Datagrams not passed on; reason is no_route, no_endpoint, rejected_share, acl_denied, rate_limited, flow_limit, ports_exhausted, overload, connect_failed or node_shutdown where no flow could be opened, and rate_limited (from the client), amplification (to the client), no_room, too_long, unsendable, handover_full, handover_lost or refused (ICMP error, and no other endpoint took it) where there was one."
);
metric!(
    DATAGRAMS_HANDED_OVER,
    "datagrams_handed_over_total",
    Counter,
    Count,
    LISTENER,
    "Datagrams that came to another relay thread than the one that has their flow."
);
metric!(
    ICMP_ERRORS,
    "icmp_errors_total",
    Counter,
    Count,
    &["route", "endpoint"],
    "Errors (ICMP) that came back for datagrams to an endpoint."
);
metric!(FLOW_TABLE_USED, "flow_table_used", Gauge, Count, &[], "Live UDP flows.");
metric!(
    FLOW_TABLE_CAPACITY,
    "flow_table_capacity",
    Gauge,
    Count,
    &[],
    "UDP flows at most, were there no other sessions: each takes half of what a session takes."
);
metric!(
    FLOW_PORTS_CAPACITY,
    "flow_ports_capacity",
    Gauge,
    Count,
    &["family"],
    "Local ports that UDP flows may use toward one endpoint, over all source addresses; family is ipv4 or ipv6. Those in use are local_ports_used."
);
metric!(
    AFFINITY_ENTRIES_USED,
    "affinity_entries_used",
    Gauge,
    Count,
    &[],
    "Clients that are kept to an endpoint by client-IP affinity."
);
metric!(
    AFFINITY_ENTRIES_CAPACITY,
    "affinity_entries_capacity",
    Gauge,
    Count,
    &[],
    "Such clients at most (data.max_affinity_entries)."
);
metric!(
    AFFINITY_ENTRIES_SHED,
    "affinity_entries_shed_total",
    Counter,
    Count,
    &[],
    "Clients of client-IP affinity that were forgotten before their time, or not remembered, because there were as many as may be."
);
metric!(
    SESSIONS_WAITING,
    "sessions_waiting",
    Gauge,
    Count,
    &[],
    "Sessions that wait for a place at an endpoint which has as many sessions as it may."
);
metric!(
    SOURCES_USED,
    "sources_used",
    Gauge,
    Count,
    &[],
    "Clients that are remembered because their listener limits the sessions or the rate of each: those with sessions, and those whose rate is not replenished yet."
);
metric!(
    SOURCES_CAPACITY,
    "sources_capacity",
    Gauge,
    Count,
    &[],
    "Such clients without sessions at most (max_sources)."
);
metric!(
    SOURCES_SHED,
    "sources_shed_total",
    Counter,
    Count,
    &[],
    "Such clients that were forgotten before their rate was replenished, because there were as many as may be: those that had used the least of it."
);
metric!(
    RINGS_MISSING,
    "rings_missing",
    Gauge,
    Count,
    &[],
    "Relay threads that have no io_uring although the driver is io_uring, and carry everything by system calls."
);
metric!(
    RING_ACCEPTS_RECALLED,
    "ring_accepts_recalled_total",
    Counter,
    Count,
    &[],
    "Times that an io_uring was told to stop accepting since it had brought more clients than their thread took in (64 in a round, fewer at a limit); they wait in their order, and the next in the kernel's queue."
);
metric!(
    RING_BUFFERS_EXHAUSTED,
    "ring_buffers_exhausted_total",
    Counter,
    Count,
    &[],
    "Receives of an io_uring that stopped because all buffers of their thread were in use (128 for datagrams, 512 for messages on connections); what comes waits in its socket until they go on."
);
metric!(
    RING_CLIENTS_PASSED_OVER,
    "ring_clients_passed_over_total",
    Counter,
    Count,
    &[],
    "Clients of a crowd that were served by system calls since sessions before them had to leave the io_uring (16 for each, 1024 in a row at most): bulk, resets, endpoints that are far away."
);
metric!(
    RING_CONNECTS_DECLINED,
    "ring_connects_declined_total",
    Counter,
    Count,
    &[],
    "Connects for which an io_uring had no room (128 under way on a thread, 256 operations in a round); they were made by system calls."
);
metric!(
    RING_LISTENERS,
    "ring_listeners",
    Gauge,
    Count,
    &[],
    "Listening sockets for which an io_uring accepts at this moment, since clients come in crowds and there are 4096 descriptors to spare for each thread."
);
metric!(
    RING_SESSIONS,
    "ring_sessions",
    Gauge,
    Count,
    &[],
    "TCP sessions that an io_uring dials or carries at this moment; the others are carried by system calls."
);
metric!(
    PINS_NEEDED,
    "pins_needed",
    Gauge,
    Count,
    &[],
    "Flow keys of this node's UDP flows and affinity entries that the active or the prepared table would send to another endpoint, so that a pin must hold them."
);
metric!(
    PIN_CHANGES_WAITING,
    "pin_changes_waiting",
    Gauge,
    Count,
    &[],
    "Of these, and of those that need a pin no more, the ones that were not taken yet to be told to the cluster."
);
metric!(
    SESSION_EVENTS_MISSED,
    "session_events_missed_total",
    Counter,
    Count,
    &[],
    "Sessions opened and closed of which someone who watches them did not learn, because they were too many for him at a time."
);

metric!(
    SUBJECTS_UNWATCHED,
    "subjects_unwatched_total",
    Counter,
    Count,
    &[],
    "Listeners with their route of which nothing is diagnosed, because as many as may be are watched already; counted by thread."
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
    AFFINITY_ENTRIES_USED,
    AFFINITY_ENTRIES_CAPACITY,
    AFFINITY_ENTRIES_SHED,
    SESSIONS_WAITING,
    SOURCES_USED,
    SOURCES_CAPACITY,
    SOURCES_SHED,
    RINGS_MISSING,
    RING_ACCEPTS_RECALLED,
    RING_BUFFERS_EXHAUSTED,
    RING_CLIENTS_PASSED_OVER,
    RING_CONNECTS_DECLINED,
    RING_LISTENERS,
    RING_SESSIONS,
    PINS_NEEDED,
    PIN_CHANGES_WAITING,
    SESSION_EVENTS_MISSED,
    SUBJECTS_UNWATCHED,
];

/// Tells the recorder unit and meaning of each metric.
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
