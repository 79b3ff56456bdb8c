//! Proposals: from any node to the leader, and into the log at most once.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use guideway_model::command::{Command, Proposal};
use guideway_model::meta::UnixMillis;
use guideway_model::{NodeId, Outcome, State, wire};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use serde::{Deserialize, Serialize};

use crate::raft::context::Context;
use crate::raft::disk_space::WriteClass;
use crate::raft::group::Handover;
use crate::raft::instance::Running;
use crate::raft::{leadership, read};
use crate::runtime::clock::{self, ClusterClock};
use crate::runtime::metrics;
use crate::runtime::raft_types::Payload;
use crate::store::record::BODY_LIMIT;
use crate::transport::{Call, CallError};

/// A command that is in the log for good and applied, or one that the cluster level kept out of the log: that has a refusal
/// and the index of the state that refused it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Committed {
    /// Its log index.
    pub index: u64,
    /// What applying it gave; a refusal is an outcome, too.
    pub outcome: Outcome,
}

/// Why a proposal has no outcome.
///
/// A proposal is handed to a leader again only when the one before has certainly not taken it into its log. So each
/// command is in the log at most once, and [`ProposeError::may_have_happened`] says whether it can be there at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// No leader took the proposal in time; it has not happened.
    #[error("no leader accepted the proposal within {waited:?}: the cluster has no quorum, or is electing a leader")]
    NoLeader {
        /// How long one was looked for.
        waited: Duration,
    },
    /// A leader took the proposal, and its answer did not come: whether it happened is not known.
    #[error(
        "the proposal was sent to node {leader} and not confirmed within {waited:?}: it may or may not take effect; read before trying again"
    )]
    Unconfirmed {
        /// Who took it.
        leader: u64,
        /// How long its answer was waited for.
        waited: Duration,
    },
    /// A disk of the cluster is nearly full; it has not happened.
    #[error(
        "disk full: node {node} has {free_bytes} bytes free at {path:?}, below the threshold of {mark_bytes} (see store.free_space_mark): free space there, then try again"
    )]
    DiskFull {
        /// Whose disk.
        node: u64,
        /// Its data folder.
        path: PathBuf,
        /// What is free.
        free_bytes: u64,
        /// What must be.
        mark_bytes: u64,
    },
    /// The command is larger than one log entry may be; it has not happened.
    #[error("the command is {bytes} bytes long; the limit for a log entry is {limit}")]
    TooLarge {
        /// Its encoded length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// This node's store has failed and Raft has stopped here; it has not happened.
    #[error("this node's store has failed: {problem}")]
    StoreFailed {
        /// What failed.
        problem: String,
    },
    /// This node is shutting down; it has not happened.
    #[error("this node is shutting down")]
    ShuttingDown,
}

impl ProposeError {
    /// Whether the command may have taken effect, or still may.
    pub fn may_have_happened(&self) -> bool {
        matches!(self, ProposeError::Unconfirmed { .. })
    }
}

/// Pause before a leader is looked for again, unless one shows up sooner.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// What a leader answers to a proposal that another node hands to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Handed {
    /// Done.
    Committed(Committed),
    /// Not taken: this node does not lead, or may not lead any more.
    NotLeader,
    /// Failed for good.
    Failed(ProposeError),
}

/// Submits commands to the leader, and timestamps them when this node is the leader.
pub(crate) struct Proposer {
    context: Arc<Context>,
    clock: ClusterClock,
}

impl Proposer {
    pub(crate) fn new(context: Arc<Context>) -> Proposer {
        Proposer {
            context,
            clock: ClusterClock::default(),
        }
    }

    /// The time that this node would stamp on a proposal.
    pub(crate) fn time(&self) -> UnixMillis {
        let state = self.context.applied.current().state.time();
        self.clock.read(state, clock::now(), Instant::now())
    }

