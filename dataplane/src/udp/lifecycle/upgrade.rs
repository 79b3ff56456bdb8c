//! Moves UDP flows to another process. Each keeps its socket, so its endpoint sees the same source port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;

use guideway_plan::plan::Choice;

use crate::admission::flow::FlowGuard;
use crate::core::flow::{Event, Flow, State};
use crate::core::flow_id::FlowId;
use crate::core::retry_buffer::Last;
use crate::core::selection::Attempt;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::core::wheel::Link;
use crate::io::token::Token;
use crate::io::uring::reactor::Reactor;
use crate::state::affinity::AffinityRef;
use crate::state::flows::counts::Limits;
use crate::state::flows::directory::Owner;
use crate::state::flows::ports::Lease;
use crate::state::upgrade::format::{self, Descriptor, WorkerState};
use crate::state::upgrade::{Incoming, Outgoing};
use crate::telemetry::EndpointCounters;
use crate::udp::Flows;
use crate::udp::driver::POLL_INTERVAL;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::quic::QuicFlow;
use crate::udp::quic::kernel_handover::QuicHandover;
use crate::udp::record::{Pin, Record};

impl Flows {
    /// Relays what has been received, stops receiving, and adds listeners and flows to `state`.
    pub(crate) fn export(&mut self, ring: &mut Option<Reactor>, state: &mut WorkerState, outgoing: &mut Outgoing) {
        while self.is_scanning() {
            self.sweep(ring);
        }
        self.take_handed(ring);
        self.send_retries(ring);
        self.sender.send_replies(&mut self.state, &mut self.driver, ring);
        self.cancel_receives(ring);
        let mut listeners = BTreeMap::new();
        for index in 0..self.state.listeners.slots() {
            if let Some(listener) = self.state.listeners.tenant(index) {
                let descriptor = outgoing.add(&listener.socket);
                state.listeners.push((listener.key, descriptor));
                listeners.insert(index, descriptor);
            }
        }
        for key in (0..self.state.records.slots()).filter_map(|index| self.state.records.key(index)) {
            if let Some(record) = self.state.records.get(key)
                && let Some(listener) = listeners.get(&record.listener.index)
            {
                let socket = outgoing.add(&record.socket);
                state.flows.push(record.export(key, [*listener, socket]));
            }
        }
        state.flow_keys = self.state.records.used_keys();
    }

    /// Forgets every listener and flow. Flows are not logged as closed, and keep their pins.
    pub(crate) fn release_exported(&mut self, has_ring: bool) {
        self.driver.ended.clear();
        self.state.retries.take_pending();
        self.quiesce();
        for index in 0..self.state.records.slots() {
            let Some(key) = self.state.records.key(index) else {
                continue;
            };

            if let Some(record) = self.state.records.remove(key) {
                self.forget(&record);
                if !has_ring {
                    self.driver.deregister(&record.socket);
                }
            }
        }
        let listeners = std::mem::take(&mut self.state.listeners);
        for listener in (0..listeners.slots()).filter_map(|index| listeners.tenant(index)) {
            self.driver.deregister(&listener.socket);
        }
    }

    /// Takes over the flows of a worker of the old process. Those whose listening socket was not taken over end.
    pub(crate) fn import(&mut self, ring: &mut Option<Reactor>, state: &WorkerState, incoming: &mut Incoming) {
        self.state.records.skip_keys(state.flow_keys);
        let numbered = |index| {
            Some((
                self.state.listeners.tenant(index)?.socket.as_raw_fd(),
                self.state.listeners.key(index)?,
            ))
        };
        let listeners: BTreeMap<_, _> = (0..self.state.listeners.slots()).filter_map(numbered).collect();
        for saved in &state.flows {
            let listener = incoming
                .number(saved.listener)
                .and_then(|number| listeners.get(&number));
            let (Some(listener), Some(socket)) = (listener, incoming.take(saved.socket)) else {
                continue;
            };
            let Some(record) = self.restore(saved, *listener, socket) else {
                continue;
            };
            let unlimited = Limits {
                flows: u32::MAX,
                per_client: u32::MAX,
                ..record.listener_state.limits
            };
            record.listener_state.flow_counts.admit(saved.client.ip(), unlimited);
            self.state
                .shared
                .udp
                .ports
                .adopt(record.endpoint.target(), record.lease);
            self.state.shared.flow_adopted();
            self.state.stats.imported(&record);
            let (index, generation) = saved.key;
            let key = self.state.records.insert(record, Some(Key { index, generation }));
            if let Some(record) = self.state.records.get_mut(key) {
                if saved.needs_header {
                    record.prepare_proxy_header(&self.state.shared, self.state.worker_index, key);
                }
                record.refresh_pin(None, &self.state.shared);
                record.publish(&self.state.shared, self.state.worker_index, key);
                if let Some(due) = record.handover().and_then(|handover| handover.due) {
                    self.state.records.rearm(key, due);
                }
            }
            self.driver.register_flow(&mut self.state, ring, key);
        }
    }

