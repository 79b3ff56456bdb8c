//! The node's packet traces, and the events that their readers have not acknowledged yet.
//!
//! Without a trace, a data path pays one atomic load for each possible event. With one, only traffic to a traced port takes the lock.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant, SystemTime};

use guideway_plan::fair;
use guideway_plan::node::Protocol;
use guideway_plan::trace::{
    LEASE, MAX_TRACES, TraceCursor, TraceEvent, TraceFilter, TracePage, TraceQuery, TraceRefusal,
};
use metrics::{Counter, Gauge};

use crate::metrics::{TRACE_EVENTS_LOST, TRACES_ACTIVE};
use crate::shares::Shares;

/// Unacknowledged events of one trace. Further ones are counted as lost.
const CAPACITY: usize = 2048;

/// Concurrent traces of one user; another is refused.
const MAX_PER_USER: usize = 2;

/// Concurrent traces of single namespaces, so that tenants cannot keep an operator from tracing. The last of them is
/// not for a namespace that has all the others.
const MAX_NAMESPACED: usize = MAX_TRACES - MAX_PER_USER;

/// The packet traces of one node.
#[derive(Debug)]
pub struct Tracer {
    is_active: AtomicBool,
    /// The traces' destination ports, and zeros.
    ports: [AtomicU16; MAX_TRACES],
    traces: RwLock<Traces>,
    active: Gauge,
    lost: Counter,
}

/// A trace that is in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveTrace {
    /// Never 0, and never reused.
    pub id: u64,
    /// The traffic that it follows.
    pub filter: TraceFilter,
    /// The rest of its lease.
    pub remaining: Duration,
}

#[derive(Debug, Default)]
struct Traces {
    all: Vec<Trace>,
    last_id: u64,
}

#[derive(Debug)]
struct Trace {
    user: String,
    name: String,
    filter: TraceFilter,
    expires: Instant,
    /// The position after `events`.
    cursor: TraceCursor,
    events: VecDeque<TraceEvent>,
}

impl Default for Tracer {
    fn default() -> Tracer {
        Tracer {
            is_active: AtomicBool::new(false),
            ports: Default::default(),
            traces: RwLock::default(),
            active: metrics::gauge!(TRACES_ACTIVE.name),
            lost: metrics::counter!(TRACE_EVENTS_LOST.name),
        }
    }
}

impl Tracer {
    /// The time of an event that happens now.
    pub fn unix_us() -> u64 {
        let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    /// Whether there is any trace.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Whether a trace may select the events of this client and destination port.
    pub fn covers(&self, protocol: Protocol, client: IpAddr, port: u16) -> bool {
        self.ports.iter().any(|traced| traced.load(Ordering::Relaxed) == port)
            && (self.traces().all.iter()).any(|trace| trace.filter.covers(protocol, client, port))
    }

    /// Adds an event to the traces that select it.
    pub fn record(&self, event: &TraceEvent) {
        for trace in &mut self.unexpired(Instant::now()).all {
            self.append(trace, event);
        }
    }

    /// Adds an event to one trace, if that selects it.
    pub fn record_in(&self, id: u64, event: &TraceEvent) {
        if let Some(trace) = self.traces_mut().by_id(id) {
            self.append(trace, event);
        }
    }

    /// Counts events of one trace that a data path could not deliver.
    pub fn count_lost(&self, id: u64, events: u64) {
        if let Some(trace) = self.traces_mut().by_id(id) {
            trace.cursor.lost += events;
            self.lost.increment(events);
        }
    }

    /// Removes the traces whose lease has expired, and returns the others.
    pub fn active(&self, now: Instant) -> Vec<ActiveTrace> {
        let traces = self.unexpired(now);
        let active = traces.all.iter().map(|trace| ActiveTrace {
            id: trace.cursor.id,
            filter: trace.filter.clone(),
            remaining: trace.expires - now,
        });
        active.collect()
    }

    /// Starts a trace or renews its lease, and discards the events that the query acknowledges.
    ///
    /// # Errors
    /// A limit of concurrent traces is reached.
    pub fn renew(&self, query: &TraceQuery, now: Instant) -> Result<(), TraceRefusal> {
        let mut traces = self.unexpired(now);
        (traces.all).retain(|trace| !trace.is_of(query) || trace.filter == query.filter);
        let result = match traces.all.iter_mut().find(|trace| trace.is_of(query)) {
            Some(trace) => {
                trace.expires = now + LEASE;
                trace.acknowledge(query.after);
                Ok(())
            }
            None => traces.start(query, now),
        };
        self.publish(&traces);
        result
    }

    /// The unacknowledged events of a trace; `None` if it does not exist. Ends it if the query says so.
    pub fn page(&self, query: &TraceQuery) -> Option<TracePage> {
        let mut traces = self.traces_mut();
        let trace = traces.all.iter().find(|trace| trace.is_of(query))?;
        // The name may have been reused since, for a filter that this caller is not authorized for.
        let page = (trace.filter == query.filter).then(|| TracePage {
            events: trace.events.iter().cloned().collect(),
            cursor: trace.cursor,
        })?;
        if query.stop {
            traces.all.retain(|trace| !trace.is_of(query));
            self.publish(&traces);
        }
        Some(page)
    }

    fn append(&self, trace: &mut Trace, event: &TraceEvent) {
        if !trace.filter.selects(event) {
            return;
        }
        if trace.events.len() < CAPACITY {
            trace.events.push_back(event.clone());
            trace.cursor.events += 1;
        } else {
            trace.cursor.lost += 1;
            self.lost.increment(1);
        }
    }

    fn unexpired(&self, now: Instant) -> RwLockWriteGuard<'_, Traces> {
        let mut traces = self.traces_mut();
        let before = traces.all.len();
        traces.all.retain(|trace| trace.expires > now);
        if traces.all.len() < before {
            self.publish(&traces);
        }
        traces
    }

