//! Datagram rate meter of one client.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::core::amplification::whole;
use crate::core::bucket::{Bucket, Full};
use crate::core::time::Micros;

/// One client's lock-free token buckets. Its flows are rarely on two workers at once, so the cache line is rarely
/// contended.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    packets: AtomicU64,
    bytes: AtomicU64,
}

impl Meter {
    /// Takes tokens for as many leading datagrams of size `segment` as the buckets allow. Returns their bytes; `None`
    /// if none passes.
    pub(crate) fn take(
        &self,
        (packets, contents): (Option<&Bucket>, Option<&Bucket>),
        (bytes, segment): (usize, Option<u16>),
        now: Micros,
    ) -> Option<usize> {
        let each = segment.map_or(bytes, usize::from);
        let passed = match packets {
            Some(bucket) => {
                let count = bytes.div_ceil(each.max(1)).max(1) as u64;
                let taken = take_most(&self.packets, bucket, now, count)?;
                bytes.min(usize::try_from(taken).unwrap_or(usize::MAX).saturating_mul(each))
            }
            None => bytes,
        };
        match contents {
            // An empty datagram needs no byte tokens.
            Some(_) if passed == 0 => Some(0),
            Some(bucket) => take_whole(&self.bytes, bucket, now, (passed, segment)),
            None => Some(passed),
        }
    }

    /// When both are full again.
    pub(crate) fn full(&self) -> Full {
        let full = |bucket: &AtomicU64| bucket.load(Ordering::Acquire);
        full(&self.packets).max(full(&self.bytes))
    }
}

/// Takes up to `max` tokens; `None` if the bucket is empty.
fn take_most(full: &AtomicU64, bucket: &Bucket, now: Micros, max: u64) -> Option<u64> {
    let mut taken = 0;
    let take = |full| {
        taken = bucket.room(full, now).min(max);
        (taken > 0).then(|| bucket.take(full, now, taken)).flatten()
    };
    full.try_update(Ordering::AcqRel, Ordering::Acquire, take).ok()?;
    Some(taken)
}

/// Takes byte tokens for whole datagrams only.
fn take_whole(full: &AtomicU64, bucket: &Bucket, now: Micros, (bytes, segment): (usize, Option<u16>)) -> Option<usize> {
    let mut taken = 0;
    let take = |full| {
        taken = whole(bucket.room(full, now), bytes, segment);
        (taken > 0).then(|| bucket.take(full, now, taken as u64)).flatten()
    };
    full.try_update(Ordering::AcqRel, Ordering::Acquire, take).ok()?;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use guideway_plan::plan::Rate;

    use super::*;

    fn bucket(amount: u64) -> Bucket {
        Bucket::new(&Rate {
            amount,
            period: Duration::from_secs(1),
            burst: amount,
        })
    }

    #[test]
    fn packet_and_byte_limits_both_apply() {
        let (packets, bytes) = (bucket(5), bucket(1000));
        let both = (Some(&packets), Some(&bytes));
        let meter = Meter::default();
        let now = Micros(1_000_000);
        assert_eq!(meter.take(both, (700, Some(300)), now), Some(700), "three datagrams");
        assert_eq!(meter.take(both, (700, Some(200)), now), Some(200), "300 bytes are left");
        assert_eq!(meter.take(both, (0, None), now), None, "the packets are used up");
        assert_eq!(meter.full(), 2_000_000_000);
        let later = Micros(1_400_000);
        assert_eq!(meter.take(both, (0, None), later), Some(0));
        assert_eq!(
            meter.take(both, (501, None), later),
            None,
            "only 500 byte tokens are available"
        );
        let much = Micros(9_000_000);
        assert_eq!(meter.take(both, (1000, Some(100)), much), Some(500));
    }

    #[test]
    fn unlimited_meter_passes_everything() {
        let meter = Meter::default();
        assert_eq!(meter.take((None, None), (60_000, Some(100)), Micros(0)), Some(60_000));
        assert_eq!(meter.take((None, None), (0, None), Micros(0)), Some(0));
        assert_eq!(meter.full(), 0);
    }
}
