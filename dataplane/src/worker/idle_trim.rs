//! Releases buffers when a worker has been idle.

use std::time::Duration;

use crate::core::time::Micros;
use crate::io::uring::reactor::Reactor;
use crate::worker::Worker;

/// After so long the caches are cold anyway, and the next bytes pay little more for the fault of a page.
const SILENCE: Duration = Duration::from_millis(500);

/// When a thread rests next.
#[derive(Debug, Default)]
pub(super) struct IdleTrim {
    due: Option<Micros>,
}

impl IdleTrim {
    /// A socket had something to say.
    pub(super) fn put_off(&mut self, now: Micros) {
        self.due = Some(now.after(SILENCE));
    }

    /// `None` while it rests.
    pub(super) fn deadline(&self) -> Option<Micros> {
        self.due
    }

    /// Whether the time has come; says so once.
    pub(super) fn begins(&mut self, now: Micros) -> bool {
        self.due.take_if(|due| *due <= now).is_some()
    }
}

impl Worker {
    /// Between two rounds, when no bytes lie in the thread's own buffers.
    #[cold]
    pub(super) fn release_buffers(&mut self) {
        self.sessions.release();
        self.flows.release(&mut self.ring);
        if let Some(Reactor { ring, .. }) = &mut self.ring {
            self.sessions.streams.give_back_spent(ring);
            ring.release();
        }
    }
}
