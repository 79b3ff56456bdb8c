//! The Maglev tables of a plan: pools with equal endpoints and weights share one, and in a large plan idle ones have no rows.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use guideway_maglev::{BuildError, Seed, Table, TableSize};
use imbl::OrdMap;

use crate::record::WeightedList;

/// A plan with more routes than this computes a table when its first session arrives, which takes about a millisecond, unless the
/// route's previous table was in use.
pub(crate) const EAGER_ROUTES: usize = 256;

/// Tables by what they were made from. An entry does not keep its table alive.
pub(crate) type Known = OrdMap<WeightedList, Weak<Table>>;

/// The tables that one compilation can share, among its threads.
pub(crate) struct SharedTables {
    size: TableSize,
    seed: Seed,
    known: Mutex<Known>,
}

impl SharedTables {
    pub(crate) fn new(size: TableSize, seed: Seed, known: Known) -> SharedTables {
        SharedTables {
            size,
            seed,
            known: Mutex::new(known),
        }
    }

    /// The table of a list, perhaps without rows yet. Of more targets than it can name it takes the first in canonical order:
    /// serving with those that fit beats serving with none.
    pub(crate) fn get(&self, list: &WeightedList) -> Option<Arc<Table>> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(table) = known.get(list).and_then(Weak::upgrade) {
            return Some(table);
        }
        let table = Arc::new(match Table::deferred(self.size, self.seed, list) {
            Ok(table) => table,
            Err(BuildError::TooMany { limit, .. }) => Table::deferred(self.size, self.seed, list.get(..limit)?).ok()?,
            // Flattening names each target once.
            Err(BuildError::Duplicate(_)) => return None,
        });
        known.insert(Arc::clone(list), Arc::downgrade(&table));
        Some(table)
    }

    /// What the next compilation may share. Dead entries are dropped when they outnumber those that `routes` can have alive.
    pub(crate) fn into_known(self, routes: usize) -> Known {
        let known = self.known.into_inner().unwrap_or_else(PoisonError::into_inner);
        if known.len() <= 4 * routes {
            return known;
        }
        known
            .into_iter()
            .filter(|(_, table)| table.strong_count() > 0)
            .collect()
    }
}
