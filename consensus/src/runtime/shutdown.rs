//! The shutdown signal of a node's tasks.

use std::time::Duration;

use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct Shutdown {
    stopping: watch::Sender<bool>,
}

impl Shutdown {
    pub(crate) fn begin(&self) {
        self.stopping.send_replace(true);
    }

    /// Becomes `true` when shutdown begins.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// Whether this node is shutting down.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits; returns early, with `true`, when the node is shutting down.
    pub(crate) async fn pause(&self, length: Duration) -> bool {
        let mut stopping = self.stopping.subscribe();
        let stopped = tokio::time::timeout(length, stopping.wait_for(|stopping| *stopping)).await;
        stopped.is_ok()
    }
}
