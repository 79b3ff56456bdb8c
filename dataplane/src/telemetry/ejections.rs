//! Passive health checks: endpoints that this node has ejected.
//!
//! Each endpoint has a [`core::ejection`](crate::core::ejection) state machine, which gets one event per attempt and
//! one for the session's outcome. [`flows`] judges UDP endpoints.

mod clients;
pub(crate) mod flows;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use guideway_plan::health::{Ejection, EjectionCause, Passive};
use guideway_plan::plan::{EndpointPhase, Entry, Pool, PoolId};

use crate::core::ejection::{Event, Machine};
use crate::core::evidence::Evidence;
use crate::core::time::Micros;
use crate::telemetry::metrics as list;

/// How long a check is kept after its last outcome. Kernel forwarding holds no reference to it.
const KEPT: Duration = Duration::from_secs(300);

/// The passive health checks of all pools.
#[derive(Debug, Default)]
pub(crate) struct Ejections {
    /// The checks that a worker refers to or that still have back-off state.
    known: Mutex<BTreeMap<(PoolId, SocketAddr), Arc<PassiveCheck>>>,
    /// Serializes ejections, so that two cannot both pass the maximum ejection percentage.
    deciding: Mutex<()>,
    /// Read for each new session.
    ejected_set: ArcSwap<Ejected>,
    pub(crate) of_clients: clients::ClientEjections,
    pub(crate) watcher: HealthWatcher,
}

/// The callback for changes of an endpoint's health on this node.
#[derive(Default)]
pub(crate) struct HealthWatcher(pub(crate) OnceLock<Box<dyn Fn() + Send + Sync>>);

impl HealthWatcher {
    pub(crate) fn notify(&self) {
        if let Some(notify) = self.0.get() {
            notify();
        }
    }
}

impl std::fmt::Debug for HealthWatcher {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("HealthWatcher")
    }
}

/// Ejected endpoints, with cause and end time.
type Ejected = BTreeMap<PoolId, BTreeMap<SocketAddr, (EjectionCause, Micros)>>;

/// The passive health check of one endpoint in one pool, shared by the workers.
#[derive(Debug)]
pub(crate) struct PassiveCheck {
    pool: PoolId,
    /// `namespace/name` of the route.
    route: Arc<str>,
    endpoint: SocketAddr,
    record: Mutex<Record>,
    /// When a UDP reply has last cleared the evidence, in microseconds; 0 for never.
    replied: AtomicU64,
    /// Positive while the pool's endpoints usually answer a UDP flow's first datagram. They share it.
    trust: Arc<AtomicI32>,
}

#[derive(Debug)]
struct Record {
    machine: Machine,
    evidence: Evidence,
    /// The client for which alone it was last ejected, with the back-off of that.
    client: Option<(std::net::IpAddr, Machine)>,
    /// The time of the last outcome.
    used: Option<Micros>,
    passive: Arc<Passive>,
    /// The latest version of the pool, for its other endpoints. Weak, so that sessions do not keep it alive.
    peers: Weak<Pool>,
}

impl Ejections {
    /// Finds or creates the check of an endpoint, and updates its settings.
    pub(crate) fn passive_check(
        &self,
        route: &Arc<str>,
        pool: &Arc<Pool>,
        endpoint: SocketAddr,
        passive: &Arc<Passive>,
    ) -> Arc<PassiveCheck> {
        let mut known = self.known();
        let mut siblings = known.range((pool.id.clone(), SocketAddr::from(([0; 4], 0)))..);
        let trust =
            (siblings.next()).and_then(|((id, _), sibling)| (*id == pool.id).then(|| Arc::clone(&sibling.trust)));
        let passive_check = known.entry((pool.id.clone(), endpoint)).or_insert_with(|| {
            Arc::new(PassiveCheck {
                pool: pool.id.clone(),
                route: Arc::clone(route),
                endpoint,
                replied: AtomicU64::new(0),
                trust: trust.unwrap_or_default(),
                record: Mutex::new(Record {
                    machine: Machine::default(),
                    evidence: Evidence::default(),
                    client: None,
                    used: None,
                    passive: Arc::clone(passive),
                    peers: Weak::new(),
                }),
            })
        });
        let mut record = passive_check.record();
        record.passive = Arc::clone(passive);
        record.peers = Arc::downgrade(pool);
        drop(record);
        Arc::clone(passive_check)
    }

    /// Records an outcome. Ejects the endpoint if it reaches a threshold and enough others remain.
    pub(crate) fn record(&self, passive_check: &PassiveCheck, event: Event, now: Micros) {
        let mut record = passive_check.record();
        let passive = Arc::clone(&record.passive);
        record.used = Some(now);
        if let Some(cause) = record.machine.on(event, &passive, now) {
            self.eject(passive_check, &mut record, cause, now);
        }
    }

