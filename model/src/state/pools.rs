//! What each pool chooses among: the weighted endpoints of the active generation, of the prepared one, and of those that
//! lost nodes had.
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

use guideway_maglev::{Target, Weighted};
use imbl::{OrdMap, OrdSet};

use super::State;
use super::health::after;
use super::ramp::{Ramp, STEP_TURNS};
use crate::health::Watched;
use crate::meta::UnixMillis;
use crate::object::ObjectKey;
use crate::pin::PoolNumber;
use crate::plan::pool::{Wants, originates_tls, wants};

/// Weighted targets in canonical order, each once.
pub(crate) type WeightedList = Arc<[Weighted]>;

/// The pool of one route's rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PoolRecord {
    /// 0 below [`State::TWO_PHASES`].
    pub(crate) number: PoolNumber,
    /// The generation that was active when `active` became what it is.
    pub(crate) since: u64,
    /// What the active generation says.
    pub(crate) active: WeightedList,
    /// What the prepared generation says, if it says otherwise.
    pub(crate) prepared: Option<WeightedList>,
    /// What the next generation is to say, if it cannot be prepared yet.
    pub(crate) waiting: Option<WeightedList>,
    /// What generations said that a grace names, the oldest first.
    pub(crate) past: Vec<Past>,
    /// Endpoints that may have sessions without being in a table, ascending: draining and standby ones.
    pub(crate) draining: Arc<[SocketAddr]>,
    /// How long what stands behind a pin can be silent, in milliseconds.
    pub(crate) idle_ms: u64,
    /// What health does to it.
    pub(crate) health: PoolHealth,
}

/// What health does to a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PoolHealth {
    /// What what is wanted leaves out.
    pub(crate) out: BTreeSet<Watched>,
    /// When what is wanted last changed for nothing but health: the latest last, each within [`Pools::DAMPING_MS`]; at most
    /// [`State::HEALTH_TURNS`].
    pub(crate) turns: Vec<UnixMillis>,
    /// Until when no more such change is made; `None` where none waits for it.
    pub(crate) damped: Option<UnixMillis>,
    /// Endpoints that what is wanted names although they should be out: they take no new session. Ascending.
    pub(crate) masked: Arc<[SocketAddr]>,
    /// Endpoints that what is wanted gives a part of their weight.
    pub(crate) ramp: Ramp,
    /// Endpoints that are agreed to be down, ascending.
    pub(crate) down: Arc<[SocketAddr]>,
    /// Those whose TCP sessions are closed, ascending.
    pub(crate) closing: Arc<[SocketAddr]>,
}

/// What a pool once said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Past {
    /// The first generation that said so.
    pub(crate) since: u64,
    /// The last.
    pub(crate) through: u64,
    pub(crate) weighted: WeightedList,
}

/// All pools.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Pools {
    /// One for each route, attached or not.
    pub(super) records: OrdMap<ObjectKey, Arc<PoolRecord>>,
    pub(super) numbers: OrdMap<PoolNumber, ObjectKey>,
    /// The number that was given last.
    pub(super) last: PoolNumber,
    /// Those with a list that waits.
    pub(super) waiting: OrdSet<ObjectKey>,
    /// Those with a past.
    pub(super) past: OrdSet<ObjectKey>,
    /// Those whose next change for health waits, or whose next step is due, by when that may be made.
    pub(super) damped: OrdSet<(UnixMillis, ObjectKey)>,
}

impl PoolRecord {
    /// What is wanted by now, active or not: endpoints in it take new sessions.
    pub(crate) fn wanted(&self) -> &WeightedList {
        let later = self.waiting.as_ref().or(self.prepared.as_ref());
        later.unwrap_or(&self.active)
    }

    /// Whether an endpoint is in the set, comes into it, is being drained, or is out of it for its health.
    pub(crate) fn knows(&self, endpoint: SocketAddr) -> bool {
        let later = self.prepared.iter().chain(&self.waiting);
        let mut lists = std::iter::once(&self.active).chain(later);
        lists.any(|list| names(list, endpoint))
            || self.draining.binary_search(&endpoint).is_ok()
            || self.health.down.binary_search(&endpoint).is_ok()
            // On its way back in.
            || self.health.out.iter().any(|watched| watched.endpoint == endpoint)
    }
}

impl Pools {
    /// How long a change for health counts against the bound, in milliseconds.
    const DAMPING_MS: u64 = 60_000;
}

impl PoolHealth {
    /// Whether what is wanted may change for health once more, if it has changed fewer than `most` times; forgets changes that
    /// count no longer.
    fn may_turn(&mut self, now: UnixMillis, most: usize) -> bool {
        self.turns.retain(|turn| after(*turn, Pools::DAMPING_MS) > now);
        self.turns.len() < most
    }

