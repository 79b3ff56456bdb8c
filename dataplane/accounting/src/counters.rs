//! Worker-local counters, flushed to the metrics recorder a few times a second.
//!
//! Only [`Counters::flush`] touches the recorder's atomics. A set of counters joins the dirty list on its first change,
//! so a flush visits only those that have changed.

pub(crate) mod active;
pub(crate) mod datagrams;
mod handles;
pub(crate) mod handshakes;
pub(crate) mod labels;
mod measurements;
pub(crate) mod proxy;
mod traffic;

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use guideway_plan::diagnosis::{Basis, Cause};
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::plan::ListenerName;
use metrics::{Counter, Gauge, Histogram};

use crate::close_reason::CloseReason;
use crate::connect_failure::ConnectFailure;
use crate::counters::active::{FairShare, NamespaceUsage};
use crate::counters::handles::{EndpointHandles, ListenerHandles};
use crate::counters::handshakes::{Handshakes, Outcome};
use crate::counters::labels::{endpoint_labels, listener_labels};
use crate::counters::proxy::{HeaderKind, Headers};
use crate::failure_counters::{FailureCounts, FailureRegistry};
use crate::metrics as list;
use crate::side::Side;
use crate::traffic::{TrafficCounters, TrafficRegistry, now};

/// Samples kept for a histogram between two flushes; a full one is flushed at once.
const SAMPLES: usize = 128;

const REASONS: usize = CloseReason::ALL.len();
const FAILURES: usize = ConnectFailure::ALL.len();

/// A session's listener and route, for metric labels and the access log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// The listener's socket.
    pub socket: SocketKey,
    /// The first port of the listener's range, if `socket` is part of one.
    pub first_port: Option<u16>,
    /// Whether it is a QUIC listener, whose routes are TLSRoutes.
    pub is_quic: bool,
    /// The listener.
    pub listener: Arc<ListenerName>,
    /// `namespace/name` of the route; empty without one.
    pub route: Arc<str>,
}

impl Names {
    /// The namespace that is charged for shared resources: that of the route, or without one that of the listener.
    pub fn namespace(&self) -> &str {
        crate::shares::charged(&self.listener, &self.route)
    }

    /// The socket by which the listener's limits are counted: the same for every port of a range.
    pub fn listener_socket(&self) -> SocketKey {
        SocketKey {
            port: self.first_port.unwrap_or(self.socket.port),
            ..self.socket
        }
    }
}

/// Counters of one listener with its route.
#[derive(Debug)]
pub struct ListenerCounters {
    /// The listener and route.
    pub names: Arc<Names>,
    accepted: Cell<u64>,
    active: Cell<i64>,
    /// Active sessions over all workers, updated immediately.
    active_on_node: OnceCell<Arc<AtomicI64>>,
    namespace_usage: OnceCell<Arc<NamespaceUsage>>,
    redispatches: Cell<u64>,
    idle_alive: Cell<u64>,
    closed: [Cell<u64>; REASONS],
    bytes: [Cell<u64>; 2],
    durations: Samples,
    connects: Samples,
    handshakes: Handshakes,
    failure_counts: FailureCounts,
    headers: Headers,
    traffic: TrafficCounters,
    dirty: Cell<bool>,
    handles: OnceCell<ListenerHandles>,
}

/// Counters of one endpoint under one route. `H` is the caller's passive health check state.
#[derive(Debug)]
pub struct EndpointCounters<H = ()> {
    /// The endpoint's address in its pool.
    pub address: SocketAddr,
    /// The endpoint's passive health check, if enabled.
    pub passive_check: Option<H>,
    names: Arc<Names>,
    attempts: Cell<u64>,
    ports: Cell<i64>,
    icmp: Cell<u64>,
    headers_rejected: Cell<u64>,
    failures: [Cell<u64>; FAILURES],
    traffic: TrafficCounters,
    dirty: Cell<bool>,
    handles: OnceCell<EndpointHandles>,
    histograms: measurements::Histograms,
}

/// One worker's counters that have changed since the last flush.
#[derive(Debug)]
pub struct Counters<H = ()> {
    listeners: Vec<Rc<ListenerCounters>>,
    endpoints: Vec<Rc<EndpointCounters<H>>>,
    registry: Arc<FailureRegistry>,
    fair_share: Arc<FairShare>,
    traffic: Arc<TrafficRegistry>,
}

impl<H> Counters<H> {
    pub(crate) fn new(
        registry: &Arc<FailureRegistry>,
        fair_share: &Arc<FairShare>,
        traffic: &Arc<TrafficRegistry>,
    ) -> Self {
        Counters {
            listeners: Vec::new(),
            endpoints: Vec::new(),
            registry: Arc::clone(registry),
            fair_share: Arc::clone(fair_share),
            traffic: Arc::clone(traffic),
        }
    }

