//! The startup and shutdown of a node.
//!
//! Startup order: metrics, consensus, catching up with the committed log, the API's port, the data path, floating
//! addresses and the first plan, the controllers, and the API. No client listener opens before the catch-up ends,
//! or while the cluster's level is too old to be served.
//!
//! Tasks run in two groups, each with a stop signal. The workers are the controllers and, after a stale start, the task
//! that waits for a leader. The servers are the API, the metrics server and the kernel forwarding tasks. They stop
//! last, so that `/readyz` can report failure while sessions drain.

mod api;
mod api_backend;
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
use guideway_plan::{Incarnation, NodeId};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use crate::controllers::floating::Floating;
use crate::data_path::DataPath;
use crate::data_path::forwarding::Forwarding;
use crate::telemetry::exporter::ExporterError;
use crate::telemetry::readiness::Readiness;
use crate::telemetry::syslog::{SyslogError, SyslogSinks};

pub use self::stop::StopReport;
pub use self::upgrade::take_over::TakeOverError;

/// A node that serves. Dropping it ends its tasks without passing anything on, as a crash would.
pub struct Node {
    id: NodeId,
    incarnation: Incarnation,
    consensus: Consensus,
    data_plane: Arc<DataPlane>,
    floating: Floating,
    forwarding: Arc<Forwarding>,
    data_path: DataPath,
    readiness: Readiness,
    syslog: SyslogSinks,
    workers: Tasks,
    servers: Tasks,
    shutdown_deadline: Duration,
    upgrade_deadline: Duration,
    /// Duplicates of the API's and the metrics server's listening sockets, by the names under which an upgrade hands
    /// them over.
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
    /// The metrics server failed to start.
    #[error(transparent)]
    Metrics(#[from] ExporterError),
    /// Consensus failed to start.
    #[error(transparent)]
    Consensus(#[from] guideway_consensus::StartError),
    /// The data plane failed to start.
    #[error(transparent)]
    DataPlane(#[from] guideway_dataplane::StartError),
    /// The API's TLS configuration is invalid.
    #[error("failed to set up TLS for the API: {0}")]
    Tls(#[from] guideway_api::ServerTlsError),
    /// The audit log cannot be opened.
    #[error(transparent)]
    Audit(#[from] guideway_api::AuditError),
    /// Syslog failed to start.
    #[error(transparent)]
    Syslog(#[from] SyslogError),
    /// The API's address cannot be bound.
    #[error("cannot bind api.listen {address}: {source}")]
    ApiBind {
        /// The address.
        address: SocketAddr,
        /// The underlying error.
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
    /// In an in-place upgrade, taking over from the old process failed.
    #[error(transparent)]
    TakeOver(#[from] TakeOverError),
}

/// A task exited unexpectedly.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskEnded {
    /// A controller or server task.
    #[error("a task of the node exited unexpectedly{}", .panic.as_ref().map(|panic| format!(": {panic}")).unwrap_or_default())]
    Own {
        /// Its panic, if it had one.
        panic: Option<JoinError>,
    },
    /// A consensus task.
    #[error("consensus task {task} panicked")]
    Consensus {
        /// Its name.
        task: &'static str,
    },
}

impl Node {
    /// This node's ID.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Whether `/readyz` succeeds.
    pub fn is_ready(&self) -> bool {
        self.readiness.checks().iter().all(|check| check.result.is_ok())
    }

    /// Waits until a task exits unexpectedly, which leaves the node degraded.
    pub(crate) async fn task_ended(&mut self) -> TaskEnded {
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
