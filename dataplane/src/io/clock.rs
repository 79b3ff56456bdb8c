//! The monotonic clock and its per-round cache.

use std::cell::Cell;
use std::rc::Rc;

use rustix::time::{ClockId, clock_gettime};

use crate::core::time::Micros;

/// Monotonic time since the data plane started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: u64,
}

impl Clock {
    /// Continues the clock of another process.
    pub(crate) fn from_origin(origin: u64) -> Clock {
        Clock { origin }
    }

    pub(crate) fn origin(&self) -> u64 {
        self.origin
    }

    pub(crate) fn start() -> Clock {
        Clock {
            origin: monotonic_micros(),
        }
    }

    pub(crate) fn now(&self) -> Micros {
        Micros(monotonic_micros().saturating_sub(self.origin))
    }
}

/// A worker's clock. It is read once per round of the event loop, and lent to the worker's parts as a [`CachedClock`].
#[derive(Debug)]
pub(crate) struct WorkerClock {
    source: Clock,
    cached: CachedClock,
}

/// When the worker's present round began.
#[derive(Clone, Debug)]
pub(crate) struct CachedClock(Rc<Cell<Micros>>);

impl WorkerClock {
    pub(crate) fn new(source: Clock) -> WorkerClock {
        let cached = CachedClock(Rc::new(Cell::new(source.now())));
        WorkerClock { source, cached }
    }

    /// Begins a round.
    pub(crate) fn tick(&mut self) {
        self.cached.0.set(self.source.now());
    }

    pub(crate) fn now(&self) -> Micros {
        self.cached.now()
    }

    pub(crate) fn lend(&self) -> CachedClock {
        self.cached.clone()
    }
}

impl CachedClock {
    pub(crate) fn now(&self) -> Micros {
        self.0.get()
    }
}

/// Called every round, so it bypasses the libc call that `Instant` makes.
fn monotonic_micros() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.cast_unsigned() * 1_000_000 + now.tv_nsec.cast_unsigned() / 1000
}
