//! Lends the store and the peer socket to another process, for an in-place upgrade.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, PoisonError};

use tokio::sync::oneshot;

use super::Consensus;
use crate::raft::context::Context;
use crate::raft::supervisor::Suspension;

/// A node whose store is closed. It answers pings, so the leader does not mark it down, and its last state stays
/// published. Dropping this reopens the store.
pub struct Suspended {
    context: Arc<Context>,
    _resume: oneshot::Sender<()>,
}

impl Suspended {
    /// Leaves the store closed permanently and closes the transport, without waiting for it.
    pub fn stop(self) {
        self.context.shutdown.begin();
    }
}

impl Consensus {
    /// Stops Raft and closes the store. While the store has failed, this waits until it has been reopened. `None` if
    /// the node has stopped. If the future is dropped, the store is reopened.
    pub async fn suspend(&self) -> Option<Suspended> {
        let (closed, is_closed) = oneshot::channel();
        let (resume, resumed) = oneshot::channel();
        self.node.suspensions.send(Suspension { closed, resumed }).await.ok()?;
        is_closed.await.ok()?;
        Some(Suspended {
            context: Arc::clone(&self.node.context),
            _resume: resume,
        })
    }

    /// A duplicate of the socket on which peers connect, for [`Consensus::start_with`] in another process.
    ///
    /// # Errors
    /// The node has stopped, or the process is out of file descriptors.
    pub fn peer_socket(&self) -> io::Result<OwnedFd> {
        let socket = self.node.peer_socket.lock().unwrap_or_else(PoisonError::into_inner);
        socket.as_ref().ok_or(io::ErrorKind::NotConnected)?.try_clone()
    }
}
