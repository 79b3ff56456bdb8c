//! Proposals, which are forwarded to the leader and appended at most once.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use guideway_plan::NodeId;
use guideway_resources::level;
use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, Outcome, Proposal, wire};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use serde::{Deserialize, Serialize};

use crate::raft::context::Context;
use crate::raft::disk_space::WriteClass;
use crate::raft::group::TransferReason;
use crate::raft::instance::Running;
use crate::raft::{leadership, read, time};
use crate::runtime::clock::ClusterClock;
use crate::runtime::metrics;
use crate::runtime::raft_types::Payload;
use crate::store::record::BODY_LIMIT;
use crate::transport::{Call, CallError};

/// A committed and applied command. For a command that the cluster level kept out of the log, it holds the refusal and
/// the index of the state that refused it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Committed {
    /// Its log index.
    pub index: u64,
    /// The result of applying the command, which may be a refusal.
    pub outcome: Outcome,
}

/// Why a proposal failed.
///
/// A proposal is retried only if the previous attempt was certainly not appended, so each command is in the log at most
/// once. [`ProposeError::may_have_happened`] tells whether it can be there at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// No leader accepted the proposal in time; it had no effect.
    #[error("no leader accepted the proposal within {waited:?}: the cluster has no quorum, or is electing a leader")]
    NoLeader {
        /// The time spent waiting.
        waited: Duration,
    },
    /// The leader received the proposal but did not respond; the outcome is unknown.
    #[error(
        "the proposal was sent to the leader and not confirmed within {waited:?}: it may or may not take effect; read before trying again"
    )]
    Unconfirmed {
        /// The leader's ID.
        leader: u64,
        /// The time spent waiting.
        waited: Duration,
    },
    /// A member's disk is nearly full; the proposal had no effect.
    #[error(
        "disk full: node {} has {free_bytes} bytes free at {path:?}, below the threshold of {mark_bytes} (see store.free_space_mark): free space there, then try again",
        name.clone().unwrap_or_else(|| node.to_string())
    )]
    DiskFull {
        /// The member's ID.
        node: u64,
        /// Its name, if the node that refuses has given it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// Its data directory.
        path: PathBuf,
        /// Free bytes on the data directory's file system.
        free_bytes: u64,
        /// The free-space threshold in bytes.
        mark_bytes: u64,
    },
    /// The command exceeds the size limit of a log entry; it had no effect.
    #[error("the command is {bytes} bytes long; the limit for a log entry is {limit}")]
    TooLarge {
        /// Its encoded length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// This node's store has failed and its Raft has stopped; the proposal had no effect.
    #[error("this node's store has failed: {problem}")]
    StoreFailed {
        /// The cause of the failure.
        problem: String,
    },
    /// This node is shutting down; the proposal had no effect.
    #[error("this node is shutting down")]
    ShuttingDown,
}

impl ProposeError {
    /// Whether the command may have taken effect, or still may.
    pub fn may_have_happened(&self) -> bool {
        matches!(self, ProposeError::Unconfirmed { .. })
    }

    /// Adds the name of the member whose disk is full. The checks of free space know only its ID.
    pub(crate) fn with_name(mut self, context: &Context) -> ProposeError {
        if let ProposeError::DiskFull { node, name, .. } = &mut self {
            *name = Some(context.applied.name_or_id(NodeId(*node)));
        }
        self
    }
}

