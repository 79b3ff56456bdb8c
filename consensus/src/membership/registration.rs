//! A node's own periodic tasks: registering as up, snapshots and metrics.
//!
//! [`announce`], [`snapshots`] and [`measure`] each run as a task. They own nothing and end when the node stops.

use std::sync::Arc;
use std::time::Duration;

use guideway_state::{Command, Outcome};
use tokio::task::spawn_blocking;

use crate::raft::context::Context;
use crate::raft::disk_space::{IDLE_SAMPLE_INTERVAL, SAMPLE_INTERVAL};
use crate::raft::propose::Proposer;
use crate::raft::state_machine::SnapshotPressure;
use crate::raft::status::StoreHealth;
use crate::raft::{read, status};
use crate::runtime::metrics;

/// Pause after the cluster rejects the registration.
const REFUSED_PAUSE: Duration = Duration::from_secs(15);

/// Pause after a registration attempt fails.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Registers this incarnation as up once it has caught up, and again whenever the state disagrees.
pub(crate) async fn announce(context: Arc<Context>, proposer: Arc<Proposer>) {
    let mut met = false;
    while read::linearizable(&context, context.request_timeout()).await.is_err() {
        met = met || register_new_address(&context, &proposer).await;
        if context.shutdown.pause(RETRY_PAUSE).await {
            return;
        }
    }
    let mut applied = context.applied.subscribe();
    let mut stopping = context.shutdown.subscribe();
    loop {
        let known = {
            let now = applied.borrow_and_update();
            let record = now.state.node(context.node_id());
            // An in-place upgrade keeps the incarnation, and may change the version and the addresses.
            record.map(|record| {
                record.live
                    && record.incarnation == Some(context.config.incarnation)
                    && record.facts == context.config.facts
            })
        };
        match known {
            None => {
                tracing::warn!(
                    node = context.config.facts.name,
                    "this node is no longer a member of the cluster"
                );
                return;
            }
            Some(false) if !register(&context, &proposer).await => {
                if context.shutdown.pause(RETRY_PAUSE).await {
                    return;
                }
            }
            Some(_) => tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => return,
                changed = applied.changed() => if changed.is_err() { return },
            },
        }
    }
}

/// Registers a changed peer address. The leader still dials the old one, so this node cannot learn which member is the
/// leader and tries each in turn. Returns whether the change was committed.
async fn register_new_address(context: &Context, proposer: &Proposer) -> bool {
    let state = context.applied.current().state;
    let own = state.node(context.node_id());
    if own.is_none_or(|record| record.facts.peer_address == context.config.facts.peer_address) {
        return false;
    }
    let others = state
        .nodes()
        .map(|(node, _)| node)
        .filter(|node| *node != context.node_id());
    for node in others {
        if proposer.propose_through(node, &up(context)).await {
            tracing::info!(
                leader = context.applied.name_of(node),
                address = context.config.facts.peer_address,
                "registered this node's new peer address"
            );
            return true;
        }
    }
    false
}

fn up(context: &Context) -> Command {
    Command::NodeUp {
        node: context.node_id(),
        incarnation: context.config.incarnation,
        facts: context.config.facts.clone(),
    }
}

async fn register(context: &Context, proposer: &Proposer) -> bool {
    match proposer.propose(&up(context)).await.map(|committed| committed.outcome) {
        Ok(Outcome::Refused(refusal)) => {
            tracing::error!(
                reason = %refusal,
                "node registration rejected by the cluster"
            );
            // Back off: each attempt adds a log entry, and only an operator can fix the cause.
            context.shutdown.pause(REFUSED_PAUSE).await;
            false
        }
        Ok(_) => {
            tracing::info!(node = context.config.facts.name, "node registered as UP");
            true
        }
        Err(error) => {
            tracing::debug!(%error, "node registration failed; retrying");
            false
        }
    }
}

/// Triggers a snapshot whenever enough of the log has been applied.
pub(crate) async fn snapshots(context: Arc<Context>, pressure: Arc<SnapshotPressure>) {
    let mut stopping = context.shutdown.subscribe();
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = pressure.due() => {}
        }
        // A snapshot could fill the disk and stop the log, which grows slowly while space is low.
        if let Err(full) = context.space.check_local(context.id()) {
            tracing::warn!(error = %full, "snapshot skipped: low disk space");
            continue;
        }
        if let Some(running) = context.raft.running()
            && let Err(fatal) = running.raft.trigger().snapshot().await
        {
            tracing::warn!(error = %fatal, "failed to trigger a snapshot");
        }
    }
}

/// Measures free space and sets gauges.
pub(crate) async fn measure(context: Arc<Context>) {
    let (mut leader, mut applied) = (None, context.applied.subscribe());
    let mut sampling = None;
    while !context.shutdown.pause(SAMPLE_INTERVAL).await {
        // The gauges must not wait for a hung disk.
        let sampled = context.clone();
        let sample = sampling.get_or_insert_with(|| spawn_blocking(move || sampled.space.sample()));
        match tokio::time::timeout(SAMPLE_INTERVAL, sample).await {
            Ok(Ok(())) => sampling = None,
            Ok(Err(_)) => return,
            Err(_) => {}
        }
        let status = status::status(&context);
        let leads = status.leader == Some(context.node_id());
        metrics::raft(status.term, leads, status.last_applied, status.commit);
        metrics::levels(context.applied.current().state.level(), context.config.facts.level);
        let healthy = !matches!(status.store, StoreHealth::Failed { .. });
        metrics::store(healthy, status.log_bytes, context.space.report().free_bytes);
        if status.leader.is_some() && status.leader != leader {
            leader = status.leader;
            metrics::leader_changed();
        }
        if healthy && status.leader.is_some() && context.space.report().is_ample() {
            tokio::select! {
                _ = context.shutdown.pause(IDLE_SAMPLE_INTERVAL - SAMPLE_INTERVAL) => {}
                Ok(()) = applied.changed() => {}
            }
        }
    }
}
