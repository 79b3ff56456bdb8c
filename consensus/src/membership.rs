//! Members of the Raft group: learners become voters, members leave, leadership moves.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use guideway_model::NodeId;
use guideway_model::command::Command;
use openraft::impls::BasicNode;
use openraft::{ChangeMembers, ServerState};

use crate::raft::messages::Pong;
use crate::raft::propose::ProposeError;
use crate::raft::shared::{Engine, Running};
use crate::runtime::raft_types::RaftMetrics;

mod admin;
pub(crate) mod finalize;
pub(crate) mod group;
pub(crate) mod join;
pub(crate) mod key_rotation;
pub(crate) mod leader;
mod liveness;
mod log_throttle;
pub(crate) mod refresh;
pub(crate) mod registration;
pub(crate) mod renewal;

use self::group::{Group, Step};
use crate::raft::propose::Handover;

/// Why a member was not promoted or removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// No such member.
    #[error("node {0} is not a member")]
    NotAMember(NodeId),
    /// The last voter cannot be removed.
    #[error("node {0} is the only voter: promote another member first")]
    LastVoter(NodeId),
    /// The member has not caught up with the log, so that promoting it would risk the majority.
    #[error(
        "node {node} has {matched} of {last} log entries: it is promoted to voter automatically once it has caught up"
    )]
    NotCaughtUp {
        /// Which.
        node: NodeId,
        /// Index of the last entry known to be there.
        matched: u64,
        /// Index of the leader's last entry.
        last: u64,
    },
    /// Another change is being made.
    #[error("another membership change is in progress; try again when it has finished")]
    InProgress,
    /// The change did not get into the log, or its fate is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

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

/// How long a change of membership may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long handing leadership over waits for a change of membership that is under way.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a possible successor may take to say that it is there.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// How often a change that someone waits for is looked for.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

impl Engine {
    /// Hands leadership to the first possible successor, of those that answer and are not about to stop.
    pub(crate) async fn transfer_leadership(&self, handover: Handover) -> Result<NodeId, TransferError> {
        let running = self.running_or_problem().map_err(|problem| TransferError::Stopped {
            problem: problem.unwrap_or_else(|| "the node is shutting down".to_owned()),
        })?;
        let metrics = running.metrics();
        if metrics.state != ServerState::Leader {
            return Err(TransferError::NotLeader {
                leader: metrics.current_leader.map(NodeId),
            });
        }
        if self.able_successor(&running, handover).await.is_none() {
            return Err(TransferError::NoSuccessor);
        }
        // In the middle of a change the next leader may need a majority that counts this node.
        if !self
            .wait_for(SETTLE_TIMEOUT, |metrics| !Group::new(metrics).changing)
            .await
        {
            tracing::warn!(waited = ?SETTLE_TIMEOUT, "transferring leadership during a membership change");
        }
        let to = self.able_successor(&running, handover).await;
        let to = to.ok_or(TransferError::NoSuccessor)?;
        self.hand_over_to(&running, to).await
    }

    /// The first possible successor that says that it could: the state may not know yet that a member has gone.
    async fn able_successor(&self, running: &Running, handover: Handover) -> Option<u64> {
        let state = self.applied_now().state;
        let successors = Group::new(&running.metrics()).successors(&state, handover);
        let pongs = join_all(successors.iter().map(|node| self.ping(NodeId(*node), ANSWER_TIMEOUT))).await;
        let has_room = |pong: &Pong| handover == Handover::Needed || pong.space.can_lead();
        let able = |pong: &Option<Pong>| pong.as_ref().is_some_and(|pong| !pong.resigned && has_room(pong));
        successors
            .into_iter()
            .zip(&pongs)
            .find_map(|(node, pong)| able(pong).then_some(node))
    }

