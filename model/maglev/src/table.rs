//! The Maglev lookup table.

mod fill;
mod quota;
mod rows;
mod walk;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::OnceLock;

use thiserror::Error;

use self::rows::Rows;
use crate::hash::Seed;
use crate::size::TableSize;
use crate::target::{Target, Weighted};

/// A table; cheap to share behind an `Arc`.
///
/// Two tables are equal when every hash gives the same target in both.
#[derive(Clone, Debug)]
pub struct Table {
    size: TableSize,
    seed: Seed,
    /// Canonical and sorted. Each owns at least one row.
    targets: Box<[Target]>,
    /// In the order of `targets`.
    weights: Box<[u64]>,
    /// Never filled for fewer than two targets, which need no rows.
    rows: OnceLock<Rows>,
    /// Only for callers of [`Table::rows`].
    wide: OnceLock<Box<[u16]>>,
}

impl PartialEq for Table {
    fn eq(&self, other: &Table) -> bool {
        (self.size, &self.targets) == (other.size, &other.targets)
            && (self.targets.len() < 2
                || (self.seed, &self.weights) == (other.seed, &other.weights)
                || (self.shares() == other.shares() && self.filled(&|| ()) == other.filled(&|| ())))
    }
}

impl Eq for Table {}

/// Why a table cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BuildError {
    /// A target appears twice.
    #[error("target {0} is named twice in one table; name it once with the sum of its weights")]
    Duplicate(Target),
    /// There are more weighted targets than rows, or than a `u16` can index.
    #[error(
        "{targets} targets have a non-zero weight and a table of this size holds {limit}; use fewer, or a larger table"
    )]
    TooMany {
        /// Number of targets with a non-zero weight.
        targets: usize,
        /// Maximum number of targets.
        limit: usize,
    },
}

impl Table {
    /// Maximum number of targets at any size. The index `u16::MAX` is reserved.
    const MAX_TARGETS: usize = u16::MAX as usize;

    /// Builds the table in O(rows × log rows) time, regardless of the number of targets.
    ///
    /// Each weighted target owns its share of the rows, rounded up or down, and at least one. Input order does not
    /// matter. Without weighted targets, every lookup returns `None`. Duplicates are an error even with weight 0.
    pub fn build(size: TableSize, seed: Seed, targets: &[Weighted]) -> Result<Table, BuildError> {
        Table::build_with_pauses(size, seed, targets, &|| ())
    }

    /// Like [`Table::build`], which takes milliseconds, but calls `pause` every few thousand rows so that the caller
    /// can yield the CPU.
    pub(crate) fn build_with_pauses(
        size: TableSize,
        seed: Seed,
        targets: &[Weighted],
        pause: &dyn Fn(),
    ) -> Result<Table, BuildError> {
        let table = Table::deferred(size, seed, targets)?;
        table.fill(pause);
        Ok(table)
    }

    /// Like [`Table::build`], but defers computing the rows until [`Table::fill`] or the first lookup.
    pub fn deferred(size: TableSize, seed: Seed, targets: &[Weighted]) -> Result<Table, BuildError> {
        let mut weights = BTreeMap::new();
        for weighted in targets {
            let target = weighted.target.canonical();
            if weights.insert(target, weighted.weight).is_some() {
                return Err(BuildError::Duplicate(target));
            }
        }
        weights.retain(|_, weight| *weight > 0);
        let limit = size.rows().min(Table::MAX_TARGETS);
        if weights.len() > limit {
            return Err(BuildError::TooMany {
                targets: weights.len(),
                limit,
            });
        }
        Ok(Table {
            size,
            seed,
            weights: weights.values().copied().collect(),
            targets: weights.into_keys().collect(),
            rows: OnceLock::new(),
            wide: OnceLock::new(),
        })
    }

    /// Computes the rows if necessary. See `Table::build_with_pauses` for `pause`.
    pub fn fill(&self, pause: &dyn Fn()) {
        if self.targets.len() > 1 {
            self.filled(pause);
        }
    }

    /// Whether rows have been computed.
    pub fn is_filled(&self) -> bool {
        self.rows.get().is_some()
    }

    fn filled(&self, pause: &dyn Fn()) -> &Rows {
        // Not `get_or_init`: a lookup must not wait for a thread that pauses.
        match self.rows.get() {
            Some(rows) => rows,
            None => {
                let rows = Rows::of(fill::rows(self.size, self.claims(), pause), self.targets.len());
                self.rows.get_or_init(|| rows)
            }
        }
    }

