//! Online rotation of the CA and of the Secret encryption key.
//!
//! The node that an operator asks generates the keys and replicates their ids ([`ClusterKeys`]). Each member fetches
//! the keys from its peers (`follower`), and the leader moves the rotation through its phases (`leader`). Both act on
//! the state alone, so a rotation survives restarts and elections, and a member that was down catches up in the same
//! way.

pub(crate) mod follower;
pub(crate) mod leader;

use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;
use guideway_state::cluster_keys::{ClusterKeys, KeyIds, RotationPhase};
use guideway_state::{Command, State};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::identity::credentials::CredentialsError;
use crate::identity::credentials::keyring::Keyring;
use crate::raft::context::Context;
use crate::raft::propose::{ProposeError, Proposer};
use crate::raft::read;
use crate::raft::read::ReadError;

/// How long a command waits for a rotation.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How much of a rotation to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rotation {
    /// Generate new keys, use them and retire the old ones.
    Complete,
    /// Generate new keys and have every member accept them.
    Prepare,
    /// Use the prepared keys and retire the old ones.
    Finish,
}

/// The result of a rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotatedKeys {
    /// The new keys.
    pub keys: KeyIds,
    /// Names of the members that are down and will fetch them when they return.
    pub down: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RotateKeysError {
    #[error("no key rotation is prepared; run the command with --prepare first, or without --finish")]
    NotPrepared,
    #[error("a member was removed after the new keys were generated, and may have them; start the rotation again")]
    Exposed,
    #[error("another key rotation was started at the same time, and replaces this one")]
    Superseded,
    #[error(
        "the key rotation is still waiting for {waiting}, and continues in the background; see the log of that node"
    )]
    TimedOut { waiting: String },
    #[error(transparent)]
    Keys(#[from] CredentialsError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Starts rotations of the cluster keys and tracks their progress.
pub(crate) struct ClusterKeyRotator {
    context: Arc<Context>,
    proposer: Arc<Proposer>,
    /// Serializes rotations of the node key and of the cluster keys.
    rotation_lock: Arc<tokio::sync::Mutex<()>>,
    /// Keys that this node has generated for a rotation, until they are in its keyring.
    new_keys: watch::Sender<Option<Keyring>>,
}

impl ClusterKeyRotator {
    pub(crate) fn new(
        context: Arc<Context>,
        proposer: Arc<Proposer>,
        rotation_lock: Arc<tokio::sync::Mutex<()>>,
    ) -> ClusterKeyRotator {
        ClusterKeyRotator {
            context,
            proposer,
            rotation_lock,
            new_keys: watch::Sender::new(None),
        }
    }

    pub(crate) async fn rotate_keys(&self, extent: Rotation) -> Result<RotatedKeys, RotateKeysError> {
        let _rotating = self.rotation_lock.lock().await;
        // Also makes sure that this node knows of every removal before it has keys to give out.
        let state = read::linearizable(&self.context, self.context.request_timeout())
            .await?
            .state;
        let record = match extent {
            Rotation::Finish => resume_step(&state)?,
            Rotation::Complete | Rotation::Prepare => self.first_step(&state, extent).await?,
        };
        let index = self
            .proposer
            .propose(&Command::SetClusterKeys(record.clone()))
            .await?
            .index;
        self.context.wait_applied(index).await;
        let state = self.rotation_reaches(&record, extent == Rotation::Prepare).await?;
        if state.removed_members() != record.removed_members {
            return Err(RotateKeysError::Exposed);
        }
        let down = state.nodes().filter(|(_, member)| !member.live);
        Ok(RotatedKeys {
            keys: record.newest().clone(),
            down: down.map(|(_, member)| member.facts.name.clone()).collect(),
        })
    }

    /// The first step of a rotation with fresh keys. It replaces one that has not switched yet, and waits for one that
    /// has.
    async fn first_step(&self, state: &State, extent: Rotation) -> Result<ClusterKeys, RotateKeysError> {
        let keyring = self.context.credentials.keyring();
        let (step, active) = match state.cluster_keys() {
            None => (0, keyring.ids()),
            // Recovered from a node that never fetched the active keys: they are lost, and it starts from its own.
            Some(record) if state.nodes().count() == 1 && !keyring.has_sealing_key(&record.active.sealing) => {
                (record.step, keyring.ids())
            }
            Some(record) if matches!(record.phase, RotationPhase::Switching(_)) => {
                self.rotation_reaches(record, false).await?;
                (record.step + 1, record.active.clone())
            }
            Some(record) => (record.step, record.active.clone()),
        };
        let keys = Keyring::generate(&self.context.identity.cluster)?;
        let phase = match extent {
            Rotation::Prepare => RotationPhase::Prepared(keys.ids()),
            Rotation::Complete | Rotation::Finish => RotationPhase::Distributing(keys.ids()),
        };
        self.new_keys.send_replace(Some(keys));
        Ok(ClusterKeys {
            step: step + 1,
            active,
            phase,
            removed_members: state.removed_members(),
        })
    }

    /// Waits until every live member has followed this rotation to its end, or with `is_held` to its present phase.
    async fn rotation_reaches(&self, started: &ClusterKeys, is_held: bool) -> Result<Arc<State>, RotateKeysError> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let state = self.context.applied.current().state;
            let mut lagging = vec![self.context.node_id()];
            if let Some(record) = state.cluster_keys().filter(|record| record.step >= started.step) {
                if record.newest() != started.newest() {
                    return Err(RotateKeysError::Superseded);
                }
                lagging = self.lagging_members(&state, record);
                if lagging.is_empty() && (is_held || record.phase == RotationPhase::Stable) {
                    return Ok(state);
                }
            }
            if Instant::now() >= deadline || self.context.shutdown.pause(POLL_INTERVAL).await {
                let names: Vec<String> = lagging
                    .into_iter()
                    .map(|node| self.context.applied.name_of(node))
                    .collect();
                let waiting = if names.is_empty() {
                    "the leader".to_owned()
                } else {
                    names.join(", ")
                };
                return Err(RotateKeysError::TimedOut { waiting });
            }
        }
    }

    /// The step of rotation that this node has completed; 0 if its keyring does not follow its state.
    pub(crate) fn key_step(&self) -> u64 {
        let state = self.context.applied.current().state;
        let followed = state
            .cluster_keys()
            .filter(|record| self.context.credentials.keyring().follows(record));
        followed.map_or(0, |record| record.step)
    }

    fn has_followed(&self, node: NodeId, record: &ClusterKeys) -> bool {
        let step = match node == self.context.node_id() {
            true => self.key_step(),
            false => self
                .context
                .timeouts
                .peers()
                .get(&node)
                .map_or(0, |peer| peer.pong.key_step),
        };
        step >= record.step
    }

    /// The live members that have not completed this step.
    fn lagging_members(&self, state: &State, record: &ClusterKeys) -> Vec<NodeId> {
        let lagging = state
            .nodes()
            .filter(|(node, member)| member.live && !self.has_followed(*node, record));
        lagging.map(|(node, _)| node).collect()
    }
}

/// The step that resumes a prepared rotation.
fn resume_step(state: &State) -> Result<ClusterKeys, RotateKeysError> {
    let prepared = state
        .cluster_keys()
        .filter(|record| matches!(record.phase, RotationPhase::Prepared(_)));
    let record = prepared
        .and_then(ClusterKeys::advanced)
        .ok_or(RotateKeysError::NotPrepared)?;
    if record.removed_members != state.removed_members() {
        return Err(RotateKeysError::Exposed);
    }
    Ok(record)
}
