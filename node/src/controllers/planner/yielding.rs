//! Cooperative yielding for the threads that build Maglev tables.
//!
//! A relay thread that wakes beside one may otherwise wait for the scheduler's next tick, which is milliseconds away, whatever
//! the nice values are. On a machine without a free core giving way only makes the plan late, so it is done for a short while.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// When the threads of one compilation have waited so long in all, they give way no more.
const PATIENCE: Duration = Duration::from_millis(4);

/// That of one compilation.
#[derive(Debug, Default)]
pub(super) struct Yielder {
    waited_ns: AtomicU64,
}

impl Yielder {
    /// Lets whoever waits for this core run first.
    pub(super) fn give_way(&self) {
        self.wait_by(|| {
            let began = Instant::now();
            std::thread::yield_now();
            began.elapsed()
        });
    }

    fn wait_by(&self, wait: impl FnOnce() -> Duration) {
        if Duration::from_nanos(self.waited_ns.load(Ordering::Relaxed)) < PATIENCE {
            let waited_ns = u32::try_from(wait().as_nanos()).unwrap_or(u32::MAX);
            self.waited_ns.fetch_add(waited_ns.into(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_with_the_patience() {
        for (each, expected) in [(Duration::ZERO, 100), (PATIENCE / 4, 4), (Duration::MAX, 1)] {
            let (courtesy, mut waits) = (Yielder::default(), 0);
            for _ in 0..100 {
                courtesy.wait_by(|| {
                    waits += 1;
                    each
                });
            }
            assert_eq!(waits, expected, "{each:?}");
        }
    }
}
