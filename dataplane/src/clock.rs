//! The only place that reads a clock.

use std::time::SystemTime;

use rustix::time::{ClockId, clock_gettime};

use crate::core::time::Micros;

/// Monotonic time since the data plane started, and the time of day.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: u64,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock {
            origin: monotonic_micros(),
        }
    }

    pub(crate) fn now(&self) -> Micros {
        Micros(monotonic_micros().saturating_sub(self.origin))
    }

    pub(crate) fn time_of_day() -> SystemTime {
        SystemTime::now()
    }
}

/// Read in each round, so without the way through the C library that `Instant` takes.
fn monotonic_micros() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.cast_unsigned() * 1_000_000 + now.tv_nsec.cast_unsigned() / 1000
}
