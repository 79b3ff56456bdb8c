//! The control thread: distributes plans, opens socket groups, and watches the workers' heartbeats.
//!
//! The thread `dataplane` owns the workers' handles, and stops and joins them at shutdown. It is the observer's only
//! caller.

pub(crate) mod capacity;
mod group;
mod pin_scan;
pub mod plane;
mod port_ranges;
mod standby;
pub(crate) mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use guideway_plan::Plan;
use guideway_plan::node::{BindResult, Protocol, SocketKey};
use guideway_plan::plan::PlanFilter;

use crate::control::pin_scan::Scan;
use crate::control::plane::{Observer, ShutdownReport};
use crate::control::standby::Standby;
use crate::control::watchdog::Watchdog;
use crate::core::plan_change::PlanChange;
use crate::core::time::Micros;
use crate::io::sockets::tuning::Tuning;
use crate::state::limits::{clients, cluster};
use crate::state::{Shared, WorkerCommand, WorkerHandle, affinity};
use crate::tls::credentials;

/// How often heartbeats are checked and gauges updated.
const TICK: Duration = Duration::from_secs(1);
/// Failed binds are retried with exponential backoff between these bounds.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LONGEST: Duration = Duration::from_secs(5);

/// The control thread's state.
pub(crate) struct Control {
    shared: Arc<Shared>,
    observer: Arc<dyn Observer>,
    workers: Vec<JoinHandle<u64>>,
    watchdog: Watchdog,
    groups: BTreeMap<SocketKey, Group>,
    /// Whether any of the groups has failed.
    has_failures: bool,
    filters: Filters,
    /// Whether any plan so far had a port range.
    has_had_ranges: bool,
    /// The listeners of the latest plan that get no socket, and count as bound.
    socketless: BTreeSet<SocketKey>,
    /// The groups that the workers close for the awaited plan, and that are then opened again.
    reopened: BTreeSet<SocketKey>,
    /// The result per socket group. Published results have one entry per port range.
    results: BTreeMap<SocketKey, BindResult>,
    /// The plan that was sent to the workers and is not yet applied by all.
    awaited: Option<Arc<Plan>>,
    /// The plan to send next.
    next: Option<Arc<Plan>>,
    plans_sent: u64,
    /// The plan that all workers run.
    current: Option<Arc<Plan>>,
    scan: Option<Scan>,
    /// Whether the affinity entries have been scanned against the pools of that plan.
    entries_scanned: bool,
    ticked: Micros,
    /// Counts the ticks.
    heartbeat: Arc<AtomicU64>,
    /// Until the old process of an in-place upgrade has committed.
    standby: Option<Standby>,
}

/// Each of these features gets only the listeners that use it.
struct Filters {
    tls: PlanFilter,
    affinity: PlanFilter,
    cluster_limits: PlanFilter,
    port_ranges: PlanFilter,
}

/// A socket group of the current plan.
#[derive(Debug)]
enum Group {
    Open(Vec<SocketAddr>),
    Failed { retry_at: Micros, pause: Duration },
}

impl Control {
    pub(crate) fn new(shared: Arc<Shared>, observer: Arc<dyn Observer>, workers: Vec<JoinHandle<u64>>) -> Control {
        Control {
            watchdog: Watchdog::new(&shared.workers),
            shared,
            observer,
            workers,
            groups: BTreeMap::new(),
            has_failures: false,
            has_had_ranges: false,
            filters: Filters {
                tls: PlanFilter::new(credentials::are_used_by),
                affinity: PlanFilter::new(affinity::is_used_by),
                cluster_limits: PlanFilter::new(cluster::is_used_by),
                port_ranges: PlanFilter::new(|listener| listener.port_range().is_some()),
            },
            socketless: BTreeSet::new(),
            reopened: BTreeSet::new(),
            results: BTreeMap::new(),
            awaited: None,
            next: None,
            plans_sent: 0,
            current: None,
            scan: None,
            entries_scanned: false,
            ticked: Micros(0),
            heartbeat: Arc::default(),
            standby: None,
        }
    }

