//! The time on which the members' clocks agree, so that one wrong clock does not move the cluster's. Pure: times are passed in.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use guideway_resources::meta::UnixMillis;

/// This node's own clock is used while it is this close to the median, which is only known to within a ping.
const OWN_TOLERANCE_MS: u64 = 1_000;

/// Clocks this close agree, and a step this small needs no confirmation.
const AGREEMENT_MS: u64 = 60_000;

/// A step that no second clock confirms is followed once it has lasted this long.
pub(crate) const STEP_DELAY: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct AgreedClock(Mutex<Memory>);

#[derive(Debug, Default)]
struct Memory {
    /// The last reading that was not in doubt.
    last: Option<(UnixMillis, Instant)>,
    doubted_since: Option<Instant>,
}

/// Simultaneous samples of the members' clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Samples<'a> {
    pub(crate) own: UnixMillis,
    /// Of the peers that answer and report their time.
    pub(crate) peers: &'a [UnixMillis],
    /// The time of the last write, which decides between two clocks at the start.
    pub(crate) state: UnixMillis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) time: UnixMillis,
    /// How many clocks agree with it.
    pub(crate) clocks: usize,
}

impl AgreedClock {
    /// The median of the clocks. Of the two in the middle of an even number, the one that has not stepped wins.
    pub(crate) fn read(&self, samples: Samples<'_>, now: Instant) -> Reading {
        let mut memory = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let continued = memory
            .last
            .map(|(time, at)| after(time, now.saturating_duration_since(at)));
        let mut all = [samples.peers, &[samples.own]].concat();
        all.sort_unstable();
        let [lower, upper] = [all[(all.len() - 1) / 2], all[all.len() / 2]];
        let expected = continued.unwrap_or(samples.state);
        let median = if distance(upper, expected) < distance(lower, expected) {
            upper
        } else {
            lower
        };
        let time = if distance(samples.own, median) <= OWN_TOLERANCE_MS {
            samples.own
        } else {
            median
        };
        let clocks = all
            .iter()
            .filter(|clock| distance(**clock, time) <= AGREEMENT_MS)
            .count();
        if let Some(continued) = continued.filter(|continued| clocks < 2 && distance(*continued, time) > AGREEMENT_MS)
            && now.saturating_duration_since(*memory.doubted_since.get_or_insert(now)) < STEP_DELAY
        {
            return Reading {
                time: continued,
                clocks: 0,
            };
        }
        *memory = Memory {
            last: Some((time, now)),
            doubted_since: None,
        };
        Reading { time, clocks }
    }
}

pub(crate) fn after(time: UnixMillis, passed: Duration) -> UnixMillis {
    UnixMillis(
        time.0
            .saturating_add(u64::try_from(passed.as_millis()).unwrap_or(u64::MAX)),
    )
}

fn distance(one: UnixMillis, other: UnixMillis) -> u64 {
    one.0.abs_diff(other.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUE: u64 = 1_800_000_000_000;
    const YEAR: i64 = 365 * 24 * 3_600_000;

    /// Reads at each of these seconds with the offsets of the own clock and the peers'. Returns each reading's offset and clocks.
    fn readings(steps: &[(u64, &[i64])]) -> Vec<(i64, usize)> {
        let (clock, start) = (AgreedClock::default(), Instant::now());
        let read = |(seconds, offsets): &(u64, &[i64])| {
            let truth = TRUE + seconds * 1000;
            let times = Vec::from_iter(
                offsets
                    .iter()
                    .map(|offset| UnixMillis(truth.saturating_add_signed(*offset))),
            );
            let samples = Samples {
                own: times[0],
                peers: &times[1..],
                state: UnixMillis(TRUE - 7 * 24 * 3_600_000),
            };
            let reading = clock.read(samples, start + Duration::from_secs(*seconds));
            (reading.time.0.cast_signed() - truth.cast_signed(), reading.clocks)
        };
        steps.iter().map(read).collect()
    }

    #[test]
    fn one_wrong_clock_never_wins() {
        for wrong in [YEAR, -YEAR] {
            for (offsets, clocks) in [
                (&[wrong, 0, 0][..], 2),
                (&[0, wrong, 0], 2),
                (&[wrong, 0], 1),
                (&[0, wrong], 1),
            ] {
                assert_eq!(
                    readings(&[(0, offsets), (3600, offsets)]),
                    [(0, clocks); 2],
                    "{offsets:?}"
                );
            }
        }
    }

    #[test]
    fn the_own_clock_is_used_while_it_is_close() {
        assert_eq!(readings(&[(0, &[900, 0, 0]), (1, &[5_000, 0, 0])]), [(900, 3), (0, 3)]);
    }

    #[test]
    fn a_confirmed_step_is_followed_at_once() {
        assert_eq!(readings(&[(0, &[0, 0, 0]), (1, &[0, YEAR, YEAR])]), [(0, 3), (YEAR, 2)]);
    }

    #[test]
    fn a_single_clock_must_keep_its_step() {
        let steps: [(u64, &[i64]); 7] = [
            (0, &[0]),
            (1, &[YEAR]),
            (4, &[YEAR]),
            (5, &[0]),
            (10, &[YEAR]),
            (24, &[YEAR]),
            (25, &[YEAR]),
        ];
        assert_eq!(
            readings(&steps),
            [(0, 1), (0, 0), (0, 0), (0, 1), (0, 0), (0, 0), (YEAR, 1)]
        );
    }
}
