//! Computes the rows of a pool's table. Pure.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::plan::{Choice, EndpointPhase, KeyKind, NoChoice, Pool, Why};

use super::{NO_ENDPOINT, REJECTED, WHYS};

/// Everything that the rows depend on.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowInputs {
    /// The active, prepared and past Maglev tables, each with its entries. A table's address identifies it while its pool is kept, and the
    /// compiler shares equal tables.
    tables: Vec<Option<(usize, Vec<u16>)>>,
    endpoints: Vec<Option<(SocketAddr, EndpointPhase)>>,
    is_pinned: bool,
    is_by_client: bool,
    /// The entries that get new flows.
    takers: Vec<u16>,
    /// The place of each entry in the program's table.
    indexes: Vec<u16>,
}

impl RowInputs {
    pub(super) fn new(pool: &Pool, kind: KeyKind, takers: Vec<u16>, indexes: Vec<u16>) -> RowInputs {
        let phases = [pool.prepared.as_ref()].into_iter().chain(pool.past.iter().map(Some));
        let phases = phases.map(|phase| phase.map(|phase| (Arc::as_ptr(&phase.table).addr(), phase.entries.clone())));
        let active = Some((Arc::as_ptr(&pool.table).addr(), Vec::new()));
        let entries = (0..).take(pool.entries.len());
        RowInputs {
            tables: [active].into_iter().chain(phases).collect(),
            endpoints: (entries.map(|entry| pool.address(entry).zip(pool.endpoint_phase(entry)))).collect(),
            is_pinned: kind.is_pinned(),
            is_by_client: kind == KeyKind::Client,
            takers,
            indexes,
        }
    }

    /// A row whose endpoint is not among the takers gets the next one along the table that is, as in the proxy's redispatch.
    pub(super) fn compute(&self, pool: &Pool) -> Vec<u16> {
        let (pool, takers, indexes) = (&with_temporary_tables(pool), &self.takers, &self.indexes);
        // Without a pin, flows and clients get the same choice.
        let kind = if self.is_pinned {
            KeyKind::Flow
        } else {
            KeyKind::Relayed
        };
        let mut takes = vec![false; indexes.len()];
        takers.iter().for_each(|entry| takes[usize::from(*entry)] = true);
        let size = pool.table.size().rows();
        let owner = |row| pool.table.owner(row).filter(|entry| takes[usize::from(*entry)]);
        let mut along = (0..size).find_map(owner);
        let mut rows = vec![NO_ENDPOINT; size];
        // Without past tables, an entry that is chosen for one of its rows is chosen for all.
        let mut keeps_rows = vec![false; indexes.len()];
        for row in (0..size).rev() {
            let own = owner(row);
            along = own.or(along);
            if let Some(entry) = own.map(usize::from).filter(|entry| keeps_rows[*entry]) {
                rows[row] = encode(indexes[entry], Why::Table);
                continue;
            }
            // The lowest hash that falls on the row.
            let hash = ((row as u64) << 32).div_ceil(size as u64) << 32;
            let substitute = || along.or_else(|| takers.get(row.checked_rem(takers.len())?).copied());
            let (entry, why) = match pool.choose(kind, hash, None) {
                Ok(Choice { entry, why }) if takes[usize::from(entry)] => {
                    keeps_rows[usize::from(entry)] |= why == Why::Table && pool.past.is_empty();
                    (Some(entry), why)
                }
                Err(NoChoice::Rejected) => {
                    rows[row] = REJECTED;
                    continue;
                }
                // Every node replaces an endpoint of the other address family in the same way.
                Ok(Choice { entry, why }) if self.is_by_client && indexes[usize::from(entry)] == NO_ENDPOINT => {
                    (substitute(), why)
                }
                Ok(_) | Err(NoChoice::NoEndpoint) => (substitute(), Why::Redispatch),
            };
            rows[row] = entry.map_or(NO_ENDPOINT, |entry| encode(indexes[usize::from(entry)], why));
        }
        rows
    }
}

fn encode(index: u16, why: Why) -> u16 {
    let number = (0..4).zip(WHYS).find(|(_, known)| *known == why);
    index | number.map_or(0, |(number, _)| number) << 14
}

/// A Maglev table keeps its rows once they are read. The process needs them only if the proxy uses the route.
fn with_temporary_tables(pool: &Pool) -> Pool {
    let mut pool = pool.clone();
    let phases = pool.prepared.iter_mut().chain(&mut pool.past);
    for table in phases.map(|phase| &mut phase.table).chain([&mut pool.table]) {
        if !table.is_filled() {
            Arc::make_mut(table);
        }
    }
    pool
}
