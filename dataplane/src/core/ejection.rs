//! The state machine of passive health checks (outlier ejection).
//!
//! ```text
//!            failures in a row, or too many in a window; and enough others are left
//!     ┌────┐ ───────────────────────────────────────────────────────────────────▶ ┌─────┐
//! ───▶│ In │                                                                      │ Out │
//!     └────┘ ◀──────────────────────────── its time is over ───────────────────── └─────┘
//! ```
//!
//! Each ejection lasts twice as long as the previous one, up to a maximum. Each base ejection time without an ejection
//! undoes one doubling. Outcomes during an ejection are ignored.

use std::time::Duration;

use guideway_plan::health::{EjectionCause, Passive};

use crate::core::time::Micros;

/// The minimum attempts in a window for the failure percentage to apply.
pub(crate) const JUDGED: u32 = 20;

/// The cap on doublings. The maximum ejection time is reached much earlier.
const DOUBLINGS: u32 = 32;

/// The outcome of an attempt or of its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The connect was refused, timed out or had no route.
    NotAccepted,
    /// The endpoint accepted.
    Accepted,
    /// It reset a session that it had accepted, before its first byte.
    Reset,
    /// The endpoint sent its first byte.
    Answered,
}

/// Whether an endpoint is ejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EjectionState {
    /// In service since this time.
    In(Micros),
    /// Ejected until this time.
    Out(Micros),
}

/// The state machine of one endpoint of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    standing: EjectionState,
    /// Consecutive connect failures.
    not_accepted: u32,
    resets: u32,
    window: Window,
    /// How often the next ejection's time is doubled.
    doublings: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Window {
    begun: Micros,
    attempts: u32,
    failures: u32,
}

impl Default for Machine {
    fn default() -> Machine {
        Machine {
            standing: EjectionState::In(Micros(0)),
            not_accepted: 0,
            resets: 0,
            window: Window::default(),
            doublings: 0,
        }
    }
}

impl Machine {
    /// Records an outcome, and returns a cause if the endpoint should be ejected. The caller then calls
    /// `Machine::eject` or `Machine::skip_ejection`.
    pub fn on(&mut self, event: Event, passive: &Passive, now: Micros) -> Option<EjectionCause> {
        self.settle(now);
        match (self.standing, event) {
            (EjectionState::Out(_), Event::NotAccepted | Event::Accepted | Event::Reset | Event::Answered) => {
                return None;
            }
            (EjectionState::In(_), Event::NotAccepted) => {
                self.not_accepted = self.not_accepted.saturating_add(1);
                self.window.add(1, 1, passive.window, now);
            }
            (EjectionState::In(_), Event::Accepted) => {
                self.not_accepted = 0;
                self.window.add(1, 0, passive.window, now);
            }
            (EjectionState::In(_), Event::Reset) if passive.ignores_resets => return None,
            (EjectionState::In(_), Event::Reset) => {
                self.resets = self.resets.saturating_add(1);
                // The attempt was counted when it was accepted.
                self.window.add(0, 1, passive.window, now);
            }
            (EjectionState::In(_), Event::Answered) => self.resets = 0,
        }
        if self.not_accepted >= passive.consecutive {
            Some(EjectionCause::NotAccepting)
        } else if self.resets >= passive.consecutive {
            Some(EjectionCause::Resetting)
        } else {
            let fails = passive
                .failure_percent
                .is_some_and(|percent| self.window.fails(percent));
            fails.then_some(EjectionCause::OftenFailing)
        }
    }

    /// Ejects the endpoint and returns the end time.
    pub(crate) fn eject(&mut self, passive: &Passive, now: Micros) -> Micros {
        self.settle(now);
        let doublings = self.left(passive, now);
        let factor = 1u32.checked_shl(doublings).unwrap_or(u32::MAX);
        let lasts = passive.ejection.saturating_mul(factor).min(passive.longest_ejection);
        let until = now.after(lasts);
        *self = Machine {
            standing: EjectionState::Out(until),
            // Doubling beyond the maximum would only delay recovery.
            doublings: if lasts < passive.longest_ejection {
                doublings + 1
            } else {
                doublings
            },
            ..Machine::default()
        };
        until
    }

    /// Skips an ejection because too many endpoints are ejected, and resets the failure counts.
    pub(crate) fn skip_ejection(&mut self) {
        *self = Machine {
            standing: self.standing,
            doublings: self.doublings,
            ..Machine::default()
        };
    }

    /// Whether the backoff has fully decayed, so that the state can be dropped.
    pub fn is_forgotten(&self, passive: &Passive, now: Micros) -> bool {
        match self.state_at(now) {
            EjectionState::In(_) => self.left(passive, now) == 0,
            EjectionState::Out(_) => false,
        }
    }

    fn settle(&mut self, now: Micros) {
        self.standing = self.state_at(now);
    }

    fn state_at(&self, now: Micros) -> EjectionState {
        match self.standing {
            EjectionState::Out(until) if until <= now => EjectionState::In(until),
            standing @ (EjectionState::In(_) | EjectionState::Out(_)) => standing,
        }
    }

    /// The doublings that have not decayed.
    fn left(&self, passive: &Passive, now: Micros) -> u32 {
        let calm = match self.state_at(now) {
            EjectionState::In(since) => now.since(since),
            EjectionState::Out(_) => Duration::ZERO,
        };
        let taken_back = calm.as_micros().checked_div(passive.ejection.as_micros());
        let taken_back = u32::try_from(taken_back.unwrap_or(0)).unwrap_or(u32::MAX);
        self.doublings.saturating_sub(taken_back).min(DOUBLINGS)
    }
}

impl Window {
    fn add(&mut self, attempts: u32, failures: u32, length: Duration, now: Micros) {
        if now.since(self.begun) >= length {
            *self = Window {
                begun: now,
                ..Window::default()
            };
        }
        self.attempts = self.attempts.saturating_add(attempts);
        self.failures = self.failures.saturating_add(failures);
    }

    fn fails(&self, percent: u8) -> bool {
        let share = u64::from(self.failures) * 100 >= u64::from(self.attempts) * u64::from(percent);
        self.attempts >= JUDGED && self.failures > 0 && share
    }
}

#[cfg(test)]
mod tests;
