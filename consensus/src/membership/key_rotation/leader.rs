//! The leader's part of a key rotation: it re-encrypts Secrets and advances the phases.
//!
//! One task, [`lead_rotation`], runs on every node and acts only while it leads. It owns nothing and ends when the node
//! stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use guideway_identity::SealingKeyId;
use guideway_resources::resource::Secret;
use guideway_resources::{Kind, Object, sealing};
use guideway_state::cluster_keys::{ClusterKeys, RotationPhase};
use guideway_state::command::Part;
use guideway_state::{Command, State};

use super::ClusterKeyRotator;
use crate::raft::status;

/// Pause between two passes. Members also have this long to hand new keys to their API and heartbeat thread.
const INTERVAL: Duration = Duration::from_millis(250);

/// Secrets that are re-encrypted at once.
const BATCH: usize = 32;

pub(crate) async fn lead_rotation(rotator: Arc<ClusterKeyRotator>) {
    let (mut applied, mut stopping) = (
        rotator.context.applied.subscribe(),
        rotator.context.shutdown.subscribe(),
    );
    let mut warned = None;
    loop {
        let state = applied.borrow_and_update().state.clone();
        let mut is_idle = true;
        if let Some(record) = state
            .cluster_keys()
            .filter(|_| rotator.context.raft.leader() == Some(rotator.context.id()))
        {
            let is_quiet = warned == Some(record.step);
            // Also when no rotation is in progress: a write that was encrypted before the switch may commit after it.
            let pass = reencrypt(&rotator, &state, record, is_quiet).await;
            warned = warned.filter(|_| is_quiet).or(pass.has_skipped.then_some(record.step));
            let is_running = matches!(
                record.phase,
                RotationPhase::Distributing(_) | RotationPhase::Switching(_)
            );
            if is_running && pass.is_done && is_followed(&rotator, &state, record) {
                advance(&rotator, record).await;
            }
            is_idle = pass.is_done && !is_running;
        }
        if is_idle {
            // A new leader applies an entry of its term, which ends this wait.
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => return,
                changed = applied.changed() => if changed.is_err() { return },
            }
        }
        if rotator.context.shutdown.pause(INTERVAL).await {
            return;
        }
    }
}

/// Whether every live member has completed the step, and a majority of the voters, so that the keys are as durable as
/// the log.
fn is_followed(rotator: &ClusterKeyRotator, state: &State, record: &ClusterKeys) -> bool {
    let voters = status::status(&rotator.context).voters;
    let followed = voters
        .iter()
        .filter(|node| rotator.has_followed(**node, record))
        .count();
    rotator.lagging_members(state, record).is_empty() && 2 * followed > voters.len()
}

async fn advance(rotator: &ClusterKeyRotator, record: &ClusterKeys) {
    if !rotator.context.shutdown.pause(INTERVAL).await
        && let Some(next) = record.advanced()
        && let Err(error) = rotator.proposer.propose(&Command::SetClusterKeys(next)).await
    {
        tracing::warn!(%error, "the key rotation did not advance; retrying");
    }
}

struct Pass {
    /// Nothing was left to re-encrypt.
    is_done: bool,
    /// Some Secret cannot be decrypted, and stays as it is.
    has_skipped: bool,
}

/// Re-encrypts the Secrets that are not encrypted with the active key. One that changes meanwhile is left for the next
/// pass.
async fn reencrypt(rotator: &ClusterKeyRotator, state: &State, record: &ClusterKeys, is_quiet: bool) -> Pass {
    let mut pass = Pass {
        is_done: rotator.context.credentials.keyring().ids() == record.active,
        has_skipped: false,
    };
    if !pass.is_done {
        return pass;
    }
    let active: Option<SealingKeyId> = record.active.sealing.parse().ok();
    let stale = state.list(Kind::Secret, None, None).filter_map(|object| match object {
        Object::Secret(secret) => {
            (SealingKeyId::of_envelope(&secret.sealed.as_ref()?.envelope.0) != active).then(|| secret.clone())
        }
        _ => None,
    });
    let stale: Vec<_> = stale.collect();
    for batch in stale.chunks(BATCH) {
        let mut commands = Vec::new();
        for secret in batch {
            match sealing::reseal(secret, rotator.context.credentials.sealing()) {
                Ok(resealed) => commands.push(Command::Replace {
                    object: Object::Secret(Arc::new(resealed)),
                    part: Part::Main,
                    expected: Some(secret.metadata.resource_version),
                    uid: Some(secret.metadata.uid.clone()),
                }),
                Err(error) if !is_quiet => {
                    tracing::warn!("{error}; it is not re-encrypted: replace or delete it");
                    pass.has_skipped = true;
                }
                Err(_) => {}
            }
        }
        pass.is_done &= commands.is_empty();
        let results = join_all(commands.iter().map(|command| rotator.proposer.propose(command))).await;
        if let Some(error) = results.into_iter().find_map(Result::err) {
            tracing::debug!(%error, "Secrets were not re-encrypted; retrying");
            break;
        }
    }
    reencrypt_earlier_versions(rotator, state, active, is_quiet, &mut pass).await;
    pass
}

/// Re-encrypts the Secrets in the configuration history and the last good versions, which a retired key must not open either.
async fn reencrypt_earlier_versions(
    rotator: &ClusterKeyRotator,
    state: &State,
    active: Option<SealingKeyId>,
    is_quiet: bool,
    pass: &mut Pass,
) {
    let mut stale = Vec::new();
    for (revision, secret) in earlier_versions(state) {
        if let Some(sealed) = &secret.sealed
            && SealingKeyId::of_envelope(&sealed.envelope.0) != active
        {
            stale.push((revision, Arc::clone(secret)));
        }
    }
    for batch in stale.chunks(BATCH) {
        let mut commands = Vec::new();
        for (revision, secret) in batch {
            match sealing::reseal(secret, rotator.context.credentials.sealing()) {
                Ok(resealed) => commands.extend(resealed.sealed.map(|sealed| {
                    let (key, envelope) = (Object::Secret(Arc::clone(secret)).key(), sealed.envelope);
                    let version = secret.metadata.resource_version;
                    match *revision {
                        Some(revision) => Command::ResealRevision {
                            revision,
                            key,
                            envelope,
                        },
                        None => Command::ResealLastGood { key, version, envelope },
                    }
                })),
                Err(error) if !is_quiet => {
                    match revision {
                        Some(revision) => {
                            tracing::warn!("{error}; its version before revision {revision} is not re-encrypted")
                        }
                        None => tracing::warn!("{error}; its last good version is not re-encrypted"),
                    }
                    pass.has_skipped = true;
                }
                Err(_) => {}
            }
        }
        pass.is_done &= commands.is_empty();
        let results = join_all(commands.iter().map(|command| rotator.proposer.propose(command))).await;
        if let Some(error) = results.into_iter().find_map(Result::err) {
            tracing::debug!(%error, "earlier versions of Secrets were not re-encrypted; retrying");
            return;
        }
    }
}

/// Each version with the revision that holds it, or `None` for a last good version.
fn earlier_versions(state: &State) -> impl Iterator<Item = (Option<u64>, &Arc<Secret>)> {
    let history = state
        .history()
        .secrets()
        .map(|(revision, secret)| (Some(revision), secret));
    history.chain(state.last_good_secrets().map(|secret| (None, secret)))
}
