//! Each pool's weighted endpoint lists: active, prepared, queued, and those kept for failover grace periods.
//!
//! ```text
//!                wanted differs             all live nodes have prepared
//!   active ─────────────────────▶ prepared ─────────────────────────────▶ active
//!                                    │ wanted differs again                  ▲
//!                                    └───────▶ waits for the next ───────────┘
//! ```
//!
//! Only lists are in the state; tables are built from them where plans are compiled.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_compiler::desired::DesiredPool;
use guideway_compiler::record::{Past, PoolHealth, PoolRecord, Ramp, WeightedList, endpoints};
use guideway_maglev::Weighted;
use guideway_plan::pin::{Pins, PoolNumber};
use guideway_resources::level;
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::object::ObjectKey;
use imbl::{OrdMap, OrdSet};

use super::health::Health;

/// Steps pause after this many health changes per minute.
const MAX_STEP_CHANGES: usize = PoolHealth::MAX_TURNS - 1;

/// All pools.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Pools {
    /// One for each route, attached or not.
    records: OrdMap<ObjectKey, Arc<PoolRecord>>,
    numbers: OrdMap<PoolNumber, ObjectKey>,
    /// The last assigned pool number.
    last: PoolNumber,
    /// Pools with a queued list.
    waiting: OrdSet<ObjectKey>,
    /// Pools with retained earlier lists.
    past: OrdSet<ObjectKey>,
    /// Pools with a deferred health change or slow-start step, by due time.
    damped: OrdSet<(UnixMillis, ObjectKey)>,
}

impl Pools {
    pub(super) fn get(&self, route: &ObjectKey) -> Option<&PoolRecord> {
        self.records.get(route).map(Arc::as_ref)
    }

    pub(super) fn records(&self) -> &OrdMap<ObjectKey, Arc<PoolRecord>> {
        &self.records
    }

    pub(super) fn route_of(&self, pool: PoolNumber) -> Option<&ObjectKey> {
        self.numbers.get(&pool)
    }

    pub(super) fn last_number(&self) -> PoolNumber {
        self.last
    }

    /// Routes whose pools have a queued list.
    pub(super) fn waiting(&self) -> &OrdSet<ObjectKey> {
        &self.waiting
    }

    /// Routes whose pools retain earlier lists.
    pub(super) fn with_past(&self) -> &OrdSet<ObjectKey> {
        &self.past
    }

    /// When the next deferred health change or slow-start step is due.
    pub(super) fn next_timer(&self) -> Option<UnixMillis> {
        self.damped.get_min().map(|(until, _)| *until)
    }

    /// Routes whose deferred health change or slow-start step is due by `before`.
    pub(super) fn due_by(&self, before: UnixMillis) -> impl Iterator<Item = &ObjectKey> {
        let due = self.damped.iter().take_while(move |(until, _)| *until <= before);
        due.map(|(_, route)| route)
    }

    pub(super) fn closing_endpoints(&self) -> BTreeSet<(String, SocketAddr)> {
        let records = self.records.iter();
        let records = records.filter(|(_, record)| !record.health.closing.is_empty());
        let closing = records.flat_map(|(route, record)| {
            let name = format!("{}/{}", route.namespace, route.name);
            let closing = record.health.closing.iter();
            closing.map(move |endpoint| (name.clone(), *endpoint))
        });
        closing.collect()
    }

    /// Turns every queued list into a prepared one, and returns the routes.
    pub(super) fn prepare_waiting(&mut self) -> OrdSet<ObjectKey> {
        let routes = std::mem::take(&mut self.waiting);
        for route in &routes {
            if let Some(record) = self.records.get_mut(route) {
                let record = Arc::make_mut(record);
                record.prepared = record.waiting.take();
            }
        }
        routes
    }

