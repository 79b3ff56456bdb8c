//! A log-linear latency histogram, which nodes can sum before percentiles are taken.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The first bucket starts at 2^4 µs and the last ends at 2^26 µs, about 67 s. They also take what is beyond them.
const FIRST_EXPONENT: usize = 4;
const LAST_EXPONENT: usize = 26;

/// Buckets per power of two.
const STEPS: usize = 4;

/// Counts by bucket; empty buckets are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Latencies(BTreeMap<usize, u64>);

impl Latencies {
    /// Number of buckets.
    pub const BUCKETS: usize = (LAST_EXPONENT - FIRST_EXPONENT) * STEPS;

    /// The bucket of a duration, below [`Latencies::BUCKETS`].
    #[inline]
    pub fn bucket(duration: Duration) -> usize {
        let micros = usize::try_from(duration.as_micros()).unwrap_or(usize::MAX);
        let micros = micros.clamp(1 << FIRST_EXPONENT, (1 << LAST_EXPONENT) - 1);
        let exponent = micros.ilog2() as usize;
        (exponent - FIRST_EXPONENT) * STEPS + (micros >> (exponent - 2)) % STEPS
    }

    /// Adds to a bucket.
    pub fn add(&mut self, bucket: usize, count: u64) {
        if count > 0 {
            *self.0.entry(bucket).or_default() += count;
        }
    }

    /// Adds another histogram.
    pub fn merge(&mut self, other: &Latencies) {
        for (bucket, count) in &other.0 {
            self.add(*bucket, *count);
        }
    }

    /// The upper bound of the bucket that holds a percentile, in microseconds: at most 25% too high. `None` without samples.
    pub fn percentile_micros(&self, percent: u64) -> Option<u64> {
        let rank = (self.0.values().sum::<u64>() * percent).div_ceil(100);
        let mut seen = 0;
        let (bucket, _) = self.0.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        })?;
        let bucket = (*bucket).min(Latencies::BUCKETS - 1);
        Some(((STEPS + bucket % STEPS + 1) as u64) << (bucket / STEPS + FIRST_EXPONENT - 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_error_is_within_25_percent() {
        for micros in [16, 19, 20, 31, 32, 999, 1024, 250_000, 60_000_000] {
            let mut latencies = Latencies::default();
            latencies.add(Latencies::bucket(Duration::from_micros(micros)), 1);
            let found = latencies.percentile_micros(50).expect("a sample");
            assert!((micros..=micros + micros / 4).contains(&found), "{micros}: {found}");
        }
        assert_eq!(Latencies::bucket(Duration::ZERO), 0);
        assert_eq!(Latencies::bucket(Duration::MAX), Latencies::BUCKETS - 1);
    }

    #[test]
    fn percentiles_are_taken_over_all_nodes() {
        let (mut fast, mut slow) = (Latencies::default(), Latencies::default());
        assert_eq!(fast.percentile_micros(50), None);
        fast.add(Latencies::bucket(Duration::from_micros(100)), 95);
        slow.add(Latencies::bucket(Duration::from_micros(1000)), 5);
        fast.merge(&slow);
        let found = [50, 95, 99].map(|percent| fast.percentile_micros(percent));
        assert_eq!(found, [Some(112), Some(112), Some(1024)]);
    }
}