    async fn hand_over_to(&self, running: &Running, to: u64) -> Result<NodeId, TransferError> {
        running
            .raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|fatal| TransferError::Stopped {
                problem: fatal.to_string(),
            })?;
        let patience = 2 * self.config.tuning.election_timeout_max;
        let wait = running.raft.wait(Some(patience));
        let taken = wait.metrics(|metrics| metrics.current_leader == Some(to), "leadership is taken over");
        tokio::select! {
            taken = taken => match taken {
                Ok(_) => Ok(NodeId(to)),
                Err(_) => Err(TransferError::TimedOut { to: NodeId(to) }),
            },
            () = self.gone(NodeId(to)) => Err(TransferError::NoSuccessor),
        }
    }

    /// Returns when a member does not answer any more, or is about to stop.
    async fn gone(&self, node: NodeId) {
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            match self.ping(node, ANSWER_TIMEOUT).await {
                Some(pong) if !pong.resigned => {}
                Some(_) | None => return,
            }
        }
    }

    /// Makes a learner that has caught up a voter.
    pub(crate) async fn promote(&self, node: NodeId) -> Result<(), MembershipError> {
        let running = self.running_for_change()?;
        let metrics = running.metrics();
        let group = Group::new(&metrics);
        if group.voters.contains(&node.0) {
            return Ok(());
        }
        if self.applied_now().state.node(node).is_none() {
            return Err(MembershipError::NotAMember(node));
        }
        if metrics.state == ServerState::Leader {
            if !group.has_caught_up(node.0) {
                return Err(MembershipError::NotCaughtUp {
                    node,
                    matched: group.matched.get(&node.0).copied().unwrap_or_default(),
                    last: group.last,
                });
            }
            return self.take_step(&running, &Step::Promote { node: node.0 }).await;
        }
        let there = self
            .wait_for(CHANGE_TIMEOUT, |metrics| {
                metrics.membership_config.voter_ids().any(|voter| voter == node.0)
            })
            .await;
        there.then_some(()).ok_or(MembershipError::NotCaughtUp {
            node,
            matched: 0,
            last: group.last,
        })
    }

    /// Removes a member from the replicated state and waits until the leader has removed it from the Raft group; returns the
    /// index of the log at which it was removed.
    pub(crate) async fn remove_node(&self, node: NodeId) -> Result<u64, MembershipError> {
        let group = Group::new(&self.running_for_change()?.metrics());
        if self.applied_now().state.node(node).is_none() && !group.voters.contains(&node.0) {
            return Err(MembershipError::NotAMember(node));
        }
        if group.voters.iter().eq([&node.0]) {
            return Err(MembershipError::LastVoter(node));
        }
        let index = self.propose(&Command::RemoveNode { node }).await?.index;
        let gone = self
            .wait_for(CHANGE_TIMEOUT, |metrics| {
                metrics.membership_config.get_node(&node.0).is_none()
            })
            .await;
        gone.then_some(index).ok_or(MembershipError::InProgress)
    }

    /// A membership change as text for the log.
    fn describe_step(&self, step: &Step) -> String {
        let name = |node: &u64| self.name_of(NodeId(*node));
        match step {
            Step::Settle => "complete the pending change".to_owned(),
            Step::AddLearner { node, address } => format!("add {} at {address} as a learner", name(node)),
            Step::Promote { node } => format!("promote {} to voter", name(node)),
            Step::Remove { node } => format!("remove {}", name(node)),
            Step::HandOver { to } => format!("transfer leadership to {}", name(to)),
        }
    }

    /// Takes one step of a change as the leader.
    pub(crate) async fn take_step(&self, running: &Running, step: &Step) -> Result<(), MembershipError> {
        let raft = &running.raft;
        let changed = async {
            match step {
                Step::Settle => {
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
                Step::HandOver { to } => {
                    if let Err(error) = self.hand_over_to(running, *to).await {
                        tracing::warn!(error = %self.named(&error), "leadership transfer from the removed leader failed");
                    }
                    Ok(())
                }
            }
        };
        match tokio::time::timeout(self.timeouts.for_log(CHANGE_TIMEOUT), changed).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                tracing::info!(change = self.describe_step(step), %error, "membership change failed");
                Err(MembershipError::InProgress)
            }
            Err(_) => Err(MembershipError::Propose(ProposeError::Unconfirmed {
                leader: self.id(),
                waited: CHANGE_TIMEOUT,
            })),
        }
    }

    /// Waits until Raft's metrics satisfy `condition`; `false` if they do not in time.
    async fn wait_for(&self, patience: Duration, condition: impl Fn(&RaftMetrics) -> bool) -> bool {
        let deadline = Instant::now() + self.timeouts.for_log(patience);
        while Instant::now() < deadline {
            if self.metrics().is_some_and(|metrics| condition(&metrics)) {
                return true;
            }
            if self.pause(LOOK_INTERVAL).await {
                return false;
            }
        }
        false
    }

    fn running_for_change(&self) -> Result<Running, MembershipError> {
        self.running_or_problem().map_err(|problem| {
            MembershipError::Propose(match problem {
                Some(problem) => ProposeError::StoreFailed { problem },
                None => ProposeError::ShuttingDown,
            })
        })
    }
}
