//! State machine for an endpoint's local health status.
//!
//! ```text
//!                      pass                     fail, unhealthy_threshold in a row
//!   Unknown ──────────────────────────▶ Up ────────────────────────────────────────▶ Down
//!      │                                 ▲                                            ▲ │
//!      │                                 └── pass, healthy_threshold in a row ────────┼─┘
//!      └───────── fail, unhealthy_threshold in a row ────────────────────────────────┘
//! ```
//!
//! One pass is enough to leave `Unknown`, because an unchecked endpoint already receives traffic.
//!
//! A server that is full keeps its status. Its answer ends a run of failures, and neither ends nor extends a run of passes.

use std::time::Duration;

use guideway_plan::health::Check;

/// An endpoint's health status on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LocalStatus {
    /// Not enough results.
    #[default]
    Unknown,
    /// The endpoint is healthy.
    Up,
    /// The endpoint is unhealthy.
    Down,
}

/// The state machine for one endpoint and health check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    standing: LocalStatus,
    /// Consecutive results that contradict the current status.
    streak: u32,
}

/// Divides the interval while the status is in transition, unless the check has a retry interval.
pub(super) const FAST_INTERVAL_DIVISOR: u32 = 5;

/// Minimum interval between probes of one endpoint.
pub(super) const MIN_INTERVAL: Duration = Duration::from_millis(20);

impl Machine {
    /// The current health status.
    pub fn status(&self) -> LocalStatus {
        self.standing
    }

    /// Records a probe result. Returns whether the status changed.
    pub fn on(&mut self, passed: bool, check: &Check) -> bool {
        let before = self.standing;
        let needed = if passed {
            check.healthy_threshold
        } else {
            check.unhealthy_threshold
        };
        let next = if passed { LocalStatus::Up } else { LocalStatus::Down };
        match self.standing {
            LocalStatus::Unknown if passed => self.transition(next),
            LocalStatus::Up if passed => self.streak = 0,
            LocalStatus::Down if !passed => self.streak = 0,
            LocalStatus::Unknown | LocalStatus::Up | LocalStatus::Down => {
                self.streak = self.streak.saturating_add(1);
                if self.streak >= needed {
                    self.transition(next);
                }
            }
        }
        self.standing != before
    }

    /// Records that the server has answered that it is full.
    pub fn on_full(&mut self) {
        match self.standing {
            LocalStatus::Unknown | LocalStatus::Up => self.streak = 0,
            LocalStatus::Down => {}
        }
    }

    /// The time between probe starts, which is shorter while the status is in transition.
    pub fn interval(&self, check: &Check) -> Duration {
        self.interval_from(check.interval_ms, check)
    }

    /// The same, after a probe that the server did not answer.
    pub(super) fn unreachable_interval(&self, check: &Check) -> Duration {
        self.interval_from(
            check.options.unreachable_interval_ms.unwrap_or(check.interval_ms),
            check,
        )
    }

    fn interval_from(&self, interval_ms: u64, check: &Check) -> Duration {
        let interval = Duration::from_millis(interval_ms).max(MIN_INTERVAL);
        let (configured_ms, default) = if self.streak > 0 || self.standing == LocalStatus::Unknown {
            (check.options.retry_interval_ms, interval / FAST_INTERVAL_DIVISOR)
        } else if self.standing == LocalStatus::Down {
            (check.options.unhealthy_interval_ms, interval)
        } else {
            (None, interval)
        };
        configured_ms.map_or(default, Duration::from_millis).max(MIN_INTERVAL)
    }

    fn transition(&mut self, next: LocalStatus) {
        self.standing = next;
        self.streak = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use guideway_plan::health::Probe;

    fn check() -> Check {
        Check {
            interval_ms: 1000,
            timeout_ms: 1000,
            unhealthy_threshold: 3,
            healthy_threshold: 2,
            address: None,
            port: None,
            proxy: None,
            options: Default::default(),
            probe: Probe::Tcp(Vec::new()),
        }
    }

    /// Columns: status, streak, probe result, next status, next streak.
    #[test]
    fn transition_table() {
        use LocalStatus::{Down, Unknown, Up};
        for (status, streak, passed, then, left) in [
            (Unknown, 0, true, Up, 0),
            (Unknown, 2, true, Up, 0),
            (Unknown, 0, false, Unknown, 1),
            (Unknown, 1, false, Unknown, 2),
            (Unknown, 2, false, Down, 0),
            (Up, 0, true, Up, 0),
            (Up, 2, true, Up, 0),
            (Up, 0, false, Up, 1),
            (Up, 1, false, Up, 2),
            (Up, 2, false, Down, 0),
            (Down, 0, true, Down, 1),
            (Down, 1, true, Up, 0),
            (Down, 0, false, Down, 0),
            (Down, 1, false, Down, 0),
        ] {
            let mut machine = Machine {
                standing: status,
                streak,
            };
            let changed = machine.on(passed, &check());
            let expected = Machine {
                standing: then,
                streak: left,
            };
            assert_eq!(machine, expected, "{status:?} {streak} {passed}");
            assert_eq!(changed, status != then);
        }
    }

    #[test]
    fn retry_and_unhealthy_intervals_replace_the_defaults() {
        let mut check = check();
        check.options.retry_interval_ms = Some(3000);
        check.options.unhealthy_interval_ms = Some(9000);
        let mut machine = Machine::default();
        let intervals = [true, false, false, false, true, true].map(|passed| {
            machine.on(passed, &check);
            machine.interval(&check).as_secs()
        });
        assert_eq!(intervals, [1, 3, 3, 9, 3, 1]);
    }

    #[test]
    fn interval_shortens_during_transition() {
        let mut machine = Machine::default();
        let short = Duration::from_millis(200);
        let long = Duration::from_millis(1000);
        assert_eq!(machine.interval(&check()), short);
        machine.on(true, &check());
        assert_eq!(machine.interval(&check()), long);
        machine.on(false, &check());
        assert_eq!(machine.interval(&check()), short);
        machine.on(true, &check());
        assert_eq!(machine.interval(&check()), long);
        let often = Check {
            interval_ms: 20,
            ..check()
        };
        machine.on(false, &often);
        assert_eq!(machine.interval(&often), MIN_INTERVAL);
    }
}
