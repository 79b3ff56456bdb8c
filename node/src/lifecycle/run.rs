//! `guideway run`: one node until a signal, or until it has handed over to another process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use guideway_admin::control::{self, ControlSocket, Request, Response};
use guideway_admin::node_info::VERSION;
use guideway_config::{Config, Effective, LoadError};
use guideway_dataplane::DataPlane;
use guideway_system::channel::Channel;
use guideway_system::parent_watch::{ParentWatch, ParentWatchError};
use guideway_system::signals::Stop;
use guideway_system::text::duration;
use rustix::process::{Pid, Signal, kill_process};

use crate::data_path::LeasePublisher;
use crate::lifecycle::upgrade::CONTROL_SOCKET;
use crate::lifecycle::upgrade::old_process::{Committed, Origin};
use crate::lifecycle::upgrade::take_over::{self, Predecessor};
use crate::lifecycle::{Node, StartError, TaskEnded};
use crate::parts::Parts;
use crate::system::old_processes::Registration;
use crate::system::{logging, notify, process};

/// The longest time between two checks for the watchdog.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// Why a node failed to start or to shut down cleanly.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// Signal handlers cannot be installed.
    #[error("failed to install signal handlers: {0}")]
    Signals(io::Error),
    /// The `--stop-with` process does not exist.
    #[error(transparent)]
    ParentWatch(#[from] ParentWatchError),
    /// The new process of an upgrade rejects the configuration.
    #[error(transparent)]
    Config(#[from] LoadError),
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A task exited unexpectedly.
    #[error(transparent)]
    TaskEnded(#[from] TaskEnded),
    /// A second signal came while the node shut down.
    #[error("a second {0} aborted the graceful shutdown; open sessions were closed")]
    Aborted(&'static str),
}

/// The events that stop a node.
struct StopTriggers {
    stop: Stop,
    parent_watch: Option<ParentWatch>,
}

/// Runs a node until SIGTERM or SIGINT; a second one ends the shutdown at once.
pub(crate) async fn run(
    config: (Config, Effective),
    stop_with: Option<i32>,
    parts: Arc<dyn Parts>,
) -> Result<(), RunError> {
    Box::pin(run_after(config, stop_with, parts, None)).await
}

/// [`run`], as the new process of an in-place upgrade.
pub(crate) async fn run_successor(
    config: &Path,
    stop_with: Option<i32>,
    parts: Arc<dyn Parts>,
) -> Result<(), RunError> {
    let channel = take_over::channel().map_err(StartError::from)?;
    let result = match Config::load(config) {
        Ok(config) => Box::pin(run_after(config, stop_with, parts, Some(&channel))).await,
        Err(error) => Err(error.into()),
    };
    result.inspect_err(|error| take_over::report(&channel, error.to_string()))
}

async fn run_after(
    (config, effective): (Config, Effective),
    stop_with: Option<i32>,
    parts: Arc<dyn Parts>,
    old_process: Option<&Channel>,
) -> Result<(), RunError> {
    if let Err(error) = logging::start(&config.log) {
        // Only a test that runs several nodes in one process gets here.
        tracing::debug!(%error, "logging is already initialized");
    }
    let mut triggers = StopTriggers {
        stop: Stop::listen().map_err(RunError::Signals)?,
        parent_watch: stop_with.map(ParentWatch::of).transpose()?,
    };
    let origin = Origin {
        binary: own_path(),
        data_dir: config.data_dir.clone(),
        stop_with,
    };
    announce(&config);
    let predecessor = old_process.map(|channel| Predecessor::handshake(channel, &config, parts.clone()));
    let mut predecessor = predecessor.transpose().map_err(StartError::from)?;
    let mut node = tokio::select! {
        node = Box::pin(Node::start_after(&config, Some(&effective), parts, predecessor.as_mut())) => node?,
        signal = triggers.stop.next() => {
            tracing::info!(signal, "stopped during startup");
            return Ok(());
        }
        () = gone(triggers.parent_watch.as_ref()) => return Ok(()),
    };
    let inherited = predecessor.and_then(|mut old| old.sections.take(CONTROL_SOCKET)?.descriptors.pop());
    let control = ControlSocket::open(&config.data_dir, inherited)
        .inspect_err(
            |error| tracing::warn!(%error, "failed to open the control socket, so `guideway upgrade` will fail"),
        )
        .ok();
    let signal = tokio::select! {
        () = wait_for_flows(&node) => None,
        signal = triggers.stop.next() => Some(signal),
        () = gone(triggers.parent_watch.as_ref()) => return Ok(()),
    };
    if let Some(signal) = signal {
        return Box::pin(shut_down(node, signal, &origin, triggers)).await;
    }
    tracing::info!(
        node = %config.name,
        id = %node.id(),
        ready = node.is_ready(),
        api = %config.api_url(),
        metrics = %format_args!("http://{}/metrics", config.metrics_listen),
        "serving"
    );
    notify::ready();
    if let Some(timeout) = notify::watchdog_timeout() {
        node.workers.spawn(feed_watchdog(node.data_plane.clone(), timeout));
    }
    Box::pin(serve(node, control, &origin, triggers)).await
}

async fn serve(
    mut node: Node,
    control: Option<ControlSocket>,
    origin: &Origin,
    mut triggers: StopTriggers,
) -> Result<(), RunError> {
    let leases = node.data_path.leases().clone();
    let signal = loop {
        let (socket, request, client) = tokio::select! {
            signal = triggers.stop.next() => break signal,
            ended = node.task_ended() => return Err(ended.into()),
            () = gone(triggers.parent_watch.as_ref()) => return Ok(()),
            request = next_request(control.as_ref(), &leases) => request,
        };
        notify::reloading();
        // Before the commit, so that the new process never counts a Drain's sessions without those that stay here.
        let registration = Registration::new(&origin.data_dir, 0)
            .inspect_err(|error| tracing::warn!(%error, "failed to register this process, so drains and bans will miss its sessions"))
            .ok();
        match node.hand_over(origin, socket, &request).await {
            Ok(committed) => {
                drop(control);
                retire(
                    node,
                    (committed, registration),
                    (client, origin.data_dir.as_path()),
                    triggers,
                )
                .await;
                return Ok(());
            }
            Err(reason) => {
                tracing::warn!("upgrade failed, and this process goes on serving: {reason}");
                notify::ready();
                respond(
                    &client,
                    &Err(format!("upgrade failed: {reason}\nThe old process is still serving.")),
                );
            }
        }
    };
    Box::pin(shut_down(node, signal, origin, triggers)).await
}

/// Waits until the node has its peers' flows, and meanwhile shows in `systemctl status` whose it lacks.
async fn wait_for_flows(node: &Node) {
    let mut awaited = node.readiness.awaited_flows();
    if awaited.borrow().is_none() {
        return;
    }
    loop {
        let Some(message) = awaited.borrow_and_update().clone() else {
            // The status is otherwise that of the ports.
            return notify::status(&node.readiness.unbound());
        };
        tracing::info!("{message}");
        notify::status(&message);
        if awaited.changed().await.is_err() {
            return;
        }
    }
}

async fn shut_down(
    node: Node,
    signal: &'static str,
    origin: &Origin,
    mut triggers: StopTriggers,
) -> Result<(), RunError> {
    notify::stopping();
    let deadline = duration::format(node.shutdown_deadline);
    tracing::info!(signal, %deadline, "shutting down; a second signal exits immediately");
    let result = tokio::select! {
        report = node.stop() => {
            tracing::info!(
                sessions_ended = report.sessions_ended,
                sessions_closed = report.sessions_closed,
                "stopped"
            );
            Ok(())
        }
        signal = triggers.stop.next() => Err(RunError::Aborted(signal)),
        () = gone(triggers.parent_watch.as_ref()) => Ok(()),
    };
    control::remove(&origin.data_dir);
    result
}

async fn next_request<'a>(
    control: Option<&'a ControlSocket>,
    leases: &LeasePublisher,
) -> (&'a ControlSocket, Request, Channel) {
    let Some(socket) = control else {
        return std::future::pending().await;
    };
    let (request, client) = socket.next(|request| leases.delegate(request)).await;
    (socket, request, client)
}

fn respond(client: &Channel, response: &Response) {
    if let Err(error) = client.send(response) {
        tracing::warn!(%error, "failed to report the outcome to `guideway upgrade`");
    }
}

async fn retire(
    node: Node,
    (mut committed, registration): (Committed, Option<Registration>),
    (client, data_dir): (Channel, &Path),
    mut triggers: StopTriggers,
) {
    let (pid, remaining) = (committed.successor.id(), committed.remaining);
    match &committed.response {
        Ok(upgraded) => {
            let pause = duration::format(upgraded.pause);
            tracing::info!(pid, %pause, remaining, "handed over to the new process");
        }
        Err(reason) => tracing::error!("{reason}"),
    }
    let registration = registration.filter(|registration| remaining > 0 && registration.set(remaining).is_ok());
    respond(&client, &committed.response);
    drop(client);
    // A signal that came during the upgrade was meant for the node.
    if triggers.stop.next().now_or_never().is_some() {
        kill_process(Pid::from_child(&committed.successor), Signal::TERM).ok();
    }
    let interrupted = async {
        tokio::select! {
            _ = triggers.stop.next() => {}
            () = gone(triggers.parent_watch.as_ref()) => {}
        }
    };
    node.retire((data_dir, registration), &mut committed.successor, interrupted)
        .await;
}

/// Feeds systemd's watchdog while the async runtime runs tasks and the data plane's threads make progress. A lost
/// quorum does not count, because a restart would only close the sessions.
async fn feed_watchdog(data_plane: Arc<DataPlane>, timeout: Duration) {
    let mut fed = None;
    loop {
        let heartbeat = Some(data_plane.heartbeat());
        if heartbeat != fed {
            notify::feed_watchdog();
            fed = heartbeat;
        }
        tokio::time::sleep(WATCHDOG_INTERVAL.min(timeout / 4)).await;
    }
}

/// The path that this process was started from. A symbolic link stays unresolved, because an upgrade may repoint it.
fn own_path() -> PathBuf {
    let given = std::env::args_os().next().map(PathBuf::from);
    let path = match given.filter(|path| path.components().count() > 1) {
        Some(path) => std::path::absolute(path),
        None => std::env::current_exe(),
    };
    path.unwrap_or_else(|_| PathBuf::from("guideway"))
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

async fn gone(parent_watch: Option<&ParentWatch>) {
    match parent_watch {
        Some(parent_watch) => {
            parent_watch.gone().await;
            tracing::warn!("the process given by --stop-with has exited; exiting");
        }
        None => std::future::pending().await,
    }
}
