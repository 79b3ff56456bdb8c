//! Builds a pool from its record and the objects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::{Table, Target, flatten};
use guideway_plan::plan::{Balancing, EndpointPhase, Entry, Phase, Pool, PoolId, Standby};
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::AnyRoute;
use guideway_resources::sealing::Sealer;
use guideway_resources::settings::{Affinity, AffinityKind, Algorithm};
use guideway_status::backend_traffic;

use crate::cache::CompiledPool;
use crate::desired::{affinity, algorithm, corrects_rounding, is_per_datagram};
use crate::group::{by_server, group_of};
use crate::record::{PoolRecord, WeightedList, names};
use crate::rounding;
use crate::share::{Share, kept_endpoints, shares};
use crate::tables::SharedTables;
use crate::view::CompilerView;

/// The inputs for building a pool.
pub(crate) struct PoolBuilder<'a> {
    pub(crate) state: &'a dyn CompilerView,
    pub(crate) tables: &'a SharedTables,
    /// Whether every table gets its rows now, and not only those of a route that is in use.
    pub(crate) is_eager: bool,
    /// Whether BackendTLSPolicies apply to the route.
    pub(crate) originates_tls: bool,
    /// The route's previous pool.
    pub(crate) before: Option<&'a CompiledPool>,
    /// Decrypts Secrets. Without it, CA bundles from Secrets are empty.
    pub(crate) sealer: Option<&'a dyn Sealer>,
    /// Called between parts of a table.
    pub(crate) pause: &'a dyn Fn(),
}

