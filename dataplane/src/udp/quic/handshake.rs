//! Starts QUIC connections: reads the ClientHello, selects the route, and forwards the first flight.

use std::rc::Rc;
use std::sync::Arc;

use super::{Opening, QuicFlow};
use crate::core::client_hello::Hello;
use crate::core::close_reason::CloseReason;
use crate::core::drops::DropReason;
use crate::core::flow_id::FlowId;
use crate::core::idle_entries::NamespaceId;
use crate::core::quic::{LongHeader, MIN_INITIAL_BYTES, PacketType, Progress};
use crate::core::slab::Key;
use crate::io::uring::reactor::Reactor;
use crate::state::flows::replicas::QuicState;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::{Arrival, Flows};

impl Flows {
    /// Handles a datagram of a first flight on a QUIC port. Returns `false` if it can only belong to an existing connection.
    pub(super) fn read_hello(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        header: &LongHeader<'_>,
        datagram: &[u8],
        copy: Option<&[u8]>,
    ) -> bool {
        if header.packet_type() == PacketType::UnknownVersion {
            self.negotiate_version(arrival, header, datagram.len());
            return true;
        }
        let before = self.handshakes.bytes();
        let listener = self.state.listeners.get(arrival.listener);
        let namespace = listener.map_or("", |listener| listener.listener_state.base.counters.names.namespace());
        let listener = (NamespaceId::of(namespace), arrival.listener);
        let progress = (self.handshakes).push_in(listener, arrival.id, header, datagram, self.state.clock.now());
        self.report_buffered(before);
        match progress {
            Progress::Undecryptable => return false,
            Progress::Incomplete => self.drop_abandoned_handshakes(),
            Progress::Dropped(reason, datagrams) => self.refuse(arrival.listener, arrival.id, reason, datagrams),
            Progress::Complete(hello, datagrams) => {
                // The queue must not mix datagrams of different buffers.
                self.forward(ring, copy);
                self.start_named(ring, arrival, header.destination, hello, &datagrams);
            }
        }
        true
    }

    /// Queues the first datagram of a connection on a UDP listener.
    pub(super) fn start_unnamed(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        route: Rc<UdpListenerState>,
        destination: &[u8],
    ) {
        self.start(ring, arrival, route, QuicState::default(), destination);
    }

    /// Counts the handshakes that have timed out or were evicted.
    pub(in crate::udp) fn drop_abandoned_handshakes(&mut self) {
        let before = self.handshakes.bytes();
        while let Some(abandoned) = self.handshakes.take_abandoned(self.state.clock.now()) {
            self.refuse(abandoned.listener, abandoned.id, abandoned.reason, abandoned.datagrams);
        }
        self.report_buffered(before);
    }

    /// Only a full-sized datagram is answered, and the answer is smaller (RFC 9000, 5.2.2).
    fn negotiate_version(&mut self, arrival: &Arrival, header: &LongHeader<'_>, length: usize) {
        if length < MIN_INITIAL_BYTES {
            return self.refuse(arrival.listener, arrival.id, DropReason::InitialTooSmall, 1);
        }
        if let Some(listener) = self.state.listeners.get(arrival.listener) {
            self.sender.answer(listener, arrival.id, &header.version_negotiation());
        }
        self.refuse(arrival.listener, arrival.id, DropReason::UnsupportedVersion, 1);
    }

    /// Sends a connection's first flight to the route of its server name.
    fn start_named(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        destination: &[u8],
        hello: Hello,
        datagrams: &[Box<[u8]>],
    ) {
        let Some(listener) = self.state.listeners.get(arrival.listener) else {
            return;
        };
        let Some(port) = &listener.quic_port else { return };
        let route = match port.route_of_name(&self.state.shared, hello.name.as_deref()) {
            Ok(route) => route,
            Err(matched) => {
                let counted = matched.unwrap_or_else(|| Rc::clone(&listener.listener_state));
                return self.refuse_name(&counted, arrival.id, hello.name, datagrams.len());
            }
        };
        let state = QuicState {
            name: hello.name,
            protocols: hello.protocols,
            ..QuicState::default()
        };
        for datagram in datagrams {
            let mut buffered = arrival.part(arrival.id, 0..datagram.len());
            buffered.handed = true;
            self.start(ring, &buffered, Rc::clone(&route), state.clone(), destination);
            self.forward(ring, Some(datagram));
        }
    }

    /// Queues a datagram of a new connection. It shares a flow of its client socket and route, unless that endpoint is draining.
    fn start(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        listener_state: Rc<UdpListenerState>,
        mut state: QuicState,
        destination: &[u8],
    ) {
        let shared = self.flows_of(arrival.id).into_iter().find(|key| {
            self.state.records.get(*key).is_some_and(|record| {
                Rc::ptr_eq(&record.listener_state, &listener_state)
                    && listener_state.base.accepts_new_sessions(record.attempt)
                    && listener_state.serving(record.endpoint.address).is_some()
            })
        });
        if let Some(key) = shared {
            if let Some(quic) = self.state.records.get_mut(key).and_then(|record| record.quic.as_mut()) {
                quic.state.ids.add_original(destination);
            }
            return self.deliver(ring, arrival, key);
        }
        let Some(listener) = self.state.listeners.get(arrival.listener) else {
            return;
        };
        state.ids.add_original(destination);
        let opening = Opening {
            listener_state,
            flow: QuicFlow::new(listener, state),
            choice: None,
        };
        self.open_and_deliver(ring, arrival, opening);
    }

    fn refuse_name(&mut self, counted: &UdpListenerState, id: FlowId, name: Option<Arc<str>>, datagrams: usize) {
        let (dropped, closed) = match name {
            Some(_) => (DropReason::NoSniMatch, CloseReason::NoSniMatch),
            None => (DropReason::NoSni, CloseReason::NoSni),
        };
        self.state.stats.dropped_in(counted, id, dropped, datagrams);
        self.state.stats.rejected(counted, id, name, closed);
    }

    /// Counts datagrams that reach no listener of a port.
    fn refuse(&mut self, listener: Key, id: FlowId, reason: DropReason, datagrams: usize) {
        let Some(listener) = self.state.listeners.get(listener) else {
            return;
        };
        self.state
            .stats
            .dropped_in(&listener.listener_state, id, reason, datagrams);
        let closed = match reason {
            DropReason::BadHello => CloseReason::BadHello,
            DropReason::HelloTimeout => CloseReason::HelloTimeout,
            _ => return,
        };
        self.state.stats.rejected(&listener.listener_state, id, None, closed);
    }

    fn report_buffered(&self, before: usize) {
        let after = self.handshakes.bytes();
        if after != before {
            self.state
                .shared
                .metrics
                .quic_hello_bytes
                .increment(after as f64 - before as f64);
        }
    }
}
