//! Startup configuration.

pub(crate) mod audit;
pub(crate) mod error;
pub(crate) mod latency;

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use guideway_plan::node::{Incarnation, NodeInfo, NodeStats};
use guideway_state::Proposal;

use crate::config::audit::AdminAuditSink;
use crate::identity::credentials::Names;

/// A hook that may alter each log entry before it is applied.
pub type Entries = Arc<dyn Fn(Proposal) -> Proposal + Send + Sync>;

/// The [`Entries`] hook that changes nothing.
pub fn as_written() -> Entries {
    Arc::new(|proposal| proposal)
}

/// Parameters of [`crate::Consensus::start`].
#[derive(Clone)]
pub struct Config {
    /// The data directory, created by [`crate::init`] or [`crate::join`].
    pub data_dir: PathBuf,
    /// Listen address of the peer transport; port 0 picks a free port.
    pub peer_listen: SocketAddr,
    /// This node's metadata, replicated at every start.
    pub facts: NodeInfo,
    /// Subject alternative names of the node certificate, in addition to the node name and loopback.
    pub names: Names,
    /// Identifies this run of the process.
    pub incarnation: Incarnation,
    /// Returns this node's stats for a peer. Must not block.
    pub figures: Arc<dyn Fn() -> NodeStats + Send + Sync>,
    /// Handles the opaque requests of [`crate::Consensus::call_peer`]. The future is dropped if the caller cancels.
    /// The handler limits its own concurrency, because only it can tell urgent requests from others.
    pub answers: Arc<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>,
    /// The audit sink for administrative requests on the peer port.
    pub ledger: AdminAuditSink,
    /// Fault-injection hook for log entries; [`as_written`] outside tests.
    pub entries: Entries,
    /// Timeouts and size limits.
    pub tuning: Tuning,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("data_dir", &self.data_dir)
            .field("peer_listen", &self.peer_listen)
            .field("facts", &self.facts)
            .field("names", &self.names)
            .field("incarnation", &self.incarnation)
            .field("tuning", &self.tuning)
            .finish_non_exhaustive()
    }
}

/// Timeouts and size limits. The default timeouts suit a LAN and a disk that syncs in tens of milliseconds, and stretch
/// on slower hardware.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// Interval of the leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// Minimum time without a heartbeat before a voter starts an election.
    pub election_timeout_min: Duration,
    /// Maximum election timeout; each voter picks a random one in the range.
    ///
    /// Lower values shorten the write outage after a leader fails, but let a scheduler or network stall cause an
    /// election. The default minimum spans several heartbeats, so one late heartbeat is harmless, and the default
    /// maximum lets an election finish within one second.
    ///
    /// Half of the maximum is the leader lease: for that long after its last contact with a majority, the leader
    /// accepts proposals and no voter votes against it. The minimum less the lease is the vote timeout, which includes
    /// the voter's sync and must exceed the heartbeat interval.
    pub election_timeout_max: Duration,
    /// The largest factor by which the Raft timeouts are stretched to fit measured disk and network latency; 1 keeps
    /// them fixed.
    pub max_timeout_scale: u32,
    /// How long a member may be unreachable before the leader marks it down.
    pub liveness_timeout: Duration,
    /// Timeout of [`crate::Consensus::propose`] and [`crate::Consensus::linearizable`], including finding a leader.
    pub request_deadline: Duration,
    /// Maximum bytes of log. A snapshot is made sooner if that is cheap.
    pub snapshot_log_bytes: u64,
    /// Entries retained before a snapshot for lagging followers, or fewer if they are large. Followers further behind receive the snapshot.
    pub entries_kept: u64,
    /// Free-space threshold in bytes. User writes are refused while any member is below it, and node reports while no
    /// majority has a third of it.
    pub free_space_mark: u64,
    /// Size in bytes of the ballast file, which is deleted when the disk is full so that accepted writes can finish.
    pub ballast_bytes: u64,
    /// Lifetime of the node certificates that this node signs. They are renewed after two thirds of it.
    pub certificate_life: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Tuning {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(625),
            election_timeout_max: Duration::from_millis(850),
            max_timeout_scale: 32,
            liveness_timeout: Duration::from_secs(1),
            request_deadline: Duration::from_secs(5),
            snapshot_log_bytes: 64 << 20,
            entries_kept: 1_000,
            free_space_mark: 64 << 20,
            ballast_bytes: 16 << 20,
            certificate_life: Duration::from_secs(90 * 24 * 3600),
        }
    }
}

impl Tuning {
    /// How long a candidate waits for a vote.
    pub(crate) fn vote_timeout(&self) -> Duration {
        self.election_timeout_min.saturating_sub(self.election_timeout_max / 2)
    }

    /// openraft's configuration; the error names the field and the rule.
    pub(crate) fn raft(&self) -> Result<openraft::Config, String> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        // openraft first waits out the leader lease, which equals its maximum timeout, and then a random timeout.
        let lease = millis(self.election_timeout_max) / 2;
        let shortest = millis(self.election_timeout_min).saturating_sub(lease);
        let heartbeat = millis(self.heartbeat_interval);
        if heartbeat == 0 || shortest <= heartbeat || shortest >= lease {
            return Err(format!(
                "election_timeout_min {:?} must exceed half of election_timeout_max {:?} by more than heartbeat_interval {:?}, and be less than election_timeout_max",
                self.election_timeout_min, self.election_timeout_max, self.heartbeat_interval
            ));
        }
        let config = openraft::Config {
            cluster_name: "guideway".to_owned(),
            heartbeat_interval: heartbeat,
            election_timeout_min: shortest,
            election_timeout_max: lease,
            max_payload_entries: 1024,
            max_append_entries: Some(1024),
            replication_lag_threshold: u64::MAX,
            // `SnapshotPressure` triggers snapshots.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.entries_kept,
            purge_batch_size: 1,
            api_channel_size: Some(4096),
            // Replicate in parallel with the local disk write.
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // `transport::reversion` decides when openraft learns of one.
            allow_log_reversion: Some(true),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_timeout_must_exceed_lease_and_heartbeat() {
        let raft = Tuning::default().raft().expect("the defaults are valid");
        assert_eq!((raft.election_timeout_min, raft.election_timeout_max), (200, 425));
        let too_close = Tuning {
            election_timeout_min: Duration::from_millis(500),
            ..Tuning::default()
        };
        let error = too_close.raft().expect_err("75 ms are less than a heartbeat");
        assert!(error.contains("election_timeout_min"), "{error}");
    }
}
