//! This node's Raft status, and the stats of all members.

use std::time::Duration;

use futures_util::future::join_all;
use guideway_plan::NodeId;
use guideway_plan::member::NodeView;
use guideway_plan::node::{NodeStats, Role};
use openraft::ServerState;

use crate::raft::context::Context;
use crate::raft::faults;
use crate::runtime::raft_types::RaftMetrics;
use crate::transport::Call;

/// A node's view of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The leader known to this node.
    pub leader: Option<NodeId>,
    /// Current Raft term.
    pub term: u64,
    /// This node's Raft role.
    pub role: Role,
    /// Log index of the last entry that was applied here.
    pub last_applied: u64,
    /// Log index of the last entry that this node knows committed.
    pub commit: u64,
    /// The voters, excluding members that a joint configuration is adding or removing.
    pub voters: Vec<NodeId>,
    /// The other members.
    pub learners: Vec<NodeId>,
    /// Bytes of the log entries in the store; purged ones count until they are removed.
    pub log_bytes: u64,
    /// Whether the store works.
    pub store: StoreHealth,
}

/// Whether the store works.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreHealth {
    /// The store is working.
    Healthy,
    /// Free space is below the threshold, so the cluster refuses proposals.
    LowSpace {
        /// Free bytes on the data directory's file system.
        free_bytes: u64,
        /// The free-space threshold in bytes.
        mark_bytes: u64,
    },
    /// The store has failed and is being reopened with backoff, or its disk hangs. The last state stays published.
    Failed {
        /// The error, with its path and cause.
        problem: String,
    },
}

/// Timeout for fetching a member's stats.
const STATS_TIMEOUT: Duration = Duration::from_millis(500);

/// This node's view of the Raft group.
pub(crate) fn status(context: &Context) -> Status {
    let metrics = context.raft.metrics();
    let (voters, learners) = (metrics.as_ref()).map_or_else(|| (context.raft.stored_voters(), Vec::new()), members);
    let role = metrics.as_ref().map_or(Role::Learner, |metrics| match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower | ServerState::Candidate => Role::Follower,
        ServerState::Learner | ServerState::Shutdown => Role::Learner,
    });
    let running = context.raft.running();
    Status {
        leader: context.raft.leader().map(NodeId),
        term: metrics.as_ref().map_or(0, |metrics| metrics.current_term),
        role,
        last_applied: context.applied.current().index,
        commit: metrics
            .as_ref()
            .and_then(|metrics| metrics.local_committed)
            .map_or(0, |id| id.index),
        voters,
        learners,
        log_bytes: running.map_or(0, |running| running.log.bytes()),
        store: store_health(context),
    }
}

/// Every member, with the stats fetched from it.
pub(crate) async fn nodes(context: &Context) -> Vec<NodeView> {
    let status = status(context);
    let state = context.applied.current().state;
    let views = state.nodes().map(|(id, record)| {
        let role = match id {
            id if status.leader == Some(id) => Role::Leader,
            id if status.voters.contains(&id) => Role::Follower,
            _ => Role::Learner,
        };
        let record = record.clone();
        async move {
            NodeView {
                id,
                record,
                role,
                figures: stats_of(context, id).await,
                last_answer: context.timeouts.pings().last_answer(id),
            }
        }
    });
    join_all(views).await
}

/// This node's own stats.
pub(crate) fn local_stats(context: &Context) -> NodeStats {
    let mut stats = NodeStats {
        term: context.raft.metrics().map_or(0, |metrics| metrics.current_term),
        applied_index: context.applied.current().index,
        ..(context.config.figures)()
    };
    let others = std::mem::take(&mut stats.host_problems);
    for fault in faults::own(context) {
        stats.add_host_problem(fault.reason, fault.explanation);
    }
    stats.host_problems.extend(others);
    stats
}

async fn stats_of(context: &Context, id: NodeId) -> Option<NodeStats> {
    if id == context.node_id() {
        return Some(local_stats(context));
    }
    let target = context.members.target(id.0)?;
    let timeout = context.timeouts.for_call(id, STATS_TIMEOUT);
    context.peers.call(&target, Call::Stats, &(), timeout).await.ok()
}

fn store_health(context: &Context) -> StoreHealth {
    if let Some(problem) = faults::store_failure(context) {
        return StoreHealth::Failed { problem };
    }
    let report = context.space.report();
    if report.free_bytes < report.mark_bytes {
        return StoreHealth::LowSpace {
            free_bytes: report.free_bytes,
            mark_bytes: report.mark_bytes,
        };
    }
    StoreHealth::Healthy
}

/// Splits the members into voters of every current configuration, and the rest.
fn members(metrics: &RaftMetrics) -> (Vec<NodeId>, Vec<NodeId>) {
    let membership = metrics.membership_config.membership();
    let configs = membership.get_joint_config();
    let all = membership.nodes().map(|(node, _)| *node);
    let (voters, learners): (Vec<u64>, Vec<u64>) =
        all.partition(|node| configs.iter().all(|config| config.contains(node)));
    let ids = |nodes: Vec<u64>| nodes.into_iter().map(NodeId).collect();
    (ids(voters), ids(learners))
}
