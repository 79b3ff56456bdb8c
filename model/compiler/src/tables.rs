//! The Maglev tables of a plan: pools with equal endpoints and weights share one, and in a large plan idle ones have no rows.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use guideway_maglev::{BuildError, Seed, Table, TableSize};
use imbl::OrdMap;

use crate::record::WeightedList;

/// A plan with more routes than this computes a table when its first session arrives, which takes about a millisecond, unless the
/// route's previous table was in use.
pub(crate) const EAGER_ROUTES: usize = 256;

/// Weak references to tables, keyed by their inputs.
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

    /// The table of a list, possibly without rows yet. Too many targets are truncated in canonical order, since serving
    /// with some beats serving with none.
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

    /// The tables that the next compilation may reuse. Dead entries are dropped when they outnumber those that `routes`
    /// can keep alive.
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