    pub(crate) fn run(mut self) -> ShutdownReport {
        loop {
            let requests = self.shared.inbox.wait(self.wait_timeout());
            if let Some(plan) = requests.plan {
                let has_ranges = !self.filters.port_ranges.apply(&plan).listeners.is_empty();
                self.has_had_ranges |= has_ranges;
                self.next = Some(if has_ranges { port_ranges::expand(plan) } else { plan });
            }
            if let Some(deadline) = requests.shutdown {
                return self.shut_down(deadline);
            }
            if self.awaited.is_none() {
                self.send_plan();
            }
            if self.all_taken() {
                self.activate_plan();
                self.send_plan();
            }
            self.follow_standby();
            self.advance_scan();
            if requests.pins_needed {
                self.observer.pins_needed();
            }
            if requests.suspected {
                self.observer.suspected();
            }
            self.retry_binds();
            self.tick();
        }
    }

    fn wait_timeout(&self) -> Duration {
        if self.has_scan_work() {
            return Duration::ZERO;
        }
        let retries = self.retries().map(|(_, retry_at, _)| retry_at);
        let next = retries.chain([self.ticked.after(TICK)]).min().unwrap_or_default();
        next.since(self.shared.clock.now())
    }

    /// The failed groups, each with the time of its next bind and the pause before it.
    fn retries(&self) -> impl Iterator<Item = (SocketKey, Micros, Duration)> {
        let groups = self.groups.iter().take_while(|_| self.has_failures);
        groups.filter_map(|(key, group)| match group {
            Group::Failed { retry_at, pause } => Some((*key, *retry_at, *pause)),
            Group::Open(_) => None,
        })
    }

    fn send_plan(&mut self) {
        let Some(plan) = self.next.take() else { return };
        self.scan = None;
        self.shared.renew_credentials(&self.filters.tls.apply(&plan));
        self.bar_ports(&plan);
        self.shared
            .guards
            .fair_share
            .adopt_change(self.current.as_deref(), &plan);
        self.shared.affinity.adopt(&self.filters.affinity.apply(&plan));
        let limited = self.filters.cluster_limits.apply(&plan);
        self.shared.guards.cluster.adopt(&limited, &self.shared.schedulers);
        self.socketless = self.observer.listeners_without_socket();
        let mut change = PlanChange::between(self.current.as_deref(), Arc::clone(&plan));
        change.socketless.clone_from(&self.socketless);
        self.reopened.clone_from(&change.reopened);
        let change = Arc::new(change);
        self.shared.broadcast(|| WorkerCommand::Plan(Arc::clone(&change)));
        self.plans_sent += 1;
        self.awaited = Some(Arc::clone(&plan));
        // No socket has to be closed first, and a thread gets new ones after the plan that they belong to.
        if self.groups.len() < plan.listeners.len() && self.groups.keys().all(|key| !change.closes(*key)) {
            self.regroup(&plan);
        }
    }

    /// Keeps UDP flows off the ports of UDP listeners, before those are opened.
    fn bar_ports(&self, plan: &Plan) {
        // UDP listeners come last in a plan.
        let keys = plan.listeners.iter().rev().map(|listener| listener.socket);
        let udp = keys.take_while(|key| key.protocol == Protocol::Udp);
        if self.shared.udp.ports.bar(&udp.map(|key| key.port).collect()) {
            capacity::announce_ports(&self.shared);
        }
    }

    fn all_taken(&self) -> bool {
        self.awaited.is_some()
            && self
                .shared
                .workers
                .iter()
                .all(|worker| worker.plans_taken() == self.plans_sent)
    }

