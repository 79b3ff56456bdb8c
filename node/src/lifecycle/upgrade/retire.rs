//! The old process after the commit: it relays the sessions that could not move until they end.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::process::Child;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_admin::control::{self, LeaseRequest};
use guideway_dataplane::DataPlane;
use guideway_system::text::duration;

use crate::data_path::{DataPath, LeasePublisher};
use crate::lifecycle::{Node, stop};
use crate::system::old_processes::{self, Registration};

/// How often the remaining sessions are counted, and their leases renewed.
const INTERVAL: Duration = Duration::from_millis(250);

const LEASE_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Ends everything but the data plane. That ends with its last session, at `upgrade.deadline`, when the node stops,
    /// or with `interrupted`.
    pub(in crate::lifecycle) async fn retire(
        self,
        (data_dir, registration): (&Path, Option<Registration>),
        successor: &mut Child,
        interrupted: impl Future<Output = ()>,
    ) {
        drop(self.sockets);
        let data_plane = self.data_plane;
        let end = Instant::now() + self.upgrade_deadline;
        let deadline = duration::format(self.upgrade_deadline);
        tokio::join!(
            self.workers.end(stop::WORKERS_DEADLINE, "workers"),
            self.servers.end(stop::SERVERS_DEADLINE, "servers"),
            stop::close_consensus(self.consensus),
        );
        let leases = self.data_path.leases().clone();
        let routes = self.data_path.block_on_sessions(routes_with_sessions).await;
        let request = Arc::new(LeaseRequest {
            routes: routes.unwrap_or_default(),
        });
        self.forwarding.forwarder.stop();
        let relayed = async {
            let mut known = 0;
            loop {
                let sessions = data_plane.stats().sessions;
                if sessions == 0 || Instant::now() >= end || !node_runs(data_dir, successor).await {
                    return;
                }
                if let Some(registration) = registration.as_ref().filter(|_| sessions != known) {
                    tracing::debug!(sessions, %deadline, "relaying the TLS sessions that could not be handed over");
                    registration.set(sessions).ok();
                }
                known = sessions;
                tokio::time::sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            () = relayed => {}
            never = renew_leases(data_dir, &request, &leases) => match never {},
            never = take_requests(registration.as_ref(), &self.data_path) => match never {},
            () = interrupted => {}
        }
        self.data_path.release_data_plane().await;
        let report = stop::drain(data_plane, Duration::ZERO).await;
        self.syslog.flush().await;
        tracing::info!(sessions_closed = report.closed, "the old process exits");
    }
}

fn routes_with_sessions(data_plane: &DataPlane) -> BTreeSet<String> {
    let sessions = data_plane.sessions(|_| true).found;
    sessions.iter().map(|row| row.route.to_string()).collect()
}

/// Lists and closes sessions for the Drains and Bans of the process that runs the node. That one asks again after a failure.
async fn take_requests(registration: Option<&Registration>, data_path: &DataPath) -> Infallible {
    let Some(registration) = registration else {
        std::future::pending::<Infallible>().await
    };
    loop {
        match registration
            .listener
            .accept()
            .await
            .and_then(|(stream, _)| stream.into_std())
        {
            Ok(stream) => drop(
                data_path
                    .block_on_sessions(|data_plane| old_processes::respond(stream, data_plane))
                    .await,
            ),
            Err(_) => tokio::time::sleep(INTERVAL).await,
        }
    }
}

/// This process has left Raft, so its leases on single writers come from the one that runs the node.
async fn renew_leases(data_dir: &Path, request: &Arc<LeaseRequest>, leases: &LeasePublisher) -> Infallible {
    loop {
        let (asked, request) = (Instant::now(), Arc::clone(request));
        let connected = control::connect(data_dir, LEASE_TIMEOUT).await;
        let ask = move || {
            let channel = connected.ok()?;
            channel.send(&*request).ok()?;
            Some(channel.receive().ok()?.message)
        };
        let response = tokio::task::spawn_blocking(ask).await.unwrap_or_default();
        leases.adopt(asked, response.unwrap_or_default());
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether a later process still runs the node. If none does, the successor is left unreaped, so that systemd, which is
/// not its parent, gets its exit status when this process exits.
async fn node_runs(data_dir: &Path, successor: &mut Child) -> bool {
    let connected = control::connect(data_dir, INTERVAL).await;
    let runs = !connected.is_err_and(|error| control::is_stopped(&error));
    if runs {
        // Reap the successor, which a later upgrade may have replaced.
        successor.try_wait().ok();
    }
    runs
}
