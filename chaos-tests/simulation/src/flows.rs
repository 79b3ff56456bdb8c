//! One node's UDP flows. Drives the data plane's state machines as a worker does, with client indices instead of
//! sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_dataplane::core::desired_pins::{Move, Needs, is_proven};
use guideway_dataplane::core::flow::{Choice, Event, Expiry, Flow, FlowSettings, State, Step};
use guideway_dataplane::core::selection::{self, Attempt, ConnectFailure, Sources, TryLimits};
use guideway_dataplane::core::stale::{self, FlowEntry, QUIET};
use guideway_dataplane::core::time::Micros;
use guideway_plan::Plan;
use guideway_plan::pin::{Holder, PinKey, Pins};
use guideway_plan::plan::{EndpointPhase, KeyKind, Pool, UdpSettings, Why};

use crate::manifests::{self, LISTENER};

/// The product's default flow idle timeout.
pub(crate) const IDLE: Duration = Duration::from_secs(60);

/// Flows to scan per tick after a plan change.
const SWEEP_BATCH: usize = 5;

/// The pace at which a node closes flows past a drain's deadline: slow, so that nodes get to the same flow at different times.
const CLOSING_INTERVAL: Duration = Duration::from_secs(4);

/// One node's flows by client.
pub(crate) struct Flows {
    holder: Holder,
    detects_stale: bool,
    plan: Option<Arc<Plan>>,
    pool: Option<Arc<Pool>>,
    pins: Pins,
    records: BTreeMap<usize, Record>,
    needs: Needs,
    /// The number of plans installed so far.
    plans: u64,
    /// The scan cursor after a plan change.
    sweep: Option<usize>,
    /// Whether a new pin conflict needs another sweep for stale entries.
    has_conflict: bool,
    stale_sweep: Option<Micros>,
    /// When it may next close a flow for a drain.
    next_closing: Micros,
}

struct Record {
    flow: Flow,
    attempt: Attempt,
    endpoint: SocketAddr,
    opened: Micros,
    pin: Pin,
    pin_serial: u64,
    /// The pool at its last refresh. The next field identifies that plan.
    pool: Arc<Pool>,
    seen: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pin {
    None,
    /// The flow was redispatched, and is pinned only if it stays in use.
    Deferred,
    Needed,
}

/// A node's view of endpoint health.
pub(crate) trait Endpoints {
    /// Whether an endpoint answers this node.
    fn answers(&self, endpoint: SocketAddr) -> bool;

    /// Whether this node skips the endpoint for new flows.
    fn avoids(&self, endpoint: SocketAddr) -> bool;
}

impl Flows {
    pub(crate) fn new(holder: Holder, detects_stale: bool) -> Flows {
        Flows {
            holder,
            detects_stale,
            plan: None,
            pool: None,
            pins: Pins::default(),
            records: BTreeMap::new(),
            needs: Needs::default(),
            plans: 0,
            sweep: None,
            has_conflict: false,
            stale_sweep: None,
            next_closing: Micros(0),
        }
    }

    /// Installs a new pin table.
    pub(crate) fn set_pins(&mut self, pins: Pins) {
        self.has_conflict |= stale::has_new_conflict(&pins, &self.pins, self.holder);
        self.pins = pins;
    }

    /// Installs a new plan. A flow is refreshed by its next datagram or by the incremental scan.
    pub(crate) fn adopt(&mut self, plan: Arc<Plan>) {
        let listener = plan.listeners.iter().find(|listener| listener.socket == LISTENER);
        let routes = listener.map(|listener| listener.service.routes()).unwrap_or_default();
        self.pool = routes.first().map(|route| Arc::clone(&route.pool));
        self.plan = Some(plan);
        self.plans += 1;
        self.sweep = Some(0);
    }

    /// Continues the scan after a plan change, and runs due flow timers.
    pub(crate) fn tick(&mut self, now: Micros) {
        if let Some(start) = self.sweep {
            let next: Vec<usize> = self
                .records
                .range(start..)
                .map(|(client, _)| *client)
                .take(SWEEP_BATCH)
                .collect();
            for client in &next {
                self.refresh(*client, now);
            }
            self.sweep = next.last().filter(|_| next.len() == SWEEP_BATCH).map(|last| last + 1);
        }
        self.sweep_stale(now);
        let due = self.records.iter().filter(|(_, record)| record.is_due(now));
        let due: Vec<usize> = due.map(|(client, _)| *client).collect();
        for client in due {
            let is_idle = self
                .records
                .get(&client)
                .is_some_and(|record| record.flow.expiry(now) == Expiry::Idle);
            if is_idle {
                self.close(client);
            } else {
                self.update_pin(client, false);
            }
        }
    }

