//! Tracks when endpoints close their listening sockets. That resets the connections in the accept queue, which no proxy
//! can prevent.

use std::sync::atomic::{AtomicU64, Ordering};

/// A sequence counter that is odd during a close.
#[derive(Debug, Default)]
pub struct Closings(AtomicU64);

/// The counter at the start of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Beginning(u64);

impl Closings {
    /// Closes endpoints, one call at a time.
    pub fn close(&self, close: impl FnOnce()) {
        self.0.fetch_add(1, Ordering::SeqCst);
        close();
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    /// Call this before connecting.
    pub fn begin(&self) -> Beginning {
        Beginning(self.0.load(Ordering::SeqCst))
    }

    /// Whether a close overlapped the connection.
    pub fn excuse(&self, since: Beginning) -> bool {
        since.0 % 2 == 1 || self.0.load(Ordering::SeqCst) != since.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_overlapping_connections_are_excused() {
        let closings = Closings::default();
        let early = closings.begin();
        assert!(!closings.excuse(early));
        let mut amid = None;
        closings.close(|| {
            assert!(closings.excuse(early));
            amid = Some(closings.begin());
        });
        assert!(closings.excuse(early), "a completed close overlaps too");
        assert!(amid.is_some_and(|amid| closings.excuse(amid)));
        assert!(!closings.excuse(closings.begin()));
    }
}
