//! Times the syncs of the log.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::config::latency::{DiskLatency, Window};

/// Written by the writer thread, read by anyone.
#[derive(Debug, Default)]
pub(super) struct SyncTimer(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    window: Window,
    running_since: Option<Instant>,
    ended: Option<Instant>,
}

impl SyncTimer {
    pub(super) fn time<T>(&self, sync: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        self.times().running_since = Some(began);
        let result = sync();
        let mut times = self.times();
        times.window.push(began.elapsed());
        (times.running_since, times.ended) = (None, Some(Instant::now()));
        result
    }

    pub(super) fn latency(&self) -> DiskLatency {
        let times = self.times();
        let since = |instant: Option<Instant>| instant.map(|instant| instant.elapsed()).unwrap_or_default();
        DiskLatency {
            median: times.window.median(),
            last: times.window.last(),
            running: since(times.running_since),
            idle: since(times.ended),
        }
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