impl PoolBuilder<'_> {
    /// The pool of a route's first rule.
    pub(crate) fn build_pool(&self, route: &AnyRoute<'_>, key: &ObjectKey, id: PoolId) -> Option<CompiledPool> {
        let record = self.state.pool(key)?;
        let shares = shares(self.state, route, self.originates_tls, self.sealer);
        let group = group_of(self.state, route).map(Box::new);
        let is_grouped = group.is_some();
        let mut entries = Entries::of(self.state, &route.metadata.namespace, record, &shares);
        let (table, _) = self.table(&record.active, is_grouped, &mut entries)?;
        let prepared = self.state.prepared_generation().zip(record.prepared.as_ref());
        let mut phase = |(generation, list): (u64, &WeightedList)| {
            let (table, entries) = self.table(list, is_grouped, &mut entries)?;
            Some(Phase {
                generation,
                table,
                entries,
            })
        };
        let prepared = prepared.and_then(&mut phase);
        let past = self.state.past_phases(record).into_iter().filter_map(phase).collect();
        // After a cancelled drain, existing sessions stay on the endpoint while it waits to rejoin the tables.
        let waiting = record.waiting.iter().flat_map(|list| list.iter());
        let listed = record
            .active
            .iter()
            .chain(record.prepared.iter().flat_map(|list| list.iter()));
        let without_rows = listed.filter(|weighted| weighted.weight == 0);
        let waiting = waiting.chain(without_rows).map(|weighted| weighted.target);
        let draining = record.draining.iter().map(|address| Target::Endpoint(*address));
        let down = record.health.down.iter().map(|address| Target::Endpoint(*address));
        for target in waiting.chain(draining).chain(down) {
            if matches!(target, Target::Endpoint(_)) {
                entries.index_of(target);
            }
        }
        let balancing = self.balancing(route, record, &mut entries);
        let standby = self.standby(route, is_grouped, &mut entries).map(Box::new);
        let mut pool = Pool::new(id, table, entries.list);
        pool.number = record.number;
        // Per-datagram balancing overrides a Service's `sessionAffinity`.
        pool.affinity = if balancing.per_datagram {
            Affinity::default()
        } else {
            affinity(self.state, route)
        };
        if pool.affinity.kind != AffinityKind::FiveTuple {
            let kept = kept_endpoints(self.state, &route.metadata.namespace, &shares)
                .into_iter()
                .filter_map(|address| pool.entry(address));
            let kept = kept.filter(|entry| pool.endpoint_phase(*entry) == Some(EndpointPhase::Draining));
            pool.kept = Vec::from_iter(BTreeSet::from_iter(kept));
        }
        pool.quic = backend_traffic::of_rule(self.state, route).and_then(|policy| policy.spec.quic_settings());
        pool.balancing = balancing;
        pool.standby = standby;
        pool.group = group;
        pool.has_single_writer = shares.iter().any(|share| share.candidates.is_some());
        pool.prepared = prepared;
        pool.past = past;
        let before = self.before.filter(|before| *before.pool == pool);
        Some(CompiledPool {
            pool: before.map_or_else(|| Arc::new(pool), |before| Arc::clone(&before.pool)),
            originates_tls: self.originates_tls,
            default_mode: guideway_status::default_mode::of_route(self.state, key),
        })
    }

    /// The table of a list, and the index of each of its targets in `entries`.
    fn table(
        &self,
        list: &WeightedList,
        is_grouped: bool,
        entries: &mut Entries<'_>,
    ) -> Option<(Arc<Table>, Vec<u16>)> {
        let ranked = is_grouped.then(|| by_server(list));
        let table = self.tables.get(ranked.as_ref().unwrap_or(list))?;
        let is_in_use = |before: &CompiledPool| before.pool.tables().any(|table| table.is_filled());
        if self.is_eager || self.before.is_some_and(is_in_use) {
            table.fill(self.pause);
        }
        let indices = if is_grouped {
            let with_rows = list.iter().filter(|weighted| weighted.weight > 0);
            let listed = with_rows.take(table.targets().len());
            listed.map(|weighted| entries.index_of(weighted.target)).collect()
        } else {
            table.targets().iter().map(|target| entries.index_of(*target)).collect()
        };
        Some((table, indices))
    }

    /// The route's algorithm. Everything that it selects is pinned, so it takes the newest weights without waiting for the tables.
    fn balancing(&self, route: &AnyRoute<'_>, record: &PoolRecord, entries: &mut Entries<'_>) -> Balancing {
        let Some(policy) = backend_traffic::of_rule(self.state, route) else {
            return Balancing::default();
        };
        let algorithm = algorithm(self.state, route);
        if algorithm == Algorithm::Maglev {
            return Balancing::default();
        }
        let wanted = record.wanted().iter();
        let endpoints = wanted.filter(|weighted| matches!(weighted.target, Target::Endpoint(_)));
        let weights = endpoints.map(|weighted| (entries.index_of(weighted.target), weighted.weight));
        Balancing {
            algorithm,
            per_datagram: is_per_datagram(route, &policy.spec),
            weights: weights.collect(),
            scope: policy.spec.balancing_scope(),
        }
    }

    /// The standby endpoints. Their table is the one that the pool gets when all primary endpoints are DOWN, so a client reaches the
    /// same one before and after the verdict.
    fn standby(&self, route: &AnyRoute<'_>, is_grouped: bool, entries: &mut Entries<'_>) -> Option<Standby> {
        if entries.standby.is_empty() {
            return None;
        }
        let (record, shares) = (entries.record, entries.shares);
        let is_up = |address: SocketAddr| record.health.down.binary_search(&address).is_err();
        let refs = shares
            .iter()
            .map(|share| (share.weight, share.standby.replacements(is_up)));
        let refs: Vec<(u64, Vec<(Target, u64)>)> = refs.filter(|(_, targets)| !targets.is_empty()).collect();
        let mut list = flatten(&refs);
        if corrects_rounding(self.state, route) {
            rounding::correct(&mut list);
        }
        let (table, mut indices) = self.table(&list.into(), is_grouped, entries)?;
        let mut failback = BTreeMap::new();
        for share in shares {
            for address in share.standby.addresses() {
                let index = entries.index_of(Target::Endpoint(address));
                failback.entry(index).or_insert(share.standby.settings.failback);
                if !indices.contains(&index) {
                    indices.push(index);
                }
            }
        }
        Some(Standby {
            table,
            entries: indices,
            failback,
            overflows: shares.iter().any(|share| share.standby.settings.overflow),
        })
    }
}

