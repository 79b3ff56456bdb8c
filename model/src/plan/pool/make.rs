//! Making a pool from its record and the objects.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::{Table, Target};

use super::share::{Share, shares};
use super::wants::affinity;
use super::{Entry, Phase, Pool, PoolId, Standing};
use crate::object::ObjectKey;
use crate::plan::memory::Made;
use crate::plan::tables::SharedTables;
use crate::resource::AnyRoute;
use crate::sealing::Sealer;
use crate::state::State;
use crate::state::pools::{PoolRecord, WeightedList, names};

/// What pools are made of.
pub(in crate::plan) struct Making<'a> {
    pub(in crate::plan) state: &'a State,
    pub(in crate::plan) tables: &'a SharedTables,
    /// Whether every table gets its rows now, and not only those of a route that is in use.
    pub(in crate::plan) is_eager: bool,
    /// Whether BackendTLSPolicies apply to the route.
    pub(in crate::plan) originates_tls: bool,
    /// What the route had before.
    pub(in crate::plan) before: Option<&'a Made>,
    /// Opens Secrets; without it the pool trusts nobody that a Secret names.
    pub(in crate::plan) sealer: Option<&'a dyn Sealer>,
    /// Called between parts of a table.
    pub(in crate::plan) pause: &'a dyn Fn(),
}

impl Making<'_> {
    /// The pool of a route's first rule.
    pub(in crate::plan) fn make(&self, route: &AnyRoute<'_>, key: &ObjectKey, id: PoolId) -> Option<Made> {
        let record = self.state.pool(key)?;
        let shares = shares(self.state, route, self.originates_tls, self.sealer);
        let is_in_use = self
            .before
            .is_some_and(|before| before.pool.tables().any(|table| table.is_filled()));
        let table_of = |list: &WeightedList| -> Option<Arc<Table>> {
            let table = self.tables.get(list)?;
            if self.is_eager || is_in_use {
                table.fill(self.pause);
            }
            Some(table)
        };
        let mut entries = Entries::of(self.state, record, &shares);
        let table = table_of(&record.active)?;
        for target in table.targets() {
            entries.place(*target);
        }
        let prepared = self.state.prepared_generation().zip(record.prepared.as_ref());
        let mut phase = |(generation, list): (u64, &WeightedList)| {
            let table = table_of(list)?;
            let entries = table.targets().iter().map(|target| entries.place(*target)).collect();
            Some(Phase {
                generation,
                table,
                entries,
            })
        };
        let prepared = prepared.and_then(&mut phase);
        let past = self.state.past_phases(record).into_iter().filter_map(phase).collect();
        // A drain that was cancelled is not over for living sessions while the endpoint is on its way back in.
        let waiting = record.waiting.iter().flat_map(|list| list.iter());
        let waiting = waiting.map(|weighted| weighted.target);
        let draining = record.draining.iter().map(|address| Target::Endpoint(*address));
        let down = record.health.down.iter().map(|address| Target::Endpoint(*address));
        for target in waiting.chain(draining).chain(down) {
            if matches!(target, Target::Endpoint(_)) {
                entries.place(target);
            }
        }
        let pool = Pool {
            number: record.number,
            affinity: affinity(self.state, route),
            prepared,
            past,
            ..Pool::new(id, table, entries.list)
        };
        let before = self.before.filter(|before| *before.pool == pool);
        Some(Made {
            pool: before.map_or_else(|| Arc::new(pool), |before| Arc::clone(&before.pool)),
            originates_tls: self.originates_tls,
        })
    }
}

/// The entries of one pool, each target once.
struct Entries<'a> {
    list: Vec<Entry>,
    places: BTreeMap<Target, u16>,
    state: &'a State,
    record: &'a PoolRecord,
    shares: &'a [Share],
    /// The first share with weight that brings a target in, or keeps it for its sessions.
    share_of: BTreeMap<Target, &'a Share>,
}

impl<'a> Entries<'a> {
    /// The place of what there is no room for: no entry has it.
    const NOWHERE: u16 = u16::MAX;

    fn of(state: &'a State, record: &'a PoolRecord, shares: &'a [Share]) -> Entries<'a> {
        let mut share_of = BTreeMap::new();
        for share in shares.iter().filter(|share| share.weight > 0) {
            for (target, _) in &share.targets {
                share_of.entry(target.canonical()).or_insert(share);
            }
        }
        for share in shares {
            for address in &share.draining {
                share_of.entry(Target::Endpoint(*address)).or_insert(share);
            }
        }
        Entries {
            list: Vec::new(),
            places: BTreeMap::new(),
            state,
            record,
            shares,
            share_of,
        }
    }

    /// The place of a target, which gets an entry if it has none.
    fn place(&mut self, target: Target) -> u16 {
        if let Some(place) = self.places.get(&target) {
            return *place;
        }
        let place = u16::try_from(self.list.len()).unwrap_or(Self::NOWHERE);
        if place != Self::NOWHERE {
            self.list.push(self.entry(target));
            self.places.insert(target, place);
        }
        place
    }

    fn entry(&self, target: Target) -> Entry {
        match target {
            Target::Endpoint(address) => {
                // Of one that has left no one knows any more from where it came, unless there is only one place.
                let only = match self.shares {
                    [only] if !only.targets.is_empty() => Some(only),
                    _ => None,
                };
                let from = self.share_of.get(&target).copied().or(only);
                let standing = self.standing(address);
                let mut upstream = from.map(|share| Arc::clone(&share.upstream)).unwrap_or_default();
                if standing == Standing::Ready && from.is_some_and(|share| self.spares(share, address)) {
                    Arc::make_mut(&mut upstream).check = None;
                }
                Entry::Endpoint {
                    address,
                    origin: from.map(|share| share.origin.clone()).unwrap_or_default(),
                    upstream,
                    standing,
                }
            }
            Target::Reject(index) => {
                let share = self.shares.get(usize::from(index));
                let origin = share.map(|share| match share.targets.as_slice() {
                    [] => share.origin.clone(),
                    _ => format!("{}: its endpoints are down, or being prepared", share.origin),
                });
                Entry::Reject {
                    origin: origin.unwrap_or_default(),
                }
            }
        }
    }

    /// Whether a threshold has an endpoint used that is agreed to be down: then no node passes it by for what its own probes find,
    /// or all sessions would go to the few that are up.
    fn spares(&self, share: &Share, address: SocketAddr) -> bool {
        let has_threshold = share
            .health
            .as_ref()
            .is_some_and(|health| health.panic_percent.is_some());
        has_threshold && self.record.health.down.binary_search(&address).is_ok()
    }

    fn standing(&self, address: SocketAddr) -> Standing {
        let record = self.record;
        let is_masked = record.health.masked.binary_search(&address).is_ok();
        if names(record.wanted(), address) && !is_masked {
            Standing::Ready
        } else if is_masked || record.health.down.binary_search(&address).is_ok() {
            // Also while it is being drained: its flows go elsewhere rather than nowhere.
            Standing::Down
        } else if record.draining.binary_search(&address).is_err() {
            Standing::Leaving
        } else if self.state.is_closing(address) {
            Standing::Closing
        } else {
            Standing::Draining
        }
    }
}
