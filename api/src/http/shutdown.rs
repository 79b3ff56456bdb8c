//! Tells long-running requests that the server is stopping.

use tokio::sync::watch;

/// Signals server shutdown, which ends watches.
#[derive(Clone, Debug)]
pub(crate) struct ShutdownSignal(pub(crate) watch::Receiver<bool>);

impl ShutdownSignal {
    /// Completes when the server stops.
    pub(crate) async fn raised(&mut self) {
        // A closed channel also means shutdown.
        let _closed = self.0.wait_for(|raised| *raised).await.is_err();
    }

    /// Whether shutdown has begun.
    pub(crate) fn is_raised(&self) -> bool {
        *self.0.borrow()
    }
}

/// Completes when the server stops; never for a request that came without the signal.
pub(crate) async fn stopped(signal: &mut Option<ShutdownSignal>) {
    match signal {
        Some(signal) => signal.raised().await,
        None => std::future::pending().await,
    }
}