    /// Opens the plan's new sockets, once all workers have applied it and closed the removed ones.
    fn activate_plan(&mut self) {
        let Some(plan) = self.awaited.take() else { return };
        let before = self.current.replace(Arc::clone(&plan));
        for key in std::mem::take(&mut self.reopened) {
            self.groups.remove(&key);
        }
        if self
            .groups
            .keys()
            .ne(plan.listeners.iter().map(|listener| &listener.socket))
            || !self.socketless.is_empty()
            // The same sockets may form other ranges.
            || (self.has_had_ranges && before.iter().chain([&plan]).any(|plan| port_ranges::are_in(plan)))
        {
            self.regroup(&plan);
        }
        self.shared.generation.store(plan.generation, Ordering::Relaxed);
        #[expect(clippy::cast_precision_loss, reason = "a generation beyond 2^53 is not reached")]
        self.shared.metrics.generation.set(plan.generation as f64);
        if self.next.is_none() {
            let is_active = &self.shared.is_plan_active;
            self.shared
                .inbox
                .unless_planned(|| is_active.store(true, Ordering::Release));
        }
        self.observer.plan_active(plan.generation);
        self.start_scan(before.as_deref(), &plan);
    }

    /// Drops the socket groups that the plan lacks, and opens its new ones.
    fn regroup(&mut self, plan: &Plan) {
        if self.standby.is_some() {
            return;
        }
        let wanted: BTreeSet<SocketKey> = plan.listeners.iter().map(|listener| listener.socket).collect();
        self.groups
            .retain(|key, _| wanted.contains(key) && !self.socketless.contains(key));
        let mut results = std::mem::take(&mut self.results);
        results.retain(|key, _| wanted.contains(key));
        for key in wanted {
            if self.socketless.contains(&key) {
                results.insert(key, BindResult::Bound);
            } else if !self.groups.contains_key(&key) {
                let result = self.open(key, RETRY_FIRST);
                results.insert(key, result);
            }
        }
        self.publish(results);
    }

    fn retry_binds(&mut self) {
        let now = self.shared.clock.now();
        let due = Vec::from_iter(self.retries().filter(|(_, retry_at, _)| *retry_at <= now));
        if due.is_empty() {
            return;
        }
        let mut results = std::mem::take(&mut self.results);
        for (key, _, pause) in due {
            let result = self.open(key, (pause * 2).min(RETRY_LONGEST));
            results.insert(key, result);
        }
        self.publish(results);
    }

    /// Tries to open a group; if it fails, it is tried again after `pause`.
    fn open(&mut self, key: SocketKey, pause: Duration) -> BindResult {
        let ports = &self.shared.udp.ports;
        let newest = self.awaited.as_deref().or(self.current.as_deref());
        let tuning = newest.map_or(Tuning::default(), |plan| Tuning::of_listener(plan, key));
        let listener = newest.and_then(|plan| {
            let index = plan.listeners.binary_search_by_key(&key, |listener| listener.socket);
            Some(&plan.listeners[index.ok()?])
        });
        let addresses = group::addresses(key, &self.shared.config, newest);
        let refusal = || self.observer.bind_refusal(listener?);
        let bind = || {
            group::open(
                (key, &addresses),
                &self.shared.config,
                tuning,
                &self.held_on_port(key),
                ports,
            )
            .map_err(|failure| {
                listener.inspect(|listener| self.observer.bind_failed(listener, &failure));
                refusal().unwrap_or(failure)
            })
        };
        match refusal().map_or_else(bind, Err) {
            Ok(opened) => {
                let workers = self.shared.workers.iter().zip(opened.sockets);
                for (worker, sockets) in workers.filter(|(_, sockets)| !sockets.is_empty()) {
                    worker.send(WorkerCommand::Listen(key, sockets));
                }
                self.groups.insert(key, Group::Open(opened.addresses));
                BindResult::Bound
            }
            Err(failure) => {
                let retry_at = self.shared.clock.now().after(pause);
                self.groups.insert(key, Group::Failed { retry_at, pause });
                BindResult::Failed(failure)
            }
        }
    }