    /// Counts a failure cause, with the endpoint if it concerns one.
    pub fn count_cause(&mut self, listener: &Rc<ListenerCounters>, cause: Cause, endpoint: Option<SocketAddr>) {
        listener.failure_counts.count_cause(cause, endpoint);
        self.mark(listener);
    }

    /// A datagram that was seen as [`Cause::DatagramsRefused`] belonged to a one-way flow.
    pub fn one_way_refused(&mut self, listener: &Rc<ListenerCounters>) {
        listener.failure_counts.one_way_refused();
        self.mark(listener);
    }

    /// Retracts one failure count that turned out to be a false alarm.
    pub fn retract_cause(&mut self, listener: &Rc<ListenerCounters>, cause: Cause) {
        listener.failure_counts.retract_cause(cause);
        self.mark(listener);
    }

    /// Increments a denominator of the failure rates.
    pub fn count_basis(&mut self, listener: &Rc<ListenerCounters>, basis: Basis) {
        listener.failure_counts.count_basis(basis, 1);
        self.mark(listener);
    }

    /// A session has reached an endpoint (1), or has left it (-1).
    pub fn served(&mut self, listener: &Rc<ListenerCounters>, change: i64) {
        listener.failure_counts.served(change);
        self.mark(listener);
    }

    /// Counts a new session as accepted and active.
    pub fn accepted(&mut self, listener: &Rc<ListenerCounters>) {
        add(&listener.accepted, 1);
        listener.traffic.count(|delta| delta.totals.sessions += 1);
        self.shift_active(listener, 1);
        self.mark(listener);
    }

    /// Counts a session as active but not as accepted: it is inherited, or its listener is not known yet.
    pub fn awaited(&mut self, listener: &Rc<ListenerCounters>) {
        self.shift_active(listener, 1);
        self.mark(listener);
    }

    /// A session leaves this node or the proxy without having ended.
    pub fn released(&mut self, listener: &Rc<ListenerCounters>) {
        self.shift_active(listener, -1);
        self.mark(listener);
    }

    /// Moves a session from its port's counters to the listener `to`, and counts it as accepted.
    pub fn routed(&mut self, from: &Rc<ListenerCounters>, to: &Rc<ListenerCounters>) {
        self.shift_active(from, -1);
        if !to.names.route.is_empty() {
            // Routed sessions are also in the denominator of the port's failure rates.
            from.failure_counts.count_basis(Basis::Sessions, 1);
        }
        self.mark(from);
        self.accepted(to);
    }

    /// Counts a session that ends before routing as accepted by its port.
    pub fn unrouted(&mut self, listener: &Rc<ListenerCounters>) {
        add(&listener.accepted, 1);
        listener.traffic.count(|delta| delta.totals.sessions += 1);
        self.mark(listener);
    }

    /// Counts a finished TLS handshake.
    pub fn handshake_finished(
        &mut self,
        listener: &Rc<ListenerCounters>,
        side: Side,
        outcome: Outcome,
        took: Duration,
    ) {
        listener.handshakes.count(side, outcome, took);
        self.mark(listener);
    }

    /// Counts an inbound PROXY header.
    pub fn header_read(&mut self, listener: &Rc<ListenerCounters>, kind: HeaderKind) {
        listener.headers.count(kind);
        self.mark(listener);
    }

    /// Counts an outbound PROXY header that the endpoint rejected.
    pub fn header_rejected(&mut self, endpoint: &Rc<EndpointCounters<H>>) {
        add(&endpoint.headers_rejected, 1);
        self.mark_endpoint(endpoint);
    }

    /// Counts a closed session and records its duration.
    pub fn closed(&mut self, listener: &Rc<ListenerCounters>, reason: CloseReason, duration: Duration) {
        add(&listener.closed[reason.index()], 1);
        self.shift_active(listener, -1);
        listener.durations.push(duration);
        self.mark(listener);
    }

    /// A UDP flow reached no endpoint. Its traffic statistics come from [`Counters::rejected`].
    pub fn unopened(&mut self, listener: &Rc<ListenerCounters>, reason: CloseReason) {
        add(&listener.accepted, 1);
        add(&listener.closed[reason.index()], 1);
        listener.durations.push(Duration::ZERO);
        self.mark(listener);
    }

    /// Records the connect time, including redispatches.
    pub fn connected(&mut self, listener: &Rc<ListenerCounters>, took: Duration) {
        listener.connects.push(took);
        self.mark(listener);
    }

    /// Counts a retry on another endpoint.
    pub fn redispatched(&mut self, listener: &Rc<ListenerCounters>) {
        add(&listener.redispatches, 1);
        listener.traffic.count(|delta| delta.totals.retries += 1);
        self.mark(listener);
    }