    /// When one change more may be made than by now.
    fn next_turn(&self) -> Option<UnixMillis> {
        self.turns.first().map(|turn| after(*turn, Pools::DAMPING_MS))
    }

    /// Notes that such a change is made. Where it is one more than counts, the oldest no longer says when there is room again.
    fn note_turn(&mut self, now: UnixMillis) {
        let beyond = (self.turns.len() + 1).saturating_sub(State::HEALTH_TURNS);
        self.turns.drain(..beyond);
        self.turns.push(now);
    }

    /// When it is to be looked at again, though nothing else happens.
    pub(crate) fn next(&self) -> Option<UnixMillis> {
        self.damped.or(self.ramp.next)
    }

    /// Puts a change off from the list `now` to the list `due`.
    fn damp(&mut self, now: &[Weighted], due: &[Weighted]) {
        self.damped = self.next_turn();
        self.masked = endpoints(now).filter(|address| !names(due, *address)).collect();
    }
}

impl Past {
    /// Whether this is what a generation said.
    pub(super) fn is_of(&self, generation: u64) -> bool {
        self.since <= generation && generation <= self.through
    }
}

/// Whether a list names an endpoint.
pub(crate) fn names(list: &[Weighted], endpoint: SocketAddr) -> bool {
    let target = Target::Endpoint(endpoint);
    list.binary_search_by(|weighted| weighted.target.cmp(&target)).is_ok()
}

/// Whether a list leads anywhere.
fn has_endpoint(list: &[Weighted]) -> bool {
    endpoints(list).next().is_some()
}

/// The endpoints of a list, ascending.
pub(super) fn endpoints(list: &[Weighted]) -> impl Iterator<Item = SocketAddr> {
    list.iter().filter_map(|weighted| match weighted.target {
        Target::Endpoint(address) => Some(address),
        Target::Reject(_) => None,
    })
}

impl State {
    /// How often a minute the tables of a pool change for nothing but the health of its endpoints; what comes beyond that is
    /// put off: endpoints that are down take no new session meanwhile, and those that are up again wait. Not where all that is
    /// up of a backendRef would wait: how long an endpoint that relapses stays down bounds these changes.
    pub const HEALTH_TURNS: usize = 6;

    /// The pool of a route.
    pub(crate) fn pool(&self, route: &ObjectKey) -> Option<&PoolRecord> {
        self.pools.records.get(route).map(Arc::as_ref)
    }

    pub(crate) fn pool_records(&self) -> &OrdMap<ObjectKey, Arc<PoolRecord>> {
        &self.pools.records
    }

    /// Routes whose pools have a past.
    pub(crate) fn pools_with_past(&self) -> &OrdSet<ObjectKey> {
        &self.pools.past
    }

