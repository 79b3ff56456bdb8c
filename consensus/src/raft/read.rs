//! Linearizable reads, using Raft's ReadIndex.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use guideway_plan::NodeId;
use guideway_state::State;
use guideway_state::state::Applied;
use openraft::ReadPolicy;
use serde::{Deserialize, Serialize};

use crate::raft::context::Context;
use crate::runtime::metrics;
use crate::transport::Call;

/// Why a linearizable read failed; the local state can still be read by [`crate::Consensus::watch`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader could confirm its leadership to this node in time.
    #[error(
        "no leader could confirm its leadership within {waited:?}: the cluster has no quorum, or is electing a leader"
    )]
    NoLeader {
        /// The time spent waiting.
        waited: Duration,
    },
    /// This node did not apply the read index in time.
    #[error("this node has applied log index {applied} and did not catch up to {wanted} within {waited:?}")]
    Behind {
        /// This node's applied index.
        applied: u64,
        /// The read index.
        wanted: u64,
        /// The time spent waiting.
        waited: Duration,
    },
    /// This node's store has failed and Raft has stopped here.
    #[error("this node's store has failed: {problem}")]
    StoreFailed {
        /// The cause of the failure.
        problem: String,
    },
    /// This node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
}

/// How long a state is held back for its encryption key, which takes one round trip to fetch.
const KEY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the leader may take to confirm its leadership before the read is retried.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to a ReadIndex request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadIndex {
    /// Every write acknowledged before the request is at or below this index.
    Index(u64),
    /// The node is not the leader, or could not confirm that it is.
    NotLeader,
}

/// A state that has every write acknowledged before the call.
pub(crate) fn linearizable(context: &Context, timeout: Duration) -> BoxFuture<'_, Result<Applied, ReadError>> {
    Box::pin(async move {
        let outcome = linearizable_until(context, Instant::now() + timeout, timeout).await;
        if let Ok(applied) = &outcome {
            await_keys(context, &applied.state).await;
        }
        metrics::read(match &outcome {
            Ok(_) => "served",
            Err(ReadError::NoLeader { .. }) => "no_leader",
            Err(ReadError::Behind { .. }) => "behind",
            Err(ReadError::StoreFailed { .. }) => "store_failed",
            Err(ReadError::ShuttingDown) => "shutting_down",
        });
        outcome
    })
}

/// Waits until this node has the key that encrypts the Secrets of a state. Only a node that missed a rotation has to,
/// and not for long: without the key everything but Secrets still works.
pub(crate) async fn await_keys(context: &Context, state: &State) {
    if let Some(record) = state.cluster_keys() {
        let mut keyring = context.credentials.watch_keyring();
        let is_there =
            keyring.wait_for(|keyring| keyring.is_ahead_of(record) || keyring.has_sealing_key(&record.active.sealing));
        drop(tokio::time::timeout(context.timeouts.for_log(KEY_TIMEOUT), is_there).await);
    }
}

async fn linearizable_until(context: &Context, deadline: Instant, waited: Duration) -> Result<Applied, ReadError> {
    let wanted = loop {
        if context.shutdown.is_stopping() {
            return Err(ReadError::ShuttingDown);
        }
        let running = context.raft.running_or_problem().map_err(|problem| match problem {
            Some(problem) => ReadError::StoreFailed { problem },
            None => ReadError::ShuttingDown,
        })?;
        let leader = running.metrics().current_leader;
        let reply = match leader {
            Some(leader) if leader == context.id() => read_index(context).await,
            Some(leader) => ask_read_index(context, leader).await,
            None => ReadIndex::NotLeader,
        };
        match reply {
            ReadIndex::Index(index) => break index,
            ReadIndex::NotLeader if Instant::now() >= deadline => return Err(ReadError::NoLeader { waited }),
            ReadIndex::NotLeader => running.wait_for_leader_change(leader).await,
        }
    };
    let mut applied = context.applied.subscribe();
    let there = tokio::time::timeout_at(deadline.into(), applied.wait_for(|applied| applied.index >= wanted)).await;
    match there {
        Ok(Ok(applied)) => Ok(applied.clone()),
        Ok(Err(_)) => Err(ReadError::ShuttingDown),
        Err(_) => Err(ReadError::Behind {
            applied: context.applied.current().index,
            wanted,
            waited,
        }),
    }
}

/// The index to wait for, if this node leads and a majority confirms it.
pub(crate) async fn read_index(context: &Context) -> ReadIndex {
    let Some(running) = context.raft.running() else {
        return ReadIndex::NotLeader;
    };
    let confirm = running.raft.get_read_linearizer(ReadPolicy::ReadIndex);
    match tokio::time::timeout(context.timeouts.for_log(CONFIRM_TIMEOUT), confirm).await {
        Ok(Ok(linearizer)) => ReadIndex::Index(linearizer.read_log_id().index()),
        Ok(Err(_)) | Err(_) => ReadIndex::NotLeader,
    }
}

async fn ask_read_index(context: &Context, leader: u64) -> ReadIndex {
    let Some(target) = context.members.target(leader) else {
        return ReadIndex::NotLeader;
    };
    let reply = context
        .peers
        .call(
            &target,
            Call::ReadIndex,
            &(),
            context.timeouts.for_log(2 * CONFIRM_TIMEOUT),
        )
        .await;
    reply.unwrap_or_else(|error| {
        tracing::debug!(leader = context.applied.name_of(NodeId(leader)), %error, "read index request to the leader failed");
        ReadIndex::NotLeader
    })
}
