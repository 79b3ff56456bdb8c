//! Metrics of consensus: every name, unit and label is in this file.

use std::time::Duration;

use ::metrics::{counter, gauge, histogram};

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    TERM: Gauge("guideway_consensus_term", Count, []) =
        "Raft term of this node";
    IS_LEADER: Gauge("guideway_consensus_is_leader", Count, []) =
        "1 if this node is the leader, otherwise 0";
    LEADER_CHANGES: Counter("guideway_consensus_leader_changes_total", Count, []) =
        "Leader changes seen by this node";
    APPLIED_INDEX: Gauge("guideway_consensus_applied_index", Count, []) =
        "Index of the last log entry applied on this node";
    COMMIT_INDEX: Gauge("guideway_consensus_commit_index", Count, []) =
        "Index of the last log entry that this node knows to be committed";
    LOG_BYTES: Gauge("guideway_consensus_log_bytes", Bytes, []) =
        "Log entries in the store, including purged entries that are not deleted yet";
    CLUSTER_LEVEL: Gauge("guideway_consensus_cluster_level", Count, []) =
        "Cluster level in force, as applied on this node";
    SUPPORTED_LEVEL: Gauge("guideway_consensus_supported_level", Count, []) =
        "Highest cluster level that this binary supports; above the cluster level until `guideway cluster finalize`";
    FREE_BYTES: Gauge("guideway_consensus_free_bytes", Bytes, []) =
        "Free space on the file system of the data directory";
    STORE_HEALTHY: Gauge("guideway_consensus_store_healthy", Count, []) =
        "0 while the store has failed or its disk hangs, otherwise 1";
    STORE_FAILURES: Counter("guideway_consensus_store_failures_total", Count, []) =
        "Times the store failed and Raft stopped on this node";
    FSYNC_SECONDS: Histogram("guideway_consensus_fsync_seconds", Seconds, []) =
        "Duration of one sync of the Raft log to disk";
    COMMIT_SECONDS: Histogram("guideway_consensus_commit_seconds", Seconds, []) =
        "Time from proposing an entry to applying it, measured on the leader";
    TRUSTED_AUTHORITIES: Gauge("guideway_consensus_trusted_authorities", Count, []) =
        "CAs that this node trusts: 1, or 2 while a key rotation is unfinished";
    PROPOSALS: Counter("guideway_consensus_proposals_total", Count, ["outcome"]) =
        "Proposals made on this node, by outcome";
    READS: Counter("guideway_consensus_linearizable_reads_total", Count, ["outcome"]) =
        "Linearizable reads on this node, by outcome";
    SNAPSHOT_SECONDS: Histogram("guideway_consensus_snapshot_seconds", Seconds, []) =
        "Time to build a snapshot";
    SNAPSHOT_BYTES: Gauge("guideway_consensus_snapshot_bytes", Bytes, []) =
        "Size of the last snapshot built or received";
    SNAPSHOTS_RECEIVED: Counter("guideway_consensus_snapshots_received_total", Count, []) =
        "Snapshots received from a leader";
    PEER_ERRORS: Counter("guideway_consensus_peer_rpc_errors_total", Count, ["call", "kind"]) =
        "Failed peer RPCs, by call and kind of error";
    PEER_CONNECTIONS: Counter("guideway_consensus_peer_connections_total", Count, ["outcome"]) =
        "Outgoing peer connections, by outcome";
    QUEUED_REQUESTS: Gauge("guideway_consensus_questions_waiting", Count, []) =
        "Requests from peers, such as session listings, queued behind the concurrency limit";
    HANDSHAKES: Counter("guideway_consensus_handshakes_total", Count, ["outcome"]) =
        "Incoming peer connections, by outcome: `accepted`, or the reason they were rejected or closed";
    CERTIFICATE_EXPIRES: Gauge("guideway_consensus_certificate_expires_seconds", Seconds, []) =
        "Expiry of this node's certificate, as a Unix timestamp";
    CERTIFICATES: Counter("guideway_consensus_certificates_total", Count, ["outcome"]) =
        "Renewals of this node's certificate since it started, by outcome";
    TIMEOUT_SCALE: Gauge("guideway_consensus_timeout_scale", Count, []) =
        "Factor by which this node stretches its Raft timeouts; 1 on fast disks and links";
    TIMEOUT_USAGE: Gauge("guideway_consensus_timeout_usage_ratio", Count, []) =
        "Share of the configured Raft timeouts that the slowest disk and link need; above 1 they are stretched";
    ROUND_TRIP_SECONDS: Gauge("guideway_consensus_peer_round_trip_seconds", Seconds, []) =
        "Median round-trip time to the slowest reachable member";
}

/// Registers the metric descriptions. Called once at startup.
pub fn describe() {
    guideway_metrics::describe(ALL);
}