    /// Counts an idle timeout of a client that was sending keepalive probes.
    pub fn idle_but_alive(&mut self, listener: &Rc<ListenerCounters>) {
        add(&listener.idle_alive, 1);
        self.mark(listener);
    }

    /// Counts bytes received from one side.
    pub fn relayed(&mut self, listener: &Rc<ListenerCounters>, from: Side, bytes: u64) {
        add(&listener.bytes[from.index()], bytes);
        listener
            .traffic
            .count(|delta| delta.totals.bytes[from.index()] += bytes);
        self.mark(listener);
    }

    /// Counts a connection attempt.
    pub fn attempted(&mut self, endpoint: &Rc<EndpointCounters<H>>) {
        add(&endpoint.attempts, 1);
        endpoint.traffic.count(|delta| delta.totals.sessions += 1);
        self.mark_endpoint(endpoint);
    }

    /// Counts an ephemeral port as in use, and its session as active.
    pub fn port_taken(&mut self, endpoint: &Rc<EndpointCounters<H>>) {
        endpoint.ports.set(endpoint.ports.get() + 1);
        self.shift_active_at(endpoint, 1);
    }

    /// Reverses [`Counters::port_taken`].
    pub fn port_freed(&mut self, endpoint: &Rc<EndpointCounters<H>>) {
        endpoint.ports.set(endpoint.ports.get() - 1);
        self.shift_active_at(endpoint, -1);
    }

    /// Counts a failed connection attempt.
    pub fn connect_failed(&mut self, endpoint: &Rc<EndpointCounters<H>>, failure: ConnectFailure) {
        add(&endpoint.failures[failure as usize], 1);
        endpoint.traffic.count(|delta| {
            delta.totals.connect_failures += 1;
            delta.totals.errors += 1;
        });
        self.mark_endpoint(endpoint);
    }

    /// Counts an ICMP error.
    pub fn icmp(&mut self, endpoint: &Rc<EndpointCounters<H>>) {
        add(&endpoint.icmp, 1);
        self.mark_endpoint(endpoint);
    }

    /// Whether there is anything to flush.
    pub fn is_dirty(&self) -> bool {
        !self.listeners.is_empty() || !self.endpoints.is_empty()
    }

    /// Flushes all changes to the recorder and the traffic statistics.
    pub fn flush(&mut self) {
        let now = now();
        for counters in self.listeners.drain(..) {
            counters.traffic.flush(&counters.names, None, &self.traffic, now);
            counters.flush(&self.registry);
        }
        for counters in self.endpoints.drain(..) {
            counters
                .traffic
                .inspect_timings(|timings| counters.flush_timings(timings));
            counters
                .traffic
                .flush(&counters.names, Some(counters.address), &self.traffic, now);
            counters.flush();
        }
    }

    fn shift_active(&self, listener: &ListenerCounters, change: i64) {
        listener.active.set(listener.active.get() + change);
        listener.traffic.count(|delta| delta.totals.active += change);
        listener
            .active_on_node(&self.fair_share)
            .fetch_add(change, Ordering::Relaxed);
        let usage = listener.namespace_usage(&self.fair_share);
        let active = match listener.names.socket.protocol {
            Protocol::Tcp => &usage.connections,
            Protocol::Udp => &usage.flows,
        };
        active.fetch_add(change, Ordering::Relaxed);
    }

    fn mark(&mut self, counters: &Rc<ListenerCounters>) {
        if !counters.dirty.replace(true) {
            self.listeners.push(Rc::clone(counters));
        } else if counters.durations.is_full() || counters.connects.is_full() || counters.handshakes.is_full() {
            counters.flush_samples();
        }
    }

    fn mark_endpoint(&mut self, counters: &Rc<EndpointCounters<H>>) {
        if !counters.dirty.replace(true) {
            self.endpoints.push(Rc::clone(counters));
        }
    }
}

impl ListenerCounters {
    /// Creates counters that start at zero.
    pub fn new(names: Names) -> ListenerCounters {
        ListenerCounters {
            names: Arc::new(names),
            accepted: Cell::default(),
            active: Cell::default(),
            active_on_node: OnceCell::new(),
            namespace_usage: OnceCell::new(),
            redispatches: Cell::default(),
            idle_alive: Cell::default(),
            closed: std::array::from_fn(|_| Cell::default()),
            bytes: Default::default(),
            durations: Samples::default(),
            connects: Samples::default(),
            handshakes: Handshakes::default(),
            failure_counts: FailureCounts::default(),
            headers: Headers::default(),
            traffic: TrafficCounters::default(),
            dirty: Cell::default(),
            handles: OnceCell::new(),
        }
    }

    /// Sessions that the listener has on this node.
    #[inline]
    pub fn active_on_node(&self, shares: &FairShare) -> &AtomicI64 {
        self.active_on_node.get_or_init(|| shares.counter(&self.names))
    }

