//! Keeps a node's keyring in step with the replicated record, with keys from its peers.
//!
//! One task, [`follow_keys`], runs on every node. It owns nothing and ends when the node stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_plan::NodeId;
use guideway_state::cluster_keys::{ClusterKeys, RotationPhase};

use super::ClusterKeyRotator;
use crate::identity::credentials::CredentialsError;
use crate::identity::credentials::keyring::{Keyring, SentKeyring};
use crate::raft::context::blocking;
use crate::runtime::metrics;
use crate::transport::{Call, Target};

const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Failed attempts before the first warning, and between two warnings.
const FIRST_WARNING: u32 = 50;
const WARNING_PERIOD: u32 = 600;

#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(
        "no reachable member has them; if the node that generated them is lost, run `guideway cluster rotate-keys` again"
    )]
    Missing,
    #[error(transparent)]
    Store(#[from] CredentialsError),
}

pub(crate) async fn follow_keys(rotator: Arc<ClusterKeyRotator>) {
    let (mut applied, mut stopping) = (
        rotator.context.applied.subscribe(),
        rotator.context.shutdown.subscribe(),
    );
    let (mut done, mut failures) = (None, 0_u32);
    loop {
        metrics::trusted_authorities(rotator.context.credentials.keyring().standby().is_some());
        let record = tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            changed = applied.wait_for(|applied| applied.state.cluster_keys() != done.as_ref()) => match changed {
                Ok(applied) => applied.state.cluster_keys().cloned(),
                Err(_) => return,
            }
        };
        let followed = match &record {
            Some(record) => follow(&rotator, record).await,
            None => Ok(()),
        };
        let Err(error) = followed else {
            (done, failures) = (record, 0);
            continue;
        };
        failures = failures.wrapping_add(1);
        if failures % WARNING_PERIOD == FIRST_WARNING {
            tracing::warn!("failed to install the cluster's new keys: {error}");
        }
        if rotator.context.shutdown.pause(RETRY_PAUSE).await {
            return;
        }
    }
}

async fn follow(rotator: &ClusterKeyRotator, record: &ClusterKeys) -> Result<(), FollowError> {
    let own = rotator.context.credentials.keyring();
    if own.follows(record) || own.is_ahead_of(record) {
        return Ok(());
    }
    let keyring = gather(rotator, &own, record).await.ok_or(FollowError::Missing)?;
    let is_complete = keyring.follows(record);
    // Without the standby keys it is still worth having, if it brings the active ones.
    if is_complete || keyring.ids() != own.ids() {
        let credentials = rotator.context.credentials.clone();
        let stored = blocking(move || credentials.set_keyring(keyring)).await;
        stored.map_err(|_| FollowError::Missing)??;
        let phase = match record.phase {
            RotationPhase::Stable => "stable",
            RotationPhase::Prepared(_) => "prepared",
            RotationPhase::Distributing(_) => "distributing",
            RotationPhase::Switching(_) => "switching",
        };
        let (ca, encryption_key) = (&record.active.authority, &record.active.sealing);
        tracing::info!(step = record.step, %ca, %encryption_key, phase, "cluster keys installed");
    }
    is_complete.then_some(()).ok_or(FollowError::Missing)
}

/// The keyring for a record. Peers are asked only for what this node lacks, and only keys with the record's ids are put
/// to use.
async fn gather(rotator: &ClusterKeyRotator, own: &Keyring, record: &ClusterKeys) -> Option<Keyring> {
    let mut sources: Vec<Keyring> = rotator
        .new_keys
        .borrow()
        .iter()
        .filter(|keys| keys.ids() == *record.newest())
        .cloned()
        .collect();
    let peers = rotator
        .context
        .trust
        .addresses()
        .into_iter()
        .filter(|(node, _)| *node != rotator.context.id());
    let mut fetches: FuturesUnordered<_> = peers.map(|(node, address)| fetch(rotator, node, address)).collect();
    loop {
        let keyring = own.arranged(record, &sources);
        if keyring.as_ref().is_some_and(|keyring| keyring.follows(record)) {
            return keyring;
        }
        match fetches.next().await {
            Some(fetched) => sources.extend(fetched),
            None => return keyring,
        }
    }
}

async fn fetch(rotator: &ClusterKeyRotator, node: u64, address: String) -> Option<Keyring> {
    let target = Target {
        address,
        node: Some(node),
    };
    let sent: SentKeyring = rotator
        .context
        .peers
        .call(&target, Call::Keyring, &(), FETCH_TIMEOUT)
        .await
        .ok()?;
    sent.parse()
        .inspect_err(|error| tracing::warn!(node = rotator.context.applied.name_of(NodeId(node)), %error, "received an invalid keyring from a member"))
        .ok()
}
