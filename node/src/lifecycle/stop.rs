//! Graceful shutdown.

use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::{Consensus, TransferError};
use guideway_dataplane::{DataPlane, ShutdownReport};
use guideway_plan::NodeId;
use guideway_system::text::duration;
use tokio::time::timeout;

use super::{Node, Tasks};
use crate::controllers::forwarding::transfers;
use crate::controllers::node_name::node_name;

/// How long tasks may take to end before they are aborted: longer than compiling a large plan.
pub(super) const WORKERS_DEADLINE: Duration = Duration::from_secs(2);

/// How long the API may take to finish requests before they are cut off.
pub(super) const SERVERS_DEADLINE: Duration = Duration::from_secs(2);

/// Timeout of the leadership transfer.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(2);

/// How long consensus may take to close its store. Acknowledged writes are already durable.
const CONSENSUS_DEADLINE: Duration = Duration::from_secs(3);

/// The outcome of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopReport {
    /// Sessions that ended by themselves within the deadline.
    pub sessions_ended: u64,
    /// Sessions that were closed at the deadline.
    pub sessions_closed: u64,
}

impl Node {
    /// Fails `/readyz`, waits for a peer to have the flows, moves floating addresses, closes listeners, and drains sessions, all within
    /// `shutdown.deadline` and while leadership is transferred. Then closes the API, the store and the transport.
    pub async fn stop(mut self) -> StopReport {
        self.readiness.stopping();
        let waited = transfers::await_reader(&self.data_path, self.shutdown_deadline).await;
        let deadline = self.shutdown_deadline.saturating_sub(waited);
        self.sockets.clear();
        self.floating.leave(&self.data_path).await;
        transfers::retire(&self.data_path).await;
        self.workers.end(WORKERS_DEADLINE, "workers").await;
        self.data_path.release_data_plane().await;
        let resigned = log_transfer(&self.consensus, self.consensus.resign());
        let (drained, ()) = tokio::join!(drain(self.data_plane, deadline), resigned);
        // Removing addresses may wait for the kernel.
        let release = move || {
            drop(self.floating);
            // Only now: without the program, the host's stack would reset forwarded connections on an address that it
            // still has.
            self.forwarding.forwarder.stop();
        };
        if let Err(error) = tokio::task::spawn_blocking(release).await {
            tracing::warn!(%error, "failed to remove floating addresses; they expire with their leases");
        }
        self.servers.end(SERVERS_DEADLINE, "servers").await;
        close_consensus(self.consensus).await;
        self.syslog.flush().await;
        StopReport {
            sessions_ended: drained.ended,
            sessions_closed: drained.closed,
        }
    }
}

impl Tasks {
    pub(super) async fn end(mut self, deadline: Duration, what: &str) {
        self.stop.send_replace(true);
        let all = async { while self.running.join_next().await.is_some() {} };
        if timeout(deadline, all).await.is_err() {
            tracing::warn!(what, "tasks did not stop in time; aborting them");
            self.running.shutdown().await;
        }
    }
}

/// Drains on a blocking thread. Needs the only reference to the data plane, so the workers must have ended.
pub(super) async fn drain(data_plane: Arc<DataPlane>, deadline: Duration) -> ShutdownReport {
    let nothing = ShutdownReport { ended: 0, closed: 0 };
    let Some(data_plane) = Arc::into_inner(data_plane) else {
        tracing::warn!("the data plane is still in use; closing it without draining");
        return nothing;
    };
    tracing::info!(sessions = data_plane.stats().sessions, deadline = %duration::format(deadline), "draining");
    let drained = tokio::task::spawn_blocking(move || data_plane.shutdown(deadline)).await;
    drained.unwrap_or_else(|error| {
        tracing::error!(%error, "the data plane did not shut down cleanly");
        nothing
    })
}

pub(super) async fn close_consensus(consensus: Consensus) {
    if timeout(CONSENSUS_DEADLINE, consensus.shutdown()).await.is_err() {
        tracing::warn!("consensus shutdown timed out; no acknowledged write is lost");
    }
}

/// Waits for a leadership transfer, which may fail, and logs its outcome.
pub(super) async fn log_transfer(consensus: &Consensus, transfer: impl Future<Output = Result<NodeId, TransferError>>) {
    match timeout(consensus.timeout(TRANSFER_DEADLINE), transfer).await {
        Ok(Ok(node)) => tracing::info!(to = %node_name(consensus, node), "transferred leadership"),
        Ok(Err(TransferError::NotLeader { .. } | TransferError::NoSuccessor)) => {}
        Ok(Err(error)) => {
            tracing::warn!(%error, "leadership transfer failed; the remaining nodes will elect a leader")
        }
        Err(_) => tracing::warn!("leadership transfer timed out; the remaining nodes will elect a leader"),
    }
}