/// Pause before a retry, cut short by a leader change.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The leader's response to a forwarded proposal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum ProposeResponse {
    Committed(Committed),
    /// Not appended: this node is not the leader, or its lease has expired.
    NotLeader,
    /// Failed, and must not be retried.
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
        let state = self.context.applied.current().state;
        // The state's time is about to be set back, and a later timestamp must not undo that.
        if let Some(agreed) = time::behind_state(&self.context) {
            return agreed;
        }
        self.clock
            .read(state.time(), time::agreed(&self.context), Instant::now())
    }

    /// Commits `command` through the current leader.
    pub(crate) fn propose<'a>(&'a self, command: &'a Command) -> BoxFuture<'a, Result<Committed, ProposeError>> {
        Box::pin(async move {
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
        })
    }

    async fn propose_until(&self, command: &Command, deadline: Instant) -> Result<Committed, ProposeError> {
        // The leader may run an older binary, which could not even decode the command to refuse it.
        if let Some(refused) = self.refuse_by_level(command, deadline).await? {
            return Ok(refused);
        }
        let mut encoded: Option<Bytes> = None;
        loop {
            if self.context.shutdown.is_stopping() {
                return Err(ProposeError::ShuttingDown);
            }
            let running = self.running_for_propose()?;
            let leader = running.metrics().current_leader;
            let reply = match leader {
                Some(leader) if leader == self.context.id() => self.propose_as_leader(command, deadline).await,
                Some(leader) => {
                    let bytes =
                        encoded.get_or_insert_with(|| encode(level::OLDEST, UnixMillis::default(), command).into());
                    fits(bytes)?;
                    self.forward(leader, bytes.clone(), deadline).await
                }
                None => ProposeResponse::NotLeader,
            };
            match reply {
                ProposeResponse::Committed(committed) => return Ok(committed),
                ProposeResponse::Failed(error) => return Err(error),
                ProposeResponse::NotLeader if Instant::now() + RETRY_PAUSE >= deadline => {
                    return Err(ProposeError::NoLeader {
                        waited: self.context.request_timeout(),
                    });
                }
                ProposeResponse::NotLeader => running.wait_for_leader_change(leader).await,
            }
        }
    }

    /// Commits a proposal that another node has forwarded, if this node is the leader.
    pub(crate) async fn propose_forwarded(&self, bytes: &[u8]) -> Result<ProposeResponse, wire::WireError> {
        let command = wire::decode_proposal(bytes)?.command;
        let deadline = Instant::now() + self.context.request_timeout();
        Ok(match self.refuse_by_level(&command, deadline).await {
            Ok(None) => match self.propose_as_leader(&command, deadline).await {
                // The sender is not shutting down, and can try the next leader.
                ProposeResponse::Failed(ProposeError::ShuttingDown) => ProposeResponse::NotLeader,
                response => response,
            },
            Ok(Some(refused)) => ProposeResponse::Committed(refused),
            Err(error) => ProposeResponse::Failed(error),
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

    /// Timestamps and appends a command, if this node is the leader.
    async fn propose_as_leader(&self, command: &Command, deadline: Instant) -> ProposeResponse {
        let running = match self.running_for_propose() {
            Ok(running) => running,
            Err(error) => return ProposeResponse::Failed(error),
        };
        // Transfer leadership first, because peers reject a removed node.
        if matches!(command, Command::RemoveNode { node } if *node == self.context.node_id())
            && let Ok(to) = leadership::transfer_leadership(&self.context, TransferReason::Leaving).await
        {
            tracing::info!(
                to = self.context.applied.name_of(to),
                "transferred leadership: this node is being removed"
            );
            return ProposeResponse::NotLeader;
        }
        let members = self.context.applied.current().state.nodes().count();
        if let Err(error) = self
            .context
            .space
            .check_write(WriteClass::of(command), self.context.id(), members)
        {
            return ProposeResponse::Failed(error.with_name(&self.context));
        }
        let bytes = encode(self.context.applied.current().state.level(), self.time(), command);
        if let Err(error) = fits(&bytes) {
            return ProposeResponse::Failed(error);
        }
        let began = Instant::now();
        let unconfirmed = || {
            ProposeResponse::Failed(ProposeError::Unconfirmed {
                leader: self.context.id(),
                waited: began.elapsed(),
            })
        };
        let deadline = deadline + self.context.timeouts.allow_for(bytes.len());
        let write = running.raft.client_write(Payload(bytes.into()));
        match tokio::time::timeout_at(deadline.into(), write).await {
            Ok(Ok(written)) => {
                metrics::committed(began.elapsed());
                ProposeResponse::Committed(Committed {
                    index: written.log_id.index,
                    outcome: written.data,
                })
            }
            // Refused before it was appended: by a node that does not lead or whose lease has run out.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => ProposeResponse::NotLeader,
            // Appended, but then overwritten, interrupted by a Raft stop, or still in flight.
            Ok(Err(_)) | Err(_) => unconfirmed(),
        }
    }

    /// Forwards `command` to a specific member. Returns whether it was committed and not refused.
    pub(crate) async fn propose_through(&self, node: NodeId, command: &Command) -> bool {
        let bytes: Bytes = encode(level::OLDEST, UnixMillis::default(), command).into();
        let deadline = Instant::now() + self.context.request_timeout();
        let reply = self.forward(node.0, bytes, deadline).await;
        matches!(reply, ProposeResponse::Committed(committed) if !matches!(committed.outcome, Outcome::Refused(_)))
    }

    async fn forward(&self, leader: u64, proposal: Bytes, deadline: Instant) -> ProposeResponse {
        let Some(target) = self.context.members.target(leader) else {
            return ProposeResponse::NotLeader;
        };
        let began = Instant::now();
        let timeout = deadline.saturating_duration_since(began) + self.context.timeouts.allow_for(proposal.len());
        match self
            .context
            .peers
            .call_bytes(&target, Call::Propose, proposal, timeout)
            .await
        {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(leader = self.context.applied.name_of(NodeId(leader)), %error, "failed to forward a proposal to the leader");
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
    /// Waits for a leader other than `leader`, for at most [`RETRY_PAUSE`].
    pub(crate) async fn wait_for_leader_change(&self, leader: Option<u64>) {
        let mut watched = self.raft.server_metrics();
        let changed = async {
            loop {
                let now = watched.borrow_watched().current_leader;
                if now.is_some() && now != leader || watched.changed().await.is_err() {
                    return;
                }
            }
        };
        // Timing out is the normal case.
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

fn not_confirmed(error: &CallError, leader: u64, began: Instant) -> ProposeResponse {
    if error.was_not_executed() {
        return ProposeResponse::NotLeader;
    }
    ProposeResponse::Failed(ProposeError::Unconfirmed {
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
    fn only_ambiguous_failures_are_unconfirmed() {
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
            let response = not_confirmed(&error, 2, Instant::now());
            let in_doubt = matches!(&response, ProposeResponse::Failed(error) if error.may_have_happened());
            assert_eq!(in_doubt, doubt, "{error}");
            assert_eq!(response == ProposeResponse::NotLeader, !doubt, "{error}");
        }
    }
}