    /// Cancels every receive and relays what it had brought; later datagrams wait in their sockets. The receives are
    /// submitted again at the worker's next wait, unless [`Flows::release_exported`] comes first.
    fn cancel_receives(&mut self, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        // Listeners first, because their datagrams open flows.
        for index in (0..self.state.listeners.slots()).filter(|index| self.state.listeners.key(*index).is_some()) {
            reactor.cancel(Token::UdpListener(index).encode());
        }
        let mut ended = std::mem::take(&mut self.driver.ended);
        let is_listener = |token: &&Token| matches!(token, Token::UdpListener(_));
        while ended.iter().filter(is_listener).count() < self.state.listeners.len() {
            self.collect_cancelled(ring, &mut ended);
        }
        self.take_handed(ring);
        self.send_retries(ring);
        if let Some(reactor) = ring.as_mut() {
            for key in (0..self.state.records.slots()).filter_map(|index| self.state.records.key(index)) {
                reactor.cancel(Token::Flow(key).encode());
            }
        }
        while (0..self.state.records.slots())
            .any(|index| self.state.records.tenant(index).is_some_and(|record| record.armed))
        {
            self.collect_cancelled(ring, &mut ended);
        }
        self.driver.submit(&mut self.state, ring, true);
        self.driver.ended = ended;
    }

    /// Handles completions, and moves receives that have ended to `ended` before they can be submitted again.
    fn collect_cancelled(&mut self, ring: &mut Option<Reactor>, ended: &mut Vec<Token>) {
        if let Some(reactor) = ring.as_mut().filter(|reactor| reactor.pending.is_empty()) {
            reactor.enter_for(POLL_INTERVAL);
        }
        self.collect(ring);
        ended.append(&mut self.driver.ended);
        self.driver.submit(&mut self.state, ring, true);
    }

    /// `None` if another worker has opened the flow meanwhile.
    fn restore(&self, saved: &format::Flow, listener: Key, socket: OwnedFd) -> Option<Record> {
        let (listener_state, quic) = self.restore_route(saved, listener)?;
        let mut client = saved.client;
        if let SocketAddr::V6(client) = &mut client {
            client.set_scope_id(saved.scope_id);
        }
        let id = FlowId::new(client, saved.dialled);
        let id = saved.split.map_or(id, |entry| id.split(entry));
        let hash = id.hash(self.state.shared.udp.seed);
        if self.state.shared.udp.directory.claim(id, hash, self.state.worker_index) != Owner::Caller {
            return None;
        }
        let entry = listener_state.serving(saved.endpoint);
        let mut attempt = Attempt::first(Choice {
            entry: entry.unwrap_or(u16::MAX),
            why: saved.why,
        });
        attempt.number = saved.tries;
        let endpoint = match listener_state.base.endpoint(attempt, &self.state.shared) {
            Some(endpoint_state) => endpoint_state.counters,
            None => {
                let names = Arc::clone(&listener_state.base.counters.names);
                Rc::new(EndpointCounters::new(names, saved.endpoint, None))
            }
        };
        let mut flow = Flow::open(
            listener_state.flow_settings(attempt.entry, &self.state.shared),
            Micros(saved.touched),
        );
        flow.restore(Micros(saved.heard), saved.datagrams);
        if saved.is_removed || entry.is_none() {
            flow.on(Event::Removed, self.state.clock.now());
        }
        Some(Record {
            id,
            client_prefix: listener_state.limits.client,
            flow,
            listener,
            attempt,
            table_position: saved.place,
            endpoint,
            socket,
            lease: saved.lease(),
            link: Link::default(),
            opened: Micros(saved.opened),
            response_us: None,
            bytes: saved.bytes,
            meter: Default::default(),
            no_gso: saved.no_gso,
            gso_verified: [0; 2],
            has_gro: saved.has_gro,
            round: self.round.wrapping_sub(2),
            armed: false,
            pin: Pin::None,
            pin_serial: saved.pin_serial,
            affinity_ref: self.restore_held(saved, &listener_state),
            saved: Last::default(),
            proxy_header: None,
            guard: self.restore_guard(saved, &listener_state),
            quic,
            listener_state,
        })
    }

