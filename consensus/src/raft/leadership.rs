//! Leadership transfer.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use guideway_model::NodeId;
use openraft::ServerState;

use crate::raft::context::Context;
use crate::raft::group::{Group, Handover};
use crate::raft::instance::Running;
use crate::raft::messages::Pong;
use crate::runtime::raft_types::RaftMetrics;

/// Why leadership did not move.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not lead.
    #[error("this node is not the leader; {}", describe_leader(*.leader))]
    NotLeader {
        /// Who does, as far as this node knows.
        leader: Option<NodeId>,
    },
    /// No other voter is alive and caught up, or none but such as are emptied like this node.
    #[error("no other voter is eligible: a successor must be live, caught up and not leaving")]
    NoSuccessor,
    /// The chosen voter did not take over in time; this node may lead on.
    #[error("leadership transfer to node {to} timed out")]
    TimedOut {
        /// Who was chosen.
        to: NodeId,
    },
    /// Raft has stopped on this node.
    #[error("Raft has stopped on this node: {problem}")]
    Stopped {
        /// Why.
        problem: String,
    },
}

fn describe_leader(leader: Option<NodeId>) -> String {
    leader.map_or_else(
        || "no leader is known".to_owned(),
        |node| format!("the leader is node {node}"),
    )
}

/// How long handing leadership over waits for a change of membership that is under way.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a possible successor may take to say that it is there.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// How often a change that someone waits for is looked for.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Hands leadership to the first possible successor, of those that answer and are not about to stop.
pub(crate) async fn transfer_leadership(context: &Context, handover: Handover) -> Result<NodeId, TransferError> {
    let running = context
        .raft
        .running_or_problem()
        .map_err(|problem| TransferError::Stopped {
            problem: problem.unwrap_or_else(|| "the node is shutting down".to_owned()),
        })?;
    let metrics = running.metrics();
    if metrics.state != ServerState::Leader {
        return Err(TransferError::NotLeader {
            leader: metrics.current_leader.map(NodeId),
        });
    }
    if able_successor(context, &running, handover).await.is_none() {
        return Err(TransferError::NoSuccessor);
    }
    // In the middle of a change the next leader may need a majority that counts this node.
    if !wait_for(context, SETTLE_TIMEOUT, |metrics| !Group::new(metrics).changing).await {
        tracing::warn!(waited = ?SETTLE_TIMEOUT, "transferring leadership during a membership change");
    }
    let to = able_successor(context, &running, handover).await;
    let to = to.ok_or(TransferError::NoSuccessor)?;
    hand_over_to(context, &running, to).await
}

/// The first possible successor that says that it could: the state may not know yet that a member has gone.
async fn able_successor(context: &Context, running: &Running, handover: Handover) -> Option<u64> {
    let state = context.applied.current().state;
    let successors = Group::new(&running.metrics()).successors(&state, handover);
    let pongs = join_all(
        successors
            .iter()
            .map(|node| context.ping(NodeId(*node), ANSWER_TIMEOUT)),
    )
    .await;
    let has_room = |pong: &Pong| handover == Handover::Needed || pong.space.can_lead();
    let able = |pong: &Option<Pong>| pong.as_ref().is_some_and(|pong| !pong.resigned && has_room(pong));
    successors
        .into_iter()
        .zip(&pongs)
        .find_map(|(node, pong)| able(pong).then_some(node))
}

pub(crate) async fn hand_over_to(context: &Context, running: &Running, to: u64) -> Result<NodeId, TransferError> {
    running
        .raft
        .trigger()
        .transfer_leader(to)
        .await
        .map_err(|fatal| TransferError::Stopped {
            problem: fatal.to_string(),
        })?;
    let patience = 2 * context.config.tuning.election_timeout_max;
    let wait = running.raft.wait(Some(patience));
    let taken = wait.metrics(|metrics| metrics.current_leader == Some(to), "leadership is taken over");
    tokio::select! {
        taken = taken => match taken {
            Ok(_) => Ok(NodeId(to)),
            Err(_) => Err(TransferError::TimedOut { to: NodeId(to) }),
        },
        () = gone(context, NodeId(to)) => Err(TransferError::NoSuccessor),
    }
}

/// Returns when a member does not answer any more, or is about to stop.
async fn gone(context: &Context, node: NodeId) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        match context.ping(node, ANSWER_TIMEOUT).await {
            Some(pong) if !pong.resigned => {}
            Some(_) | None => return,
        }
    }
}

/// Waits until Raft's metrics satisfy `condition`; `false` if they do not in time.
pub(crate) async fn wait_for(context: &Context, patience: Duration, condition: impl Fn(&RaftMetrics) -> bool) -> bool {
    let deadline = Instant::now() + context.timeouts.for_log(patience);
    while Instant::now() < deadline {
        if context.raft.metrics().is_some_and(|metrics| condition(&metrics)) {
            return true;
        }
        if context.shutdown.pause(LOOK_INTERVAL).await {
            return false;
        }
    }
    false
}
