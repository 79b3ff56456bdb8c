//! Moves UDP flows to another process. Each keeps its socket, so its endpoint sees the same source port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;

use guideway_model::plan::Choice;
use rustix::event::epoll;

use crate::admission::flow::FlowGuard;
use crate::core::flow::{Event, Flow, State};
use crate::core::flow_id::FlowId;
use crate::core::retry_buffer::Last;
use crate::core::selection::Attempt;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::core::wheel::Link;
use crate::io::uring::reactor::Reactor;
use crate::state::affinity::Held;
use crate::state::flows::counts::Limits;
use crate::state::flows::directory::Owner;
use crate::state::flows::ports::Lease;
use crate::state::handover::format::{self, Descriptor, WorkerState};
use crate::state::handover::{Incoming, Outgoing};
use crate::telemetry::EndpointCounters;
use crate::udp::Flows;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::{Pin, Record};

impl Flows {
    /// Relays what has been received, stops receiving, and adds listeners and flows to `state`.
    pub(crate) fn export(&mut self, ring: &mut Option<Reactor>, state: &mut WorkerState, outgoing: &mut Outgoing) {
        while self.is_walking() {
            self.sweep(ring);
        }
        self.take_handed(ring);
        self.send_elsewhere(ring);
        self.send_replies(ring);
        self.cancel_receives(ring);
        let mut listeners = BTreeMap::new();
        for index in 0..self.doors.slots() {
            if let Some(door) = self.doors.tenant(index) {
                let descriptor = outgoing.add(&door.socket);
                state.listeners.push((door.listener, descriptor));
                listeners.insert(index, descriptor);
            }
        }
        for key in (0..self.records.slots()).filter_map(|index| self.records.key(index)) {
            if let Some(record) = self.records.get(key)
                && let Some(listener) = listeners.get(&record.door.index)
            {
                let socket = outgoing.add(&record.socket);
                state.flows.push(record.export(key, [*listener, socket]));
            }
        }
        state.flow_keys = self.records.used_keys();
    }

    /// Forgets every listener and flow. Flows are not logged as closed, and keep their pins.
    pub(crate) fn release_exported(&mut self, has_ring: bool) {
        self.forget_receives();
        self.returned.clear();
        self.quiesce();
        let poller = Arc::clone(&self.epoll);
        // Closing does not remove a socket from epoll while another process has it open.
        let unwatch = |socket: &OwnedFd| {
            if !has_ring {
                epoll::delete(&*poller, socket).ok();
            }
        };
        for index in 0..self.records.slots() {
            let Some(key) = self.records.key(index) else { continue };
            self.wheel.disarm(&mut self.records, index);
            if let Some(record) = self.records.remove(key) {
                self.table.remove(record.hash, index);
                self.forget(&record);
                unwatch(&record.socket);
            }
        }
        let doors = std::mem::take(&mut self.doors);
        for door in (0..doors.slots()).filter_map(|index| doors.tenant(index)) {
            unwatch(&door.socket);
        }
    }

    /// Takes over the flows of a worker of the old process. Those whose listening socket was not taken over end.
    pub(crate) fn import(&mut self, ring: &mut Option<Reactor>, state: &WorkerState, incoming: &mut Incoming) {
        self.records.skip_keys(state.flow_keys);
        let numbered = |index| Some((self.doors.tenant(index)?.socket.as_raw_fd(), self.doors.key(index)?));
        let doors: BTreeMap<_, _> = (0..self.doors.slots()).filter_map(numbered).collect();
        for saved in &state.flows {
            let door = incoming.number(saved.listener).and_then(|number| doors.get(&number));
            let (Some(door), Some(socket)) = (door, incoming.take(saved.socket)) else {
                continue;
            };
            let Some(record) = self.restore(saved, *door, socket) else {
                continue;
            };
            let unlimited = Limits {
                flows: u32::MAX,
                per_client: u32::MAX,
                ..record.lane.limits
            };
            record.lane.census.admit(saved.client.ip(), unlimited);
            self.shared.udp.ports.adopt(record.endpoint.target(), record.lease);
            self.shared.flow_adopted();
            self.ledger.imported(&record);
            let (hash, deadline, (index, generation)) = (record.hash, record.flow.deadline(), saved.key);
            let key = self.records.insert_at(Key { index, generation }, record);
            self.table.insert(hash, key.index);
            self.wheel.arm(&mut self.records, key.index, deadline);
            if saved.needs_header {
                self.head(key);
            }
            self.pin_again(key, None);
            self.listen_to(ring, key);
        }
    }

