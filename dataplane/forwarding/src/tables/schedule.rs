//! One cycle of smooth weighted round robin, in the order in which the proxy's scheduler selects. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use guideway_plan::rounding::corrected_slots;

/// Weights that need a longer cycle are scaled down.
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
    let (mut by_weight, mut total) = (BTreeMap::<i64, Vec<usize>>::new(), 0);
    for (position, weight) in turns_per_cycle(weights)
        .into_iter()
        .enumerate()
        .filter(|(_, turns)| *turns > 0)
    {
        let weight = i64::try_from(weight).unwrap_or(1);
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

/// The turns of each position in the list. They are rounded up so that every endpoint keeps one, unless that would add up over many
/// endpoints of one weight. Those get their share together.
fn turns_per_cycle(weights: &[(u16, u64)]) -> Vec<usize> {
    let weights = Vec::from_iter(weights.iter().map(|(_, weight)| *weight));
    let values = || weights.iter().copied().map(u128::from);
    let total: u128 = values().sum();
    let divisor = values().fold(0, gcd).max(total.div_ceil(MAX_TURNS)).max(1);
    let turns = |weight: u128| usize::try_from(weight.div_ceil(divisor)).unwrap_or(1);
    let rounded = Vec::from_iter(values().map(turns));
    corrected_slots(&weights, turns(total), || Some(rounded.clone()), |position| position).unwrap_or(rounded)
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
    fn thousands_of_light_endpoints_get_their_share_together() {
        // 1 % in less than a turn each, and 10.7 % in 1.4 turns each beside 11.7 turns each.
        for (light, heavy, count, per_mille) in [(1, 49_500, 10, 10), (14, 117, 5000, 107)] {
            let weight = |endpoint| (endpoint, if endpoint < 5000 { light } else { heavy });
            let turns = round_robin(&(0..5000 + count).map(weight).collect::<Vec<_>>());
            let of_light = turns.iter().filter(|endpoint| **endpoint < 5000).count();
            assert_eq!((1000 * of_light + turns.len() / 2) / turns.len(), per_mille);
        }
    }

    #[test]
    fn extreme_weights_give_a_bounded_cycle() {
        let turns = round_robin(&[(0, u64::MAX), (1, 1)]);
        assert_eq!((turns.len(), turns.contains(&1)), (65_537, true));
    }
}
