//! Forced recovery from permanent quorum loss: one surviving node becomes the whole cluster.
//!
//! Recovery appends entries to the local log that make the node the only voter and remove the other members. Only Raft
//! restarts; the process keeps its state, data plane and sessions. Entries not known to be committed are kept, because
//! the lost majority may have acknowledged them. Entries that only the lost members had are gone.
//!
//! The lost members must never start again: a majority of them would form a second cluster.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_state::State;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::backup::offline::Stopped;
use crate::config::error::StartError;
use crate::raft::context::Context;
use crate::raft::rebuild::rebuild;
use crate::raft::status;
use crate::raft::supervisor::RebuildRequest;

/// A preview of a forced recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The surviving node.
    pub node: NodeId,
    /// Whether the node is running.
    pub running: bool,
    /// Its last applied index. No acknowledged write up to this index is lost.
    pub applied: u64,
    /// Its last log index. Entries after `applied` may have been acknowledged, and are kept.
    pub last: u64,
    /// Number of stored objects.
    pub objects: usize,
    /// The members that recovery removes.
    pub members: Vec<LostMember>,
}

/// A member that recovery removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostMember {
    /// The node's ID.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Its peer address.
    pub peer_address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it is reachable; `None` if that was not checked.
    pub answers: Option<bool>,
}

/// Why a forced recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The cluster still has quorum.
    #[error(
        "{answering} of {voters} voters are reachable, so the cluster has quorum and needs no recovery. Remove individual members with `guideway remove`"
    )]
    QuorumLives {
        /// Reachable voters, including this node.
        answering: usize,
        /// Total number of voters.
        voters: usize,
    },
    /// The node is not a member.
    #[error(
        "node {0} is not a member according to its own state: it was removed, or never caught up. Use another node's data directory"
    )]
    NotAMember(NodeId),
    /// The directory cannot be used.
    #[error(transparent)]
    Folder(#[from] StartError),
    /// The store cannot be written.
    #[error("failed to write the store: {0}")]
    Store(io::Error),
    /// The node is already recovering, or is shutting down.
    #[error("the node is already recovering the cluster, or is shutting down")]
    Busy,
    /// The node did not become leader in time.
    #[error("the store was rebuilt, but the node did not become leader within {0:?}; check its log")]
    NotLeading(Duration),
}

/// How long the node may take to become leader after the rebuild.
const LEAD_TIMEOUT: Duration = Duration::from_secs(20);

/// Forced recovery on a running node.
pub(crate) struct Recovery {
    context: Arc<Context>,
    rebuild: mpsc::Sender<RebuildRequest>,
}

impl Recovery {
    pub(crate) fn new(context: Arc<Context>, rebuild: mpsc::Sender<RebuildRequest>) -> Recovery {
        Recovery { context, rebuild }
    }

    /// Previews a forced recovery.
    ///
    /// # Errors
    /// A majority is reachable, or the node is not a member.
    pub(crate) async fn loss(&self) -> Result<Loss, RecoverError> {
        let status = status::status(&self.context);
        let views = status::nodes(&self.context).await;
        let answers = |id: NodeId| {
            let found = views.iter().find(|view| view.id == id);
            id == self.context.node_id() || found.is_some_and(|view| view.figures.is_some())
        };
        // A joint configuration needs a majority of both the old and the new voters.
        let counted = self.voter_sets().into_iter().map(|voters| {
            let answering = voters.iter().filter(|voter| answers(**voter)).count();
            (answering, voters.len())
        });
        let least = counted.min_by_key(|(answering, voters)| (answering * 2 > *voters, *answering));
        if let Some((answering, voters)) = least.filter(|(answering, voters)| answering * 2 > *voters) {
            return Err(RecoverError::QuorumLives { answering, voters });
        }
        let last = self
            .context
            .raft
            .metrics()
            .and_then(|metrics| metrics.last_log_index)
            .unwrap_or_default();
        let voters: BTreeSet<NodeId> = status.voters.iter().copied().collect();
        let applied = self.context.applied.current();
        let mut loss = loss(self.context.node_id(), (&applied.state, applied.index), last, &voters)?;
        loss.running = true;
        for member in &mut loss.members {
            member.answers = Some(answers(member.node));
        }
        Ok(loss)
    }

    /// The voter sets of the current configuration: two if it is joint.
    fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.context.raft.metrics();
        let configs = metrics
            .iter()
            .flat_map(|metrics| metrics.membership_config.membership().get_joint_config());
        configs
            .map(|voters| voters.iter().copied().map(NodeId).collect())
            .collect()
    }

    /// Makes this node the only member. Only Raft is restarted.
    ///
    /// # Errors
    /// A majority is reachable, or the store cannot be written.
    pub(crate) async fn recover(&self) -> Result<Loss, RecoverError> {
        let loss = self.loss().await?;
        let (done, rebuilt) = oneshot::channel();
        self.rebuild.try_send(done).map_err(|_| RecoverError::Busy)?;
        rebuilt
            .await
            .map_err(|_| RecoverError::Busy)?
            .map_err(RecoverError::Store)?;
        let mut applied = self.context.applied.subscribe();
        let own = self.context.node_id();
        let alone = applied.wait_for(|applied| applied.state.nodes().all(|(id, _)| id == own));
        match tokio::time::timeout(LEAD_TIMEOUT, alone).await {
            Ok(Ok(_)) => Ok(loss),
            Ok(Err(_)) | Err(_) => Err(RecoverError::NotLeading(LEAD_TIMEOUT)),
        }
    }
}

impl Stopped {
    /// Previews a forced recovery.
    ///
    /// # Errors
    /// The node is not a member.
    pub fn loss(&self) -> Result<Loss, RecoverError> {
        loss(
            self.node,
            (&self.applied.state, self.committed),
            self.applied.index,
            &self.voters,
        )
    }

    /// Makes the node the only member of its cluster, from its next start on.
    ///
    /// # Errors
    /// The node is not a member, or the store cannot be written.
    pub async fn recover(mut self, peer_address: &str) -> Result<Loss, RecoverError> {
        let loss = self.loss()?;
        if let Some(error) = self.unwritable.take() {
            self.close().await;
            return Err(error.into());
        }
        let rebuilt = rebuild(&self.store, self.node, peer_address, &self.applied.state).await;
        self.close().await;
        rebuilt.map_err(RecoverError::Store)?;
        Ok(loss)
    }
}

fn loss(
    node: NodeId,
    (state, applied): (&State, u64),
    last: u64,
    voters: &BTreeSet<NodeId>,
) -> Result<Loss, RecoverError> {
    if state.node(node).is_none() {
        return Err(RecoverError::NotAMember(node));
    }
    let others = state.nodes().filter(|(id, _)| *id != node);
    let members = others.map(|(id, record)| LostMember {
        node: id,
        name: record.facts.name.clone(),
        peer_address: record.facts.peer_address.clone(),
        voter: voters.contains(&id),
        answers: None,
    });
    Ok(Loss {
        node,
        running: false,
        applied,
        last: last.max(applied),
        objects: state.object_count(),
        members: members.collect(),
    })
}
