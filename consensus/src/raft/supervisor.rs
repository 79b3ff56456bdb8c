//! Keeps Raft running on a store that can fail.
//!
//! ```text
//!            storage error                    opened and checked
//!  running ───────────────► down, back-off ───────────────────────► running
//!     │                          │
//!     ├────────── stopping ──────┴──► closed
//!     ├── suspended for an upgrade ──► closed ── resumed ──► running
//!     └── the quorum is lost permanently ──► rebuilt for this node alone ──► running
//! ```
//! While Raft is down the node's last state stays published and its transport answers pings. A node that starts on a full or read-only
//! disk begins there, with the state from a copy of its store.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot};

use crate::config::error::StartError;
use crate::raft::context::{Context, blocking};
use crate::raft::instance::{Raft, Running, Stop};
use crate::raft::state_machine::{SnapshotPressure, StateMachine};
use crate::raft::{rebuild, stored};
use crate::runtime::metrics;
use crate::runtime::raft_types::RaftServerMetrics;
use crate::store::{OpenError, Store};
use crate::transport::network::Network;

/// First and longest pause before the store is opened again.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(15)];

/// A request to close the store for another process.
pub(crate) struct Suspension {
    /// Signalled when the store is closed.
    pub(crate) closed: oneshot::Sender<()>,
    /// The store is reopened when the sender is dropped.
    pub(crate) resumed: oneshot::Receiver<()>,
}

/// Asks the supervisor to rebuild the store for this node alone; receives the result.
pub(crate) type RebuildRequest = oneshot::Sender<std::io::Result<()>>;

/// Opens the store and starts Raft, at startup and after a failure, an upgrade or a recovery.
pub(crate) struct Supervisor {
    context: Arc<Context>,
    pressure: Arc<SnapshotPressure>,
}

impl Supervisor {
    pub(crate) fn new(context: Arc<Context>, pressure: Arc<SnapshotPressure>) -> Supervisor {
        Supervisor { context, pressure }
    }

    /// Opens the store and starts Raft on it.
    pub(crate) async fn open(&self, fresh: bool) -> Result<Store, StartError> {
        let config = &self.context.config;
        let raft_config = config.tuning.raft().map_err(|problem| StartError::Tuning { problem })?;
        let data_dir = config.data_dir.clone();
        let store = blocking(move || Store::open(&data_dir, fresh)).await??;
        let machine = StateMachine::new(
            store.snapshots.clone(),
            self.context.applied.sender(),
            self.pressure.clone(),
        )
        .with_entry_hook(config.entries.clone());
        let network = Network {
            peers: self.context.peers.clone(),
            members: self.context.members.clone(),
            extra_timeout: self.context.timeouts.extra(),
            reversions: self.context.reversions.clone(),
        };
        let id = self.context.id();
        match Raft::new(id, raft_config.into(), network, store.log.clone(), machine).await {
            Ok(raft) => {
                self.context.raft.set_running(Running {
                    raft,
                    log: store.log.clone(),
                    snapshots: store.snapshots.clone(),
                });
                Ok(store)
            }
            Err(fatal) => {
                let problem = fatal.to_string();
                blocking(move || store.close()).await?;
                Err(StartError::Raft { problem })
            }
        }
    }

    /// Publishes the committed state of a store that cannot be opened for writing, because of `unwritable`.
    pub(crate) async fn publish_copy(&self, unwritable: StartError) -> Result<(), StartError> {
        let context = &self.context;
        let data_dir = context.config.data_dir.clone();
        let copy = match blocking(move || Store::open_copy(&data_dir)).await? {
            Ok(copy) => copy,
            Err(error @ OpenError::Io { .. }) => {
                tracing::error!(%error, "failed to read the store from a temporary copy");
                return Err(unwritable);
            }
            Err(corrupted) => return Err(corrupted.into()),
        };
        let read = stored::apply_committed(&copy, context.node_id(), context.applied.sender()).await;
        blocking(move || copy.close()).await?;
        let (_, voters) = read.map_err(|problem| StartError::Raft { problem })?;
        tracing::error!(error = %unwritable, "the store cannot be written; serving its last configuration, and retrying");
        metrics::store_failed();
        context.raft.set_stored_voters(Vec::from_iter(voters));
        context.raft.set_problem(unwritable.to_string());
        Ok(())
    }

