//! Times the syncs of the log, and the work in progress, which never ends on a hung disk.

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
        let result = sync();
        let mut times = self.times();
        times.window.push(began.elapsed());
        times.ended = Some(Instant::now());
        result
    }

    /// The writer begins its next piece of work.
    pub(super) fn begin_work(&self) {
        self.times().running_since = Some(Instant::now());
    }

    /// The writer has nothing left to do.
    pub(super) fn end_work(&self) {
        let mut times = self.times();
        times.running_since = None;
        times.ended.get_or_insert_with(Instant::now);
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
