//! Metrics of consensus: every name, unit and label is in this file.

use std::time::Duration;

use ::metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

const TERM: &str = "guideway_consensus_term";
const IS_LEADER: &str = "guideway_consensus_is_leader";
const LEADER_CHANGES: &str = "guideway_consensus_leader_changes_total";
const APPLIED_INDEX: &str = "guideway_consensus_applied_index";
const COMMIT_INDEX: &str = "guideway_consensus_commit_index";
const CLUSTER_LEVEL: &str = "guideway_consensus_cluster_level";
const SUPPORTED_LEVEL: &str = "guideway_consensus_supported_level";
const LOG_BYTES: &str = "guideway_consensus_log_bytes";
const FREE_BYTES: &str = "guideway_consensus_free_bytes";
const STORE_HEALTHY: &str = "guideway_consensus_store_healthy";
const STORE_FAILURES: &str = "guideway_consensus_store_failures_total";
const FSYNC_SECONDS: &str = "guideway_consensus_fsync_seconds";
const COMMIT_SECONDS: &str = "guideway_consensus_commit_seconds";
const TIMEOUT_SCALE: &str = "guideway_consensus_timeout_scale";
const TIMEOUT_USAGE: &str = "guideway_consensus_timeout_usage_ratio";
const ROUND_TRIP_SECONDS: &str = "guideway_consensus_peer_round_trip_seconds";
const PROPOSALS: &str = "guideway_consensus_proposals_total";
const READS: &str = "guideway_consensus_linearizable_reads_total";
const SNAPSHOT_SECONDS: &str = "guideway_consensus_snapshot_seconds";
const SNAPSHOT_BYTES: &str = "guideway_consensus_snapshot_bytes";
const SNAPSHOTS_RECEIVED: &str = "guideway_consensus_snapshots_received_total";
const PEER_ERRORS: &str = "guideway_consensus_peer_rpc_errors_total";
const PEER_CONNECTIONS: &str = "guideway_consensus_peer_connections_total";
const QUEUED_REQUESTS: &str = "guideway_consensus_questions_waiting";
const HANDSHAKES: &str = "guideway_consensus_handshakes_total";
const CERTIFICATE_EXPIRES: &str = "guideway_consensus_certificate_expires_seconds";
const TRUSTED_AUTHORITIES: &str = "guideway_consensus_trusted_authorities";
const CERTIFICATES: &str = "guideway_consensus_certificates_total";

/// Registers the metric descriptions. Called once at startup.
pub fn describe() {
    describe_gauge!(TERM, "Raft term of this node");
    describe_gauge!(IS_LEADER, "1 if this node is the leader, otherwise 0");
    describe_counter!(LEADER_CHANGES, Unit::Count, "Leader changes seen by this node");
    describe_gauge!(APPLIED_INDEX, "Index of the last log entry applied on this node");
    describe_gauge!(
        COMMIT_INDEX,
        "Index of the last log entry that this node knows to be committed"
    );
    describe_gauge!(
        LOG_BYTES,
        Unit::Bytes,
        "Log entries in the store, including purged entries that are not deleted yet"
    );
    describe_gauge!(CLUSTER_LEVEL, "Cluster level in force, as applied on this node");
    describe_gauge!(
        SUPPORTED_LEVEL,
        "Highest cluster level that this binary supports; above the cluster level until `guideway cluster finalize`"
    );
    describe_gauge!(
        FREE_BYTES,
        Unit::Bytes,
        "Free space on the file system of the data directory"
    );
    describe_gauge!(
        STORE_HEALTHY,
        "0 while the store has failed or its disk hangs, otherwise 1"
    );
    describe_counter!(
        STORE_FAILURES,
        Unit::Count,
        "Times the store failed and Raft stopped on this node"
    );
    describe_histogram!(
        FSYNC_SECONDS,
        Unit::Seconds,
        "Duration of one sync of the Raft log to disk"
    );
    describe_histogram!(
        COMMIT_SECONDS,
        Unit::Seconds,
        "Time from proposing an entry to applying it, measured on the leader"
    );
    describe_timeouts();
    describe_peers();
    describe_gauge!(
        TRUSTED_AUTHORITIES,
        "CAs that this node trusts: 1, or 2 while a key rotation is unfinished"
    );
    describe_counter!(PROPOSALS, Unit::Count, "Proposals made on this node, by outcome");
    describe_counter!(READS, Unit::Count, "Linearizable reads on this node, by outcome");
    describe_histogram!(SNAPSHOT_SECONDS, Unit::Seconds, "Time to build a snapshot");
    describe_gauge!(
        SNAPSHOT_BYTES,
        Unit::Bytes,
        "Size of the last snapshot built or received"
    );
    describe_counter!(SNAPSHOTS_RECEIVED, Unit::Count, "Snapshots received from a leader");
}

fn describe_peers() {
    describe_counter!(PEER_ERRORS, Unit::Count, "Failed peer RPCs, by call and kind of error");
    describe_counter!(PEER_CONNECTIONS, Unit::Count, "Outgoing peer connections, by outcome");
    describe_gauge!(
        QUEUED_REQUESTS,
        Unit::Count,
        "Requests from peers, such as session listings, queued behind the concurrency limit"
    );
    describe_counter!(
        HANDSHAKES,
        Unit::Count,
        "Incoming peer connections, by outcome: `accepted`, or the reason they were rejected or closed"
    );
    describe_gauge!(
        CERTIFICATE_EXPIRES,
        Unit::Seconds,
        "Expiry of this node's certificate, as a Unix timestamp"
    );
    describe_counter!(
        CERTIFICATES,
        Unit::Count,
        "Renewals of this node's certificate since it started, by outcome"
    );
}

