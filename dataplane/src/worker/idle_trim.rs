//! Releases buffers when a worker has been idle.

use std::time::Duration;

use crate::core::time::Micros;
use crate::io::uring::reactor::Reactor;
use crate::worker::Worker;

/// After this long the caches are cold anyway, so page faults add little latency.
const IDLE_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct IdleTrim {
    due: Option<Micros>,
}

impl IdleTrim {
    pub(super) fn postpone(&mut self, now: Micros) {
        self.due = Some(now.after(IDLE_DELAY));
    }

    /// `None` once the buffers have been released.
    pub(super) fn deadline(&self) -> Option<Micros> {
        self.due
    }

    /// Returns `true` once when the deadline has passed.
    pub(super) fn is_due(&mut self, now: Micros) -> bool {
        self.due.take_if(|due| *due <= now).is_some()
    }
}

impl Worker {
    /// Call between rounds, when the worker's buffers hold no data.
    #[cold]
    pub(super) fn release_buffers(&mut self) {
        self.sessions.release();
        self.flows.release(&mut self.ring);
        if let Some(Reactor { ring, .. }) = &mut self.ring {
            self.sessions.streams.recycle_buffers(ring);
            ring.release();
        }
    }
}