    /// `None` if another worker has opened the flow meanwhile.
    fn restore(&self, saved: &format::Flow, door: Key, socket: OwnedFd) -> Option<Record> {
        let lane = Rc::clone(&self.doors.get(door)?.lane);
        let mut client = saved.client;
        if let SocketAddr::V6(client) = &mut client {
            client.set_scope_id(saved.scope_id);
        }
        let id = FlowId::new(client, saved.dialled);
        let id = saved.split.map_or(id, |entry| id.split(entry));
        let hash = id.hash(self.shared.udp.seed);
        if self.shared.udp.directory.claim(id, hash, self.seat) != Owner::Asker {
            return None;
        }
        let entry = lane.serving(saved.endpoint);
        let mut attempt = Attempt::first(Choice {
            entry: entry.unwrap_or(u16::MAX),
            why: saved.why,
        });
        attempt.number = saved.tries;
        let endpoint = match lane.lane.endpoint(attempt, &self.shared) {
            Some(reach) => reach.tally,
            None => {
                let names = Arc::clone(&lane.lane.tally.names);
                Rc::new(EndpointCounters::new(names, saved.endpoint, None))
            }
        };
        let mut flow = Flow::open(lane.terms(attempt.entry, &self.shared), Micros(saved.touched));
        flow.restore(Micros(saved.heard), saved.datagrams);
        if saved.is_removed || entry.is_none() {
            flow.on(Event::Removed, self.clock.now());
        }
        let (source, port) = saved.source;
        Some(Record {
            id,
            counted: lane.limits.client,
            hash,
            flow,
            door,
            attempt,
            place: saved.place,
            endpoint,
            socket,
            lease: Lease { source, port },
            link: Link::default(),
            opened: Micros(saved.opened),
            bytes: saved.bytes,
            singly: saved.no_gso,
            gso_verified: [0; 2],
            together: saved.has_gro,
            round: self.round.wrapping_sub(2),
            armed: false,
            pin: Pin::None,
            pin_serial: saved.pin_serial,
            held: self.restore_held(saved, &lane),
            kept: Last::default(),
            heading: None,
            guard: self.restore_guard(saved, &lane),
            lane,
        })
    }

    fn restore_held(&self, saved: &format::Flow, lane: &UdpListenerState) -> Option<Box<Held>> {
        if !saved.is_held {
            return None;
        }
        let (_, first) = lane.lane.choose_again(saved.client, &self.shared, self.clock.now());
        let mut held = first.ok()?.held?;
        held.settle(saved.endpoint, false, self.clock.now());
        Some(held)
    }

    fn restore_guard(&self, saved: &format::Flow, lane: &UdpListenerState) -> Option<Box<FlowGuard>> {
        let listener = lane.lane.guard(&self.shared)?;
        let mut guard = FlowGuard::renewed(None, listener, saved.client.ip(), &self.shared, self.clock.now())?;
        if let Some(counters) = saved.amplification {
            guard.restore_amplification(counters);
        }
        Some(guard)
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
            place: self.place,
            opened: self.opened.0,
            touched: self.flow.touched().0,
            heard: self.flow.heard().0,
            bytes: self.bytes,
            datagrams: self.flow.datagrams(),
            is_removed: self.flow.state() == State::Removed,
            no_gso: self.singly,
            has_gro: self.together,
            pin_serial: self.pin_serial,
            is_held: self.held.is_some(),
            needs_header: self.heading.is_some(),
            amplification: self.guard.as_ref().and_then(|guard| guard.amplification_counters()),
        }
    }
}
