//! Response times and round-trip times: a worker's samples between two flushes, and a series' recent histograms.

use std::time::Duration;

use guideway_plan::traffic::Latencies;
use guideway_plan::values::UnixMillis;

use crate::measurement::Measurement;

/// Samples of each kind that a worker keeps for a route or an endpoint between two flushes. It drops further ones.
const MAX_SAMPLES: usize = 128;

/// Short, so that the many samples of a server that was fast soon stop hiding the few since it became slow.
const STEP_MS: u64 = 5000;

/// How long the last samples are still reported.
const RETENTION_MS: u64 = 600_000;

/// The samples since the last flush.
#[derive(Debug, Default)]
pub(crate) struct Timings {
    /// Response times, then round-trip times by side, in microseconds.
    pub(crate) samples: [Vec<u32>; 3],
    pub(crate) retransmits: [u64; 2],
}

/// One kind of sample in the last step that had any, and in the step before it.
#[derive(Debug, Default)]
pub(super) struct Recent {
    step: u64,
    current: Latencies,
    previous: Latencies,
}

impl Timings {
    #[inline]
    pub(crate) fn add(&mut self, measurement: Measurement) {
        let (kind, time) = match measurement {
            Measurement::ResponseTime(time) => (0, time),
            Measurement::RoundTripTime(side, time) => (1 + side.index(), time),
            Measurement::Retransmits(side, count) => return self.retransmits[side.index()] += u64::from(count),
        };
        if self.samples[kind].len() < MAX_SAMPLES {
            self.samples[kind].push(u32::try_from(time.as_micros()).unwrap_or(u32::MAX));
        }
    }
}

impl Recent {
    pub(super) fn add(&mut self, samples: &[u32], now: UnixMillis) {
        let step = now.0 / STEP_MS;
        // A worker may have read the clock just before the step began.
        if !samples.is_empty() && !(step..=step + 1).contains(&self.step) {
            let last = std::mem::take(&mut self.current);
            self.previous = if self.step + 1 == step {
                last
            } else {
                Latencies::default()
            };
            self.step = step;
        }
        for micros in samples {
            self.current
                .add(Latencies::bucket(Duration::from_micros((*micros).into())), 1);
        }
    }

    pub(super) fn read(&self, now: UnixMillis) -> Latencies {
        let mut both = Latencies::default();
        if now.0.abs_diff(self.step * STEP_MS) < RETENTION_MS {
            both.merge(&self.current);
            both.merge(&self.previous);
        }
        both
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slowdown_shows_within_two_steps_and_outlasts_the_traffic() {
        let (mut recent, at) = (Recent::default(), |seconds: u64| {
            UnixMillis(1_800_000_000_000 + seconds * 1000)
        });
        let median = |recent: &Recent, seconds| recent.read(at(seconds)).percentile_micros(50);
        recent.add(&[100; 5000], at(0));
        (1..=10).for_each(|second| recent.add(&[900_000], at(second)));
        assert!(median(&recent, 10) > Some(900_000));
        recent.add(&[], at(300));
        assert!(median(&recent, 300) > Some(900_000));
        assert_eq!(median(&recent, 700), None);
    }
}
