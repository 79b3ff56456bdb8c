//! Measures the disruption caused by replacing a table.

use thiserror::Error;

use crate::size::TableSize;
use crate::table::Table;

/// The disruption caused by replacing a table, in rows. A fraction of the rows carries the same fraction of flows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disruption {
    /// Number of rows in each table.
    pub rows: usize,
    /// Rows whose target changed: the sum of `own` and `collateral`.
    pub moved: usize,
    /// Rows that moved from a removed target or to an added one.
    pub own: usize,
    /// Moved rows whose two targets are in both tables.
    pub collateral: usize,
    /// The fewest rows that any method would have to move to get from the old shares to the new ones.
    pub least: usize,
}

/// Tables of different sizes cannot be compared row by row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "a table of {} rows cannot be compared with one of {} rows: a change of size moves nearly every flow",
    old.rows(), new.rows()
)]
pub struct SizesDiffer {
    /// Size of the old table.
    pub old: TableSize,
    /// Size of the new table.
    pub new: TableSize,
}

/// Compares two tables of equal size row by row. If only one of them has targets, every row counts as moved.
pub fn disruption(old: &Table, new: &Table) -> Result<Disruption, SizesDiffer> {
    if old.size() != new.size() {
        return Err(SizesDiffer {
            old: old.size(),
            new: new.size(),
        });
    }
    let rows = old.size().rows();
    let mut result = Disruption {
        rows,
        ..Disruption::default()
    };
    if old.targets().is_empty() || new.targets().is_empty() {
        if old.targets().len() != new.targets().len() {
            result.moved = rows;
            result.own = rows;
            result.least = rows;
        }
        return Ok(result);
    }

    let forward = positions(old, new);
    let backward = positions(new, old);
    for (from, to) in old.owners().zip(new.owners()) {
        let stays_in = forward[usize::from(from)];
        if stays_in == Some(to) {
            continue;
        }
        result.moved += 1;
        if stays_in.is_none() || backward[usize::from(to)].is_none() {
            result.own += 1;
        } else {
            result.collateral += 1;
        }
    }
    let after = new.shares();
    result.least = old
        .shares()
        .iter()
        .zip(&forward)
        .map(|(before, to)| before.saturating_sub(to.map_or(0, |index| after[usize::from(index)])))
        .sum();
    Ok(result)
}

/// For each target of `from`, its index in `to`.
fn positions(from: &Table, to: &Table) -> Vec<Option<u16>> {
    from.targets()
        .iter()
        .map(|target| {
            let index = to.targets().binary_search(target).ok()?;
            u16::try_from(index).ok()
        })
        .collect()
}