    /// The resource usage of [`Names::namespace`] on this node.
    #[inline]
    pub fn namespace_usage(&self, shares: &FairShare) -> &NamespaceUsage {
        self.namespace_usage
            .get_or_init(|| shares.usage(self.names.namespace()))
    }

    /// Records the error of a failed TLS handshake for diagnosis.
    pub fn tls_failed(&self, side: Side, error: &'static str) {
        self.failure_counts.tls_failed(side, error);
    }

    fn handles(&self) -> &ListenerHandles {
        self.handles.get_or_init(|| ListenerHandles::register(&self.names))
    }

    fn flush(&self, registry: &FailureRegistry) {
        self.dirty.set(false);
        self.failure_counts.flush(&self.names, registry);
        let handles = self.handles();
        count(&handles.accepted, &self.accepted);
        count(&handles.redispatches, &self.redispatches);
        shift(&handles.active, &self.active);
        if self.idle_alive.get() != 0 {
            // Rare, so the handle is looked up each time.
            let labels = listener_labels(&self.names);
            count(
                &metrics::counter!(list::IDLE_CLOSES_ALIVE.name, labels),
                &self.idle_alive,
            );
        }
        for (handle, cell) in handles.bytes.iter().zip(&self.bytes) {
            count(handle, cell);
        }
        for (index, cell) in self.closed.iter().enumerate() {
            if cell.get() != 0 {
                count(handles.closed(&self.names, index), cell);
            }
        }
        self.headers.flush(|| listener_labels(&self.names));
        self.flush_samples();
    }

    fn flush_samples(&self) {
        let handles = self.handles();
        self.durations.flush(&handles.durations);
        self.connects.flush(&handles.connects);
        self.handshakes.flush(|| listener_labels(&self.names));
    }
}

impl<H> EndpointCounters<H> {
    /// Where sessions connect to: on a port range, the endpoint's address with the port that the client has dialed.
    pub fn target(&self) -> SocketAddr {
        let mut target = self.address;
        if self.names.first_port.is_some() {
            target.set_port(self.names.socket.port);
        }
        target
    }

    /// Creates counters that start at zero.
    pub fn new(names: Arc<Names>, address: SocketAddr, passive_check: Option<H>) -> Self {
        EndpointCounters {
            address,
            passive_check,
            names,
            attempts: Cell::default(),
            ports: Cell::default(),
            icmp: Cell::default(),
            headers_rejected: Cell::default(),
            failures: Default::default(),
            histograms: measurements::Histograms::default(),
            traffic: TrafficCounters::default(),
            dirty: Cell::default(),
            handles: OnceCell::new(),
        }
    }

    fn flush(&self) {
        self.dirty.set(false);
        let route = &*self.names.route;
        let handles = self
            .handles
            .get_or_init(|| EndpointHandles::register(route, self.address));
        count(&handles.attempts, &self.attempts);
        shift(&handles.ports, &self.ports);
        if self.icmp.get() != 0 {
            let labels = endpoint_labels(route, self.address);
            count(&metrics::counter!(list::ICMP_ERRORS.name, labels), &self.icmp);
        }
        if self.headers_rejected.get() != 0 {
            let labels = endpoint_labels(route, self.address);
            let handle = metrics::counter!(list::PROXY_HEADERS_REJECTED.name, labels);
            count(&handle, &self.headers_rejected);
        }
        for (failure, cell) in ConnectFailure::ALL.iter().zip(&self.failures) {
            if cell.get() != 0 {
                // Connect failures are rare and expensive, so the handle lookup does not matter.
                let mut labels = endpoint_labels(route, self.address);
                labels.push(metrics::Label::from_static_parts("cause", failure.as_str()));
                count(&metrics::counter!(list::CONNECT_FAILURES.name, labels), cell);
            }
        }
    }
}

/// Values of a histogram since the last flush, in seconds.
#[derive(Debug, Default)]
pub(crate) struct Samples(RefCell<Vec<f32>>);

impl Samples {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(crate) fn push(&self, value: Duration) {
        self.0.borrow_mut().push(value.as_secs_f32());
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.0.borrow().len() >= SAMPLES
    }

    pub(crate) fn flush(&self, handle: &Histogram) {
        for value in self.0.borrow_mut().drain(..) {
            handle.record(f64::from(value));
        }
    }
}

#[inline]
pub(super) fn add(cell: &Cell<u64>, value: u64) {
    cell.set(cell.get() + value);
}

pub(super) fn count(handle: &Counter, cell: &Cell<u64>) {
    let value = cell.take();
    if value != 0 {
        handle.increment(value);
    }
}

fn shift(handle: &Gauge, cell: &Cell<i64>) {
    // A difference of sessions within one flush is far below 2^32.
    if let Ok(value) = i32::try_from(cell.take())
        && value != 0
    {
        handle.increment(f64::from(value));
    }
}
