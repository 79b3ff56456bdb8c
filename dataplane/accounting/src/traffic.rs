//! Traffic statistics with their history, and recently closed sessions.
//!
//! A worker counts in its own [`TrafficCounters`], without locks, and flushes them to the node's
//! [`TrafficRegistry`] together with its metrics, four times a second. There is no background thread: the history is
//! written by those flushes, and a step without one had no traffic.

pub(crate) mod closed;
pub(crate) mod delta;
mod history;
mod outcome;
mod series;
pub(crate) mod timings;

use std::cell::{LazyCell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use guideway_plan::NodeId;
use guideway_plan::traffic::{ClosedQuery, ClosedSession, Key, RouteName, Stats, StatsQuery};
use guideway_plan::values::UnixMillis;
use metrics::Counter;

use self::closed::{ClosedLog, ClosedRecord, PendingRecords};
use self::delta::Delta;
use self::series::Series;
use crate::counters::Names;
use crate::metrics as list;
use crate::shares::Shares;

/// Keys that a node keeps statistics for, of one namespace. When the table is full, keys that no worker uses are evicted;
/// if there are none, a new key gets no statistics, which is counted.
const MAX_SERIES: usize = 16_384;

/// A namespace with this many keys adds no endpoints, so that they cannot crowd out its routes and listeners.
const MAX_SERIES_FOR_ENDPOINTS: usize = MAX_SERIES / 4 * 3;

/// Series reserved for routes and listeners; endpoints cannot take them.
const RESERVED_SERIES: usize = 2048;

/// Minimum time between two scans for keys to evict.
const SWEEP_INTERVAL_MS: u64 = 60_000;

/// A key that no worker uses is evicted once its history is empty.
const RETENTION_MS: u64 = 24 * 3600 * 1000;

type SharedSeries = Arc<Mutex<Series>>;

/// The statistics and closed sessions of all workers.
#[derive(Debug)]
pub(crate) struct TrafficRegistry {
    table: Mutex<Table>,
    closed: ClosedLog,
    untracked: Counter,
}

#[derive(Debug)]
struct Table {
    series: BTreeMap<Key, SharedSeries>,
    shares: Shares,
    swept: UnixMillis,
}

/// What one worker has counted for a listener and route, or for an endpoint, since its last flush. Allocated on first
/// use.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters(OnceCell<Box<RefCell<Pending>>>);

#[derive(Debug, Default)]
struct Pending {
    delta: Delta,
    closed: PendingRecords,
    /// Resolved by the first flush.
    series: Option<Vec<SharedSeries>>,
}

/// The wall clock, which aligns the steps of different nodes.
pub(crate) fn now() -> UnixMillis {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMillis(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

impl TrafficRegistry {
    pub(crate) fn new() -> TrafficRegistry {
        TrafficRegistry {
            table: Mutex::new(Table {
                series: BTreeMap::new(),
                shares: Shares::new("statistics", MAX_SERIES),
                swept: UnixMillis::default(),
            }),
            closed: ClosedLog::default(),
            untracked: metrics::counter!(list::STATS_UNTRACKED.name),
        }
    }

    /// One element for each key; `None` where this node has had no traffic.
    pub(crate) fn stats(&self, query: &StatsQuery, now: UnixMillis) -> Vec<Option<Stats>> {
        let by_server = LazyCell::new(|| self.active_by_server(now));
        let read = |key: &Key| {
            if let Key::Endpoint(route, _) = key
                && route.name.is_empty()
            {
                let active = *by_server.get(key)?;
                return Some(Stats {
                    active,
                    ..Stats::default()
                });
            }
            let series = lock(&self.table).series.get(key).cloned()?;
            let stats = lock(&series).read(query.history, now);
            Some(stats)
        };
        query.keys.iter().map(read).collect()
    }

    /// The active sessions, by the keys with [`RouteName::all_of`].
    fn active_by_server(&self, now: UnixMillis) -> BTreeMap<Key, u64> {
        let mut sums = BTreeMap::new();
        for (key, series) in &lock(&self.table).series {
            if let Key::Endpoint(route, address) = key
                && let active @ 1.. = lock(series).read(None, now).active
            {
                *sums
                    .entry(Key::Endpoint(RouteName::all_of(&route.namespace), *address))
                    .or_default() += active;
            }
        }
        sums
    }

    /// Evicts the keys that do not `exist` and have had no traffic for `idle`.
    pub(crate) fn retain(&self, idle: Duration, exists: impl Fn(&Key) -> bool, now: UnixMillis) {
        lock(&self.table).evict(|key, series| Duration::from_millis(series.idle_ms(now)) >= idle && !exists(key));
    }

    /// Resets the selected keys in place, since workers may hold them.
    pub(crate) fn reset(&self, selects: impl Fn(&Key) -> bool) {
        let table = lock(&self.table);
        let selected = table.series.iter().filter(|(key, _)| selects(key));
        selected.for_each(|(_, series)| lock(series).reset());
    }

    pub(crate) fn closed_sessions(&self, node: NodeId, query: &ClosedQuery) -> Vec<ClosedSession> {
        query.page(self.closed.snapshot(node, query.at_eviction))
    }

    /// The series that the counters of a listener and route, or of one of its endpoints, are added to.
    fn resolve(&self, names: &Names, endpoint: Option<SocketAddr>, now: UnixMillis) -> Vec<SharedSeries> {
        let route = names.route.split_once('/').map(|(namespace, name)| RouteName {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            // A TLSRoute has one series, for TLS and QUIC together.
            protocol: if names.is_quic {
                guideway_plan::node::Protocol::Tcp
            } else {
                names.socket.protocol
            },
        });
        let keys = match endpoint {
            Some(address) => route.map(|route| Key::Endpoint(route, address)).into_iter().collect(),
            None => {
                let listener = Key::Listener((*names.listener).clone());
                let mut keys = vec![Key::Cluster, Key::Namespace(names.namespace().to_owned()), listener];
                keys.extend(route.map(Key::Route));
                keys
            }
        };
        let mut table = lock(&self.table);
        table.sweep(now);
        let mut resolved = Vec::new();
        for key in keys {
            if table.series.contains_key(&key) || table.admit(&key) {
                resolved.push(Arc::clone(table.series.entry(key).or_default()));
            } else {
                self.untracked.increment(1);
            }
        }
        resolved
    }
}

impl Table {
    fn admit(&mut self, key: &Key) -> bool {
        let namespace = namespace_of(key);
        if !matches!(key, Key::Endpoint(..)) {
            self.shares.take(namespace)
        } else if self.shares.held(namespace) < MAX_SERIES_FOR_ENDPOINTS {
            self.shares.take_leaving(namespace, RESERVED_SERIES)
        } else {
            Shares::count_exceeded("statistics", namespace);
            false
        }
    }

    fn sweep(&mut self, now: UnixMillis) {
        if now.0.abs_diff(self.swept.0) < SWEEP_INTERVAL_MS {
            return;
        }
        self.swept = now;
        let is_full = self.series.len() >= MAX_SERIES_FOR_ENDPOINTS;
        let retention = if is_full { SWEEP_INTERVAL_MS } else { RETENTION_MS };
        self.evict(|_, series| series.idle_ms(now) >= retention);
    }

    /// Evicts the keys that `is_over` selects, unless a worker uses them.
    fn evict(&mut self, is_over: impl Fn(&Key, &Series) -> bool) {
        self.series.retain(|key, series| {
            let is_kept = Arc::strong_count(series) > 1 || !is_over(key, &lock(series));
            if !is_kept {
                self.shares.release(namespace_of(key));
            }
            is_kept
        });
    }
}

fn namespace_of(key: &Key) -> &str {
    match key {
        Key::Cluster => "",
        Key::Namespace(namespace) => namespace,
        Key::Listener(listener) => &listener.namespace,
        Key::Route(route) | Key::Endpoint(route, _) => &route.namespace,
    }
}

impl TrafficCounters {
    pub(crate) fn count(&self, change: impl FnOnce(&mut Delta)) {
        change(&mut self.pending().borrow_mut().delta);
    }

    /// Shows the samples that the next flush takes.
    pub(crate) fn inspect_timings(&self, inspect: impl FnOnce(&timings::Timings)) {
        if let Some(pending) = self.0.get() {
            inspect(&pending.borrow().delta.timings);
        }
    }

    pub(crate) fn record(&self, record: ClosedRecord) {
        self.pending().borrow_mut().closed.push(record);
    }

    /// Adds the local counts to the registry. `endpoint` is set if these are the counters of an endpoint.
    pub(crate) fn flush(
        &self,
        names: &Names,
        endpoint: Option<SocketAddr>,
        registry: &TrafficRegistry,
        now: UnixMillis,
    ) {
        let Some(pending) = self.0.get() else { return };
        let mut pending = pending.borrow_mut();
        let delta = std::mem::take(&mut pending.delta);
        for series in pending
            .series
            .get_or_insert_with(|| registry.resolve(names, endpoint, now))
            .iter()
        {
            lock(series).add(&delta, now);
        }
        registry.closed.append(names, &mut pending.closed);
    }

    #[inline]
    fn pending(&self) -> &RefCell<Pending> {
        self.0.get_or_init(Box::default)
    }
}

/// The data is consistent between any two statements, so a poisoned lock is still usable.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
pub(crate) mod tests;