    /// Activates a pool's prepared list. The previous list, which was active through generation `before`, is retained
    /// if `is_needed` says so.
    pub(super) fn activate(
        &mut self,
        route: &ObjectKey,
        (before, generation): (u64, u64),
        is_needed: impl Fn(&Past) -> bool,
        pins: &mut Pins,
    ) {
        let Some(mut record) = self.records.get(route).cloned() else {
            return;
        };
        let changed = Arc::make_mut(&mut record);
        let Some(next) = changed.prepared.take() else {
            return;
        };
        let past = Past {
            since: changed.since,
            through: before,
            weighted: std::mem::replace(&mut changed.active, next),
        };
        if is_needed(&past) {
            changed.past.push(past);
        }
        changed.since = generation;
        if let Some(wanted) = changed.waiting.take() {
            self.set_desired(route, changed, wanted, generation);
        }
        self.store(route, record, pins);
    }

    /// Drops the earlier lists that are no longer needed.
    pub(super) fn retain_past(&mut self, is_needed: impl Fn(&Past) -> bool, pins: &mut Pins) {
        for route in self.past.clone() {
            let Some(mut record) = self.records.get(&route).cloned() else {
                continue;
            };
            if !record.past.iter().all(&is_needed) {
                Arc::make_mut(&mut record).past.retain(&is_needed);
                self.store(&route, record, pins);
            }
        }
    }

    /// Sets a pool's health-check targets.
    pub(super) fn watch(&self, cx: &mut Context<'_>, route: &ObjectKey, desired: &DesiredPool) {
        let (known, targets) = (self.get(route), desired.check_targets());
        cx.health.set_writer_route(route, cx.elects_writer(desired));
        if cx.elects_writer(desired) {
            return cx.health.watch_for_writer(route, targets, cx.now);
        }
        // A voter has one check for each endpoint that it can elect, and must not vote for a writer before that check has passed.
        let replaced = (desired.has_quorum && desired.candidates.is_some()).then(|| {
            let before = cx.health.check_targets_of(route);
            BTreeSet::from_iter(before.difference(&targets).map(|old| old.endpoint))
        });
        let is_new = |endpoint| match &replaced {
            Some(replaced) => !replaced.contains(&endpoint),
            None => known.is_none_or(|record| !record.knows(endpoint)),
        };
        cx.health.watch_new(route, targets, (cx.now, cx.level), is_new);
    }

    pub(super) fn reconcile_pool(&mut self, cx: &mut Context<'_>, route: &ObjectKey, desired: DesiredPool) {
        self.watch(cx, route, &desired);
        let Some(before) = self.records.get(route) else {
            return self.add_pool(cx, route, desired);
        };
        let mut record = Arc::clone(before);
        let changed = Arc::make_mut(&mut record);
        changed.draining = Arc::clone(&desired.draining);
        changed.idle_ms = desired.idle_ms;
        let wanted = self.apply_health(cx, route, changed, &desired);
        // No session keeps the previous writer, so there is nothing to pin first.
        if desired.candidates.is_some() && changed.prepared.is_none() && changed.active != wanted {
            (changed.active, changed.since) = (wanted.clone(), cx.generation);
        }
        self.set_desired(route, changed, wanted, cx.generation);
        self.store(route, record, cx.pins);
    }

    /// The desired list after health exclusions. Health-only changes above the rate limit are deferred: DOWN endpoints
    /// are masked, and recovered ones wait.
    fn apply_health(
        &mut self,
        cx: &mut Context<'_>,
        route: &ObjectKey,
        record: &mut PoolRecord,
        desired: &DesiredPool,
    ) -> WeightedList {
        let excluded = desired.excluded(|watched| cx.health.is_down(watched));
        let ramp = Ramp::at(cx.now, record, desired.windows(&excluded));
        let ramp = ramp.with_agent_weights(desired.agent_weights(|watched| cx.health.agent_weight(watched)));
        let ramp = ramp.with_initial(cx.initial_endpoints(route, desired, record.health.ramp.initial()));
        let due = desired.weighted(&excluded, &ramp);
        let is_step = excluded == record.health.out;
        let now = if is_step && ramp.has_same_weights(&record.health.ramp) {
            due.clone()
        } else {
            desired.weighted(&record.health.out, &record.health.ramp)
        };
        if let Some(next) = record.health.next() {
            self.damped.remove(&(next, route.clone()));
        }
        record.health.damped = None;
        record.health.masked = Arc::default();
        cx.health.record_down(route, record, desired, &excluded);
        // Each initial endpoint joins once, so those changes need no limit.
        let is_initial = !record.health.ramp.initial().is_subset(ramp.initial());
        let for_health = due != now && now == *record.wanted() && !is_initial;
        let limit = if is_step {
            MAX_STEP_CHANGES
        } else {
            PoolHealth::MAX_TURNS
        };
        let can_wait = is_step || !desired.starves(&record.health.out, &excluded, |watched| cx.health.is_down(watched));
        let damped = for_health && can_wait && !record.health.may_change(cx.now, limit);
        let wanted = if damped && is_step {
            record.health.ramp.next = record.health.next_change_at();
            now
        } else if damped {
            record.health.damp(&now, &due);
            now
        } else {
            if for_health {
                record.health.record_change(cx.now);
            }
            record.health.out = excluded;
            record.health.ramp = ramp;
            due
        };
        if let Some(next) = record.health.next() {
            self.damped.insert((next, route.clone()));
        }
        wanted
    }