    /// Runs until the node stops; the store is closed when it returns. Without a `store`, it begins by opening one.
    pub(crate) async fn supervise(
        self,
        store: Option<Store>,
        mut rebuilds: mpsc::Receiver<RebuildRequest>,
        mut suspensions: mpsc::Receiver<Suspension>,
    ) {
        let store = match store {
            Some(store) => Some(store),
            None => self.reopen().await,
        };
        let Some(mut store) = store else { return };
        loop {
            let ended = tokio::select! {
                problem = self.failure() => Ended::Failed(problem),
                Some(request) = rebuilds.recv() => Ended::Rebuild(request),
                Some(suspension) = suspensions.recv() => Ended::Suspend(suspension),
            };
            let problem = match ended {
                Ended::Failed(problem) => problem,
                Ended::Suspend(suspension) => {
                    match self.suspend(store, suspension).await {
                        Some(opened) => store = opened,
                        None => return,
                    }
                    continue;
                }
                Ended::Rebuild(request) => {
                    match self.rebuild(store, request).await {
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
            self.context
                .raft
                .close(store, problem.map_or(Stop::Shutdown, Stop::Failed))
                .await;
            if !failed {
                return;
            }
            match self.reopen().await {
                Some(opened) => store = opened,
                None => return,
            }
        }
    }

    /// Keeps the store closed until the suspension ends; `None` on shutdown.
    async fn suspend(&self, store: Store, suspension: Suspension) -> Option<Store> {
        let Suspension { closed, resumed } = suspension;
        if closed.is_closed() {
            return Some(store);
        }
        let stop = Stop::Planned("the node is being upgraded in place; try again");
        self.context.raft.close(store, stop).await;
        self.context.contact.suspend();
        closed.send(()).ok();
        let mut stopping = self.context.shutdown.subscribe();
        tokio::select! {
            _ = resumed => self.context.contact.start(),
            _ = stopping.wait_for(|stopping| *stopping) => {}
        }
        if *stopping.borrow() {
            return None;
        }
        match self.open(false).await {
            Ok(store) => return Some(store),
            Err(error) => {
                tracing::error!(%error, "failed to reopen the store after an upgrade; retrying");
                self.context.raft.set_problem(error.to_string());
            }
        }
        self.reopen().await
    }

    /// Stops Raft, makes this node the only one, and starts Raft again.
    async fn rebuild(&self, store: Store, request: RebuildRequest) -> Option<Store> {
        tracing::warn!("forced recovery requested by an operator; this node becomes the only member");
        let stop = Stop::Planned("the cluster is being rebuilt from this node");
        self.context.raft.close(store, stop).await;
        let rebuilt = rebuild::rebuild_store(&self.context).await;
        if let Err(error) = &rebuilt {
            tracing::error!(%error, "failed to rebuild the store; reopening it as it is");
        }
        let opened = self.reopen().await;
        // The requester may have disconnected; the recovery stands regardless.
        request.send(rebuilt).ok();
        opened
    }

    /// Waits until Raft has failed, and says why; `None` on shutdown.
    async fn failure(&self) -> Option<String> {
        let mut stopping = self.context.shutdown.subscribe();
        let Some(running) = self.context.raft.running() else {
            return Some("Raft is not running".to_owned());
        };
        // Unlike the full metrics, server metrics do not change with every heartbeat. The channel closes when Raft stops.
        let mut watched = running.raft.server_metrics();
        loop {
            let (is_alone, group) = {
                let metrics = watched.borrow_watched();
                let group = metrics.membership_config.nodes().map(|(node, _)| *node).collect();
                (is_sole_member(&metrics), group)
            };
            running.raft.runtime_config().tick(!is_alone);
            self.context.trust.follow_group(group);
            tokio::select! {
                _ = stopping.wait_for(|stopping| *stopping) => return None,
                changed = watched.changed() => if changed.is_err() {
                    let ended = running.metrics().running_state.err();
                    return Some(ended.map_or_else(|| "Raft has stopped".to_owned(), |fatal| fatal.to_string()));
                }
            }
        }
    }

    /// Opens the store again, however long it takes; `None` on shutdown.
    async fn reopen(&self) -> Option<Store> {
        let mut length = BACKOFF[0];
        loop {
            if self.context.shutdown.pause(length).await {
                return None;
            }
            length = (length * 2).min(BACKOFF[1]);
            let context = self.context.clone();
            if blocking(move || context.space.drop_ballast()).await.is_err() {
                continue;
            }
            match self.open(false).await {
                Ok(store) => {
                    tracing::info!("store reopened; Raft is running");
                    return Some(store);
                }
                Err(error) => {
                    tracing::error!(%error, "failed to reopen the store; retrying");
                    self.context.raft.set_problem(error.to_string());
                }
            }
        }
    }
}

/// Why Raft must be stopped.
enum Ended {
    /// The store has failed, or with `None`, the node is shutting down.
    Failed(Option<String>),
    /// A forced recovery was requested.
    Rebuild(RebuildRequest),
    /// Another process needs the store.
    Suspend(Suspension),
}

/// Whether the node is the leader and the only member. It then needs no heartbeat timer.
fn is_sole_member(metrics: &RaftServerMetrics) -> bool {
    metrics.state.is_leader() && metrics.membership_config.nodes().count() == 1
}