    /// `None` if the route of a QUIC flow is gone.
    fn restore_route(
        &self,
        saved: &format::Flow,
        listener: Key,
    ) -> Option<(Rc<UdpListenerState>, Option<Box<QuicFlow>>)> {
        let listener = self.state.listeners.get(listener)?;
        let listener_state = match &saved.quic {
            Some(quic) => listener.route_of_pool(&self.state.shared, quic.pool, quic.state.name.as_deref())?,
            None => Rc::clone(&listener.listener_state),
        };
        let state = saved.quic.as_ref().map(|quic| quic.state.clone()).unwrap_or_default();
        let mut quic = QuicFlow::new(listener, state);
        let for_kernel = saved.quic.as_ref().filter(|quic| quic.is_for_kernel);
        quic.handover = for_kernel.map(|quic| QuicHandover::imported(quic.counted, self.state.clock.now()));
        Some((listener_state, listener.reads_quic().then(|| Box::new(quic))))
    }

    fn restore_held(&self, saved: &format::Flow, listener_state: &UdpListenerState) -> Option<Box<AffinityRef>> {
        if !saved.is_held {
            return None;
        }
        let (_, first) = listener_state
            .base
            .select_endpoint(saved.client, &self.state.shared, self.state.clock.now());
        let mut affinity_ref = first.ok()?.affinity_ref?;
        affinity_ref.confirm(saved.endpoint, false);
        Some(affinity_ref)
    }

    fn restore_guard(&self, saved: &format::Flow, listener_state: &UdpListenerState) -> Option<Box<FlowGuard>> {
        let listener = listener_state.base.guard(&self.state.shared)?;
        let mut guard = FlowGuard::renewed(
            None,
            listener,
            saved.client.ip(),
            &self.state.shared,
            self.state.clock.now(),
        )?;
        if let Some(counters) = saved.amplification {
            guard.restore_amplification(counters);
        }
        Some(guard)
    }
}

impl format::Flow {
    fn lease(&self) -> Lease {
        let (source, port) = self.source;
        let is_nat = self.quic.as_ref().is_some_and(|quic| quic.has_nat_port);
        Lease { source, port, is_nat }
    }
}

impl Record {
    fn export(&self, key: Key, [listener, socket]: [Descriptor; 2]) -> format::Flow {
        let client = self.id.client();
        format::Flow {
            key: (key.index, key.generation),
            listener,
            socket,
            client,
            scope_id: match client {
                SocketAddr::V4(_) => 0,
                SocketAddr::V6(client) => client.scope_id(),
            },
            dialled: self.id.dialled(),
            split: self.id.split_entry(),
            endpoint: self.endpoint.address,
            source: (self.lease.source, self.lease.port),
            tries: self.attempt.number,
            why: self.attempt.why,
            place: self.table_position,
            opened: self.opened.0,
            touched: self.flow.touched().0,
            heard: self.flow.heard().0,
            bytes: self.bytes,
            datagrams: self.flow.datagrams(),
            is_removed: self.flow.state() == State::Removed,
            no_gso: self.no_gso,
            has_gro: self.has_gro,
            pin_serial: self.pin_serial,
            is_held: self.affinity_ref.is_some(),
            needs_header: self.proxy_header.is_some(),
            amplification: self.guard.as_ref().and_then(|guard| guard.amplification_counters()),
            quic: (self.listener_state.base.pool().zip(self.quic.as_ref())).map(|(pool, quic)| format::QuicFlow {
                pool: pool.number,
                state: quic.state.clone(),
                is_for_kernel: self.handover().is_some_and(|handover| handover.due.is_some()),
                has_nat_port: self.lease.is_nat,
                counted: self.handover().and_then(|handover| handover.counted),
            }),
        }
    }
}
