//! The current openraft instance, which the supervisor replaces whenever it reopens the store.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_plan::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use crate::config::latency::DiskLatency;
use crate::raft::state_machine::StateMachine;
use crate::runtime::raft_types::{RaftMetrics, Types};
use crate::store::{LogStore, Snapshots, Store};

pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// How long Raft may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The running Raft instance, or the reason why there is none.
#[derive(Default)]
pub(crate) struct RaftInstance {
    running: watch::Sender<Option<Running>>,
    down: Mutex<Down>,
}

/// Raft and its store, while they run.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) snapshots: Arc<Snapshots>,
}

/// The failure reason and the last metrics, kept while Raft is stopped.
#[derive(Default)]
struct Down {
    stop: Stop,
    last_metrics: Option<RaftMetrics>,
    /// The voters in a store that could only be read, on which Raft has not run yet.
    stored_voters: Vec<NodeId>,
}

/// Why Raft does not run.
#[derive(Clone, Debug, Default)]
pub(crate) enum Stop {
    /// The node is starting or shutting down.
    #[default]
    Shutdown,
    /// The store is closed on purpose, for this reason.
    Planned(&'static str),
    /// The store has failed with this error.
    Failed(String),
}

impl RaftInstance {
    /// Raft, if it runs.
    pub(crate) fn running(&self) -> Option<Running> {
        self.running.borrow().clone()
    }

    /// The running instance, or else the store's error, which is `None` during shutdown.
    pub(crate) fn running_or_problem(&self) -> Result<Running, Option<String>> {
        self.running().ok_or_else(|| self.problem())
    }

    /// Why Raft is stopped, unless the node is starting or shutting down.
    pub(crate) fn problem(&self) -> Option<String> {
        match &self.down().stop {
            Stop::Shutdown => None,
            Stop::Planned(reason) => Some((*reason).to_owned()),
            Stop::Failed(problem) => Some(problem.clone()),
        }
    }

    /// The error of a store that has failed.
    pub(crate) fn failure(&self) -> Option<String> {
        match &self.down().stop {
            Stop::Shutdown | Stop::Planned(_) => None,
            Stop::Failed(problem) => Some(problem.clone()),
        }
    }

    pub(crate) fn stored_voters(&self) -> Vec<NodeId> {
        self.down().stored_voters.clone()
    }

    pub(super) fn set_stored_voters(&self, voters: Vec<NodeId>) {
        self.down().stored_voters = voters;
    }

    /// Raft's metrics; its last ones while it does not run.
    pub(crate) fn metrics(&self) -> Option<RaftMetrics> {
        match self.running() {
            Some(running) => Some(running.metrics()),
            None => self.down().last_metrics.clone(),
        }
    }

    /// The leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.running().and_then(|running| running.metrics().current_leader)
    }

    pub(crate) fn disk_latency(&self) -> DiskLatency {
        self.running().map(|running| running.log.latency()).unwrap_or_default()
    }

    pub(super) fn set_running(&self, running: Running) {
        self.down().stop = Stop::default();
        self.running.send_replace(Some(running));
    }

    /// Stops Raft and closes its store.
    pub(crate) async fn close(&self, store: Store, stop: Stop) {
        let running = self.running();
        {
            let mut down = self.down();
            down.stop = stop;
            down.last_metrics = running.as_ref().map(Running::metrics);
        }
        self.running.send_replace(None);
        if let Some(running) = running
            && tokio::time::timeout(STOP_TIMEOUT, running.raft.shutdown())
                .await
                .is_err()
        {
            tracing::warn!(waited = ?STOP_TIMEOUT, "timeout while stopping Raft; closing the store anyway");
        }
        if tokio::task::spawn_blocking(move || store.close()).await.is_err() {
            tracing::error!("failed to close the store cleanly");
        }
    }

    /// Records why Raft failed to restart.
    pub(crate) fn set_problem(&self, problem: String) {
        self.down().stop = Stop::Failed(problem);
    }

    fn down(&self) -> MutexGuard<'_, Down> {
        self.down.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Running {
    pub(crate) fn metrics(&self) -> RaftMetrics {
        self.raft.metrics().borrow_watched().clone()
    }
}
