//! Metrics of the whole data plane, shared by its threads.

use metrics::{Counter, Gauge};

use crate::telemetry::metrics as list;

/// Handles that are not about one listener or endpoint.
#[derive(Clone, Debug)]
pub(crate) struct NodeMetrics {
    pub(crate) pauses_shortage: Counter,
    pub(crate) pauses_sessions: Counter,
    pub(crate) pauses_limit: Counter,
    pub(crate) fair_share_refusals: Counter,
    pub(crate) capacity: Gauge,
    pub(crate) generation: Gauge,
    pub(crate) binds_failed: Gauge,
    pub(crate) pipes_used: Gauge,
    pub(crate) pipes_capacity: Gauge,
    pub(crate) buffer_bytes_used: Gauge,
    pub(crate) buffer_bytes_capacity: Gauge,
    pub(crate) record_bytes: Gauge,
    pub(crate) flows_used: Gauge,
    pub(crate) flows_capacity: Gauge,
    pub(crate) flow_replicas_used: Gauge,
    pub(crate) flow_replicas_capacity: Gauge,
    pub(crate) flow_replicas_shed: Counter,
    pub(crate) flow_replication_resyncs: Counter,
    pub(crate) quic_hello_bytes: Gauge,
    pub(crate) quic_datagrams_copied: Counter,
    pub(crate) affinity_used: Gauge,
    pub(crate) affinity_capacity: Gauge,
    pub(crate) affinity_shed: Counter,
    pub(crate) sessions_waiting: Gauge,
    pub(crate) cluster_rounds: Counter,
    pub(crate) cluster_waits: Counter,
    pub(crate) cluster_peers_lost: Gauge,
    pub(crate) cluster_cut_off: Gauge,
    pub(crate) cluster_clients: Gauge,
    pub(crate) cluster_overflows: Counter,
    pub(crate) sources_used: Gauge,
    pub(crate) sources_capacity: Gauge,
    pub(crate) sources_shed: Counter,
    pub(crate) rings_missing: Gauge,
    pub(crate) ring_accepts_recalled: Counter,
    pub(crate) ring_buffers_exhausted: Counter,
    pub(crate) ring_clients_passed_over: Counter,
    pub(crate) ring_connects_declined: Counter,
    pub(crate) handovers: Counter,
    pub(crate) ring_listeners: Gauge,
    pub(crate) ring_sessions: Gauge,
    pub(crate) pins_needed: Gauge,
    pub(crate) pin_changes_waiting: Gauge,
}

impl NodeMetrics {
    pub(crate) fn register() -> NodeMetrics {
        NodeMetrics {
            pauses_shortage: metrics::counter!(list::ACCEPT_PAUSES.name, "cause" => "shortage"),
            pauses_sessions: metrics::counter!(list::ACCEPT_PAUSES.name, "cause" => "sessions"),
            pauses_limit: metrics::counter!(list::ACCEPT_PAUSES.name, "cause" => "accept_limit"),
            fair_share_refusals: metrics::counter!(list::FAIR_SHARE_REFUSALS.name),
            capacity: metrics::gauge!(list::SESSIONS_CAPACITY.name),
            generation: metrics::gauge!(list::PLAN_GENERATION.name),
            binds_failed: metrics::gauge!(list::BINDS_FAILED.name),
            pipes_used: metrics::gauge!(list::PIPES_USED.name),
            pipes_capacity: metrics::gauge!(list::PIPES_CAPACITY.name),
            buffer_bytes_used: metrics::gauge!(list::BUFFER_BYTES_USED.name),
            buffer_bytes_capacity: metrics::gauge!(list::BUFFER_BYTES_CAPACITY.name),
            record_bytes: metrics::gauge!(list::SESSION_RECORD_BYTES.name),
            flows_used: metrics::gauge!(list::FLOW_TABLE_USED.name),
            flows_capacity: metrics::gauge!(list::FLOW_TABLE_CAPACITY.name),
            flow_replicas_used: metrics::gauge!(list::FLOW_REPLICAS_USED.name),
            flow_replicas_capacity: metrics::gauge!(list::FLOW_REPLICAS_CAPACITY.name),
            flow_replicas_shed: metrics::counter!(list::FLOW_REPLICAS_SHED.name),
            flow_replication_resyncs: metrics::counter!(list::FLOW_REPLICATION_RESYNCS.name),
            quic_hello_bytes: metrics::gauge!(list::QUIC_HELLO_BYTES.name),
            quic_datagrams_copied: metrics::counter!(list::QUIC_DATAGRAMS_COPIED.name),
            affinity_used: metrics::gauge!(list::AFFINITY_ENTRIES_USED.name),
            affinity_capacity: metrics::gauge!(list::AFFINITY_ENTRIES_CAPACITY.name),
            affinity_shed: metrics::counter!(list::AFFINITY_ENTRIES_SHED.name),
            sessions_waiting: metrics::gauge!(list::SESSIONS_WAITING.name),
            cluster_rounds: metrics::counter!(list::CLUSTER_LIMIT_ROUNDS.name),
            cluster_waits: metrics::counter!(list::CLUSTER_LIMIT_WAITS.name),
            cluster_peers_lost: metrics::gauge!(list::CLUSTER_LIMIT_PEERS_LOST.name),
            cluster_cut_off: metrics::gauge!(list::CLUSTER_LIMIT_CUT_OFF.name),
            cluster_clients: metrics::gauge!(list::CLUSTER_LIMIT_CLIENTS.name),
            cluster_overflows: metrics::counter!(list::CLUSTER_LIMIT_OVERFLOWS.name),
            sources_used: metrics::gauge!(list::SOURCES_USED.name),
            sources_capacity: metrics::gauge!(list::SOURCES_CAPACITY.name),
            sources_shed: metrics::counter!(list::SOURCES_SHED.name),
            rings_missing: metrics::gauge!(list::RINGS_MISSING.name),
            ring_accepts_recalled: metrics::counter!(list::RING_ACCEPTS_RECALLED.name),
            ring_buffers_exhausted: metrics::counter!(list::RING_BUFFERS_EXHAUSTED.name),
            ring_clients_passed_over: metrics::counter!(list::RING_CLIENTS_PASSED_OVER.name),
            ring_connects_declined: metrics::counter!(list::RING_CONNECTS_DECLINED.name),
            handovers: metrics::counter!(list::KERNEL_HANDOVERS.name),
            ring_listeners: metrics::gauge!(list::RING_LISTENERS.name),
            ring_sessions: metrics::gauge!(list::RING_SESSIONS.name),
            pins_needed: metrics::gauge!(list::PINS_NEEDED.name),
            pin_changes_waiting: metrics::gauge!(list::PIN_CHANGES_WAITING.name),
        }
    }

    pub(crate) fn handover_failed(&self, failure: guideway_plan::session::HandoverFailure) {
        metrics::counter!(list::KERNEL_HANDOVER_FAILURES.name, "reason" => failure.as_str()).increment(1);
    }

    /// Counts a failed accept; rare, so the handle is looked up each time.
    pub(crate) fn accept_error(&self, errno: rustix::io::Errno) {
        metrics::counter!(list::ACCEPT_ERRORS.name, "errno" => errno.raw_os_error().to_string()).increment(1);
    }
}