    /// The addresses that are open with the protocol and port of `key`. Keys sort by protocol, address and port, so
    /// this takes one lookup per address, however many ports there are.
    fn held_on_port(&self, key: SocketKey) -> BTreeSet<SocketAddr> {
        let next_address = |other: &SocketKey| {
            let last = SocketKey {
                port: u16::MAX,
                ..*other
            };
            self.groups
                .range((Excluded(last), Unbounded))
                .next()
                .map(|(next, _)| *next)
        };
        let firsts = std::iter::successors(self.groups.keys().next().copied(), next_address);
        let groups = firsts.filter_map(|first| {
            self.groups.get(&SocketKey {
                address: first.address,
                ..key
            })
        });
        let addresses = groups.flat_map(|group| match group {
            Group::Open(addresses) => addresses.as_slice(),
            Group::Failed { .. } => &[],
        });
        addresses.copied().collect()
    }

    fn publish(&mut self, results: BTreeMap<SocketKey, BindResult>) {
        self.has_failures = results.values().any(|result| *result != BindResult::Bound);
        self.results = results;
        let results = port_ranges::fold(self.awaited.as_deref().or(self.current.as_deref()), &self.results);
        self.shared.size();
        let mut binds = self.shared.binds();
        if *binds == results {
            return;
        }
        for (key, result) in &results {
            if let BindResult::Failed(failure) = result
                && binds.get(key) != Some(result)
            {
                tracing::warn!(
                    address = failure.address,
                    "failed to bind listener: {}",
                    failure.message
                );
            }
        }
        let failed = results.values().filter(|result| **result != BindResult::Bound).count();
        binds.clone_from(&results);
        drop(binds);
        self.shared
            .metrics
            .binds_failed
            .set(u32::try_from(failed).unwrap_or(u32::MAX));
        self.observer.binds_changed(&results);
    }

    fn tick(&mut self) {
        let now = self.shared.clock.now();
        if now < self.ticked.after(TICK) {
            return;
        }
        self.ticked = now;
        self.watchdog.check(&self.shared.workers);
        self.heartbeat.fetch_add(1, Ordering::Relaxed);
        self.shared.size();
        let metrics = &self.shared.metrics;
        metrics
            .pipes_used
            .set(u32::try_from(self.shared.pipes.used()).unwrap_or(u32::MAX));
        metrics
            .buffer_bytes_used
            .set(u32::try_from(self.shared.buffers.used()).unwrap_or(u32::MAX));
        let records: u64 = self.shared.workers.iter().map(WorkerHandle::record_bytes).sum();
        metrics.record_bytes.set(u32::try_from(records).unwrap_or(u32::MAX));
        let flows = self.shared.udp.flows.load(Ordering::Relaxed);
        metrics.flows_used.set(u32::try_from(flows).unwrap_or(u32::MAX));
        affinity::tick(&self.shared, now);
        clients::tick(&self.shared, now);
        self.shared.ejections.tick(now);
        let gauge = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
        let [entries, _] = self.shared.affinity.usage();
        metrics.affinity_used.set(gauge(entries));
        let [sources, _] = self.shared.guards.table.usage();
        metrics.sources_used.set(gauge(sources));
        let [needed, untold] = self.shared.desired_pins.usage();
        metrics.pins_needed.set(gauge(needed));
        metrics.pin_changes_waiting.set(gauge(untold));
    }

    fn shut_down(mut self, deadline: Duration) -> ShutdownReport {
        let alive = |control: &Control| control.shared.sessions.load(Ordering::Acquire);
        let before = alive(&self);
        let end = self.shared.clock.now().after(deadline);
        self.shared.broadcast(|| WorkerCommand::Quiesce);
        while alive(&self) > 0 && self.shared.clock.now() < end {
            let left = end.since(self.shared.clock.now());
            let requests = self.shared.inbox.wait(left.min(TICK));
            if requests.pins_needed {
                self.observer.pins_needed();
            }
            self.tick();
        }
        self.shared.broadcast(|| WorkerCommand::Finish);
        // The workers count, because `alive` includes the reservation for an accept that finds nothing. A worker that
        // panics aborts the process before it can be joined.
        let closed = self.workers.drain(..).filter_map(|worker| worker.join().ok()).sum();
        if let Some(external) = self.shared.external.get().and_then(|external| external.upgrade()) {
            external.report_last();
        }
        self.shared.accounting.finish();
        ShutdownReport {
            ended: before.saturating_sub(closed),
            closed,
        }
    }
}