    /// Has `command` committed through whichever node leads.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Committed, ProposeError> {
        let outcome = self
            .propose_until(command, Instant::now() + self.context.request_timeout())
            .await;
        metrics::proposal(match &outcome {
            Ok(_) => "committed",
            Err(ProposeError::NoLeader { .. }) => "no_leader",
            Err(ProposeError::Unconfirmed { .. }) => "unconfirmed",
            Err(ProposeError::DiskFull { .. }) => "disk_full",
            Err(ProposeError::TooLarge { .. }) => "too_large",
            Err(ProposeError::StoreFailed { .. }) => "store_failed",
            Err(ProposeError::ShuttingDown) => "shutting_down",
        });
        outcome
    }

    async fn propose_until(&self, command: &Command, deadline: Instant) -> Result<Committed, ProposeError> {
        // The leader may run an older binary, which could not even decode the command to refuse it.
        if let Some(refused) = self.refuse_by_level(command, deadline).await? {
            return Ok(refused);
        }
        let mut handed_over: Option<Bytes> = None;
        loop {
            if self.context.shutdown.is_stopping() {
                return Err(ProposeError::ShuttingDown);
            }
            let running = self.running_for_propose()?;
            let leader = running.metrics().current_leader;
            let answer = match leader {
                Some(leader) if leader == self.context.id() => self.propose_here(command, deadline).await,
                Some(leader) => {
                    let bytes = handed_over
                        .get_or_insert_with(|| encode(State::OLDEST_LEVEL, UnixMillis::default(), command).into());
                    fits(bytes)?;
                    self.hand_over(leader, bytes.clone(), deadline).await
                }
                None => Handed::NotLeader,
            };
            match answer {
                Handed::Committed(committed) => return Ok(committed),
                Handed::Failed(error) => return Err(error),
                Handed::NotLeader if Instant::now() + RETRY_PAUSE >= deadline => {
                    return Err(ProposeError::NoLeader {
                        waited: self.context.request_timeout(),
                    });
                }
                Handed::NotLeader => running.another_leader(leader).await,
            }
        }
    }

    /// Has a proposal that another node handed over committed, if this node leads.
    pub(crate) async fn propose_for_another(&self, bytes: &[u8]) -> Result<Handed, wire::WireError> {
        let command = wire::decode_proposal(bytes)?.command;
        let deadline = Instant::now() + self.context.request_timeout();
        Ok(match self.refuse_by_level(&command, deadline).await {
            Ok(None) => self.propose_here(&command, deadline).await,
            Ok(Some(refused)) => Handed::Committed(refused),
            Err(error) => Handed::Failed(error),
        })
    }

    /// The refusal of a command that must stay out of the log at the current cluster level.
    async fn refuse_by_level(&self, command: &Command, deadline: Instant) -> Result<Option<Committed>, ProposeError> {
        if self.context.applied.current().state.check_level(command).is_ok() {
            return Ok(None);
        }
        // This node may not have applied the change of level yet.
        let waited = deadline.saturating_duration_since(Instant::now());
        let current = read::linearizable(&self.context, waited).await;
        let current = current.map_err(|_| ProposeError::NoLeader { waited })?;
        Ok(current.state.check_level(command).err().map(|refusal| Committed {
            index: current.index,
            outcome: Outcome::Refused(refusal),
        }))
    }

    /// Stamps the time on a command and takes it into the log, if this node leads.
    async fn propose_here(&self, command: &Command, deadline: Instant) -> Handed {
        let running = match self.running_for_propose() {
            Ok(running) => running,
            Err(error) => return Handed::Failed(error),
        };
        // Once it is no member, others do not hear its leader any more: leadership goes first.
        if matches!(command, Command::RemoveNode { node } if *node == self.context.node_id())
            && let Ok(to) = leadership::transfer_leadership(&self.context, Handover::Needed).await
        {
            tracing::info!(
                to = self.context.applied.name_of(to),
                "transferred leadership: this node is being removed"
            );
            return Handed::NotLeader;
        }
        let members = self.context.applied.current().state.nodes().count();
        if let Err(error) = self
            .context
            .space
            .guard(WriteClass::of(command), self.context.id(), members)
        {
            return Handed::Failed(error);
        }
        let bytes = encode(self.context.applied.current().state.level(), self.time(), command);
        if let Err(error) = fits(&bytes) {
            return Handed::Failed(error);
        }
        let began = Instant::now();
        let unconfirmed = || {
            Handed::Failed(ProposeError::Unconfirmed {
                leader: self.context.id(),
                waited: began.elapsed(),
            })
        };
        let write = running.raft.client_write(Payload(bytes.into()));
        match tokio::time::timeout_at(deadline.into(), write).await {
            Ok(Ok(written)) => {
                metrics::committed(began.elapsed());
                Handed::Committed(Committed {
                    index: written.log_id.index,
                    outcome: written.data,
                })
            }
            // Refused before it was appended: by a node that does not lead or whose lease has run out.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Handed::NotLeader,
            // Appended, and the log went another way or Raft stopped; or still under way.
            Ok(Err(_)) | Err(_) => unconfirmed(),
        }
    }

    /// Has `command` committed by a certain member, if it leads and is reached; says whether it was done.
    pub(crate) async fn propose_through(&self, node: NodeId, command: &Command) -> bool {
        let bytes: Bytes = encode(State::OLDEST_LEVEL, UnixMillis::default(), command).into();
        let deadline = Instant::now() + self.context.request_timeout();
        let answer = self.hand_over(node.0, bytes, deadline).await;
        matches!(answer, Handed::Committed(committed) if !matches!(committed.outcome, Outcome::Refused(_)))
    }

    async fn hand_over(&self, leader: u64, proposal: Bytes, deadline: Instant) -> Handed {
        let Some(target) = self.context.members.target(leader) else {
            return Handed::NotLeader;
        };
        let began = Instant::now();
        let timeout = deadline.saturating_duration_since(began);
        match self
            .context
            .peers
            .call_bytes(&target, Call::Propose, proposal, timeout)
            .await
        {
            Ok(handed) => handed,
            Err(error) => {
                tracing::debug!(leader = self.context.applied.name_of(NodeId(leader)), error = %self.context.applied.named(&error), "failed to forward a proposal to the leader");
                not_confirmed(&error, leader, began)
            }
        }
    }

    fn running_for_propose(&self) -> Result<Running, ProposeError> {
        self.context.raft.running_or_problem().map_err(|problem| match problem {
            Some(problem) => ProposeError::StoreFailed { problem },
            None => ProposeError::ShuttingDown,
        })
    }
}

