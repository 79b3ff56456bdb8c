//! Leadership transfer.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use guideway_plan::NodeId;
use openraft::ServerState;

use crate::raft::context::Context;
use crate::raft::group::{Group, TransferReason};
use crate::raft::instance::Running;
use crate::raft::messages::Pong;
use crate::runtime::raft_types::RaftMetrics;

/// Why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node is not the leader.
    #[error("this node is not the leader; {}", describe_leader(.leader.as_deref()))]
    NotLeader {
        /// The name of the leader known to this node.
        leader: Option<String>,
    },
    /// No other voter is live and caught up, or they are all draining like this node.
    #[error("no other voter is eligible: a successor must be live, caught up and not leaving")]
    NoSuccessor,
    /// The target did not take over in time; this node may still be the leader.
    #[error("leadership transfer to node {to} timed out")]
    TimedOut {
        /// The name of the transfer's target.
        to: String,
    },
    /// Raft has stopped on this node.
    #[error("Raft has stopped on this node: {problem}")]
    Stopped {
        /// The cause of the stop.
        problem: String,
    },
}

fn describe_leader(leader: Option<&str>) -> String {
    leader.map_or_else(
        || "no leader is known".to_owned(),
        |node| format!("the leader is node {node}"),
    )
}

/// How long a transfer waits for a membership change in progress.
const JOINT_CONFIG_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for pinging a possible successor.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Interval for polling Raft's metrics and the successor.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Transfers leadership to the best successor that is reachable and not shutting down.
pub(crate) async fn transfer_leadership(context: &Context, reason: TransferReason) -> Result<NodeId, TransferError> {
    let running = context
        .raft
        .running_or_problem()
        .map_err(|problem| TransferError::Stopped {
            problem: problem.unwrap_or_else(|| "the node is shutting down".to_owned()),
        })?;
    let metrics = running.metrics();
    if metrics.state != ServerState::Leader {
        return Err(TransferError::NotLeader {
            leader: metrics
                .current_leader
                .map(|leader| context.applied.name_or_id(NodeId(leader))),
        });
    }
    if eligible_successor(context, &running, reason).await.is_none() {
        return Err(TransferError::NoSuccessor);
    }
    // During a membership change, the next leader's majority may depend on this node.
    if !wait_for(context, JOINT_CONFIG_TIMEOUT, |metrics| !Group::new(metrics).changing).await {
        tracing::warn!(waited = ?JOINT_CONFIG_TIMEOUT, "transferring leadership during a membership change");
    }
    let to = eligible_successor(context, &running, reason).await;
    let to = to.ok_or(TransferError::NoSuccessor)?;
    transfer_to(context, &running, to).await
}

/// The first eligible successor that responds to a ping. The replicated liveness may be out of date.
async fn eligible_successor(context: &Context, running: &Running, reason: TransferReason) -> Option<u64> {
    let state = context.applied.current().state;
    let successors = Group::new(&running.metrics()).successors(&state, reason);
    let pongs = join_all(
        successors
            .iter()
            .map(|node| context.ping(NodeId(*node), RESPONSE_TIMEOUT)),
    )
    .await;
    let has_room = |pong: &Pong| reason == TransferReason::Leaving || pong.space.can_lead();
    let eligible = |pong: &Option<Pong>| pong.as_ref().is_some_and(|pong| !pong.resigned && has_room(pong));
    successors
        .into_iter()
        .zip(&pongs)
        .find_map(|(node, pong)| eligible(pong).then_some(node))
}

pub(crate) async fn transfer_to(context: &Context, running: &Running, to: u64) -> Result<NodeId, TransferError> {
    running
        .raft
        .trigger()
        .transfer_leader(to)
        .await
        .map_err(|fatal| TransferError::Stopped {
            problem: fatal.to_string(),
        })?;
    let timeout = 2 * context.config.tuning.election_timeout_max;
    let wait = running.raft.wait(Some(timeout));
    let taken = wait.metrics(|metrics| metrics.current_leader == Some(to), "leadership is taken over");
    tokio::select! {
        taken = taken => match taken {
            Ok(_) => Ok(NodeId(to)),
            Err(_) => Err(TransferError::TimedOut { to: context.applied.name_or_id(NodeId(to)) }),
        },
        () = until_unavailable(context, NodeId(to)) => Err(TransferError::NoSuccessor),
    }
}

/// Returns when the member becomes unreachable or begins to shut down.
async fn until_unavailable(context: &Context, node: NodeId) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match context.ping(node, RESPONSE_TIMEOUT).await {
            Some(pong) if !pong.resigned => {}
            Some(_) | None => return,
        }
    }
}

/// Waits until Raft's metrics satisfy `condition`; `false` if they do not in time.
pub(crate) async fn wait_for(context: &Context, timeout: Duration, condition: impl Fn(&RaftMetrics) -> bool) -> bool {
    let deadline = Instant::now() + context.timeouts.for_log(timeout);
    while Instant::now() < deadline {
        if context.raft.metrics().is_some_and(|metrics| condition(&metrics)) {
            return true;
        }
        if context.shutdown.pause(POLL_INTERVAL).await {
            return false;
        }
    }
    false
}
