//! Finds out whether the copies of admitted packets are lost. They pass the host's output hooks, where a strict firewall may drop them.
//!
//! ```text
//! Passing ── more are missing than before ──▶ Suspect ── still ──▶ Losing
//!    ▲                                           │                    │
//!    └────────────── they have arrived ──────────┴── after a pause ───┘
//! ```
//!
//! While they are lost, the listeners are proxied and nothing is copied. So only another attempt shows whether the firewall has changed.

use std::ops::RangeInclusive;

use crate::lifetime::SECOND;

/// The pause doubles with each failed attempt, because that costs a few clients a retransmission.
const FIRST_PAUSE: i64 = 5 * SECOND;
const LONGEST_PAUSE: i64 = 600 * SECOND;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Passing,
    /// A copy may only have been under way.
    Suspect,
    Losing {
        until: i64,
    },
}

#[derive(Debug, Default)]
pub(super) struct Losses {
    phase: Phase,
    /// The difference between the two counts that means no new loss; `None` before the first observation.
    baseline: Option<i64>,
    /// The last pause, or 0.
    pause: i64,
    /// When it has ended.
    resumed: i64,
}

impl Losses {
    pub(super) fn is_losing(&self) -> bool {
        matches!(self.phase, Phase::Losing { .. })
    }

    pub(super) fn forget_counts(&mut self) {
        self.baseline = None;
    }

    /// `arrived` has the program's count before and after `copied` was read.
    pub(super) fn observe(&mut self, copied: u64, arrived: RangeInclusive<u64>, now: i64) {
        let least_missing = copied.wrapping_sub(*arrived.end()).cast_signed();
        let most_missing = copied.wrapping_sub(*arrived.start()).cast_signed();
        // It falls when the table of another process copies packets, or somebody resets the counter.
        let baseline = self.baseline.map_or(most_missing, |before| before.min(most_missing));
        self.baseline = Some(baseline);
        self.phase = match (self.phase, least_missing > baseline) {
            (Phase::Passing | Phase::Suspect, false) => Phase::Passing,
            (Phase::Passing, true) => Phase::Suspect,
            (Phase::Suspect, true) => {
                if now > self.resumed + LONGEST_PAUSE {
                    self.pause = 0;
                }
                self.pause = (2 * self.pause).clamp(FIRST_PAUSE, LONGEST_PAUSE);
                let until = now + self.pause;
                Phase::Losing { until }
            }
            (Phase::Losing { until }, _) if now < until => self.phase,
            (Phase::Losing { .. }, _) => {
                self.baseline = Some(most_missing);
                self.resumed = now;
                Phase::Passing
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes each pair of counts a second after the one before, and returns the seconds in which copies count as lost.
    fn losing(counts: impl IntoIterator<Item = (u64, RangeInclusive<u64>)>) -> Vec<i64> {
        let mut losses = Losses::default();
        let mut seconds = Vec::new();
        for (second, (copied, arrived)) in (0..).zip(counts) {
            losses.observe(copied, arrived, second * SECOND);
            seconds.extend(losses.is_losing().then_some(second));
        }
        seconds
    }

    #[test]
    fn copies_that_arrive_late_or_uncounted_are_no_loss() {
        let under_way = [(0, 0..=0), (1, 0..=0), (1, 1..=1), (2, 1..=1), (2, 2..=2)];
        let busy = [(5, 0..=9), (20, 19..=30), (40, 31..=40), (40, 40..=40), (40, 40..=40)];
        let reset = [(9, 9..=9), (0, 9..=9), (3, 12..=12), (4, 13..=13)];
        assert_eq!([losing(under_way), losing(busy), losing(reset)], [[0; 0]; 3]);
    }

    #[test]
    fn one_lost_copy_pauses_forwarding_and_a_second_pauses_it_for_longer() {
        let copied = |second| u64::from(second >= 1) + u64::from(second >= 10);
        let found = losing((0..30).map(|second| (100 + copied(second), 100..=100)));
        assert_eq!(found, Vec::from_iter((2..7).chain(11..21)));
    }
}
