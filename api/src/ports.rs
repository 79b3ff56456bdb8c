//! The API's interface to the cluster. `node` implements it over consensus, and tests over an in-memory
//! [`State`](guideway_state::State).

use std::collections::BTreeMap;
use std::future::ready;

use futures_util::future::BoxFuture;
use guideway_plan::Explanation;
use guideway_plan::NodeId;
use guideway_plan::member::NodeView;
use guideway_plan::trace::TraceQuery;
use guideway_plan::traffic::{ClosedQuery, StatsQuery};
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::{Rebalance, RebalanceStatus};
use guideway_resources::sealing::Sealer;
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome};
use tokio::sync::watch;

mod audit;
mod diagnostics;
mod probes;
mod rollouts;
mod sessions;
mod staleness;
mod traces;
mod traffic;
mod user_events;

pub use self::audit::{AuditLine, AuditLogs, AuditPage, AuditPosition, AuditQuery, AuditTest, FoundAuditLines};
pub use self::diagnostics::{DiagnosticFiles, NodeDiagnostics};
pub use self::probes::{FoundProbes, ProbeAge, Probes};
pub use self::rollouts::{FoundRollout, RolloutQuery, RouteObservation};
pub use self::sessions::{
    ClosedSessions, FoundEvents, FoundGroups, FoundSessions, NodeSilent, SessionImpact, Sessions, TriedChange,
};
pub use self::staleness::Staleness;
pub use self::traces::TraceResponse;
pub use self::traffic::{FoundClosed, FoundStats};
pub use self::user_events::{FoundUserEvents, UserEvents};

/// The cluster as one node sees it.
pub trait Cluster: Sessions + UserEvents + Probes + AuditLogs {
    /// The newest applied state of this node. Watches and local reads (`resourceVersion=0`) are served from it.
    fn watch(&self) -> watch::Receiver<Applied>;

    /// Replicates a command and waits until it is applied. Implementations bound the wait themselves.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Committed, ProposeFailure>>;

    /// Encrypts and decrypts Secrets with this node's keys.
    fn sealer(&self) -> &dyn Sealer;

    /// A backup of this state, as lazily produced chunks.
    fn backup(&self, applied: Applied) -> BackupPieces;

    /// A state that holds every write acknowledged before the call, on any node.
    fn linearizable(&self) -> BoxFuture<'_, Result<Applied, ReadFailure>>;

    /// Every member and its statistics, ordered by node ID.
    fn nodes(&self) -> BoxFuture<'_, Vec<NodeView>>;

    /// The readiness checks. `/readyz` returns 200 when every result is `Ok`.
    fn readiness(&self) -> Vec<ReadinessCheck>;

    /// The reason and the message of a host problem that keeps a member from answering. The default knows none.
    fn problem_of_silent_node(&self, _node: NodeId) -> Option<(&'static str, Explanation)> {
        None
    }

    /// The timestamp that a write would get now. The default is that of the last write.
    fn time(&self) -> UnixMillis {
        self.watch().borrow().state.time()
    }

    /// `None` while the node has a leader, which is the default.
    fn staleness(&self) -> Option<Staleness> {
        None
    }

    /// The traffic statistics of every live node. The default is that of a cluster without a data plane.
    fn traffic_stats(&self, _query: StatsQuery) -> BoxFuture<'_, FoundStats> {
        Box::pin(ready(FoundStats::default()))
    }

    /// Every member's part of a support bundle; needs no quorum. The default is that of a cluster without nodes.
    fn diagnostics(&self) -> BoxFuture<'_, Vec<NodeDiagnostics>> {
        Box::pin(ready(Vec::new()))
    }

    /// Whether every live node serves a change. The default is that of a cluster without a data plane.
    fn rollout(&self, _query: RolloutQuery) -> BoxFuture<'_, FoundRollout> {
        Box::pin(ready(FoundRollout::default()))
    }

    /// Sends each node its query, and returns the responses that arrive in time. The default is that of a cluster without a data plane.
    fn trace(&self, _queries: Vec<(NodeId, TraceQuery)>) -> BoxFuture<'_, BTreeMap<NodeId, TraceResponse>> {
        Box::pin(ready(BTreeMap::new()))
    }

    /// The status that a new Rebalance would first report. The default is that of a cluster without a data plane.
    fn preview_rebalance(&self, _rebalance: Rebalance) -> BoxFuture<'_, RebalanceStatus> {
        Box::pin(ready(RebalanceStatus::default()))
    }

    /// The recently closed sessions of every live node. The default is that of a cluster without a data plane.
    fn closed_sessions(&self, _query: ClosedQuery) -> BoxFuture<'_, FoundClosed> {
        Box::pin(ready(FoundClosed::default()))
    }
}

