//! Assigns rows to targets.
//!
//! Each target visits the rows in its own order and takes the first free row on each turn. Turn k of a target with
//! weight w is due at (2k + 1) / w. Turns are thus spread evenly over the fill at a rate independent of the other
//! targets, which keeps most rows in place when a target is added or removed. Ties follow the order of the claims.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use super::walk::Walk;
use crate::size::TableSize;

/// Maximum number of rows filled between calls to `pause`.
const ROWS_BETWEEN_PAUSES: usize = 4096;

/// A target's state while the table is filled.
#[derive(Debug)]
pub(super) struct Claim {
    /// The target's index, which its rows store.
    pub(super) index: u16,
    pub(super) weight: u64,
    /// Number of rows to assign.
    pub(super) quota: u32,
    pub(super) walk: Walk,
}

/// Fills the rows. `claims` must be sorted by descending weight, and their quotas must sum to the size so that every
/// turn finds a free row. The result is empty if there are no claims.
pub(super) fn rows(size: TableSize, mut claims: Vec<Claim>, pause: &dyn Fn()) -> Box<[u16]> {
    match claims.as_slice() {
        [] => return Box::new([]),
        // A single target owns every row.
        [only] => return vec![only.index; size.rows()].into_boxed_slice(),
        _ => {}
    }
    let mut rows = vec![0; size.rows()];
    // A separate array, half the size of `rows`, because the search for a free row dominates the run time.
    let mut taken = vec![false; size.rows()];
    // Targets of equal weight are due together, so they share a queue entry.
    let mut groups: Vec<&mut [Claim]> = claims.chunk_by_mut(|one, next| one.weight == next.weight).collect();
    let mut queue: BinaryHeap<Turn> = groups
        .iter()
        .enumerate()
        .map(|(group, claims)| Turn::first(group, claims[0].weight))
        .collect();
    let mut free = size.rows();
    while let Some(mut turn) = queue.peek_mut() {
        let mut more = false;
        for claim in groups[turn.group].iter_mut().filter(|claim| turn.number < claim.quota) {
            let row = claim.walk.next_free(&taken);
            taken[row as usize] = true;
            rows[row as usize] = claim.index;
            free -= 1;
            if is_pause_due(free) {
                pause();
            }
            more |= turn.number + 1 < claim.quota;
        }
        if more {
            turn.number += 1;
        } else {
            PeekMut::pop(turn);
        }
    }
    rows.into_boxed_slice()
}

/// Each halving of the free rows takes the same number of probes, so pause after fewer rows toward the end.
fn is_pause_due(free: usize) -> bool {
    free.is_multiple_of(ROWS_BETWEEN_PAUSES) || free.is_power_of_two()
}

/// The next turn of all targets of one weight; the greatest is the one due first.
#[derive(Debug, PartialEq, Eq)]
struct Turn {
    number: u32,
    weight: u64,
    /// Index of the group, by descending weight.
    group: usize,
}

impl Turn {
    fn first(group: usize, weight: u64) -> Turn {
        Turn {
            number: 0,
            weight,
            group,
        }
    }

    /// The numerator of this turn's due time, times the denominator of the other's.
    fn due_against(&self, other: &Turn) -> u128 {
        u128::from(2 * u64::from(self.number) + 1) * u128::from(other.weight)
    }
}

impl Ord for Turn {
    fn cmp(&self, other: &Turn) -> Ordering {
        let due = self.due_against(other).cmp(&other.due_against(self));
        due.then(self.group.cmp(&other.group)).reverse()
    }
}

impl PartialOrd for Turn {
    fn partial_cmp(&self, other: &Turn) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
