//! Aborts the process when a worker's heartbeat stops.

use crate::state::WorkerHandle;

/// Consecutive checks, one second apart, without a heartbeat before the process aborts. Counting checks instead of time
/// keeps a suspended process from looking stuck.
const MAX_MISSED: u32 = 5;

#[derive(Debug)]
pub(crate) struct Watchdog {
    seen: Vec<Progress>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    heartbeat: u64,
    missed: u32,
}

impl Progress {
    /// Returns whether the heartbeat has stalled for too long.
    fn check(&mut self, heartbeat: u64) -> bool {
        self.missed = if self.heartbeat == heartbeat {
            self.missed + 1
        } else {
            0
        };
        self.heartbeat = heartbeat;
        self.missed >= MAX_MISSED
    }
}

impl Watchdog {
    pub(crate) fn new(workers: &[WorkerHandle]) -> Watchdog {
        Watchdog {
            seen: vec![Progress::default(); workers.len()],
        }
    }

    /// Aborts if a worker is stuck: its sessions hang, and its sockets keep receiving connections that no other worker
    /// can accept.
    pub(crate) fn check(&mut self, workers: &[WorkerHandle]) {
        for (thread, (progress, worker)) in self.seen.iter_mut().zip(workers).enumerate() {
            if progress.check(worker.heartbeat()) {
                tracing::error!(
                    thread,
                    "a worker thread has sent no heartbeat for {MAX_MISSED} s; aborting the process"
                );
                std::process::abort();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prolonged_stall_trips_watchdog() {
        let mut progress = Progress::default();
        assert!(!progress.check(1));
        for _ in 1..MAX_MISSED {
            assert!(!progress.check(1));
        }
        assert!(!progress.clone().check(2));
        assert!(progress.check(1));
    }
}