    /// Updates what the data paths read without the lock.
    fn publish(&self, traces: &Traces) {
        let ports = || traces.all.iter().map(|trace| trace.filter.to.port());
        // A port keeps its place, so that a concurrent reader cannot miss it.
        for place in &self.ports {
            if !ports().any(|port| port == place.load(Ordering::Relaxed)) {
                place.store(0, Ordering::Relaxed);
            }
        }
        let place_of = |port: u16| self.ports.iter().find(|place| place.load(Ordering::Relaxed) == port);
        for port in ports() {
            if let Some(place) = place_of(port).or_else(|| place_of(0)) {
                place.store(port, Ordering::Relaxed);
            }
        }
        self.is_active.store(!traces.all.is_empty(), Ordering::Relaxed);
        self.active.set(u32::try_from(traces.all.len()).unwrap_or(u32::MAX));
    }

    fn traces(&self) -> RwLockReadGuard<'_, Traces> {
        self.traces.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn traces_mut(&self) -> RwLockWriteGuard<'_, Traces> {
        self.traces.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Traces {
    fn by_id(&mut self, id: u64) -> Option<&mut Trace> {
        self.all.iter_mut().find(|trace| trace.cursor.id == id)
    }

    fn start(&mut self, query: &TraceQuery, now: Instant) -> Result<(), TraceRefusal> {
        if self.all.iter().filter(|trace| trace.user == query.user).count() >= MAX_PER_USER {
            return Err(TraceRefusal::UserLimit(MAX_PER_USER));
        }
        if self.all.len() >= MAX_TRACES {
            return Err(TraceRefusal::NodeLimit(MAX_TRACES));
        }
        if let Some(namespace) = &query.filter.namespace {
            let namespaces = || self.all.iter().filter_map(|trace| trace.filter.namespace.as_ref());
            let (all, own) = (
                namespaces().count(),
                namespaces().filter(|one| *one == namespace).count(),
            );
            if !fair::admits(own, MAX_NAMESPACED.saturating_sub(all)) {
                Shares::count_exceeded("traces", namespace);
                return Err(TraceRefusal::NamespaceLimit(all));
            }
        }
        // By the clock, so that it differs from the IDs of the previous process.
        self.last_id = Tracer::unix_us().max(self.last_id + 1);
        self.all.push(Trace {
            user: query.user.clone(),
            name: query.name.clone(),
            filter: query.filter.clone(),
            expires: now + LEASE,
            cursor: TraceCursor {
                id: self.last_id,
                ..TraceCursor::default()
            },
            events: VecDeque::new(),
        });
        Ok(())
    }
}

impl Trace {
    fn is_of(&self, query: &TraceQuery) -> bool {
        self.user == query.user && self.name == query.name
    }

    fn acknowledge(&mut self, after: Option<TraceCursor>) {
        let Some(after) = after.filter(|after| after.id == self.cursor.id) else {
            return;
        };
        let unread = usize::try_from(self.cursor.events.saturating_sub(after.events)).unwrap_or(usize::MAX);
        let read = self.events.len().saturating_sub(unread);
        self.events.drain(..read);
    }
}
