//! One running node: what is started, in which order, and how it ends.
//!
//! Start: metrics, consensus, then a wait until the node has applied what was committed before it
//! started, then the API's port, the data plane, and the API. Nothing listens for clients before the wait is over.
//!
//! Tasks, all of which run until the stop signal fires: the metrics server and its upkeep
//! (`exporter`), the plan task (`planner`), the bind reporter (`binds`), the diagnosis (`diagnosis`), the pin task (`pins`), the
//! leader's task (`leader`), the drain task (`drains`), the health task (`health`), the resolver (`resolver`), those of floating addresses (`floating`),
//! the one that looks on
//! for a leader after a stale start, and the API server. The servers end last, so that `/readyz` can say
//! no while sessions drain.

mod api;
mod api_backend;
pub(crate) mod membership;
pub(crate) mod node_info;
pub(crate) mod run;
mod start;
mod stop;
pub(crate) mod upgrade;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_dataplane::DataPlane;
use guideway_model::{Incarnation, NodeId};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use crate::controllers::floating::Floating;
use crate::data_path::DataPath;
use crate::data_path::forwarding::Forwarding;
use crate::telemetry::exporter::ExporterError;
use crate::telemetry::readiness::Readiness;

pub use self::stop::StopReport;
pub use self::upgrade::take_over::TakeOverError;

/// A node that serves. Dropping it ends its tasks without any handover, as a crash would.
pub struct Node {
    id: NodeId,
    incarnation: Incarnation,
    consensus: Consensus,
    data_plane: Arc<DataPlane>,
    floating: Floating,
    forwarding: Arc<Forwarding>,
    data_path: DataPath,
    readiness: Readiness,
    workers: Tasks,
    servers: Tasks,
    shutdown_deadline: Duration,
    upgrade_deadline: Duration,
    /// Duplicates of the API's and the metrics server's listening sockets, by the names under which an upgrade hands them over.
    sockets: Vec<(&'static str, OwnedFd)>,
}

/// Tasks with a common stop signal.
struct Tasks {
    running: JoinSet<()>,
    stop: watch::Sender<bool>,
}

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Metrics.
    #[error(transparent)]
    Metrics(#[from] ExporterError),
    /// Consensus.
    #[error(transparent)]
    Consensus(#[from] guideway_consensus::StartError),
    /// Data plane.
    #[error(transparent)]
    DataPlane(#[from] guideway_dataplane::StartError),
    /// The certificates that the API is served with.
    #[error("failed to set up TLS for the API: {0}")]
    Tls(#[from] guideway_api::ServerTlsError),
    /// Where what is done is written down.
    #[error(transparent)]
    Audit(#[from] guideway_api::AuditError),
    /// The API's address cannot be bound.
    #[error("cannot bind api.listen {address}: {source}")]
    ApiBind {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// The first plan could not be compiled.
    #[error("failed to compile the replicated state into a plan: {0}")]
    Plan(JoinError),
    /// The threads of floating addresses could not be started.
    #[error("failed to start the floating address threads: {0}")]
    Floating(io::Error),
    /// Kernel forwarding could not be started, or not be taken over from the old process of an upgrade.
    #[error("failed to start kernel forwarding: {0}")]
    Forwarding(io::Error),
    /// The process is out of file descriptors.
    #[error("failed to set up a listening socket: {0}")]
    Socket(io::Error),
    /// In an in-place upgrade, the handover from the old process failed.
    #[error(transparent)]
    TakeOver(#[from] TakeOverError),
}

/// A task ended although nobody asked it to.
#[derive(Debug, thiserror::Error)]
pub enum TaskEnded {
    /// One of the node's own.
    #[error("a task of the node exited unexpectedly{}", .panic.as_ref().map(|panic| format!(": {panic}")).unwrap_or_default())]
    Own {
        /// Its panic, if it had one.
        panic: Option<JoinError>,
    },
    /// One of consensus.
    #[error("consensus task {task} panicked")]
    Consensus {
        /// Its name.
        task: &'static str,
    },
}

impl Node {
    /// This node's number.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Whether `/readyz` says yes.
    pub fn is_ready(&self) -> bool {
        self.readiness.checks().iter().all(|check| check.result.is_ok())
    }

    /// Waits until a task ends that should not: the node is then less than it claims to be.
    pub async fn task_ended(&mut self) -> TaskEnded {
        let ended = tokio::select! {
            Some(ended) = self.workers.running.join_next() => ended,
            Some(ended) = self.servers.running.join_next() => ended,
            task = self.consensus.panicked() => return TaskEnded::Consensus { task },
            else => Ok(()),
        };
        TaskEnded::Own { panic: ended.err() }
    }
}

impl Tasks {
    fn new() -> Tasks {
        Tasks {
            running: JoinSet::new(),
            stop: watch::channel(false).0,
        }
    }

    /// Runs `work` until the stop signal fires.
    fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        let mut stop = self.stop.subscribe();
        self.running.spawn(async move {
            tokio::select! {
                () = work => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        });
    }
}