    /// Makes the list that follows from the health state active at once, without damping or a new generation.
    pub(super) fn force_health(&mut self, cx: &mut Context<'_>, route: &ObjectKey, desired: &DesiredPool) {
        if let Some(record) = self.records.get_mut(route).map(Arc::make_mut) {
            let excluded = desired.excluded(|watched| cx.health.is_down(watched));
            cx.health.record_down(route, record, desired, &excluded);
            record.active = desired.weighted(&excluded, &record.health.ramp);
            (record.prepared, record.waiting) = (None, None);
            (record.health.out, record.health.masked) = (excluded, Arc::default());
        }
    }

    /// No pools, and `last` as the last assigned number: the start of loading a snapshot.
    pub(super) fn numbered_after(last: PoolNumber) -> Pools {
        Pools {
            last,
            ..Pools::default()
        }
    }

    /// Adds a pool from a snapshot.
    pub(super) fn restore(
        &mut self,
        cx: &mut Context<'_>,
        route: ObjectKey,
        mut record: PoolRecord,
        desired: &DesiredPool,
    ) {
        self.restore_health(cx, &route, &mut record, desired);
        if !record.past.is_empty() {
            self.past.insert(route.clone());
        }
        self.numbers.insert(record.number, route.clone());
        self.records.insert(route, Arc::new(record));
    }

    /// Recomputes a pool's queued list and DOWN endpoints, which snapshots omit.
    fn restore_health(
        &mut self,
        cx: &mut Context<'_>,
        route: &ObjectKey,
        record: &mut PoolRecord,
        desired: &DesiredPool,
    ) {
        cx.health.watch(route, desired.check_targets());
        cx.health.set_writer_route(route, cx.elects_writer(desired));
        let excluded = desired.excluded(|watched| cx.health.is_down(watched));
        cx.health.record_down(route, record, desired, &excluded);
        if let Some(next) = record.health.next() {
            self.damped.insert((next, route.clone()));
        }
        let now = desired.weighted(&record.health.out, &record.health.ramp);
        if *record.wanted() != now {
            record.waiting = Some(now);
            self.waiting.insert(route.clone());
        }
    }

    /// Sets a pool's desired list, which takes effect at once or with the next generation.
    fn set_desired(&mut self, route: &ObjectKey, record: &mut PoolRecord, wanted: WeightedList, generation: u64) {
        record.waiting = None;
        self.waiting.remove(route);
        if *record.prepared.as_ref().unwrap_or(&record.active) == wanted {
            return;
        }
        let is_empty = record.prepared.is_none() && !has_endpoint(&record.active);
        if is_empty {
            record.active = wanted;
            record.since = generation;
        } else {
            record.waiting = Some(wanted);
            self.waiting.insert(route.clone());
        }
    }

    /// Stores a pool, and removes pins to endpoints that it no longer has. That includes endpoints that are only in a
    /// past list: if one returned, its pins would pull back flows that have moved.
    fn store(&mut self, route: &ObjectKey, record: Arc<PoolRecord>, pins: &mut Pins) {
        if record.past.is_empty() {
            self.past.remove(route);
        } else {
            self.past.insert(route.clone());
        }
        let mut gone = pins.endpoints_of(record.number);
        gone.retain(|endpoint| !record.knows(*endpoint));
        pins.remove_endpoints(record.number, &gone);
        let same = self.records.get(route).is_some_and(|before| *before == record);
        if !same {
            self.records.insert(route.clone(), record);
        }
    }

