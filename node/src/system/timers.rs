//! Periodic timers that fire together. Wake-ups are most of the CPU time of an idle node.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Ticks at once, and then at the multiples of `period` since one instant that all such timers share. Missed ticks are skipped.
pub(crate) fn aligned_interval(period: Duration) -> Interval {
    let mut ticks = interval_at(*ORIGIN, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}
