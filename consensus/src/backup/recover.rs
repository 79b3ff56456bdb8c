//! A quorum that is lost for good: what one node has becomes the cluster.
//!
//! After its last log entry the node gets two kinds of entries that nobody but it has: that it is the only voter, and that
//! the others are members no more. Raft is stopped for it and started again; the process goes on, with the state it has, the
//! data plane and every session. Entries that the node had and did not know committed are kept, since the lost majority may
//! have had and acknowledged them; what only the lost ones had is gone.
//!
//! The lost ones must never start again: a majority of them would be a cluster of its own.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use guideway_model::NodeId;
use guideway_model::state::State;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::backup::offline::Stopped;
use crate::config::error::StartError;
use crate::raft::context::Context;
use crate::raft::rebuild::rebuild;
use crate::raft::status;
use crate::raft::supervisor::RebuildRequest;

/// What is known of a loss before anything is done about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The node that is left.
    pub node: NodeId,
    /// Whether it runs.
    pub running: bool,
    /// Last log index that it has applied: so far, nothing that was acknowledged is missing.
    pub applied: u64,
    /// Last log index that it has. What lies between may have been acknowledged, and is kept.
    pub last: u64,
    /// Objects it has.
    pub objects: usize,
    /// The members that are given up.
    pub members: Vec<LostMember>,
}

/// A member that is given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostMember {
    /// Its number.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Where its peers reached it.
    pub peer_address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it answers now; `None` if it was not asked.
    pub answers: Option<bool>,
}

/// Why a quorum was not rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// Nothing is lost.
    #[error(
        "{answering} of {voters} voters are reachable, so the cluster has quorum and needs no recovery. Remove individual members with `guideway remove`"
    )]
    QuorumLives {
        /// Voters that answer, this node included.
        answering: usize,
        /// Voters there are.
        voters: usize,
    },
    /// The node is nobody's.
    #[error(
        "node {0} is not a member according to its own state: it was removed, or never caught up. Use another node's data directory"
    )]
    NotAMember(NodeId),
    /// The folder cannot be used.
    #[error(transparent)]
    Folder(#[from] StartError),
    /// The store cannot be written.
    #[error("failed to write the store: {0}")]
    Store(io::Error),
    /// The node does something else.
    #[error("the node is already recovering the cluster, or is shutting down")]
    Busy,
    /// Not in time.
    #[error("the store was rebuilt, but the node did not become leader within {0:?}; check its log")]
    NotLeading(Duration),
}

/// How long the node may take to lead what is left.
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

    /// What is lost.
    ///
    /// # Errors
    /// A majority answers, or the node is no member.
    pub(crate) async fn loss(&self) -> Result<Loss, RecoverError> {
        let status = status::status(&self.context);
        let views = status::nodes(&self.context).await;
        let answers = |id: NodeId| {
            let found = views.iter().find(|view| view.id == id);
            id == self.context.node_id() || found.is_some_and(|view| view.figures.is_some())
        };
        // In the middle of a change a majority is needed of those before and of those after.
        let counted = self.electorates().into_iter().map(|voters| {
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

    /// Each set of voters that must agree.
    fn electorates(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.context.raft.metrics();
        let configs = metrics
            .iter()
            .flat_map(|metrics| metrics.membership_config.membership().get_joint_config());
        configs
            .map(|voters| voters.iter().copied().map(NodeId).collect())
            .collect()
    }

    /// Makes this node the only member of its cluster, while everything but Raft goes on.
    ///
    /// # Errors
    /// A majority answers, or the store cannot be written.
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
    /// What is lost, if the others are.
    ///
    /// # Errors
    /// The node is no member.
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
    /// The node is no member, or the store cannot be written.
    pub async fn recover(self, peer_address: &str) -> Result<Loss, RecoverError> {
        let loss = self.loss()?;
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
