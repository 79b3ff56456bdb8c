//! Cooperative yielding for the threads that build Maglev tables.
//!
//! A relay thread that wakes on the same core might otherwise wait milliseconds for the next scheduler tick, regardless
//! of nice values. On a saturated machine yielding only delays the plan, so it has a time budget.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Total time that the threads of one compilation may spend yielding.
const YIELD_BUDGET: Duration = Duration::from_millis(4);

/// Tracks one compilation's yield budget.
#[derive(Debug, Default)]
pub(super) struct Yielder {
    waited_ns: AtomicU64,
}

impl Yielder {
    /// Yields the CPU unless the budget is spent.
    pub(super) fn yield_now(&self) {
        self.wait_by(|| {
            let began = Instant::now();
            std::thread::yield_now();
            began.elapsed()
        });
    }

    fn wait_by(&self, wait: impl FnOnce() -> Duration) {
        if Duration::from_nanos(self.waited_ns.load(Ordering::Relaxed)) < YIELD_BUDGET {
            let waited_ns = u32::try_from(wait().as_nanos()).unwrap_or(u32::MAX);
            self.waited_ns.fetch_add(waited_ns.into(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yielding_stops_when_budget_is_spent() {
        for (each, expected) in [(Duration::ZERO, 100), (YIELD_BUDGET / 4, 4), (Duration::MAX, 1)] {
            let (yielder, mut waits) = (Yielder::default(), 0);
            for _ in 0..100 {
                yielder.wait_by(|| {
                    waits += 1;
                    each
                });
            }
            assert_eq!(waits, expected, "{each:?}");
        }
    }
}