fn describe_timeouts() {
    describe_gauge!(
        TIMEOUT_SCALE,
        "Factor by which this node stretches its Raft timeouts; 1 on fast disks and links"
    );
    describe_gauge!(
        TIMEOUT_USAGE,
        "Share of the configured Raft timeouts that the slowest disk and link need; above 1 they are stretched"
    );
    describe_gauge!(
        ROUND_TRIP_SECONDS,
        Unit::Seconds,
        "Median round-trip time to the slowest reachable member"
    );
}

/// How latency compares with the Raft timeouts.
pub(crate) fn timeouts(scale: u32, usage: f64, round_trip: Duration) {
    gauge!(TIMEOUT_SCALE).set(f64::from(scale));
    gauge!(TIMEOUT_USAGE).set(usage);
    gauge!(ROUND_TRIP_SECONDS).set(round_trip.as_secs_f64());
}

/// Updates the Raft gauges.
pub(crate) fn raft(term: u64, leads: bool, applied: u64, commit: u64) {
    gauge!(TERM).set(as_gauge(term));
    gauge!(IS_LEADER).set(f64::from(u8::from(leads)));
    gauge!(APPLIED_INDEX).set(as_gauge(applied));
    gauge!(COMMIT_INDEX).set(as_gauge(commit));
}

/// The cluster level in force, and the highest that this node supports.
pub(crate) fn levels(cluster: u32, supported: u32) {
    gauge!(CLUSTER_LEVEL).set(f64::from(cluster));
    gauge!(SUPPORTED_LEVEL).set(f64::from(supported));
}

pub(crate) fn leader_changed() {
    counter!(LEADER_CHANGES).increment(1);
}

/// Updates the store gauges.
pub(crate) fn store(healthy: bool, log_bytes: u64, free_bytes: u64) {
    gauge!(STORE_HEALTHY).set(f64::from(u8::from(healthy)));
    gauge!(LOG_BYTES).set(as_gauge(log_bytes));
    gauge!(FREE_BYTES).set(as_gauge(free_bytes));
}

pub(crate) fn store_failed() {
    counter!(STORE_FAILURES).increment(1);
}

pub(crate) fn fsync(took: Duration) {
    histogram!(FSYNC_SECONDS).record(took.as_secs_f64());
}

/// Records the commit latency on the leader.
pub(crate) fn committed(took: Duration) {
    histogram!(COMMIT_SECONDS).record(took.as_secs_f64());
}

/// A proposal on this node ended: `committed`, or the name of the error.
pub(crate) fn proposal(outcome: &'static str) {
    counter!(PROPOSALS, "outcome" => outcome).increment(1);
}

/// A linearizable read on this node ended: `served`, or the name of the error.
pub(crate) fn read(outcome: &'static str) {
    counter!(READS, "outcome" => outcome).increment(1);
}

pub(crate) fn snapshot_built(took: Duration, bytes: u64) {
    histogram!(SNAPSHOT_SECONDS).record(took.as_secs_f64());
    gauge!(SNAPSHOT_BYTES).set(as_gauge(bytes));
}

pub(crate) fn snapshot_received(bytes: u64) {
    counter!(SNAPSHOTS_RECEIVED).increment(1);
    gauge!(SNAPSHOT_BYTES).set(as_gauge(bytes));
}

/// A call to another member failed; `call` is the name of the call, `kind` of the failure.
pub(crate) fn peer_error(call: &'static str, kind: &'static str) {
    counter!(PEER_ERRORS, "call" => call, "kind" => kind).increment(1);
}

/// A connection to another member was `made`, or `failed`.
pub(crate) fn peer_connection(outcome: &'static str) {
    counter!(PEER_CONNECTIONS, "outcome" => outcome).increment(1);
}

/// Counts a peer RPC that waits for its handler until dropped, so that a cancelled request is subtracted too.
pub struct QueuedRequest(::metrics::Gauge);

impl QueuedRequest {
    /// Starts counting it.
    pub fn start() -> QueuedRequest {
        let waiting = gauge!(QUEUED_REQUESTS);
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
    counter!(HANDSHAKES, "outcome" => outcome).increment(1);
}

pub(crate) fn trusted_authorities(has_standby: bool) {
    gauge!(TRUSTED_AUTHORITIES).set(f64::from(1 + u8::from(has_standby)));
}

/// Sets the node certificate's expiry, in Unix seconds.
pub(crate) fn certificate(expires: u64) {
    gauge!(CERTIFICATE_EXPIRES).set(as_gauge(expires));
}

/// This node signed a certificate for itself (`renewed`, `rotated`), or could not (`failed`).
pub(crate) fn certificate_signed(outcome: &'static str) {
    counter!(CERTIFICATES, "outcome" => outcome).increment(1);
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a gauge is a float; indexes and sizes are far below 2^53"
)]
fn as_gauge(value: u64) -> f64 {
    value as f64
}
