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
//!
//! Mode NAT pauses any connection, and mode Auto only one that this does not slow ([`Allowed::in_auto`]).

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

/// The round-trip time from which a side is far. Each sender has measured its minimum against the node, and its congestion control would
/// take the other side's distance for a queue.
const FAR: Duration = Duration::from_millis(1);
/// A far connection that is this old, and has moved fewer bytes a second, does not depend on its congestion window.
const FAR_AGE: Duration = Duration::from_secs(10);
const FAR_RATE: u64 = 16 << 10;
/// A pause costs a sender a retransmission timeout of 200 ms, which is little for a connection of this age.
const AGE_FOR_PAUSE: Duration = Duration::from_millis(1500);
/// A brief pause ends before that timeout, so the retransmission is accepted.
const BRIEF_PAUSE: Duration = Duration::from_millis(100);

/// The handover policy for a connection: whether it may be handed over, and paused for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Allowed {
    Nothing,
    /// It may use a moment in which the queues are empty.
    EmptyQueues,
    /// It may also pause for [`BRIEF_PAUSE`], if that is expected to empty them.
    BriefPause,
    AnyPause,
}

impl Allowed {
    /// For mode Auto. `rtt` is the minimum round-trip time of the farther side.
    pub(crate) fn in_auto(rtt: Duration, age: Duration, bytes: u64) -> Allowed {
        match rtt >= FAR {
            true if age < FAR_AGE || bytes > FAR_RATE * age.as_secs() => Allowed::Nothing,
            false if age >= AGE_FOR_PAUSE => Allowed::BriefPause,
            true | false => Allowed::EmptyQueues,
        }
    }
}

/// A look at a connection. The arrays are by sender.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// The bytes that the node holds.
    pub(crate) queued: [u64; 2],
    /// The bytes that it has relayed so far.
    pub(crate) relayed: [u64; 2],
    pub(crate) allowed: Allowed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// When the current wait began, and [`Sample::relayed`] at its first look.
    baseline: Option<(Micros, [u64; 2])>,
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
    /// Give the pause up, or leave out one that would not empty the queues.
    Resume,
}

impl Schedule {
    /// The schedule of a connection whose first look is at `start`.
    pub(crate) fn new(start: Micros) -> Schedule {
        Schedule {
            baseline: None,
            state: State::Waiting {
                until: start.after(FIRST_WAIT),
            },
            wait: FIRST_WAIT,
            first: Side::Client,
        }
    }

    pub(crate) fn step(&mut self, now: Micros, sample: Sample) -> Step {
        let Sample { queued, allowed, .. } = sample;
        let baseline = *self.baseline.get_or_insert((now, sample.relayed));
        let longest_pause = if allowed == Allowed::AnyPause {
            LONGEST_PAUSE
        } else {
            BRIEF_PAUSE
        };
        let (total, of_first) = (queued[0] + queued[1], queued[self.first.index()]);
        let paused = |since, has_both| State::Paused {
            since,
            progress: now,
            queued: if has_both { total } else { of_first },
            has_both,
        };
        match self.state {
            State::Waiting { .. } if total == 0 && allowed != Allowed::Nothing => Step::Finish,
            State::Waiting { until } if now < until => Step::Wait,
            State::Waiting { .. } if matches!(allowed, Allowed::Nothing | Allowed::EmptyQueues) => {
                self.back_off(now);
                Step::Wait
            }
            State::Waiting { .. } if allowed == Allowed::BriefPause && !drains_briefly(now, baseline, sample) => {
                self.back_off(now);
                Step::Resume
            }
            State::Waiting { .. } => {
                self.state = paused(now, false);
                Step::Pause(self.first)
            }
            State::Paused { since, progress, .. }
                if now.since(progress) >= STALL || now.since(since) >= longest_pause =>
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
        (self.first, self.baseline) = (self.first.other(), None);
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

/// Whether the queues would be empty within half a [`BRIEF_PAUSE`], at the rates since the baseline.
fn drains_briefly(now: Micros, (since, before): (Micros, [u64; 2]), sample: Sample) -> bool {
    let time = |side: usize| {
        let relayed = u128::from(sample.relayed[side].saturating_sub(before[side]));
        u128::from(sample.queued[side]) * now.since(since).as_micros() / relayed.max(1)
    };
    time(0) + time(1) <= BRIEF_PAUSE.as_micros() / 2
}

#[cfg(test)]
mod tests {
    use super::Side::{Client, Endpoint};
    use super::Step::{Finish, Pause, Resume, Wait};
    use super::*;

    /// The time in milliseconds, the queues, and the expected step.
    type Look = (u64, [u64; 2], Step);

    fn in_nat(queued: [u64; 2]) -> Sample {
        let (relayed, allowed) = ([0; 2], Allowed::AnyPause);
        Sample {
            queued,
            relayed,
            allowed,
        }
    }

    /// The steps other than waits in 20 s of a download in mode Auto, with their times in milliseconds.
    fn in_auto(rtt_us: u64, bytes_per_ms: u64, queued: u64) -> Vec<(u64, Step)> {
        let (mut schedule, mut now, mut steps) = (Schedule::new(Micros(150_000)), Micros(150_000), Vec::new());
        while now.0 < 20_000_000 && steps.last().is_none_or(|(_, step)| *step != Finish) {
            let relayed = bytes_per_ms * now.0 / 1000;
            let sample = Sample {
                queued: [0, queued],
                relayed: [0, relayed],
                allowed: Allowed::in_auto(Duration::from_micros(rtt_us), now.since(Micros(0)), relayed),
            };
            steps.extend(Some((now.0 / 1000, schedule.step(now, sample))).filter(|(_, step)| *step != Wait));
            now = schedule.next_inspection(now);
        }
        steps
    }

    #[test]
    fn auto_takes_a_far_connection_only_when_it_is_old_and_quiet() {
        assert_eq!(in_auto(100, 1, 0), [(150, Finish)]);
        assert!(matches!(in_auto(40_000, 1, 0)[..], [(10_000..12_000, Finish)]));
        assert_eq!(in_auto(40_000, 100, 0), []);
        assert_eq!(in_auto(40_000, 1, 500), []);
    }

    #[test]
    fn auto_pauses_briefly_and_never_a_slow_reader() {
        assert!(in_auto(100, 100, 200_000).iter().all(|(_, step)| *step == Resume));
        let fast = in_auto(100, 100_000, 200_000);
        let first_resume = fast.iter().find(|(_, step)| *step == Resume).expect("it gives up");
        assert!(
            matches!(fast[0], (1500..2000, Pause(_))) && first_resume.0 <= fast[0].0 + 102,
            "{fast:?}"
        );
    }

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
                    schedule.step(Micros(millis * 1000), in_nat(*queued)),
                    *expected,
                    "{name} at {millis} ms"
                );
            }
        }
    }

    #[test]
    fn a_slow_receiver_ends_the_pause() {
        let mut schedule = Schedule::new(Micros(0));
        let end = (1..100).find(|tenth| schedule.step(Micros(tenth * 100_000), in_nat([1000 - tenth, 0])) == Resume);
        assert_eq!(end, Some(51));
    }
}
