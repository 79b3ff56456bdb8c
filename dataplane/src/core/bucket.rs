//! Token buckets, each stored as the time at which it is full again (GCRA).
//!
//! Taking tokens advances that time by their refill time, up to one burst ahead of now. A single number needs no lock,
//! and orders clients by how much of their allowance they have used.

use guideway_plan::plan::Rate;

use crate::core::time::Micros;

/// The moment at which a bucket is full again: nanoseconds since the data plane started. One in the past is a full
/// bucket.
pub type Full = u64;

/// The parameters of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bucket {
    amount: u64,
    period_ns: u64,
    /// The refill time of a whole burst.
    depth_ns: u64,
}

impl Bucket {
    /// Derives the parameters from a rate.
    pub fn new(rate: &Rate) -> Bucket {
        let mut bucket = Bucket {
            amount: rate.amount.max(1),
            period_ns: u64::try_from(rate.period.as_nanos()).unwrap_or(u64::MAX),
            depth_ns: 0,
        };
        // Workers read the clock once a round. Without a margin, one that is a moment behind would refuse a burst's last token.
        bucket.depth_ns = bucket.cost(rate.burst.max(1)).saturating_add(bucket.cost(1) / 1000);
        bucket
    }

    /// Takes `amount` tokens if available, and returns the bucket's new state.
    pub fn take(&self, full: Full, now: Micros, amount: u64) -> Option<Full> {
        let now = nanos(now);
        let after = full.max(now).saturating_add(self.cost(amount));
        (after - now <= self.depth_ns).then_some(after)
    }

    /// The number of available tokens.
    pub fn room(&self, full: Full, now: Micros) -> u64 {
        let now = nanos(now);
        let free = self.depth_ns.saturating_sub(full.max(now) - now);
        let amount = u128::from(free) * u128::from(self.amount) / u128::from(self.period_ns.max(1));
        u64::try_from(amount).unwrap_or(u64::MAX)
    }

    fn cost(&self, amount: u64) -> u64 {
        // Round up, so that no token is free.
        let cost = (u128::from(amount) * u128::from(self.period_ns)).div_ceil(u128::from(self.amount));
        u64::try_from(cost).unwrap_or(u64::MAX)
    }
}

/// The sum of two rates.
pub fn together(one: &Rate, other: &Rate) -> Rate {
    let period = one.period.max(other.period);
    // Round up, so that a small rate does not become zero.
    let amount = |rate: &Rate| (u128::from(rate.amount) * period.as_nanos()).div_ceil(rate.period.as_nanos().max(1));
    Rate {
        amount: u64::try_from(amount(one) + amount(other)).unwrap_or(u64::MAX),
        period,
        burst: one.burst.saturating_add(other.burst),
    }
}

/// The lower rate with the smaller burst.
pub(crate) fn lesser(one: &Rate, other: &Rate) -> Rate {
    let flow = |rate: &Rate, other: &Rate| u128::from(rate.amount) * other.period.as_nanos();
    let slower = if flow(one, other) <= flow(other, one) {
        one
    } else {
        other
    };
    Rate {
        burst: one.burst.min(other.burst),
        ..*slower
    }
}

/// Converts a time to the buckets' unit.
pub fn nanos(moment: Micros) -> Full {
    moment.0.saturating_mul(1000)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn bucket(amount: u64, burst: u64) -> Bucket {
        Bucket::new(&Rate {
            amount,
            period: Duration::from_secs(1),
            burst,
        })
    }

    #[test]
    fn burst_is_followed_by_steady_rate() {
        let bucket = bucket(10, 5);
        let (mut full, mut taken) = (0, Vec::new());
        for step in 0..40 {
            let now = Micros(1_000_000 + step * 25_000);
            if let Some(after) = bucket.take(full, now, 1) {
                full = after;
                taken.push(step);
            }
        }
        // A burst of five, then one per 100 ms. Rejected attempts take no tokens.
        assert_eq!(taken, [0, 1, 2, 3, 4, 5, 8, 12, 16, 20, 24, 28, 32, 36]);
        assert_eq!(bucket.take(full, Micros(60_000_000), 6), None, "no more than the burst");
        assert!(bucket.take(full, Micros(60_000_000), 5).is_some());
    }

    #[test]
    fn burst_is_whole_for_a_worker_whose_clock_is_behind() {
        let bucket = Bucket::new(&rate(1, 60, 2));
        let full = bucket.take(0, Micros(1_020_000), 1).expect("the first token");
        let full = bucket.take(full, Micros(1_000_000), 1).expect("the second token");
        assert_eq!(bucket.take(full, Micros(1_020_000), 1), None);
    }

    fn rate(amount: u64, seconds: u64, burst: u64) -> Rate {
        Rate {
            amount,
            period: Duration::from_secs(seconds),
            burst,
        }
    }

    #[test]
    fn rates_of_different_periods_add_up() {
        assert_eq!(together(&rate(10, 1, 5), &rate(30, 60, 7)), rate(630, 60, 12));
        assert_eq!(together(&rate(7, 3600, 1), &rate(7, 3600, 1)), rate(14, 3600, 2));
    }

    #[test]
    fn lesser_rate_allows_no_more_than_either() {
        assert_eq!(lesser(&rate(10, 1, 5), &rate(30, 60, 7)), rate(30, 60, 5));
        assert_eq!(lesser(&rate(600, 60, 600), &rate(9, 1, 90)), rate(9, 1, 90));
    }

    #[test]
    fn room_equals_available_tokens() {
        for (amount, burst) in [
            (1, 1),
            (3, 7),
            (1000, 10),
            (1_000_000, 1_000_000),
            (10_000_000_000, 10_000_000_000),
        ] {
            let bucket = bucket(amount, burst);
            let now = Micros(5_000_000);
            let mut full = 0;
            for _ in 0..5 {
                let room = bucket.room(full, now);
                assert_eq!(bucket.take(full, now, room + 1), None, "{amount} {burst}");
                full = bucket.take(full, now, room.div_ceil(2)).expect("enough tokens");
            }
        }
    }
}