/// The entries of one pool, each target once.
struct Entries<'a> {
    list: Vec<Entry>,
    places: BTreeMap<Target, u16>,
    state: &'a dyn CompilerView,
    /// That of the route.
    namespace: &'a str,
    record: &'a PoolRecord,
    shares: &'a [Share],
    /// For each target, the first weighted share that has it as ready or draining.
    share_of: BTreeMap<Target, &'a Share>,
    standby: BTreeSet<SocketAddr>,
}

impl<'a> Entries<'a> {
    /// The sentinel index for a target that does not fit in the pool.
    const NO_ENTRY: u16 = u16::MAX;

    fn of(state: &'a dyn CompilerView, namespace: &'a str, record: &'a PoolRecord, shares: &'a [Share]) -> Entries<'a> {
        let mut share_of = BTreeMap::new();
        for share in shares.iter().filter(|share| share.weight > 0) {
            for (target, _) in &share.targets {
                share_of.entry(target.canonical()).or_insert(share);
            }
        }
        for share in shares {
            for address in share.draining.iter().copied().chain(share.standby.addresses()) {
                share_of.entry(Target::Endpoint(address)).or_insert(share);
            }
        }
        Entries {
            list: Vec::new(),
            places: BTreeMap::new(),
            state,
            namespace,
            record,
            shares,
            share_of,
            standby: shares.iter().flat_map(|share| share.standby.addresses()).collect(),
        }
    }

    /// The index of a target's entry, which is added if missing.
    fn index_of(&mut self, target: Target) -> u16 {
        if let Some(index) = self.places.get(&target) {
            return *index;
        }
        let index = u16::try_from(self.list.len()).unwrap_or(Self::NO_ENTRY);
        if index != Self::NO_ENTRY {
            self.list.push(self.entry(target));
            self.places.insert(target, index);
        }
        index
    }

    fn entry(&self, target: Target) -> Entry {
        match target {
            Target::Endpoint(address) => {
                // The origin of a removed endpoint is unknown, unless there is only one backendRef.
                let only = match self.shares {
                    [only] if !only.targets.is_empty() => Some(only),
                    _ => None,
                };
                let from = self.share_of.get(&target).copied().or(only);
                let standing = self.endpoint_phase(address);
                let mut upstream = from
                    .map(|share| Arc::clone(share.own_upstreams.get(&address).unwrap_or(&share.upstream)))
                    .unwrap_or_default();
                if let Some(own) = from.and_then(|share| share.health.as_ref()?.by_endpoint.get(&address)) {
                    Arc::make_mut(&mut upstream).check = Some(Arc::clone(own));
                }
                if standing == EndpointPhase::Ready && from.is_some_and(|share| self.is_in_panic_mode(share, address)) {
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
                    [] if share.standby.endpoints.is_empty() => share.origin.clone(),
                    _ => format!("{}: its endpoints are down, or being prepared", share.origin),
                });
                Entry::Reject {
                    origin: origin.unwrap_or_default(),
                }
            }
        }
    }

    /// Whether panic mode keeps a DOWN endpoint in use. Nodes must then ignore their local probe results for it, or all
    /// sessions would go to the few healthy endpoints.
    fn is_in_panic_mode(&self, share: &Share, address: SocketAddr) -> bool {
        let has_threshold = share
            .health
            .as_ref()
            .is_some_and(|health| health.panic_percent.is_some_and(|percent| percent > 0));
        has_threshold && self.record.health.down.binary_search(&address).is_ok()
    }

    fn endpoint_phase(&self, address: SocketAddr) -> EndpointPhase {
        let record = self.record;
        let is_masked = record.health.masked.binary_search(&address).is_ok();
        if names(record.wanted(), address) && !is_masked {
            EndpointPhase::Ready
        } else if is_masked || record.health.down.binary_search(&address).is_ok() {
            // DOWN overrides draining, so that its flows move instead of being dropped.
            EndpointPhase::Down
        } else if self.standby.contains(&address) {
            EndpointPhase::Standby
        } else if record.draining.binary_search(&address).is_err() {
            EndpointPhase::Leaving
        } else if self.state.is_closing(self.namespace, address) {
            EndpointPhase::Closing
        } else {
            EndpointPhase::Draining
        }
    }
}
