//! Keeps Raft running on a store that can fail.
//!
//! ```text
//!            storage error                    opened and checked
//!  running ───────────────► down, back-off ───────────────────────► running
//!     │                          │
//!     ├────────── stopping ──────┴──► closed
//!     ├── suspended for an upgrade ──► closed ── resumed ──► running
//!     └── the quorum is lost for good ──► rebuilt for this node alone ──► running
//! ```
//! While Raft is down the node's last state goes on being published and its transport answers pings.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot};

use crate::raft::shared::{Engine, blocking};
use crate::runtime::metrics;
use crate::runtime::raft_types::RaftServerMetrics;
use crate::store::Store;

/// First and longest pause before the store is opened again.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(15)];

/// A request to close the store for another process.
pub(crate) struct Suspension {
    /// Told when the store is closed.
    pub(crate) closed: oneshot::Sender<()>,
    /// The store is reopened when the sender is dropped.
    pub(crate) resumed: oneshot::Receiver<()>,
}

/// Runs until the node stops; the store is closed when it returns.
pub(crate) async fn supervise(
    engine: Arc<Engine>,
    store: Store,
    mut rebuilds: mpsc::Receiver<crate::raft::shared::Request>,
    mut suspensions: mpsc::Receiver<Suspension>,
) {
    let mut store = store;
    loop {
        let ended = tokio::select! {
            problem = failure(&engine) => Ended::Failed(problem),
            Some(request) = rebuilds.recv() => Ended::Rebuild(request),
            Some(suspension) = suspensions.recv() => Ended::Suspend(suspension),
        };
        let problem = match ended {
            Ended::Failed(problem) => problem,
            Ended::Suspend(suspension) => {
                match suspend(&engine, store, suspension).await {
                    Some(opened) => store = opened,
                    None => return,
                }
                continue;
            }
            Ended::Rebuild(request) => {
                match rebuild(&engine, store, request).await {
                    Some(opened) => store = opened,
                    None => return,
                }
                continue;
            }
        };
        if let Some(problem) = &problem {
            tracing::error!(
                problem,
                "the store has failed; stopping Raft on this node and reopening the store"
            );
            metrics::store_failed();
        }
        let failed = problem.is_some();
        engine.close(store, problem).await;
        if !failed {
            return;
        }
        match reopen(&engine).await {
            Some(opened) => store = opened,
            None => return,
        }
    }
}

/// Why Raft does not go on as it was.
enum Ended {
    /// The store has failed; without a problem the node is to stop.
    Failed(Option<String>),
    /// The others are lost for good.
    Rebuild(crate::raft::shared::Request),
    /// Another process needs the store.
    Suspend(Suspension),
}

/// Keeps the store closed until the suspension ends; `None` when the node is to stop.
async fn suspend(engine: &Arc<Engine>, store: Store, suspension: Suspension) -> Option<Store> {
    let Suspension { closed, resumed } = suspension;
    if closed.is_closed() {
        return Some(store);
    }
    let problem = "the node is being upgraded in place; try again".to_owned();
    engine.close(store, Some(problem)).await;
    closed.send(()).ok();
    let mut stopping = engine.stopping.subscribe();
    tokio::select! {
        _ = resumed => {}
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
    if *stopping.borrow() {
        return None;
    }
    match engine.open(false).await {
        Ok(store) => return Some(store),
        Err(error) => {
            tracing::error!(%error, "failed to reopen the store after an upgrade; retrying");
            engine.still_down(error.to_string());
        }
    }
    reopen(engine).await
}

/// Stops Raft, makes this node the only one, and starts Raft again.
async fn rebuild(engine: &Arc<Engine>, store: Store, request: crate::raft::shared::Request) -> Option<Store> {
    tracing::warn!("forced recovery requested by an operator; this node becomes the only member");
    let problem = "the cluster is being rebuilt from this node".to_owned();
    engine.close(store, Some(problem)).await;
    let rebuilt = engine.rebuild_store().await;
    if let Err(error) = &rebuilt {
        tracing::error!(%error, "failed to rebuild the store; reopening it as it is");
    }
    let opened = reopen(engine).await;
    // Who has asked may have gone away: what was done is in the log all the same.
    request.send(rebuilt).ok();
    opened
}

/// Waits until Raft has failed, and says why; `None` when the node is to stop.
async fn failure(engine: &Engine) -> Option<String> {
    let mut stopping = engine.stopping.subscribe();
    let Some(running) = engine.running() else {
        return Some("Raft is not running".to_owned());
    };
    // All metrics change with every tick of Raft; these seldom do, and end with it.
    let mut watched = running.raft.server_metrics();
    loop {
        let (is_alone, group) = {
            let metrics = watched.borrow_watched();
            let group = metrics.membership_config.nodes().map(|(node, _)| *node).collect();
            (leads_nobody(&metrics), group)
        };
        running.raft.runtime_config().tick(!is_alone);
        engine.trust.follow_group(group);
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return None,
            changed = watched.changed() => if changed.is_err() {
                let ended = running.metrics().running_state.err();
                return Some(ended.map_or_else(|| "Raft has stopped".to_owned(), |fatal| fatal.to_string()));
            }
        }
    }
}

/// Whether a node leads and is the only member: there is no one to send heartbeats to, and no one who could stand for election, so
/// Raft's clock can rest.
fn leads_nobody(metrics: &RaftServerMetrics) -> bool {
    metrics.state.is_leader() && metrics.membership_config.nodes().count() == 1
}

/// Opens the store again, however long it takes; `None` when the node is to stop.
async fn reopen(engine: &Arc<Engine>) -> Option<Store> {
    let mut length = BACKOFF[0];
    loop {
        if engine.pause(length).await {
            return None;
        }
        length = (length * 2).min(BACKOFF[1]);
        let spacious = engine.clone();
        if blocking(move || spacious.space.drop_ballast()).await.is_err() {
            continue;
        }
        match engine.open(false).await {
            Ok(store) => {
                tracing::info!("store reopened; Raft is running");
                return Some(store);
            }
            Err(error) => {
                tracing::error!(%error, "failed to reopen the store; retrying");
                engine.still_down(error.to_string());
            }
        }
    }
}
