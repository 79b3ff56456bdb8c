//! Finalizing an upgrade: raising the cluster level, and the version of the data directory with it.
//!
//! One task, [`mark_data_directory`], runs on every node. It owns nothing, and ends when the node stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use guideway_plan::NodeId;
use guideway_plan::member::NodeRecord;
use guideway_resources::level;
use guideway_state::level_changes::{LevelChange, level_changes};
use guideway_state::{Command, Outcome, Refusal};
use serde::{Deserialize, Serialize};

use super::stale_parts;
use crate::identity::file::Identity;
use crate::raft::context::{Context, blocking};
use crate::raft::propose::{ProposeError, Proposer};
use crate::raft::read;
use crate::raft::read::ReadError;

/// Timeout of the request to each member.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before another attempt to write the identity file.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The cluster levels before and after finalizing; equal if there was nothing to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finalized {
    /// The level before.
    pub from: u32,
    /// The level after, or the one that a dry run would reach.
    pub to: u32,
    /// The changes of behaviour that come with that level.
    pub changes: Vec<LevelChange>,
}

/// How far a request to finalize goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Option<bool>", into = "Option<bool>")]
pub enum FinalizeMode {
    /// Only checks the members, and lists the changes of behaviour.
    DryRun,
    /// Raises the level, unless that changes the behaviour of a listener or route.
    RefuseChanges,
    /// Raises the level in any case.
    AcceptChanges,
}

/// On the wire a mode is whether it is a dry run, or null if it accepts changes.
impl From<FinalizeMode> for Option<bool> {
    fn from(mode: FinalizeMode) -> Option<bool> {
        match mode {
            FinalizeMode::DryRun => Some(true),
            FinalizeMode::RefuseChanges => Some(false),
            FinalizeMode::AcceptChanges => None,
        }
    }
}

impl From<Option<bool>> for FinalizeMode {
    fn from(is_dry_run: Option<bool>) -> FinalizeMode {
        match is_dry_run {
            Some(true) => FinalizeMode::DryRun,
            Some(false) => FinalizeMode::RefuseChanges,
            None => FinalizeMode::AcceptChanges,
        }
    }
}

/// Why an upgrade was not finalized.
#[derive(Debug, thiserror::Error)]
pub enum FinalizeError {
    /// Some members are down or run an older binary; nothing was changed.
    #[error(
        "cluster level {level} needs every member live on Guideway {version} or newer: {}. Upgrade and start these nodes, or remove them with `guideway remove`; nothing was changed",
        .members.join("; ")
    )]
    NotReady {
        /// The level that was requested.
        level: u32,
        /// The first version that supports it.
        version: &'static str,
        /// The name and state of each such member.
        members: Vec<String>,
    },
    /// The level would change listeners or routes, and the operator has not accepted that; nothing was changed.
    #[error(
        "cluster level {level} changes the behaviour of these listeners and routes:\n{}Make these edits, or accept the changes with --accept-changes; nothing was changed",
        String::from_iter(.changes.iter().map(|change| format!("{change}\n")))
    )]
    Changes {
        /// The level that was requested.
        level: u32,
        /// Never empty.
        changes: Vec<LevelChange>,
    },
    /// The task that lists the changes of behaviour has ended; nothing was changed.
    #[error("failed to list the changes of behaviour: {0}; nothing was changed")]
    Preview(String),
    /// The current members could not be read; nothing was changed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The command was not committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Raises the cluster level to this binary's. Also returns the log index of the change, if there was one.
pub(crate) async fn finalize(
    context: &Context,
    proposer: &Proposer,
    mode: FinalizeMode,
) -> Result<(Finalized, Option<u64>), FinalizeError> {
    let state = read::linearizable(context, context.request_timeout()).await?.state;
    let from = state.level();
    let level = context.config.facts.level.min(level::CURRENT).max(from);
    let judged = Arc::clone(&state);
    let changes =
        blocking(move || [level_changes(&judged, level), stale_parts::changes(&judged, level)].concat()).await;
    let changes = changes.map_err(|error| FinalizeError::Preview(error.to_string()))?;
    let finalized = Finalized {
        from,
        to: level,
        changes,
    };
    if level == from {
        return Ok((finalized, None));
    }
    let not_ready = |members| FinalizeError::NotReady {
        level,
        version: level::release(level).version,
        members,
    };
    let checks = state
        .nodes()
        .map(|(node, record)| finalize_blocker(context, node, record, level));
    let members: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    if !members.is_empty() {
        return Err(not_ready(members));
    }
    match mode {
        FinalizeMode::DryRun => return Ok((finalized, None)),
        FinalizeMode::RefuseChanges if !finalized.changes.is_empty() => {
            let changes = finalized.changes;
            return Err(FinalizeError::Changes { level, changes });
        }
        FinalizeMode::RefuseChanges | FinalizeMode::AcceptChanges => {}
    }
    let committed = proposer.propose(&Command::Finalize { level }).await?;
    let index = match committed.outcome {
        Outcome::Refused(Refusal::NodeTooOld { name, version, .. }) => {
            return Err(not_ready(vec![format!("{name} runs {version}")]));
        }
        Outcome::Refused(Refusal::NodeNotLive(name)) => return Err(not_ready(vec![format!("{name} is down")])),
        _ => committed.index,
    };
    context.wait_applied(index).await;
    Ok((finalized, Some(index)))
}

/// Why a member prevents finalizing, if it does. The state alone is not enough: a node that has just gone back to the
/// previous binary is still recorded with the new one, under the incarnation that it had.
async fn finalize_blocker(context: &Context, node: NodeId, record: &NodeRecord, level: u32) -> Option<String> {
    let facts = &record.facts;
    if facts.level < level {
        return Some(format!("{} runs {}", facts.name, facts.version));
    }
    let running = match node == context.node_id() {
        true => Some(context.config.incarnation),
        false => context.ping(node, PING_TIMEOUT).await.map(|pong| pong.incarnation),
    };
    match running {
        None => Some(format!("{} is down", facts.name)),
        Some(_) if !record.live || running != record.incarnation => Some(format!("{} is still starting", facts.name)),
        Some(_) => None,
    }
}

/// Raises the version of the identity file each time the cluster level rises, so that older binaries refuse the data
/// directory.
pub(crate) async fn mark_data_directory(context: Arc<Context>) {
    let mut applied = context.applied.subscribe();
    let mut stopping = context.shutdown.subscribe();
    let mut identity = context.identity.clone();
    identity.started = true;
    loop {
        let level = applied.borrow_and_update().state.level();
        if identity.raise_to(level) {
            write_identity(&context, &identity).await;
        }
        tokio::select! {
            biased;
            changed = applied.changed() => if changed.is_err() { return },
            _ = stopping.wait_for(|stopping| *stopping) => return,
        }
    }
}

/// Writes the identity file, and retries until that succeeds or the node stops.
async fn write_identity(context: &Context, identity: &Identity) {
    loop {
        let (identity, data_dir) = (identity.clone(), context.config.data_dir.clone());
        let Ok(Err(error)) = blocking(move || identity.write(&data_dir)).await else {
            return;
        };
        tracing::warn!(%error, path = ?context.config.data_dir, "failed to write the new format version to identity.json; retrying");
        if context.shutdown.pause(RETRY_PAUSE).await {
            return;
        }
    }
}
