//! One cycle of smooth weighted round robin, in the order in which the proxy's scheduler selects. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Weights that need a longer cycle are scaled down, and rounded up so that every endpoint keeps a turn.
const MAX_TURNS: u128 = 65_536;

/// The endpoints of one weight. They are selected one after another, so only the next of them competes.
struct Class {
    weight: i64,
    /// Positions in the list of weights.
    members: Vec<usize>,
    next: usize,
    credit: i64,
}

/// Takes endpoints with positive weights.
pub(super) fn round_robin(weights: &[(u16, u64)]) -> Vec<u16> {
    let values = || weights.iter().map(|(_, weight)| u128::from(*weight));
    let divisor = values().fold(0, gcd).max(values().sum::<u128>().div_ceil(MAX_TURNS));
    let (mut by_weight, mut total) = (BTreeMap::<i64, Vec<usize>>::new(), 0);
    for (position, weight) in values().enumerate() {
        let weight = i64::try_from(weight.div_ceil(divisor)).unwrap_or(1);
        by_weight.entry(weight).or_default().push(position);
        total += weight;
    }
    let class = |(weight, members)| Class {
        weight,
        members,
        next: 0,
        credit: 0,
    };
    let mut classes: Vec<Class> = by_weight.into_iter().map(class).collect();
    let turns = (0..total).filter_map(|_| {
        classes.iter_mut().for_each(|class| class.credit += class.weight);
        let best = classes
            .iter_mut()
            .max_by_key(|class| (class.credit, Reverse(class.members[class.next])))?;
        let (endpoint, _) = weights[best.members[best.next]];
        best.next = (best.next + 1) % best.members.len();
        if best.next == 0 {
            best.credit -= total;
        }
        Some(endpoint)
    });
    turns.collect()
}

fn gcd(a: u128, b: u128) -> u128 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_interleaved_by_weight() {
        assert_eq!(round_robin(&[(0, 50), (1, 10), (2, 10)]), [0, 0, 1, 0, 2, 0, 0]);
        assert!(round_robin(&[]).is_empty());
    }

    #[test]
    fn extreme_weights_give_a_bounded_cycle() {
        let turns = round_robin(&[(0, u64::MAX), (1, 1)]);
        assert_eq!((turns.len(), turns.contains(&1)), (65_537, true));
    }
}