    /// Brings the pools of `routes` in step with the objects. What tables they lead to is prepared, or waits for that;
    /// a pool without a session that could be moved changes at once.
    pub(super) fn settle_pools<'a>(&mut self, routes: impl IntoIterator<Item = &'a ObjectKey>) {
        for route in routes {
            match self.wants_of(route) {
                Some(wants) => self.want(route, wants),
                None => self.forget_pool(route),
            }
        }
    }

    /// What the objects say of a route's pool; `None` if there is no such route.
    pub(super) fn wants_of(&self, route: &ObjectKey) -> Option<Wants> {
        let found = self.route(route)?;
        Some(wants(self, &found, originates_tls(self, route)))
    }

    fn want(&mut self, route: &ObjectKey, wants: Wants) {
        self.watch(route, wants.watched());
        let Some(before) = self.pools.records.get(route) else {
            return self.add_pool(route, wants);
        };
        let mut record = Arc::clone(before);
        let changed = Arc::make_mut(&mut record);
        changed.draining = Arc::clone(&wants.draining);
        changed.idle_ms = wants.idle_ms;
        let wanted = self.heal(route, changed, &wants);
        self.turn(route, changed, wanted);
        self.store(route, record);
    }

    /// What a pool is to want, of what the objects and the health of its endpoints say. A change that nothing but health
    /// makes, and that comes too soon after others, is put off: what should be out takes no new session meanwhile, and what
    /// should be back in waits.
    fn heal(&mut self, route: &ObjectKey, record: &mut PoolRecord, wants: &Wants) -> WeightedList {
        let excluded = wants.excluded(|watched| self.is_down(watched));
        let ramp = self.ramp(record, wants, &excluded);
        let due = wants.weighted(&excluded, &ramp);
        let is_step = excluded == record.health.out;
        let now = if is_step && ramp.weighs_same(&record.health.ramp) {
            due.clone()
        } else {
            wants.weighted(&record.health.out, &record.health.ramp)
        };
        if let Some(next) = record.health.next() {
            self.pools.damped.remove(&(next, route.clone()));
        }
        record.health.damped = None;
        record.health.masked = Arc::default();
        self.note_down(route, record, wants, &excluded);
        let for_health = due != now && now == *record.wanted();
        let most = if is_step { STEP_TURNS } else { State::HEALTH_TURNS };
        let can_wait = is_step || !wants.starves(&record.health.out, &excluded, |watched| self.is_down(watched));
        let damped = for_health && can_wait && !record.health.may_turn(self.time, most);
        let wanted = if damped && is_step {
            record.health.ramp.next = record.health.next_turn();
            now
        } else if damped {
            record.health.damp(&now, &due);
            now
        } else {
            if for_health {
                record.health.note_turn(self.time);
            }
            record.health.out = excluded;
            record.health.ramp = ramp;
            due
        };
        if let Some(next) = record.health.next() {
            self.pools.damped.insert((next, route.clone()));
        }
        wanted
    }

    /// Notes which endpoints of a pool are down, while this is left out of what it should want.
    fn note_down(&self, route: &ObjectKey, record: &mut PoolRecord, wants: &Wants, excluded: &BTreeSet<Watched>) {
        let lost = wants.lost(excluded, |watched| self.is_down(watched));
        record.health.down = self.down_of(route, wants, &lost);
        record.health.closing = wants.closing(&lost);
    }

    /// Completes a pool of a snapshot: what waits for the next generation, and which endpoints are down.
    pub(super) fn restore_pool_health(&mut self, route: &ObjectKey, record: &mut PoolRecord, wants: &Wants) {
        self.watch(route, wants.watched());
        let excluded = wants.excluded(|watched| self.is_down(watched));
        self.note_down(route, record, wants, &excluded);
        if let Some(next) = record.health.next() {
            self.pools.damped.insert((next, route.clone()));
        }
        let now = wants.weighted(&record.health.out, &record.health.ramp);
        if *record.wanted() != now {
            record.waiting = Some(now);
            self.pools.waiting.insert(route.clone());
        }
    }

    /// Turns a pool toward `wanted`: nothing to do, at once, or with the next generation.
    pub(super) fn turn(&mut self, route: &ObjectKey, record: &mut PoolRecord, wanted: WeightedList) {
        record.waiting = None;
        self.pools.waiting.remove(route);
        if *record.prepared.as_ref().unwrap_or(&record.active) == wanted {
            return;
        }
        let is_empty = record.prepared.is_none() && !has_endpoint(&record.active);
        if is_empty {
            record.active = wanted;
            record.since = self.generations.active;
        } else {
            record.waiting = Some(wanted);
            self.pools.waiting.insert(route.clone());
        }
    }

    /// Stores a pool, and ends pins to endpoints that it does not know any more. An endpoint that only a past list names has
    /// no pins: they would come back to life with it, although the flow has moved meanwhile.
    pub(super) fn store(&mut self, route: &ObjectKey, record: Arc<PoolRecord>) {
        if record.past.is_empty() {
            self.pools.past.remove(route);
        } else {
            self.pools.past.insert(route.clone());
        }
        let mut gone = self.pins.endpoints_of(record.number);
        gone.retain(|endpoint| !record.knows(*endpoint));
        self.pins.end_endpoints(record.number, &gone);
        let same = self.pools.records.get(route).is_some_and(|before| *before == record);
        if !same {
            self.pools.records.insert(route.clone(), record);
        }
    }

    fn add_pool(&mut self, route: &ObjectKey, wants: Wants) {
        // A thousand new routes a second would use the numbers up in fifty days.
        self.pools.last = PoolNumber(self.pools.last.0.saturating_add(1));
        let number = self.pools.last;
        self.pools.numbers.insert(number, route.clone());
        let out = wants.excluded(|watched| self.is_down(watched));
        let mut record = PoolRecord {
            number,
            since: self.generations.active,
            active: wants.weighted(&out, &Ramp::default()),
            prepared: None,
            waiting: None,
            past: Vec::new(),
            draining: Arc::clone(&wants.draining),
            idle_ms: wants.idle_ms,
            health: PoolHealth {
                out: out.clone(),
                ..PoolHealth::default()
            },
        };
        self.note_down(route, &mut record, &wants, &out);
        self.pools.records.insert(route.clone(), Arc::new(record));
    }

    fn forget_pool(&mut self, route: &ObjectKey) {
        if let Some(record) = self.pools.records.remove(route) {
            self.pools.numbers.remove(&record.number);
            self.pools.waiting.remove(route);
            self.pools.past.remove(route);
            if let Some(next) = record.health.next() {
                self.pools.damped.remove(&(next, route.clone()));
            }
            self.watch(route, BTreeSet::new());
            if let Some(preparation) = &mut self.generations.prepared {
                preparation.pools.remove(route);
            }
            self.pins.end_pool(record.number);
        }
    }
}