    /// Ejects an endpoint if enough others remain.
    fn eject(&self, passive_check: &PassiveCheck, record: &mut Record, cause: EjectionCause, now: Micros) {
        let passive = Arc::clone(&record.passive);
        record.evidence.clear(now);
        let Some(pool) = record.peers.upgrade() else { return };
        let deciding = self.deciding.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.leaves_enough(
            &pool,
            passive_check.endpoint,
            |other| other == passive_check.endpoint,
            passive.most_percent,
            now,
        ) {
            record.machine.skip_ejection();
            metrics::counter!(list::EJECTIONS_SPARED.name).increment(1);
            return;
        }
        let until = record.machine.eject(&passive, now);
        self.ejected_set.rcu(|ejected_set| {
            let mut ejected_set = Ejected::clone(ejected_set);
            let of_pool = ejected_set.entry(passive_check.pool.clone()).or_default();
            of_pool.insert(passive_check.endpoint, (cause, until));
            ejected_set
        });
        drop(deciding);
        self.watcher.notify();
        let (endpoint, route, cause) = (passive_check.endpoint, &*passive_check.route, cause.as_str());
        let mut labels = guideway_accounting::endpoint_labels(route, endpoint);
        labels.push(metrics::Label::new("cause", cause));
        metrics::counter!(list::EJECTIONS.name, labels).increment(1);
        let seconds = until.since(now).as_secs_f64();
        tracing::warn!(%endpoint, route, cause, seconds, "endpoint ejected on this node: passive health check failed");
    }

    /// Whether the endpoints that are leaving keep this one's backendRef within the maximum ejection percentage.
    fn leaves_enough(
        &self,
        pool: &Pool,
        endpoint: SocketAddr,
        is_leaving: impl Fn(SocketAddr) -> bool,
        most_percent: u8,
        now: Micros,
    ) -> bool {
        let ejected_set = self.of(&pool.id, now);
        let own = pool.entries.iter().find_map(|entry| match entry {
            Entry::Endpoint { address, origin, .. } if *address == endpoint => Some(origin),
            Entry::Endpoint { .. } | Entry::Reject { .. } => None,
        });
        let (mut all, mut gone) = (0usize, 0usize);
        for entry in &pool.entries {
            let Entry::Endpoint {
                address,
                origin,
                standing,
                ..
            } = entry
            else {
                continue;
            };
            let counts = matches!(
                standing,
                EndpointPhase::Ready | EndpointPhase::Down | EndpointPhase::Standby
            ) && Some(origin) == own;
            let is_gone = is_leaving(*address) || *standing == EndpointPhase::Down || ejected_set.has(*address);
            all += usize::from(counts);
            gone += usize::from(counts && is_gone);
        }
        gone < all && gone * 100 <= all * usize::from(most_percent)
    }

    /// The ejected endpoints of a pool.
    pub(crate) fn of(&self, pool: &PoolId, now: Micros) -> PoolEjections {
        let ejected_set = self.ejected_set.load();
        if ejected_set.is_empty() {
            return PoolEjections(Vec::new());
        }
        let own = ejected_set.get(pool).into_iter().flatten();
        let own = own.filter(|(_, (_, until))| *until > now);
        PoolEjections(own.map(|(endpoint, _)| *endpoint).collect())
    }

    /// All current ejections.
    pub(crate) fn all(&self, now: Micros) -> Vec<Ejection> {
        let mut all = Vec::new();
        for (pool, own) in self.ejected_set.load().iter() {
            for (endpoint, (cause, until)) in own.iter().filter(|(_, (_, until))| *until > now) {
                all.push(Ejection {
                    pool: pool.clone(),
                    endpoint: *endpoint,
                    cause: *cause,
                    left_ms: u64::try_from(until.since(now).as_millis()).unwrap_or(u64::MAX),
                });
            }
        }
        all
    }

    /// Judges the flows whose replies have become overdue, ends expired ejections and drops unused checks.
    pub(crate) fn tick(&self, now: Micros) {
        let mut known = self.known();
        known.retain(|_, passive_check| {
            let mut record = passive_check.record();
            self.judge_flows(passive_check, &mut record, now);
            let is_used =
                Arc::strong_count(passive_check) > 1 || record.used.is_some_and(|used| now.since(used) < KEPT);
            is_used || !record.machine.is_forgotten(&record.passive, now)
        });
        let is_over =
            |own: &BTreeMap<SocketAddr, (EjectionCause, Micros)>| own.values().any(|(_, until)| *until <= now);
        if self.ejected_set.load().values().any(is_over) {
            self.ejected_set.rcu(|ejected_set| {
                let mut ejected_set = Ejected::clone(ejected_set);
                ejected_set
                    .values_mut()
                    .for_each(|own| own.retain(|_, (_, until)| *until > now));
                ejected_set.retain(|_, own| !own.is_empty());
                ejected_set
            });
            self.watcher.notify();
        }
        if self.of_clients.expire(now) {
            self.watcher.notify();
        }
        let ejected: usize = self.ejected_set.load().values().map(BTreeMap::len).sum();
        metrics::gauge!(list::ENDPOINTS_EJECTED.name).set(u32::try_from(ejected).unwrap_or(u32::MAX));
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<(PoolId, SocketAddr), Arc<PassiveCheck>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ejected endpoints of one pool, sorted.
#[derive(Debug)]
pub(crate) struct PoolEjections(Vec<SocketAddr>);

impl PoolEjections {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an endpoint is ejected.
    pub(crate) fn has(&self, endpoint: SocketAddr) -> bool {
        self.0.binary_search(&endpoint).is_ok()
    }

    /// Whether a pool entry is ejected and still has passive checks enabled.
    pub(crate) fn has_entry(&self, entry: &Entry) -> bool {
        match entry {
            Entry::Endpoint { address, upstream, .. } => upstream.passive.is_some() && self.has(*address),
            Entry::Reject { .. } => false,
        }
    }
}

impl PassiveCheck {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
