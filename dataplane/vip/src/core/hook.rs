//! The hook calls of an address's owner.
//!
//! ```text
//!            the call is due, and a majority supports the owner
//!  Waiting ─────────────────────────────────────────────────────▶ Running
//!     ▲                                                              │
//!     └──────────────────────────────────────────────────────────────┘
//!       success: repeat later; failure: back off; the majority is lost: cancel
//! ```
//!
//! A provider may carry out a previous owner's request after this owner's, and nobody is told. So calls go on after a success, at
//! doubling intervals.

use std::time::Duration;

use guideway_plan::floating::HookReport;

/// The wait after the first failure, which doubles up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// Providers allow as few as 100 requests an hour.
const MAX_BACKOFF: Duration = Duration::from_secs(120);
/// The doublings that are skipped by an owner that has yielded before, since the provider is then likely to be at fault.
const DOUBLINGS_AFTER_YIELD: u32 = 4;
/// The wait after the first success, which doubles up to [`HookTiming::interval`].
const FIRST_REPEAT: Duration = Duration::from_secs(1);
/// How long a call may run without a majority, so that a few late heartbeats do not cancel it.
const MAJORITY_GRACE: Duration = Duration::from_millis(1500);
/// Failures without any success, over at least [`HookTiming::timeout`], after which another node should try.
const FAILURES_TO_YIELD: u32 = 3;

/// The node's settings for all hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HookTiming {
    /// How long a call may take. The caller enforces it.
    pub timeout: Duration,
    /// The longest wait between a success and the next call.
    pub interval: Duration,
}

impl Default for HookTiming {
    fn default() -> HookTiming {
        HookTiming {
            timeout: Duration::from_secs(90),
            interval: Duration::from_secs(60),
        }
    }
}

/// A call that should be running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookCall {
    /// The name of the hook.
    pub hook: String,
    /// The owner's epoch.
    pub epoch: u32,
    /// When it was due, which tells it from the address's other calls.
    pub started: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting { until: Duration },
    Running { started: Duration },
}

/// The calls of one tenure.
#[derive(Debug)]
pub(super) struct Hook {
    state: State,
    report: HookReport,
    created: Duration,
    /// When a majority last supported the owner.
    supported: Duration,
    repeat: Duration,
    pub(super) follows_yield: bool,
}

impl Hook {
    /// `report` is the previous process's after an in-place upgrade, and otherwise empty.
    pub(super) fn new(report: HookReport, now: Duration) -> Hook {
        Hook {
            state: State::Waiting { until: now },
            report,
            created: now,
            supported: now,
            repeat: FIRST_REPEAT,
            follows_yield: false,
        }
    }

    pub(super) fn step(&mut self, has_majority: bool, now: Duration) {
        if has_majority {
            self.supported = now;
        } else if now >= self.supported + MAJORITY_GRACE {
            self.restart();
        }
        match self.state {
            State::Waiting { until } if has_majority && now >= until => self.state = State::Running { started: now },
            State::Waiting { .. } | State::Running { .. } => {}
        }
    }

    /// Cancels a running call, and makes the next one due.
    pub(super) fn restart(&mut self) {
        (self.state, self.repeat) = (State::Waiting { until: Duration::ZERO }, FIRST_REPEAT);
    }

    /// Ignores the result of a cancelled call.
    pub(super) fn finish(&mut self, started: Duration, result: Result<(), String>, timing: HookTiming, now: Duration) {
        if self.state != (State::Running { started }) {
            return;
        }
        let wait = match result {
            Ok(()) => {
                (self.report.routed, self.report.failures) = (true, 0);
                let wait = self.repeat.min(timing.interval);
                self.repeat = wait * 2;
                wait
            }
            Err(error) => {
                let skipped = u32::from(self.follows_yield && !self.report.routed) * DOUBLINGS_AFTER_YIELD;
                let wait =
                    MIN_BACKOFF.saturating_mul(2_u32.saturating_pow(self.report.failures.saturating_add(skipped)));
                self.report.failures = self.report.failures.saturating_add(1);
                self.report.last_error = Some(error);
                wait.min(MAX_BACKOFF)
            }
        };
        self.state = State::Waiting { until: now + wait };
    }

    /// The start of the running call.
    pub(super) fn running(&self) -> Option<Duration> {
        match self.state {
            State::Running { started } => Some(started),
            State::Waiting { .. } => None,
        }
    }

    pub(super) fn report(&self) -> &HookReport {
        &self.report
    }

    /// Whether another node should try. After a success the address works, and a move could only break it.
    pub(super) fn should_yield(&self, timing: HookTiming, now: Duration) -> bool {
        !self.report.routed && self.report.failures >= FAILURES_TO_YIELD && now >= self.created + timing.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which calls start, if each ends at once with this result.
    fn call_times(result: &Result<(), String>) -> (Vec<u64>, Hook) {
        let (mut hook, mut times) = (Hook::new(HookReport::default(), Duration::ZERO), Vec::new());
        for now in (0..190).map(Duration::from_secs) {
            hook.step(true, now);
            if let Some(started) = hook.running() {
                times.push(now.as_secs());
                hook.finish(started, result.clone(), HookTiming::default(), now);
            }
        }
        (times, hook)
    }

    #[test]
    fn calls_repeat_and_back_off() {
        let (timing, end) = (HookTiming::default(), Duration::from_secs(190));
        let (times, hook) = call_times(&Ok(()));
        assert_eq!(times, [0, 1, 3, 7, 15, 31, 63, 123, 183]);
        assert!(!hook.should_yield(timing, end));
        let (times, hook) = call_times(&Err("exit status 1".to_owned()));
        assert_eq!(times, [0, 1, 3, 7, 15, 31, 63, 127]);
        assert!(hook.should_yield(timing, end));
    }

    #[test]
    fn calls_need_a_majority() {
        let mut hook = Hook::new(HookReport::default(), Duration::ZERO);
        for (second, has_majority, running) in [
            (0, false, None),
            (1, true, Some(1)),
            (2, false, Some(1)),
            (3, false, None),
            (4, true, Some(4)),
        ] {
            hook.step(has_majority, Duration::from_secs(second));
            assert_eq!(hook.running(), running.map(Duration::from_secs), "second {second}");
        }
        let [cancelled, now] = [1, 5].map(Duration::from_secs);
        hook.finish(cancelled, Ok(()), HookTiming::default(), now);
        assert!(!hook.report().routed);
    }
}