/// How latency compares with the Raft timeouts.
pub(crate) fn timeouts(scale: u32, usage: f64, round_trip: Duration) {
    gauge!(TIMEOUT_SCALE.name).set(f64::from(scale));
    gauge!(TIMEOUT_USAGE.name).set(usage);
    gauge!(ROUND_TRIP_SECONDS.name).set(round_trip.as_secs_f64());
}

/// Updates the Raft gauges.
pub(crate) fn raft(term: u64, leads: bool, applied: u64, commit: u64) {
    gauge!(TERM.name).set(as_gauge(term));
    gauge!(IS_LEADER.name).set(f64::from(u8::from(leads)));
    gauge!(APPLIED_INDEX.name).set(as_gauge(applied));
    gauge!(COMMIT_INDEX.name).set(as_gauge(commit));
}

/// The cluster level in force, and the highest that this node supports.
pub(crate) fn levels(cluster: u32, supported: u32) {
    gauge!(CLUSTER_LEVEL.name).set(f64::from(cluster));
    gauge!(SUPPORTED_LEVEL.name).set(f64::from(supported));
}

pub(crate) fn leader_changed() {
    counter!(LEADER_CHANGES.name).increment(1);
}

/// Updates the store gauges.
pub(crate) fn store(healthy: bool, log_bytes: u64, free_bytes: u64) {
    gauge!(STORE_HEALTHY.name).set(f64::from(u8::from(healthy)));
    gauge!(LOG_BYTES.name).set(as_gauge(log_bytes));
    gauge!(FREE_BYTES.name).set(as_gauge(free_bytes));
}

pub(crate) fn store_failed() {
    counter!(STORE_FAILURES.name).increment(1);
}

pub(crate) fn fsync(took: Duration) {
    histogram!(FSYNC_SECONDS.name).record(took.as_secs_f64());
}

/// Records the commit latency on the leader.
pub(crate) fn committed(took: Duration) {
    histogram!(COMMIT_SECONDS.name).record(took.as_secs_f64());
}

/// A proposal on this node ended: `committed`, or the name of the error.
pub(crate) fn proposal(outcome: &'static str) {
    counter!(PROPOSALS.name, "outcome" => outcome).increment(1);
}

/// A linearizable read on this node ended: `served`, or the name of the error.
pub(crate) fn read(outcome: &'static str) {
    counter!(READS.name, "outcome" => outcome).increment(1);
}

pub(crate) fn snapshot_built(took: Duration, bytes: u64) {
    histogram!(SNAPSHOT_SECONDS.name).record(took.as_secs_f64());
    gauge!(SNAPSHOT_BYTES.name).set(as_gauge(bytes));
}

pub(crate) fn snapshot_received(bytes: u64) {
    counter!(SNAPSHOTS_RECEIVED.name).increment(1);
    gauge!(SNAPSHOT_BYTES.name).set(as_gauge(bytes));
}

/// A call to another member failed; `call` is the name of the call, `kind` of the failure.
pub(crate) fn peer_error(call: &'static str, kind: &'static str) {
    counter!(PEER_ERRORS.name, "call" => call, "kind" => kind).increment(1);
}

/// A connection to another member was `made`, or `failed`.
pub(crate) fn peer_connection(outcome: &'static str) {
    counter!(PEER_CONNECTIONS.name, "outcome" => outcome).increment(1);
}

/// Counts a peer RPC that waits for its handler until dropped, so that a cancelled request is subtracted too.
pub struct QueuedRequest(::metrics::Gauge);

impl QueuedRequest {
    /// Starts counting it.
    pub fn start() -> QueuedRequest {
        let waiting = gauge!(QUEUED_REQUESTS.name);
        waiting.increment(1);
        QueuedRequest(waiting)
    }
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

/// Counts an incoming connection: `accepted`, or why it was rejected or closed.
pub(crate) fn handshake(outcome: &'static str) {
    counter!(HANDSHAKES.name, "outcome" => outcome).increment(1);
}

pub(crate) fn trusted_authorities(has_standby: bool) {
    gauge!(TRUSTED_AUTHORITIES.name).set(f64::from(1 + u8::from(has_standby)));
}

/// Sets the node certificate's expiry, in Unix seconds.
pub(crate) fn certificate(expires: u64) {
    gauge!(CERTIFICATE_EXPIRES.name).set(as_gauge(expires));
}

/// This node signed a certificate for itself (`renewed`, `rotated`), or could not (`failed`).
pub(crate) fn certificate_signed(outcome: &'static str) {
    counter!(CERTIFICATES.name, "outcome" => outcome).increment(1);
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a gauge is a float; indexes and sizes are far below 2^53"
)]
fn as_gauge(value: u64) -> f64 {
    value as f64
}