impl Running {
    /// Waits a little, or until another node than `leader` leads.
    pub(crate) async fn another_leader(&self, leader: Option<u64>) {
        let mut watched = self.raft.server_metrics();
        let changed = async {
            loop {
                let now = watched.borrow_watched().current_leader;
                if now.is_some() && now != leader || watched.changed().await.is_err() {
                    return;
                }
            }
        };
        // The pause itself is what is wanted of the timeout.
        drop(tokio::time::timeout(RETRY_PAUSE, changed).await);
    }
}

fn fits(proposal: &[u8]) -> Result<(), ProposeError> {
    if proposal.len() <= BODY_LIMIT {
        return Ok(());
    }
    Err(ProposeError::TooLarge {
        bytes: proposal.len(),
        limit: BODY_LIMIT,
    })
}

fn not_confirmed(error: &CallError, leader: u64, began: Instant) -> Handed {
    if error.certainly_not_done() {
        return Handed::NotLeader;
    }
    Handed::Failed(ProposeError::Unconfirmed {
        leader,
        waited: began.elapsed(),
    })
}

fn encode(level: u32, time: UnixMillis, command: &Command) -> Vec<u8> {
    wire::encode_proposal_at(
        level,
        &Proposal {
            time,
            command: command.clone(),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_that_may_have_been_done_leaves_doubt() {
        let address = || "127.0.0.1:1".to_owned();
        let problem = String::new;
        let calls = [
            (
                CallError::NotSent {
                    address: address(),
                    problem: problem(),
                },
                false,
            ),
            (
                CallError::Refused {
                    address: address(),
                    status: 503,
                    problem: problem(),
                },
                false,
            ),
            (
                CallError::TimedOut {
                    address: address(),
                    waited: Duration::ZERO,
                },
                true,
            ),
            (
                CallError::Lost {
                    address: address(),
                    problem: problem(),
                },
                true,
            ),
        ];
        for (error, doubt) in calls {
            let handed = not_confirmed(&error, 2, Instant::now());
            let in_doubt = matches!(&handed, Handed::Failed(error) if error.may_have_happened());
            assert_eq!(in_doubt, doubt, "{error}");
            assert_eq!(handed == Handed::NotLeader, !doubt, "{error}");
        }
    }
}
