//! Passive health checks: endpoints that this node has ejected.
//!
//! Endpoints that this node leaves out for what its own sessions meet there: the machines of
//! [`core::ejection`](crate::core::ejection), told once for each attempt, and once for what came of its session.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use arc_swap::ArcSwap;
use guideway_model::health::{Ejection, EjectionCause, Passive};
use guideway_model::plan::{Entry, Pool, PoolId, Standing};

use crate::core::ejection::{Event, Machine};
use crate::core::time::Micros;
use crate::telemetry::metrics as list;

/// Endpoints of pools that have it asked, with those that are out.
#[derive(Debug, Default)]
pub(crate) struct Ejections {
    /// As many as threads have endpoints of such pools, and those of which something is to be remembered.
    known: Mutex<BTreeMap<(PoolId, SocketAddr), Arc<Conduct>>>,
    /// Held while one goes out: two of a pool may not both go as the last one that may.
    deciding: Mutex<()>,
    /// Asked by each new session.
    out: ArcSwap<Out>,
}

/// Those that are out, each with why and until when.
type Out = BTreeMap<PoolId, BTreeMap<SocketAddr, (EjectionCause, Micros)>>;

/// What sessions meet at one endpoint of a pool, over all threads.
#[derive(Debug)]
pub(crate) struct Conduct {
    pool: PoolId,
    /// `namespace/name` of the route.
    route: Arc<str>,
    endpoint: SocketAddr,
    record: Mutex<Record>,
}

#[derive(Debug)]
struct Record {
    machine: Machine,
    passive: Arc<Passive>,
    /// The newest that a thread has: it says who else is there. None of the sessions keeps it.
    peers: Weak<Pool>,
}

impl Ejections {
    /// Where is counted what sessions of a route meet at an endpoint of its pool; the same for all threads.
    pub(crate) fn conduct(
        &self,
        route: &Arc<str>,
        pool: &Arc<Pool>,
        endpoint: SocketAddr,
        passive: &Arc<Passive>,
    ) -> Arc<Conduct> {
        let mut known = self.known();
        let conduct = known.entry((pool.id.clone(), endpoint)).or_insert_with(|| {
            Arc::new(Conduct {
                pool: pool.id.clone(),
                route: Arc::clone(route),
                endpoint,
                record: Mutex::new(Record {
                    machine: Machine::default(),
                    passive: Arc::clone(passive),
                    peers: Weak::new(),
                }),
            })
        });
        let mut record = conduct.record();
        record.passive = Arc::clone(passive);
        record.peers = Arc::downgrade(pool);
        drop(record);
        Arc::clone(conduct)
    }

    /// A session has met something. If that is enough, the endpoint is out from here on, as far as enough others are left.
    pub(crate) fn tell(&self, conduct: &Conduct, event: Event, now: Micros) {
        let mut record = conduct.record();
        let passive = Arc::clone(&record.passive);
        let Some(cause) = record.machine.on(event, &passive, now) else {
            return;
        };
        let Some(pool) = record.peers.upgrade() else { return };
        let deciding = self.deciding.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.leaves_enough(&pool, conduct.endpoint, passive.most_percent, now) {
            record.machine.spare();
            metrics::counter!(list::EJECTIONS_SPARED.name).increment(1);
            return;
        }
        let until = record.machine.eject(&passive, now);
        self.out.rcu(|out| {
            let mut out = Out::clone(out);
            let of_pool = out.entry(conduct.pool.clone()).or_default();
            of_pool.insert(conduct.endpoint, (cause, until));
            out
        });
        drop(deciding);
        let (endpoint, route, cause) = (conduct.endpoint, &*conduct.route, cause.word());
        let labels = [
            ("route", route.to_owned()),
            ("endpoint", endpoint.to_string()),
            ("cause", cause.to_owned()),
        ];
        metrics::counter!(list::EJECTIONS.name, &labels).increment(1);
        let seconds = until.since(now).as_secs_f64();
        tracing::warn!(%endpoint, route, cause, seconds, "endpoint ejected on this node: passive health check failed");
    }

    /// Whether with this endpoint no more of its backendRef are out than may be.
    fn leaves_enough(&self, pool: &Pool, endpoint: SocketAddr, most_percent: u8, now: Micros) -> bool {
        let out = self.of(&pool.id, now);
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
            let counts =
                matches!(standing, Standing::Ready | Standing::Down | Standing::Standby) && Some(origin) == own;
            let is_gone = *address == endpoint || *standing == Standing::Down || out.has(*address);
            all += usize::from(counts);
            gone += usize::from(counts && is_gone);
        }
        gone < all && gone * 100 <= all * usize::from(most_percent)
    }

    /// The endpoints of a pool that are out.
    pub(crate) fn of(&self, pool: &PoolId, now: Micros) -> OutOfPool {
        let out = self.out.load();
        if out.is_empty() {
            return OutOfPool(Vec::new());
        }
        let own = out.get(pool).into_iter().flatten();
        let own = own.filter(|(_, (_, until))| *until > now);
        OutOfPool(own.map(|(endpoint, _)| *endpoint).collect())
    }

    /// Every one that is out, for whoever looks.
    pub(crate) fn all(&self, now: Micros) -> Vec<Ejection> {
        let mut all = Vec::new();
        for (pool, own) in self.out.load().iter() {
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

    /// Lets those in whose time is over, and forgets those of which there is nothing to remember.
    pub(crate) fn tick(&self, now: Micros) {
        let mut known = self.known();
        known.retain(|_, conduct| {
            let record = conduct.record();
            Arc::strong_count(conduct) > 1 || !record.machine.is_forgotten(&record.passive, now)
        });
        let is_over =
            |own: &BTreeMap<SocketAddr, (EjectionCause, Micros)>| own.values().any(|(_, until)| *until <= now);
        if self.out.load().values().any(is_over) {
            self.out.rcu(|out| {
                let mut out = Out::clone(out);
                out.values_mut()
                    .for_each(|own| own.retain(|_, (_, until)| *until > now));
                out.retain(|_, own| !own.is_empty());
                out
            });
        }
        let ejected: usize = self.out.load().values().map(BTreeMap::len).sum();
        metrics::gauge!(list::ENDPOINTS_EJECTED.name).set(u32::try_from(ejected).unwrap_or(u32::MAX));
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<(PoolId, SocketAddr), Arc<Conduct>>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Endpoints of one pool that are out, in their order.
#[derive(Debug)]
pub(crate) struct OutOfPool(Vec<SocketAddr>);

impl OutOfPool {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them is.
    pub(crate) fn has(&self, endpoint: SocketAddr) -> bool {
        self.0.binary_search(&endpoint).is_ok()
    }

    /// Whether an entry of the pool is one of them, and its policy still has it asked.
    pub(crate) fn has_entry(&self, entry: &Entry) -> bool {
        match entry {
            Entry::Endpoint { address, upstream, .. } => upstream.passive.is_some() && self.has(*address),
            Entry::Reject { .. } => false,
        }
    }
}

impl Conduct {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