    /// Closes a flow whose endpoint is past its drain's deadline, if the pace allows; returns its client.
    pub(crate) fn close_drained(&mut self, now: Micros) -> Option<usize> {
        let pool = self.pool.as_deref().filter(|_| now >= self.next_closing)?;
        let standing = |record: &Record| pool.endpoint_phase(pool.entry(record.endpoint)?);
        let mut closing = self
            .records
            .iter()
            .filter(|(_, record)| standing(record) == Some(EndpointPhase::Closing));
        let (&client, _) = if self.holder.node.0.is_multiple_of(2) {
            closing.next()
        } else {
            closing.next_back()
        }?;
        self.next_closing = now.after(CLOSING_INTERVAL);
        self.close(client);
        Some(client)
    }

    /// The generation for which all flows have been scanned.
    pub(crate) fn scanned_generation(&self) -> Option<u64> {
        let plan = self.plan.as_ref().filter(|_| self.sweep.is_none())?;
        Some(plan.prepared.unwrap_or(plan.generation))
    }

    /// Takes the changes to the desired pins since the last call.
    pub(crate) fn take_pin_changes(&mut self) -> Vec<(PinKey, Option<SocketAddr>)> {
        let mut changes = Vec::new();
        self.needs.take_changes(usize::MAX, &mut changes);
        changes
    }

    /// The number of flows and of desired pins.
    pub(crate) fn counts(&self) -> [usize; 2] {
        [self.records.len(), self.needs.len()]
    }

    /// Whether a client's flow was redispatched, and stays unpinned until it outlasts a single request.
    pub(crate) fn is_unproven(&self, client: usize) -> bool {
        self.records
            .get(&client)
            .is_some_and(|record| record.pin == Pin::Deferred)
    }

    /// The endpoint of a client's flow, unless that endpoint has been removed.
    pub(crate) fn endpoint_of(&self, client: usize) -> Option<SocketAddr> {
        let record = self.records.get(&client)?;
        (record.flow.state() != State::Removed).then_some(record.endpoint)
    }

    /// Handles a client's datagram, and returns the endpoint that gets it.
    pub(crate) fn receive(&mut self, client: usize, endpoints: &dyn Endpoints, now: Micros) -> Option<SocketAddr> {
        self.find_or_open(client, endpoints, now)?;
        let record = self.records.get_mut(&client)?;
        record.pin_serial = self.pins.last_serial();
        let reply = if endpoints.answers(record.endpoint) {
            Event::Replies(1)
        } else {
            Event::Error
        };
        record.flow.on(reply, now);
        let (endpoint, is_proven) = (record.endpoint, record.is_proven(now));
        if is_proven {
            self.update_pin(client, false);
        }
        Some(endpoint)
    }

    fn find_or_open(&mut self, client: usize, endpoints: &dyn Endpoints, now: Micros) -> Option<()> {
        if !self.records.contains_key(&client) {
            let first = self.first(client, self.pins.get(&self.key(client)?), endpoints)?;
            return self.open(client, first, now);
        }
        self.refresh(client, now);
        self.retire_if_stale(client, now);
        let step = self.records.get_mut(&client)?.flow.on(Event::Datagrams(1), now);
        let Step::Choose(choice) = step else { return Some(()) };
        let pool = self.pool.clone()?;
        let record = self.records.get(&client)?;
        let next = match choice {
            Choice::Anew => None,
            Choice::Next => {
                let hash = self.hash(client)?;
                let (failure, sources) = (ConnectFailure::Refused, Sources::default());
                let next = selection::next(&pool, hash, record.attempt, (failure, false), &sources, TryLimits::NONE);
                next.map(|next| avoiding(&pool, hash, next, endpoints))
            }
        };
        let pinned = stale::pinned_by_others(&self.pins, &self.key(client)?, self.holder);
        let chosen = next.or_else(|| self.first(client, pinned, endpoints));
        let address = chosen.and_then(|attempt| selection::address(&pool, attempt.entry));
        if address == Some(record.endpoint) {
            let record = self.records.get_mut(&client)?;
            record.flow.on(Event::Kept, now);
            record.flow.on(Event::Datagrams(1), now);
            let had = record.pin == Pin::Needed;
            self.update_pin(client, had);
            return Some(());
        }
        self.close(client);
        self.open(client, chosen?, now)
    }

    fn first(&self, client: usize, pinned: Option<SocketAddr>, endpoints: &dyn Endpoints) -> Option<Attempt> {
        let pool = self.pool.as_deref()?;
        let hash = self.hash(client)?;
        let first = selection::first(pool, KeyKind::Flow, hash, pinned).ok()?;
        Some(avoiding(pool, hash, first, endpoints))
    }

    fn open(&mut self, client: usize, attempt: Attempt, now: Micros) -> Option<()> {
        let pool = self.pool.clone()?;
        let settings = FlowSettings::new(&UdpSettings::default(), IDLE);
        let mut flow = Flow::open(settings, now);
        flow.on(Event::Datagrams(1), now);
        let record = Record {
            flow,
            attempt,
            endpoint: selection::address(&pool, attempt.entry)?,
            opened: now,
            pin: Pin::None,
            pin_serial: self.pins.last_serial(),
            pool: Arc::clone(&pool),
            seen: self.plans,
        };
        self.records.insert(client, record);
        if self.needs_pin(client) {
            if attempt.why == Why::Redispatch {
                self.records.get_mut(&client)?.pin = Pin::Deferred;
            } else {
                self.update_pin(client, false);
            }
        }
        Some(())
    }

