//! `guideway run`: one node until a signal.

use std::io;
use std::sync::Arc;

use crate::config::Config;
use crate::lifecycle::node_info::VERSION;
use crate::lifecycle::{Node, StartError, TaskEnded};
use crate::shared::hooks::Parts;
use crate::system::parent_watch::{ParentWatch, ParentWatchError};
use crate::system::signals::Stop;
use crate::system::{logging, process};
use crate::text::duration;

/// Why a node did not run, or not to its orderly end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// Signals cannot be taken over.
    #[error("failed to install signal handlers: {0}")]
    Signals(io::Error),
    /// The process that this one should end with is not there.
    #[error(transparent)]
    ParentWatch(#[from] ParentWatchError),
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A part of the node ended by itself.
    #[error(transparent)]
    TaskEnded(#[from] TaskEnded),
    /// A second signal came while the node shut down.
    #[error("a second {0} aborted the graceful shutdown; open sessions were closed")]
    CutOff(&'static str),
}

/// Runs a node until SIGTERM or SIGINT; a second one ends the shutdown at once.
pub(crate) async fn run(config: Config, stop_with: Option<i32>, parts: Arc<dyn Parts>) -> Result<(), RunError> {
    if let Err(error) = logging::start(&config.log) {
        // Only a test that runs several nodes in one process gets here.
        tracing::debug!(%error, "logging is already initialized");
    }
    let mut stop = Stop::listen().map_err(RunError::Signals)?;
    let guardian = stop_with.map(ParentWatch::of).transpose()?;
    announce(&config);
    let mut node = tokio::select! {
        node = Node::start(&config, parts) => node?,
        signal = stop.next() => {
            tracing::info!(signal, "stopped during startup");
            return Ok(());
        }
        () = gone(guardian.as_ref()) => return Ok(()),
    };
    tracing::info!(
        node = %config.name,
        id = %node.id(),
        ready = node.is_ready(),
        api = %config.api_url(),
        metrics = %format_args!("http://{}/metrics", config.metrics_listen),
        "serving"
    );
    let signal = tokio::select! {
        signal = stop.next() => signal,
        ended = node.task_ended() => return Err(ended.into()),
        () = gone(guardian.as_ref()) => return Ok(()),
    };
    let deadline = duration::format(config.shutdown_deadline);
    tracing::info!(signal, %deadline, "shutting down; a second signal exits immediately");
    tokio::select! {
        report = node.stop() => {
            tracing::info!(
                sessions_ended = report.sessions_ended,
                sessions_closed = report.sessions_closed,
                "stopped"
            );
            Ok(())
        }
        signal = stop.next() => Err(RunError::CutOff(signal)),
        () = gone(guardian.as_ref()) => Ok(()),
    }
}

fn announce(config: &Config) {
    tracing::info!(
        version = VERSION,
        name = config.name,
        data_dir = %config.data_dir.display(),
        threads = config.data.threads,
        "starting guideway"
    );
    match process::raise_descriptor_limit() {
        Ok(limit) => tracing::info!(before = limit.before, now = limit.now, "file descriptor limit"),
        Err(error) => tracing::warn!(%error, "failed to raise the file descriptor limit"),
    }
    tracing::info!(
        peer = %config.peer_listen,
        api = %config.api_listen,
        metrics = %config.metrics_listen,
        "listen addresses (peer: mutual TLS; API: client certificate or token; metrics: no authentication)"
    );
}

async fn gone(guardian: Option<&ParentWatch>) {
    match guardian {
        Some(guardian) => {
            guardian.gone().await;
            tracing::warn!("the process given by --stop-with has exited; exiting");
        }
        None => std::future::pending().await,
    }
}