    fn add_pool(&mut self, cx: &mut Context<'_>, route: &ObjectKey, desired: DesiredPool) {
        // A thousand new routes a second would use the numbers up in fifty days.
        self.last = PoolNumber(self.last.0.saturating_add(1));
        let number = self.last;
        self.numbers.insert(number, route.clone());
        let out = desired.excluded(|watched| cx.health.is_down(watched));
        let ramp = Ramp::default().with_agent_weights(desired.agent_weights(|watched| cx.health.agent_weight(watched)));
        let ramp = ramp.with_initial(cx.initial_endpoints(route, &desired, &BTreeSet::new()));
        let mut record = PoolRecord {
            number,
            since: cx.generation,
            active: desired.weighted(&out, &ramp),
            prepared: None,
            waiting: None,
            past: Vec::new(),
            draining: Arc::clone(&desired.draining),
            idle_ms: desired.idle_ms,
            health: PoolHealth {
                out: out.clone(),
                ramp,
                ..PoolHealth::default()
            },
        };
        cx.health.record_down(route, &mut record, &desired, &out);
        self.records.insert(route.clone(), Arc::new(record));
    }

    pub(super) fn forget_pool(&mut self, cx: &mut Context<'_>, route: &ObjectKey) {
        if let Some(record) = self.records.remove(route) {
            self.numbers.remove(&record.number);
            self.waiting.remove(route);
            self.past.remove(route);
            if let Some(next) = record.health.next() {
                self.damped.remove(&(next, route.clone()));
            }
            cx.health.watch(route, BTreeSet::new());
            cx.health.set_writer_route(route, false);
            cx.pins.remove_pool(record.number);
        }
    }

    /// Whether a pool has an endpoint.
    pub(super) fn knows_endpoint(&self, pool: PoolNumber, endpoint: SocketAddr) -> bool {
        let route = self.numbers.get(&pool);
        let record: Option<&PoolRecord> = route.and_then(|route| self.get(route));
        record.is_some_and(|record| record.knows(endpoint))
    }

    /// The expiry time of a pool's pins that were orphaned at `lost`.
    pub(super) fn orphan_until(&self, pool: PoolNumber, lost: UnixMillis) -> UnixMillis {
        let route = self.numbers.get(&pool);
        let record = route.and_then(|route| self.get(route));
        after(lost, record.map_or(0, |record| record.idle_ms))
    }

    #[cfg(test)]
    pub(super) fn number_count(&self) -> usize {
        self.numbers.len()
    }

    #[cfg(test)]
    pub(super) fn timers(&self) -> &OrdSet<(UnixMillis, ObjectKey)> {
        &self.damped
    }
}

/// Whether a list contains any endpoint.
fn has_endpoint(list: &[Weighted]) -> bool {
    endpoints(list).next().is_some()
}

/// The other parts of the state that a change of [`Pools`] reads or writes.
pub(super) struct Context<'a> {
    pub(super) now: UnixMillis,
    pub(super) level: u32,
    pub(super) generation: u64,
    pub(super) health: &'a mut Health,
    pub(super) pins: &'a mut Pins,
}

impl Context<'_> {
    /// The endpoints that await their first check, if no other is up or they are among those of `before`.
    fn initial_endpoints(
        &self,
        route: &ObjectKey,
        desired: &DesiredPool,
        before: &BTreeSet<SocketAddr>,
    ) -> BTreeSet<SocketAddr> {
        if self.level < level::SAFE_CHECKS || desired.candidates.is_some() {
            return BTreeSet::new();
        }
        let targets = self.health.check_targets_of(route);
        let is_all_down = self.health.is_all_down(route);
        let pending = targets
            .iter()
            .filter(|target| is_all_down || before.contains(&target.endpoint));
        pending
            .filter(|target| self.health.is_pending(target))
            .map(|target| target.endpoint)
            .collect()
    }

    fn elects_writer(&self, desired: &DesiredPool) -> bool {
        desired.candidates.is_some() && self.level >= level::WRITER_GROUPS
    }
}