    fn close(&mut self, client: usize) {
        let Some(record) = self.records.remove(&client) else {
            return;
        };
        if record.pin == Pin::Needed {
            self.record_pin_change(client, record.endpoint, false);
        }
    }

    /// Updates a flow for the current plan.
    fn refresh(&mut self, client: usize, now: Micros) {
        let (Some(pool), plans) = (self.pool.clone(), self.plans) else {
            return;
        };
        if self.records.get(&client).is_none_or(|record| record.seen == plans) {
            return;
        }
        self.retire_if_stale(client, now);
        if let Some(record) = self.records.get_mut(&client) {
            (record.pool, record.seen) = (Arc::clone(&pool), plans);
        }
        self.retire_if_stale(client, now);
        let Some(record) = self.records.get_mut(&client) else {
            return;
        };
        match pool.entry(record.endpoint).filter(|entry| pool.serves(*entry)) {
            Some(entry) => {
                record.attempt.first = if record.attempt.number == 1 { entry } else { u16::MAX };
                record.attempt.entry = entry;
            }
            None => {
                record.flow.on(Event::Removed, now);
            }
        }
        let had = record.pin == Pin::Needed;
        self.update_pin(client, had);
    }

    fn sweep_stale(&mut self, now: Micros) {
        if self.stale_sweep.take_if(|due| *due <= now).is_some() {
            let pinned = self.records.iter().filter(|(_, record)| record.pin == Pin::Needed);
            for client in pinned.map(|(client, _)| *client).collect::<Vec<usize>>() {
                self.retire_if_stale(client, now);
            }
        }
        if self.stale_sweep.is_none() && std::mem::take(&mut self.has_conflict) {
            self.stale_sweep = Some(now.after(QUIET));
        }
    }

    fn retire_if_stale(&mut self, client: usize, now: Micros) {
        let (Some(key), Some(record)) = (self.key(client), self.records.get_mut(&client)) else {
            return;
        };
        let entry = FlowEntry {
            key,
            kind: KeyKind::Flow,
            endpoint: record.endpoint,
            quiet: record.flow.quiet(now),
            pin_serial: record.pin_serial,
        };
        if self.detects_stale && stale::is_stale(&entry, &record.pool, &self.pins, self.holder) {
            record.flow.on(Event::Removed, now);
            let had = record.pin == Pin::Needed;
            self.update_pin(client, had);
        }
    }

    /// Re-evaluates whether a flow needs a pin; `had` is the previous result.
    fn update_pin(&mut self, client: usize, had: bool) {
        let needs = self.needs_pin(client);
        let Some(record) = self.records.get_mut(&client) else {
            return;
        };
        record.pin = if needs { Pin::Needed } else { Pin::None };
        let endpoint = record.endpoint;
        if needs != had {
            self.record_pin_change(client, endpoint, needs);
        }
    }

    fn needs_pin(&self, client: usize) -> bool {
        let needs = || {
            let record = self.records.get(&client)?;
            let endpoint = (record.flow.state() != State::Removed).then_some(record.endpoint)?;
            let pool = self.pool.as_ref()?;
            let is_disputed = pool.entry(endpoint).is_some() && self.pins.is_disputed(&self.key(client)?, endpoint);
            Some(is_disputed || pool.needs_pin(KeyKind::Flow, self.hash(client)?, endpoint))
        };
        needs().unwrap_or(false)
    }

    fn record_pin_change(&mut self, client: usize, endpoint: SocketAddr, needed: bool) {
        let Some(key) = self.key(client) else { return };
        let [from, to] = if needed {
            [None, Some(endpoint)]
        } else {
            [Some(endpoint), None]
        };
        self.needs.change(Move { key, from, to });
    }

    fn key(&self, client: usize) -> Option<PinKey> {
        let pool = self.pool.as_deref()?;
        Some(pool.pin_key(pool.flow_key(LISTENER, manifests::client(client))))
    }

    fn hash(&self, client: usize) -> Option<u64> {
        let key = self.pool.as_deref()?.flow_key(LISTENER, manifests::client(client));
        Some(key.hash(self.plan.as_ref()?.seed))
    }
}

impl Record {
    fn is_proven(&self, now: Micros) -> bool {
        self.pin == Pin::Deferred && is_proven(self.opened, self.flow.touched(), now)
    }

    fn is_due(&self, now: Micros) -> bool {
        self.flow.expiry(now) == Expiry::Idle || self.is_proven(now)
    }
}

fn avoiding(pool: &Pool, hash: u64, attempt: Attempt, endpoints: &dyn Endpoints) -> Attempt {
    selection::avoiding(pool, hash, attempt, |entry| {
        selection::address(pool, entry).is_some_and(|endpoint| endpoints.avoids(endpoint))
    })
}
