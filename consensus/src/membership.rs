//! Raft membership changes: promoting learners and removing members.

use std::collections::BTreeSet;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_state::Command;
use openraft::impls::BasicNode;
use openraft::{ChangeMembers, ServerState};

use crate::raft::context::Context;
use crate::raft::group::{Group, Step};
use crate::raft::instance::Running;
use crate::raft::leadership;
use crate::raft::propose::{ProposeError, Proposer};

pub(crate) mod finalize;
pub(crate) mod join;
pub(crate) mod key_rotation;
pub(crate) mod leader;
mod liveness;
mod log_throttle;
pub(crate) mod refresh;
pub(crate) mod registration;
pub(crate) mod renewal;
mod stale_parts;
pub(crate) mod time_recovery;

/// Why a member was not promoted or removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// No such member.
    #[error("node {0} is not a member")]
    NotAMember(NodeId),
    /// The last voter cannot be removed.
    #[error("node {0} is the only voter: promote another member first")]
    LastVoter(String),
    /// The member has not caught up with the log, so that promoting it would risk the majority.
    #[error(
        "node {node} has {matched} of {last} log entries: it is promoted to voter automatically once it has caught up"
    )]
    NotCaughtUp {
        /// The member's name.
        node: String,
        /// The member's match index.
        matched: u64,
        /// Index of the leader's last entry.
        last: u64,
    },
    /// Another change is being made.
    #[error("another membership change is in progress; try again when it has finished")]
    InProgress,
    /// The change was not committed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// How long a change of membership may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes a learner that has caught up a voter.
pub(crate) async fn promote(context: &Context, node: NodeId) -> Result<(), MembershipError> {
    let running = running_for_change(context)?;
    let metrics = running.metrics();
    let group = Group::new(&metrics);
    if group.voters.contains(&node.0) {
        return Ok(());
    }
    if context.applied.current().state.node(node).is_none() {
        return Err(MembershipError::NotAMember(node));
    }
    if metrics.state == ServerState::Leader {
        if !group.has_caught_up(node.0) {
            return Err(MembershipError::NotCaughtUp {
                node: context.applied.name_or_id(node),
                matched: group.matched.get(&node.0).copied().unwrap_or_default(),
                last: group.last,
            });
        }
        return apply_step(context, &running, &Step::Promote { node: node.0 }).await;
    }
    let there = leadership::wait_for(context, CHANGE_TIMEOUT, |metrics| {
        metrics.membership_config.voter_ids().any(|voter| voter == node.0)
    })
    .await;
    there.then_some(()).ok_or_else(|| MembershipError::NotCaughtUp {
        node: context.applied.name_or_id(node),
        matched: 0,
        last: group.last,
    })
}

/// Removes a member from the replicated state and waits until the leader has removed it from the Raft group; returns
/// the index of the log at which it was removed.
pub(crate) async fn remove_node(context: &Context, proposer: &Proposer, node: NodeId) -> Result<u64, MembershipError> {
    let group = Group::new(&running_for_change(context)?.metrics());
    if context.applied.current().state.node(node).is_none() && !group.voters.contains(&node.0) {
        return Err(MembershipError::NotAMember(node));
    }
    if group.voters.iter().eq([&node.0]) {
        return Err(MembershipError::LastVoter(context.applied.name_or_id(node)));
    }
    let index = proposer.propose(&Command::RemoveNode { node }).await?.index;
    let gone = leadership::wait_for(context, CHANGE_TIMEOUT, |metrics| {
        metrics.membership_config.get_node(&node.0).is_none()
    })
    .await;
    gone.then_some(index).ok_or(MembershipError::InProgress)
}

/// A membership change as text for the log.
fn describe_step(context: &Context, step: &Step) -> String {
    let name = |node: &u64| context.applied.name_of(NodeId(*node));
    match step {
        Step::LeaveJoint => "complete the pending change".to_owned(),
        Step::AddLearner { node, address } => format!("add {} at {address} as a learner", name(node)),
        Step::Promote { node } => format!("promote {} to voter", name(node)),
        Step::Remove { node } => format!("remove {}", name(node)),
        Step::TransferLeadership { to } => format!("transfer leadership to {}", name(to)),
    }
}

/// Takes one step of a change as the leader.
pub(crate) async fn apply_step(context: &Context, running: &Running, step: &Step) -> Result<(), MembershipError> {
    let raft = &running.raft;
    let changed = async {
        match step {
            Step::LeaveJoint => {
                let nothing_more = ChangeMembers::AddVoterIds(BTreeSet::new());
                raft.change_membership(nothing_more, true).await.map(drop)
            }
            Step::AddLearner { node, address } => {
                raft.add_learner(*node, BasicNode::new(address), false).await.map(drop)
            }
            Step::Promote { node } => {
                let add = ChangeMembers::AddVoterIds(BTreeSet::from([*node]));
                raft.change_membership(add, true).await.map(drop)
            }
            Step::Remove { node } => {
                let votes = Group::new(&running.metrics()).voters.contains(node);
                let node = BTreeSet::from([*node]);
                if votes {
                    raft.change_membership(ChangeMembers::RemoveVoters(node.clone()), true)
                        .await?;
                }
                raft.change_membership(ChangeMembers::RemoveNodes(node), true)
                    .await
                    .map(drop)
            }
            Step::TransferLeadership { to } => {
                if let Err(error) = leadership::transfer_to(context, running, *to).await {
                    tracing::warn!(%error, "leadership transfer from the removed leader failed");
                }
                Ok(())
            }
        }
    };
    match tokio::time::timeout(context.timeouts.for_log(CHANGE_TIMEOUT), changed).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => {
            tracing::info!(change = describe_step(context, step), %error, "membership change failed");
            Err(MembershipError::InProgress)
        }
        Err(_) => Err(MembershipError::Propose(ProposeError::Unconfirmed {
            leader: context.id(),
            waited: CHANGE_TIMEOUT,
        })),
    }
}

fn running_for_change(context: &Context) -> Result<Running, MembershipError> {
    context.raft.running_or_problem().map_err(|problem| {
        MembershipError::Propose(match problem {
            Some(problem) => ProposeError::StoreFailed { problem },
            None => ProposeError::ShuttingDown,
        })
    })
}
