//! When to hand a connection over to the kernel. That needs empty queues: the node must not hold a byte that it has acknowledged.
//!
//! ```text
//!            queues stay full                          queues empty
//!  Waiting ────────────────────▶ Paused ─────────────────────────────▶ hand over
//!   │   ▲                          │                                      ▲
//!   │   └── no progress, backoff ──┘                                      │
//!   └──────────────────────────────── queues empty ───────────────────────┘
//! ```
//!
//! A paused connection accepts acknowledgements but no payload, which its senders have to retransmit. One side is paused
//! and drained before the other, because a server that cannot send may stop reading. So may a client, so the order changes with each try.

use std::time::Duration;

use crate::core::session::Side;
use crate::core::time::Micros;

/// A connection that ends sooner costs less in the proxy.
pub(crate) const DELAY: Duration = Duration::from_millis(150);
/// How long to wait for empty queues before the first pause, and the longest such wait. It doubles after each pause.
const FIRST_WAIT: Duration = Duration::from_millis(80);
const LONGEST_WAIT: Duration = Duration::from_secs(64);
/// Looks at the queues during one wait.
const LOOKS: u32 = 8;
const PAUSED_INTERVAL: Duration = Duration::from_millis(2);
/// A pause ends when the queues have not shrunk for longer than a retransmission takes, or at the latest after the second duration.
const STALL: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    state: State,
    wait: Duration,
    /// The sender that is paused first.
    first: Side,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting {
        until: Micros,
    },
    Paused {
        since: Micros,
        progress: Micros,
        /// The least so far, of the paused senders.
        queued: u64,
        has_both: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait,
    Pause(Side),
    /// Pause if necessary, and hand over.
    Finish,
    /// Give the pause up.
    Resume,
}

impl Schedule {
    /// The schedule of a connection whose first look is at `start`.
    pub(crate) fn new(start: Micros) -> Schedule {
        Schedule {
            state: State::Waiting {
                until: start.after(FIRST_WAIT),
            },
            wait: FIRST_WAIT,
            first: Side::Client,
        }
    }

    /// Takes the bytes that the node holds from the client and from the endpoint.
    pub(crate) fn step(&mut self, now: Micros, queued: [u64; 2]) -> Step {
        let (total, of_first) = (queued[0] + queued[1], queued[self.first.index()]);
        let paused = |since, has_both| State::Paused {
            since,
            progress: now,
            queued: if has_both { total } else { of_first },
            has_both,
        };
        match self.state {
            State::Waiting { .. } if total == 0 => Step::Finish,
            State::Waiting { until } if now < until => Step::Wait,
            State::Waiting { .. } => {
                self.state = paused(now, false);
                Step::Pause(self.first)
            }
            State::Paused { since, progress, .. }
                if now.since(progress) >= STALL || now.since(since) >= LONGEST_PAUSE =>
            {
                self.back_off(now);
                Step::Resume
            }
            State::Paused { .. } if total == 0 => Step::Finish,
            State::Paused {
                since, has_both: false, ..
            } if of_first == 0 => {
                self.state = paused(since, true);
                Step::Pause(self.first.other())
            }
            State::Paused {
                since,
                queued: before,
                has_both,
                ..
            } => {
                if (if has_both { total } else { of_first }) < before {
                    self.state = paused(since, has_both);
                }
                Step::Wait
            }
        }
    }

    /// Ends any pause, and waits longer than the last time.
    pub(crate) fn back_off(&mut self, now: Micros) {
        self.first = self.first.other();
        self.wait = (2 * self.wait).clamp(STALL, LONGEST_WAIT);
        self.state = State::Waiting {
            until: now.after(self.wait),
        };
    }

    pub(crate) fn is_paused(&self) -> bool {
        matches!(self.state, State::Paused { .. })
    }

    pub(crate) fn next_inspection(&self, now: Micros) -> Micros {
        now.after(if self.is_paused() {
            PAUSED_INTERVAL
        } else {
            self.wait / LOOKS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Side::{Client, Endpoint};
    use super::Step::{Finish, Pause, Resume, Wait};
    use super::*;

    /// The time in milliseconds, the queues, and the expected step.
    type Look = (u64, [u64; 2], Step);

    #[test]
    fn steps_follow_the_queues() {
        let never_idle = [
            (79, [9, 9], Wait),
            (80, [9, 9], Pause(Client)),
            (82, [0, 9], Pause(Endpoint)),
            (84, [0, 4], Wait),
            (86, [0, 0], Finish),
        ];
        let stalled = [
            (80, [9, 9], Pause(Client)),
            (579, [9, 1], Wait),
            (580, [9, 1], Resume),
            (1079, [9, 9], Wait),
            (1080, [9, 9], Pause(Endpoint)),
            (1580, [9, 9], Resume),
            (2579, [9, 9], Wait),
        ];
        let refused = [
            (80, [9, 0], Pause(Client)),
            (82, [0, 0], Finish),
            (580, [0, 0], Resume),
            (600, [0, 0], Finish),
        ];
        let scenarios: [(&str, &[Look]); 5] = [
            ("idle", &[(0, [0, 0], Finish)]),
            ("a gap in the traffic", &[(0, [0, 9], Wait), (40, [0, 0], Finish)]),
            ("never idle", &never_idle),
            ("a receiver that does not read", &stalled),
            ("a busy forwarder", &refused),
        ];
        for (name, steps) in scenarios {
            let mut schedule = Schedule::new(Micros(0));
            for (millis, queued, expected) in steps {
                assert_eq!(
                    schedule.step(Micros(millis * 1000), *queued),
                    *expected,
                    "{name} at {millis} ms"
                );
            }
        }
    }

    #[test]
    fn a_slow_receiver_ends_the_pause() {
        let mut schedule = Schedule::new(Micros(0));
        let end = (1..100).find(|tenth| schedule.step(Micros(tenth * 100_000), [1000 - tenth, 0]) == Resume);
        assert_eq!(end, Some(51));
    }
}