    fn claims(&self) -> Vec<fill::Claim> {
        let weighted = self.targets.iter().zip(&self.weights).zip(0..);
        let mut claims: Vec<fill::Claim> = weighted
            .map(|((target, weight), index)| fill::Claim {
                index,
                weight: *weight,
                quota: 0,
                walk: walk::Walk::new(self.size, self.seed, *target),
            })
            .collect();
        // Heaviest first and otherwise in canonical order (the sort is stable): the order that breaks every tie.
        claims.sort_by_key(|claim| Reverse(claim.weight));
        quota::assign(self.size, &mut claims);
        claims
    }

    /// The owner of a row, as an index into [`Table::targets`]; `None` beyond the last row, or when no target has
    /// weight.
    pub fn owner(&self, row: usize) -> Option<u16> {
        match self.targets.len() {
            0 => None,
            1 => (row < self.size.rows()).then_some(0),
            _ => self.filled(&|| ()).get(row),
        }
    }

    /// The owner of each row in turn.
    pub(crate) fn owners(&self) -> impl Iterator<Item = u16> {
        (0..).map_while(|row| self.owner(row))
    }

    /// The configured size, even if no target has weight.
    pub fn size(&self) -> TableSize {
        self.size
    }

    /// Targets that own rows, in canonical form and order; `choose` returns an index into it.
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// The owner of each row, as an index into [`Table::targets`]. Empty when no target has weight.
    ///
    /// This keeps a copy of two bytes a row; [`Table::owner`] does not.
    pub fn rows(&self) -> &[u16] {
        self.wide.get_or_init(|| self.owners().collect())
    }

    /// The number of rows that each target owns, in the order of [`Table::targets`].
    pub fn shares(&self) -> Vec<usize> {
        let mut shares = vec![0; self.targets.len()];
        for claim in self.claims() {
            shares[usize::from(claim.index)] = claim.quota as usize;
        }
        shares
    }

    /// The index of the target that `hash` selects.
    pub fn choose(&self, hash: u64) -> Option<u16> {
        self.owner(self.row(hash))
    }

    /// The chosen target first, then each further distinct target along the table.
    ///
    /// Yields each target once. The first needs no allocation, and all together take at most one pass over the rows.
    pub fn candidates(&self, hash: u64) -> Candidates<'_> {
        Candidates {
            table: self,
            row: self.row(hash),
            seen: Vec::new(),
            found: 0,
        }
    }

    /// The row of a hash: its upper 32 bits as a fraction of the rows. Rows differ in likelihood by one part in 6 500
    /// at the largest size and in 65 000 at the default. Needs no division and no number wider than 64 bits, so a
    /// packet program in the kernel can do the same.
    pub fn row(&self, hash: u64) -> usize {
        (((hash >> 32) * u64::from(self.size.get())) >> 32) as usize
    }
}

/// The distinct targets along a table, from the one that a hash chooses; see [`Table::candidates`].
#[derive(Clone, Debug)]
pub struct Candidates<'a> {
    table: &'a Table,
    /// The current row.
    row: usize,
    /// Bitmap of yielded targets, allocated when the second target is requested.
    seen: Vec<u64>,
    /// Number of targets yielded.
    found: usize,
}

impl Iterator for Candidates<'_> {
    type Item = u16;

    fn next(&mut self) -> Option<u16> {
        let targets = self.table.targets().len();
        if self.found == 0 {
            let first = self.table.owner(self.row)?;
            self.found = 1;
            return Some(first);
        }
        if self.found == targets {
            return None;
        }
        if self.seen.is_empty() {
            self.seen = vec![0; targets.div_ceil(64)];
            self.mark(self.table.owner(self.row)?);
        }
        // Each target owns a row, so one that has not been seen lies ahead.
        loop {
            self.row = if self.row + 1 == self.table.size.rows() {
                0
            } else {
                self.row + 1
            };
            let target = self.table.owner(self.row)?;
            if self.mark(target) {
                self.found += 1;
                return Some(target);
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.table.targets().len() - self.found;
        (left, Some(left))
    }
}

impl ExactSizeIterator for Candidates<'_> {}

impl Candidates<'_> {
    /// Marks a target as seen. Returns whether it was new.
    fn mark(&mut self, target: u16) -> bool {
        let (word, bit) = (usize::from(target / 64), 1 << (target % 64));
        let new = self.seen[word] & bit == 0;
        self.seen[word] |= bit;
        new
    }
}
