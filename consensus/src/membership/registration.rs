//! A node's own periodic tasks: registering as up, snapshots and metrics.
//!
//! Who lives here: one task for each of [`announce`], [`snapshots`] and [`measure`]; they own nothing and end when the
//! node stops.

use std::sync::Arc;
use std::time::Duration;

use guideway_model::Outcome;
use guideway_model::command::Command;

use crate::raft::disk_space::SAMPLE_INTERVAL;
use crate::raft::shared::{Engine, blocking};
use crate::raft::status::StoreHealth;
use crate::runtime::metrics;

/// Pause after the cluster refused this node's start.
const REFUSED_PAUSE: Duration = Duration::from_secs(15);

/// Pause after an attempt to say that this node is up failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Says that this start of the node is up: once it has caught up, and again whenever the state says otherwise.
pub(crate) async fn announce(engine: Arc<Engine>) {
    let mut met = false;
    while engine.linearizable(engine.request_timeout()).await.is_err() {
        met = met || introduce(&engine).await;
        if engine.pause(RETRY_PAUSE).await {
            return;
        }
    }
    let mut applied = engine.applied.subscribe();
    let mut stopping = engine.stopping.subscribe();
    loop {
        let known = {
            let now = applied.borrow_and_update();
            let record = now.state.node(engine.node_id());
            // An in-place upgrade keeps the incarnation, and may change the version and the addresses.
            record.map(|record| {
                record.live
                    && record.incarnation == Some(engine.config.incarnation)
                    && record.facts == engine.config.facts
            })
        };
        match known {
            None => {
                tracing::warn!(
                    node = engine.config.facts.name,
                    "this node is no longer a member of the cluster"
                );
                return;
            }
            Some(false) if !say_up(&engine).await => {
                if engine.pause(RETRY_PAUSE).await {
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

/// Tells the others where this node is, if they know another address: the leader cannot reach it there, so this node
/// cannot learn who leads, and asks each member in turn. Returns whether a leader has taken the news.
async fn introduce(engine: &Engine) -> bool {
    let state = engine.applied_now().state;
    let own = state.node(engine.node_id());
    if own.is_none_or(|record| record.facts.peer_address == engine.config.facts.peer_address) {
        return false;
    }
    let others = state
        .nodes()
        .map(|(node, _)| node)
        .filter(|node| *node != engine.node_id());
    for node in others {
        if engine.propose_through(node, &up(engine)).await {
            tracing::info!(
                leader = engine.name_of(node),
                address = engine.config.facts.peer_address,
                "registered this node's new peer address"
            );
            return true;
        }
    }
    false
}

fn up(engine: &Engine) -> Command {
    Command::NodeUp {
        node: engine.node_id(),
        incarnation: engine.config.incarnation,
        facts: engine.config.facts.clone(),
    }
}

async fn say_up(engine: &Engine) -> bool {
    match engine.propose(&up(engine)).await.map(|committed| committed.outcome) {
        Ok(Outcome::Refused(refusal)) => {
            tracing::error!(
                reason = engine.named(&refusal),
                "node registration rejected by the cluster"
            );
            // Each try is written to every log, and only somebody can change the answer.
            engine.pause(REFUSED_PAUSE).await;
            false
        }
        Ok(_) => {
            tracing::info!(node = engine.config.facts.name, "node registered as UP");
            true
        }
        Err(error) => {
            tracing::debug!(error = %engine.named(&error), "node registration failed; retrying");
            false
        }
    }
}

/// Has a snapshot made whenever enough log has been applied.
pub(crate) async fn snapshots(engine: Arc<Engine>) {
    let mut stopping = engine.stopping.subscribe();
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = engine.pressure.due() => {}
        }
        // A disk that a snapshot fills would stop the log, which grows by little while space is short.
        if let Err(full) = engine.space.guard_here(engine.id()) {
            tracing::warn!(error = %full, "snapshot skipped: low disk space");
            continue;
        }
        if let Some(running) = engine.running()
            && let Err(fatal) = running.raft.trigger().snapshot().await
        {
            tracing::warn!(error = %fatal, "failed to trigger a snapshot");
        }
    }
}

/// Measures free space and sets gauges.
pub(crate) async fn measure(engine: Arc<Engine>) {
    let mut leader = None;
    while !engine.pause(SAMPLE_INTERVAL).await {
        let sampled = engine.clone();
        if blocking(move || sampled.space.sample()).await.is_err() {
            return;
        }
        let status = engine.status();
        let leads = status.leader == Some(engine.node_id());
        metrics::raft(status.term, leads, status.last_applied, status.commit);
        metrics::levels(engine.applied_now().state.level(), engine.config.facts.level);
        let healthy = !matches!(status.store, StoreHealth::Failed { .. });
        metrics::store(healthy, status.log_bytes, engine.space.report().free_bytes);
        if status.leader.is_some() && status.leader != leader {
            leader = status.leader;
            metrics::leader_changed();
        }
    }
}
