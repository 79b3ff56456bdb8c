//! A histogram of durations, of constant size.

use std::fmt::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{GaugeFn, HistogramFn};

/// Bounds of every `_seconds` histogram: a tenth of a millisecond to a minute.
pub(crate) const SECONDS_BUCKETS: [f64; 18] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0,
];

#[derive(Default)]
pub(super) struct Buckets {
    /// Not cumulative. The last one counts the samples above every bound.
    counts: [AtomicU64; SECONDS_BUCKETS.len() + 1],
    /// The bits of an `f64`.
    sum: AtomicU64,
}

impl HistogramFn for Buckets {
    fn record(&self, value: f64) {
        let bucket = SECONDS_BUCKETS.partition_point(|bound| *bound < value);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        GaugeFn::increment(&self.sum, value);
    }
}

impl Buckets {
    pub(super) fn render(&self, text: &mut String, name: &str, labels: &str) -> fmt::Result {
        let mut total = 0;
        for (bucket, count) in self.counts.iter().enumerate() {
            total += count.load(Ordering::Relaxed);
            match SECONDS_BUCKETS.get(bucket) {
                Some(bound) => writeln!(text, "{name}_bucket{{{labels},le=\"{bound}\"}} {total}")?,
                None => writeln!(text, "{name}_bucket{{{labels},le=\"+Inf\"}} {total}")?,
            }
        }
        let sum = f64::from_bits(self.sum.load(Ordering::Relaxed));
        writeln!(text, "{name}_sum{{{labels}}} {sum}")?;
        writeln!(text, "{name}_count{{{labels}}} {total}")
    }
}