/// The chunks of a streamed backup.
pub type BackupPieces = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// A command that was committed and applied. Its outcome may be a refusal.
#[derive(Clone, Debug, PartialEq)]
pub struct Committed {
    /// Log index of the command.
    pub index: u64,
    /// The result of applying the command.
    pub outcome: Outcome,
}

/// A command that is not known to be committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeFailure {
    /// No leader is known and none was elected within the deadline; nothing was written.
    #[error(
        "no quorum: this node sees no majority of the cluster ({reachable} of {voters} voters reachable); nothing \
         was written"
    )]
    NoQuorum {
        /// Voters that this node reaches, itself included.
        reachable: u64,
        /// Total number of voters.
        voters: u64,
    },
    /// A majority is reachable, and no leader took the command; nothing was written.
    #[error(
        "the cluster has no working leader although {reachable} of {voters} voters are reachable: {cause}; nothing was written"
    )]
    NoLeader {
        /// Voters that this node reaches, itself included.
        reachable: u64,
        /// Total number of voters.
        voters: u64,
        /// The most likely reason.
        cause: String,
    },
    /// The deadline passed.
    #[error("the cluster did not confirm the write in time")]
    Timeout {
        /// Whether the command may have been committed, or may still be.
        may_have_happened: bool,
    },
    /// The leader, or this node, refuses writes to keep the free space its log needs.
    #[error(
        "node {node} has {free_bytes} bytes free under {path}, and writes need {needed_bytes}; nothing was written"
    )]
    DiskFull {
        /// Name of the node whose disk is full.
        node: String,
        /// The node's data directory.
        path: String,
        /// Free disk space.
        free_bytes: u64,
        /// Free space required to accept writes.
        needed_bytes: u64,
    },
    /// The command is larger than one log entry may be.
    #[error("the object takes {bytes} bytes in the Raft log; the limit is {limit_bytes}")]
    TooLarge {
        /// Size of the command.
        bytes: u64,
        /// Maximum size of a command.
        limit_bytes: u64,
    },
    /// The proposal queue is full; nothing was written.
    #[error("{limit} writes are already queued for the Raft log; nothing was written")]
    Overloaded {
        /// The queue's capacity.
        limit: u64,
    },
    /// The node shuts down, or its log has stopped after a storage error; nothing was written.
    #[error("this node is not accepting writes: {reason}")]
    Stopped {
        /// A human-readable reason.
        reason: String,
    },
}

/// A failed linearizable read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadFailure {
    /// No majority confirms the leader.
    #[error("no quorum: this node sees no majority of the cluster ({reachable} of {voters} voters reachable)")]
    NoQuorum {
        /// Voters that this node reaches, itself included.
        reachable: u64,
        /// Total number of voters.
        voters: u64,
    },
    /// A majority is reachable, and no leader confirmed the read.
    #[error("the cluster has no working leader although {reachable} of {voters} voters are reachable: {cause}")]
    NoLeader {
        /// Voters that this node reaches, itself included.
        reachable: u64,
        /// Total number of voters.
        voters: u64,
        /// The most likely reason.
        cause: String,
    },
    /// The deadline passed.
    #[error("the cluster did not confirm the read in time")]
    Timeout,
    /// The node shuts down, or its log has stopped after a storage error.
    #[error("this node cannot serve linearizable reads: {reason}")]
    Stopped {
        /// A human-readable reason.
        reason: String,
    },
}

/// One line of `/readyz?verbose`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessCheck {
    /// Short name, such as `caught-up`.
    pub name: &'static str,
    /// `Err` says why the node is not ready, and `Ok` may carry a note. Both are visible without authentication.
    pub result: Result<String, String>,
}

impl ReadinessCheck {
    /// The name of the check whose remark lists the ports that cannot be bound. They fail only `/readyz?strict`.
    pub const LISTENERS: &'static str = "listeners";
}
