//! A target's probe sequence over the rows.

use std::hint::select_unpredictable;

use crate::hash::{Seed, hash};
use crate::size::TableSize;
use crate::target::{Target, identity};

/// A target's probe sequence: segments of [`Walk::SEGMENT_ROWS`] rows, each with an offset and skip hashed from the
/// target's identity and the segment number.
///
/// The Maglev paper uses one offset and skip for the whole table. Two targets whose skips are in a small ratio are then
/// correlated throughout, which multiplies the collateral moves when a target leaves (up to 3.3 % of the rows instead
/// of 0.3 %; about 1 in 100 ten-target tables exceeds 0.5 %). Short segments average out such pairs.
#[derive(Debug)]
pub(super) struct Walk {
    size: u32,
    seed: Seed,
    target: Target,
    /// Number of the next segment.
    segment: u32,
    /// Rows left in the current segment.
    left: u32,
    /// The next row.
    row: u32,
    skip: u32,
}

impl Walk {
    const SEGMENT_ROWS: u32 = 256;
    /// The last segment starts after this many times the table size. It is unbounded, and visits every row because the
    /// size is prime.
    const LAST_SEGMENT_AFTER: u32 = 4;

    pub(super) fn new(size: TableSize, seed: Seed, target: Target) -> Walk {
        let mut walk = Walk {
            size: size.get(),
            seed,
            target,
            segment: 0,
            left: 0,
            row: 0,
            skip: 0,
        };
        walk.start_segment();
        walk
    }

    /// The next row that is not taken; there must be one.
    #[inline]
    pub(super) fn next_free(&mut self, taken: &[bool]) -> u32 {
        loop {
            // Avoids a modulo: either the addition or the subtraction stays inside the table.
            let (ahead, back) = (self.skip, self.size - self.skip);
            let mut next = self.row;
            while self.left > 0 {
                self.left -= 1;
                let row = next;
                let (wrapped, stays) = row.overflowing_sub(back);
                next = select_unpredictable(stays, row + ahead, wrapped);
                if !taken[row as usize] {
                    self.row = next;
                    return row;
                }
            }
            self.start_segment();
        }
    }

    #[cold]
    fn start_segment(&mut self) {
        let drawn = hash(self.seed, &identity(self.target, self.segment));
        self.row = fraction(drawn >> 32, self.size);
        self.skip = 1 + fraction(drawn & u64::from(u32::MAX), self.size - 1);
        let last = self.segment >= Walk::LAST_SEGMENT_AFTER * self.size / Walk::SEGMENT_ROWS;
        self.left = if last { u32::MAX } else { Walk::SEGMENT_ROWS };
        self.segment += 1;
    }
}

/// Scales 32 random bits to `0..bound`.
fn fraction(bits: u64, bound: u32) -> u32 {
    ((bits * u64::from(bound)) >> 32) as u32
}
