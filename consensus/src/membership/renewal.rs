//! Automatic renewal of the node certificate, and rotation of the node key on request.
//!
//! One task, [`renew`], runs on every node. It owns nothing and ends when the node stops.
//!
//! Renewal is local, because members identify a node by its key. A rotation registers the new key before using it, and
//! revokes the old key afterwards, so members always accept the presented key. Connections made with the old key finish
//! their requests and take no new ones.

use std::sync::Arc;
use std::time::Duration;

use guideway_identity::Digest;
use guideway_plan::digest;
use guideway_state::{Command, Outcome};
use rustls_pki_types::UnixTime;

use crate::identity::credentials::CredentialsError;
use crate::raft::context::{Context, blocking};
use crate::raft::propose::{ProposeError, Proposer};
use crate::raft::{status, time};
use crate::runtime::metrics;

/// Maximum sleep between expiry checks, because the wall clock may be stepped.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after a renewal failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long live members may take to apply a new key.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for polling their applied indexes.
const PROPAGATION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a rotation of the node key failed.
#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    /// The key could not be made or stored.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The new key could not be registered.
    #[error("failed to register the new key with the cluster, so the old key stays in use: {0}")]
    Propose(#[from] ProposeError),
    /// The cluster rejected the new key.
    #[error("the cluster rejected the new key, so the old key stays in use: {0}")]
    Refused(String),
    /// This node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
}

/// Renews the node certificate after two thirds of its lifetime, until the node stops.
pub(crate) async fn renew(context: Arc<Context>) {
    let credentials = &context.credentials;
    loop {
        let ends = credentials.current().not_after;
        metrics::certificate(ends.as_secs());
        // Clients and peers judge the certificate, so a wrong clock of this node must not date it.
        let now = UnixTime::since_unix_epoch(Duration::from_millis(time::agreed(&context).0));
        let left = ends.as_secs().saturating_sub(now.as_secs());
        let left = Duration::from_secs(left).saturating_sub(credentials.life() / 3);
        // A certificate that was signed while the clock was ahead may not be valid yet for clients.
        let is_early = left > credentials.life() * 2 / 3 + POLL_INTERVAL;
        if !left.is_zero() && !is_early {
            if context.shutdown.pause(left.min(POLL_INTERVAL)).await {
                return;
            }
            let saving = credentials.clone();
            drop(blocking(move || saving.save_certificate()).await);
            continue;
        }
        let renewing = credentials.clone();
        match blocking(move || renewing.renew(now)).await {
            Ok(Ok(renewed)) => {
                metrics::certificate_signed("renewed");
                tracing::info!(not_after = renewed.not_after.as_secs(), "node certificate renewed");
            }
            Ok(Err(error)) => {
                metrics::certificate_signed("failed");
                tracing::error!(%error, not_after = ends.as_secs(), "failed to renew the node certificate");
                if context.shutdown.pause(RETRY_PAUSE).await {
                    return;
                }
            }
            Err(_) => return,
        }
    }
}

/// Replaces this node's private key.
pub(crate) struct NodeKeyRotator {
    context: Arc<Context>,
    proposer: Arc<Proposer>,
    /// Serializes rotations of the node key and of the cluster keys.
    rotation_lock: Arc<tokio::sync::Mutex<()>>,
}

impl NodeKeyRotator {
    pub(crate) fn new(
        context: Arc<Context>,
        proposer: Arc<Proposer>,
        rotation_lock: Arc<tokio::sync::Mutex<()>>,
    ) -> NodeKeyRotator {
        NodeKeyRotator {
            context,
            proposer,
            rotation_lock,
        }
    }

    /// Generates a node key, and switches to it once every live member accepts it. Returns its fingerprint.
    pub(crate) async fn rotate(&self) -> Result<Digest, RotateError> {
        let _rotating = self.rotation_lock.lock().await;
        let old = self.context.credentials.current().key;
        let new = self.context.credentials.next_key()?;
        let index = self.register_keys(&[new.fingerprint(), old]).await?;
        self.await_propagation(index).await;
        let (credentials, fingerprint) = (self.context.credentials.clone(), new.fingerprint());
        let installed = blocking(move || credentials.set_key(&new)).await;
        installed.map_err(|_| RotateError::ShuttingDown)??;
        self.context.peers.retire_connections().await;
        metrics::certificate_signed("rotated");
        tracing::info!(key = %fingerprint, "node key rotated");
        // On failure the next rotation revokes the old key, whose private half is already gone.
        if let Err(error) = self.register_keys(&[fingerprint]).await {
            tracing::warn!(%error, "failed to revoke this node's old key");
        }
        Ok(fingerprint)
    }

    async fn register_keys(&self, keys: &[Digest]) -> Result<u64, RotateError> {
        let command = Command::SetNodeKeys {
            node: self.context.node_id(),
            keys: keys.iter().map(|key| digest::Digest(key.0)).collect(),
        };
        let committed = self.proposer.propose(&command).await?;
        match committed.outcome {
            Outcome::Refused(refusal) => Err(RotateError::Refused(refusal.to_string())),
            _ => Ok(committed.index),
        }
    }

    /// Waits, with a timeout, until every live member has applied `index`. A slower member learns the key from its
    /// peers.
    async fn await_propagation(&self, index: u64) {
        let spread = async {
            loop {
                let nodes = status::nodes(&self.context).await;
                let behind = |view: &guideway_plan::member::NodeView| {
                    let applied = view.figures.as_ref().map(|figures| figures.applied_index);
                    view.record.live && applied.is_none_or(|applied| applied < index)
                };
                if !nodes.iter().any(behind) || self.context.shutdown.pause(PROPAGATION_POLL_INTERVAL).await {
                    return;
                }
            }
        };
        if tokio::time::timeout(PROPAGATION_TIMEOUT, spread).await.is_err() {
            tracing::warn!(waited = ?PROPAGATION_TIMEOUT, "not every live member has applied this node's new key");
        }
    }
}
