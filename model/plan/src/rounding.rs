//! Keeps the rounding of weights to slots from adding up over many endpoints. A slot is a row of a Maglev table, or a turn of round robin.
//!
//! Both round each endpoint's share, and give it at least one slot. Equal weights are rounded alike, so 5 000 endpoints that share 1 % of
//! a table would get 7.6 %.
//!
//! The corrected weights of a table are replicated state, so any change of the results needs a cluster level.

use std::collections::BTreeMap;

/// The endpoints of one weight may be off by so many slots together, or by a hundredth of their share.
const TOLERATED_SLOTS: usize = 16;

/// The positions in a list of weights that have each weight.
type Classes = BTreeMap<u64, Vec<usize>>;

/// Divides `slots` so that the endpoints of each weight get their share together, and returns the slots of each endpoint. Some may get
/// none. Returns `None` if the caller's own rounding is close enough.
///
/// `rounded` gives the slots of each endpoint by that rounding, and is called only if they could be far off. Among equal weights, the
/// positions with the lowest `rank` get the slots that are left over.
pub fn corrected_slots<Rank: Ord>(
    weights: &[u64],
    slots: usize,
    rounded: impl FnOnce() -> Option<Vec<usize>>,
    rank: impl Fn(usize) -> Rank,
) -> Option<Vec<usize>> {
    if weights.len() <= TOLERATED_SLOTS {
        return None;
    }
    let mut classes = Classes::new();
    for (position, weight) in weights.iter().enumerate() {
        classes.entry(*weight).or_default().push(position);
    }
    if classes.len() == 1 {
        return None;
    }
    let rounded = rounded()?;
    let exact = exact_slots(&classes, slots);
    let is_close = |(positions, exact): (&Vec<usize>, &usize)| {
        let together: usize = positions.iter().filter_map(|position| rounded.get(*position)).sum();
        together.abs_diff(*exact) <= TOLERATED_SLOTS.max(exact / 100)
    };
    if classes.values().zip(&exact).all(is_close) {
        return None;
    }
    let mut corrected = vec![0; weights.len()];
    for (mut positions, together) in classes.into_values().zip(exact) {
        positions.sort_by_cached_key(|position| rank(*position));
        let each = together / positions.len();
        let left_over = together % positions.len();
        for (place, position) in positions.into_iter().enumerate() {
            corrected[position] = each + usize::from(place < left_over);
        }
    }
    Some(corrected)
}

/// The slots of all endpoints of each weight. The running sum is rounded, so the errors cancel.
fn exact_slots(classes: &Classes, slots: usize) -> Vec<usize> {
    let sums = (classes.iter()).map(|(weight, positions)| u128::from(*weight) * positions.len() as u128);
    let total: u128 = sums.clone().sum();
    let (mut weight, mut given, mut exact) = (0, 0, Vec::new());
    for sum in sums {
        weight += sum;
        let due = (weight * slots as u128).div_ceil(total);
        exact.push(usize::try_from(due - given).unwrap_or_default());
        given = due;
    }
    exact
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;

    /// So many endpoints of weight 1, each rounded up to one of 100 slots, and a last one that makes the total 1 000.
    fn correct(light: usize) -> Option<Vec<usize>> {
        let weights = [vec![1; light], vec![1000 - light as u64]].concat();
        let rounded = [vec![1; light], vec![100 - light]].concat();
        corrected_slots(&weights, 100, || Some(rounded), Reverse)
    }

    #[test]
    fn rounding_within_the_tolerance_stays() {
        assert_eq!(correct(18), None);
    }

    #[test]
    fn slots_that_are_left_over_go_to_the_lowest_ranks() {
        assert_eq!(correct(19), Some([vec![0; 17], vec![1, 1, 98]].concat()));
    }
}
