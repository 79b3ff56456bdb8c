//! The balanced distribution that the fewest closes reach.
//!
//! Every connection above an endpoint's upper bound must leave, and every one that an endpoint lacks to its lower bound must come from
//! elsewhere. The minimum is the larger of the two sums. Water-filling places the difference, as evenly by weight as the bounds allow.

/// The planned connections of one endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Share {
    pub(super) current: u64,
    /// Its exact share, rounded.
    pub(super) target: u64,
    /// The tolerance. It always includes the two integers around the exact share, so that a solution exists.
    pub(super) lower: u64,
    pub(super) upper: u64,
    pub(super) after: u64,
}

impl Share {
    pub(super) fn excess(&self) -> u64 {
        self.current.saturating_sub(self.after)
    }

    pub(super) fn deficit(&self) -> u64 {
        self.after.saturating_sub(self.current)
    }
}

/// Distributes the endpoints' connections, and `reconnecting` further ones. `loads` has each endpoint's weight and connections.
pub(super) fn distribute(loads: &[(u64, u64)], reconnecting: u64, tolerance_percent: u8) -> Vec<Share> {
    let total = loads.iter().map(|(_, current)| current).sum::<u64>() + reconnecting;
    let total_weight = loads.iter().map(|(weight, _)| u128::from(*weight)).sum::<u128>().max(1);
    let tolerance = u128::from(tolerance_percent.min(100));
    let shares = loads.iter().map(|&(weight, current)| {
        let exact = u128::from(total) * u128::from(weight);
        let lower = narrow(
            (exact * (100 - tolerance))
                .div_ceil(100 * total_weight)
                .min(exact / total_weight),
        );
        let upper = narrow((exact * (100 + tolerance) / (100 * total_weight)).max(exact.div_ceil(total_weight)));
        Share {
            current,
            target: narrow((exact + total_weight / 2) / total_weight),
            lower,
            upper,
            after: current.clamp(lower, upper),
        }
    });
    let mut shares: Vec<Share> = shares.collect();
    let must_add = shares.iter().map(|share| share.after).sum::<u64>() <= total;
    let range = |share: &Share| match must_add {
        true => (share.after, share.upper),
        false => (share.lower, share.after),
    };
    let ranges: Vec<(u64, u64)> = shares.iter().map(range).collect();
    let fill = |level: u64| {
        loads.iter().zip(&ranges).map(move |((weight, _), (least, most))| {
            narrow(u128::from(level) * u128::from(*weight) / total_weight).clamp(*least, *most)
        })
    };
    // The highest level that needs at most `total`. The next one adds at most one connection to each endpoint.
    let level = (0..u64::BITS - 1).rev().fold(0, |level, bit| {
        let higher = level | (1 << bit);
        if fill(higher).sum::<u64>() <= total {
            higher
        } else {
            level
        }
    });
    let mut left = total.saturating_sub(fill(level).sum());
    for (share, (at_level, at_next)) in shares.iter_mut().zip(fill(level).zip(fill(level + 1))) {
        let extra = left.min(at_next - at_level);
        share.after = at_level + extra;
        left -= extra;
    }
    shares
}

/// Splits `total` in proportion to `sizes`. If it is at most their sum, no part exceeds its size.
pub(super) fn apportion(total: u64, sizes: &[u64]) -> Vec<u64> {
    let sum = u128::from(sizes.iter().sum::<u64>().max(1));
    let (mut passed, mut given) = (0, 0);
    let parts = sizes.iter().map(|size| {
        passed += u128::from(*size);
        let part = narrow(u128::from(total) * passed / sum) - given;
        given += part;
        part
    });
    parts.collect()
}

fn narrow(value: u128) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(loads: &[(u64, u64)], reconnecting: u64) -> Vec<u64> {
        let shares = distribute(loads, reconnecting, 10);
        shares.iter().map(|share| share.after).collect()
    }

    #[test]
    fn distributions_stop_at_the_tolerance() {
        assert_eq!(after(&[(1, 3000), (1, 0), (1, 0)], 0), [1100, 950, 950]);
        assert_eq!(after(&[(1, 1500), (1, 1500), (1, 0)], 0), [1050, 1050, 900]);
        assert_eq!(after(&[(1, 1350), (1, 1350), (1, 0)], 300), [1050, 1050, 900]);
        assert_eq!(after(&[(1, 1090), (1, 910), (2, 2000)], 0), [1090, 910, 2000]);
        assert_eq!(after(&[(1 << 62, 0), (1, 7)], 0), [6, 1]);
        assert_eq!(after(&[(1, 0), (1, 0)], 0), [0, 0]);
    }

    /// Compares with a search of all distributions over three endpoints.
    #[test]
    fn no_distribution_needs_fewer_closes() {
        for weights in [[1, 1, 1], [5, 2, 1], [1, 30, 9]] {
            for index in 0..12 * 12 * 12 {
                let current = [index % 12 * 5, index / 12 % 12 * 3, index / 144];
                let loads: Vec<(u64, u64)> = weights.into_iter().zip(current).collect();
                let (shares, total) = (distribute(&loads, 0, 20), current.iter().sum::<u64>());
                let range = |index: usize| shares[index].lower..=shares[index].upper;
                let all = range(0).flat_map(|a| range(1).filter_map(move |b| Some([a, b, total.checked_sub(a + b)?])));
                let closes = all.filter(|after| range(2).contains(&after[2])).map(|after| {
                    let pairs = current.iter().zip(after);
                    pairs.map(|(current, after)| current.saturating_sub(after)).sum::<u64>()
                });
                assert_eq!(closes.min(), Some(shares.iter().map(Share::excess).sum()), "{loads:?}");
                assert_eq!(shares.iter().map(|share| share.after).sum::<u64>(), total, "{loads:?}");
                assert!(
                    (0..3).all(|index| range(index).contains(&shares[index].after)),
                    "{loads:?}"
                );
            }
        }
    }
}
