//! Routes QUIC datagrams to flows.
//!
//! A flow joins one client socket to one endpoint of one route, and may carry several connections. A datagram goes by the
//! first rule that applies:
//!
//! 1. A flow of its client socket has its connection ID.
//! 2. A flow of any client and node has it: the datagram opens another flow to that endpoint ([`affinity`]).
//! 3. It starts a connection, whose ClientHello selects the route ([`handshake`]).
//! 4. Its ID is new. It follows the server ID, or else the client's address, and the flow learns the ID.

mod affinity;
mod handshake;
pub(super) mod kernel_handover;
pub(super) mod port;

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::TlsInfo;
use guideway_plan::plan::Choice;

use self::kernel_handover::QuicHandover;
use self::port::QuicPort;
use super::{Arrival, Flows};
use crate::core::client_hello::Version;
use crate::core::close_reason::CloseReason;
use crate::core::drops::DropReason;
use crate::core::flow_id::FlowId;
use crate::core::quic::reset_filter::ResetFilter;
use crate::core::quic::{FlowIds, Header};
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::io::uring::reactor::Reactor;
use crate::io::{send_batch, udp_socket};
use crate::state::Shared;
use crate::state::flows::replicas::QuicState;
use crate::udp::listener_socket::{ListenerSocket, UdpListenerState};
use crate::udp::record::Record;
use crate::udp::stats::UdpStats;

/// Flows of one client socket. Beyond it, connections to further routes or endpoints are refused.
const MAX_FLOWS_PER_SOCKET: u16 = 16;

/// The QUIC part of a flow.
#[derive(Debug)]
pub(super) struct QuicFlow {
    pub(super) state: QuicState,
    /// The port as of the last refresh; `None` on a UDP listener.
    port: Option<Rc<QuicPort>>,
    /// `None` unless its route was in mode NAT when it opened.
    pub(super) handover: Option<Box<QuicHandover>>,
    reset_filter: ResetFilter,
}

/// A QUIC flow that is about to open.
#[derive(Debug)]
pub(super) struct Opening {
    pub(super) listener_state: Rc<UdpListenerState>,
    pub(super) flow: QuicFlow,
    /// The endpoint, unless the connection is new.
    pub(super) choice: Option<Choice>,
}

impl Flows {
    /// Queues an arrival on a socket that reads QUIC. Its bytes are in `copy`, or else in the receive buffers.
    pub(super) fn handle_quic(&mut self, ring: &mut Option<Reactor>, mut arrival: Arrival, copy: Option<&[u8]>) {
        arrival.id = arrival.id.unsplit();
        if let Some(key) = self.established_flow(&arrival, self.received(ring, copy)) {
            if let Some(key) = self.continue_flow(ring, &mut arrival, key) {
                self.sender.queue(key, arrival.range, arrival.segment);
            }
            return;
        }
        let mut datagram = std::mem::take(&mut self.quic_datagram);
        for range in send_batch::datagrams(arrival.range.clone(), arrival.segment) {
            datagram.clear();
            datagram.extend_from_slice(&self.received(ring, copy)[range.clone()]);
            self.route_datagram(ring, &arrival.part(arrival.id, range), &datagram, copy);
        }
        self.quic_datagram = datagram;
    }

    pub(super) fn received<'a>(&'a self, ring: &'a Option<Reactor>, copy: Option<&'a [u8]>) -> &'a [u8] {
        copy.unwrap_or_else(|| {
            ring.as_ref()
                .map_or(self.recv_batch.bytes(), |reactor| reactor.ring.bytes())
        })
    }

    /// The fast path: the only flow of the client socket, if it knows the ID of every datagram.
    #[inline]
    fn established_flow(&self, arrival: &Arrival, bytes: &[u8]) -> Option<Key> {
        let records = &self.state.records;
        let key = records.find(arrival.id, arrival.id.hash(self.state.shared.udp.seed))?;
        let record = records.get(key)?;
        let ids = &record.quic.as_ref()?.state.ids;
        let is_established = record.listener == arrival.listener
            && self.state.is_current(record)
            && !records.has_siblings(arrival.id)
            && send_batch::datagrams(arrival.range.clone(), arrival.segment)
                .all(|range| ids.is_established(&bytes[range]));
        if is_established && let Some(handover) = record.handover() {
            handover.confirm();
        }
        is_established.then_some(key)
    }

    /// Applies the rules of this module to one datagram.
    #[inline(never)]
    fn route_datagram(&mut self, ring: &mut Option<Reactor>, arrival: &Arrival, datagram: &[u8], copy: Option<&[u8]>) {
        let Some(listener) = self.state.listeners.get(arrival.listener) else {
            return;
        };
        let (unrouted, is_by_name) = (Rc::clone(&listener.listener_state), listener.quic_port.is_some());
        let header = match Header::parse(datagram) {
            Some(header) => header,
            None if is_by_name => {
                return self
                    .state
                    .stats
                    .dropped_in(&unrouted, arrival.id, DropReason::MalformedPacket, 1);
            }
            None => Header::Short(&[]),
        };
        let flows = self.current_flows(ring, arrival);
        let known = self.flows_where(&flows, |ids| ids.matches(header));
        if !known.is_empty() {
            self.note_copies(&known, 0);
            if matches!(header, Header::Short(_)) {
                let handovers = known.iter().filter_map(|key| self.state.records.get(*key)?.handover());
                handovers.for_each(QuicHandover::confirm);
            }
            return known.into_iter().for_each(|key| self.deliver(ring, arrival, key));
        }
        if flows.is_empty() && !self.takes_new_client(ring, arrival, &unrouted) {
            return;
        }
        let by_id = self.targets_by_connection_id(arrival, header);
        let first_flight = header.first_flight().filter(|_| by_id.is_empty());
        match first_flight {
            Some(long) if !is_by_name => return self.start_unnamed(ring, arrival, unrouted, long.destination),
            Some(long) if self.read_hello(ring, arrival, &long, datagram, copy) => return,
            Some(_) | None => {}
        }
        if self.follow_connection(ring, arrival, header, &flows, by_id) {
            return;
        }
        match first_flight {
            _ if !is_by_name => self.start_unnamed(ring, arrival, unrouted, &[]),
            Some(_) => self
                .state
                .stats
                .dropped_in(&unrouted, arrival.id, DropReason::MalformedPacket, 1),
            None => self
                .state
                .stats
                .dropped_in(&unrouted, arrival.id, DropReason::UnknownConnectionId, 1),
        }
    }

    /// Whether this worker routes a datagram of a client socket that has no flow here.
    fn takes_new_client(&mut self, ring: &mut Option<Reactor>, arrival: &Arrival, unrouted: &UdpListenerState) -> bool {
        // A client that no listener would serve gets neither buffer space nor Version Negotiation.
        let port = self
            .state
            .listeners
            .get(arrival.listener)
            .and_then(|listener| listener.quic_port.as_ref());
        if port.is_some_and(|port| !port.admits(arrival.id.client().ip())) {
            self.state
                .stats
                .dropped_in(unrouted, arrival.id, DropReason::AclDenied, 1);
            self.state
                .stats
                .rejected(unrouted, arrival.id, None, CloseReason::AclDenied);
            return false;
        }
        let udp = &self.state.shared.udp;
        match udp.directory.owner(arrival.id, arrival.id.hash(udp.seed)) {
            Some(owner) if owner != self.state.worker_index => {
                self.hand_over(ring, arrival, unrouted, owner);
                false
            }
            Some(_) | None => unrouted.serves(arrival, &mut self.state),
        }
    }

    /// The flows of a client socket.
    fn flows_of(&self, id: FlowId) -> Vec<Key> {
        let first = self.state.records.find(id, id.hash(self.state.shared.udp.seed));
        first.into_iter().chain(self.state.records.siblings(id)).collect()
    }

    /// The flows of an arrival's client socket that go on under the current plan.
    fn current_flows(&mut self, ring: &mut Option<Reactor>, arrival: &Arrival) -> Vec<Key> {
        let mut flows = self.flows_of(arrival.id);
        flows.retain(|key| {
            let record = self.state.records.get(*key);
            record.is_some_and(|record| record.listener == arrival.listener && self.state.is_current(record))
                || self.refresh(ring, *key, arrival.listener)
        });
        flows
    }

    fn flows_where(&self, flows: &[Key], is_wanted: impl Fn(&FlowIds) -> bool) -> Vec<Key> {
        let quic = |key: Key| self.state.records.get(key)?.quic.as_deref();
        let flows = flows.iter().copied();
        flows
            .filter(|key| quic(*key).is_some_and(|quic| is_wanted(&quic.state.ids)))
            .collect()
    }

    /// Queues a datagram for an existing flow.
    fn deliver(&mut self, ring: &mut Option<Reactor>, arrival: &Arrival, key: Key) {
        let Some(record) = self.state.records.get(key) else {
            return;
        };
        let mut arrival = arrival.part(record.id, arrival.range.clone());
        if let Some(key) = self.continue_flow(ring, &mut arrival, key) {
            self.sender.queue(key, arrival.range, None);
        }
    }

    /// Opens another flow of a client socket, and queues a datagram for it.
    fn open_and_deliver(&mut self, ring: &mut Option<Reactor>, arrival: &Arrival, opening: Opening) {
        let further = (0..MAX_FLOWS_PER_SOCKET - 1).map(|number| arrival.id.split(number));
        let is_free = |id: &FlowId| {
            self.state
                .records
                .find(*id, id.hash(self.state.shared.udp.seed))
                .is_none()
        };
        let Some(id) = std::iter::once(arrival.id).chain(further).find(is_free) else {
            return self
                .state
                .stats
                .dropped_in(&opening.listener_state, arrival.id, DropReason::FlowLimit, 1);
        };
        let mut arrival = arrival.part(id, arrival.range.clone());
        arrival.quic = Some(Box::new(opening));
        if let Some(key) = self.open_quic(ring, &mut arrival) {
            self.sender.queue(key, arrival.range, None);
        }
    }

    /// Call before a datagram goes to `flows`, and to this many `new` ones.
    fn note_copies(&mut self, flows: &[Key], new: usize) {
        let Some(copies @ 1..) = (flows.len() + new).checked_sub(1) else {
            return;
        };
        self.state.shared.metrics.quic_datagrams_copied.increment(copies as u64);
        let now = self.state.clock.now();
        for key in flows {
            if let Some(record) = self.state.records.get_mut(*key) {
                record.quic.iter_mut().for_each(|quic| quic.reset_filter.on_copy(now));
                record.offer_connection_ids(false, now);
            }
        }
    }
}

impl QuicFlow {
    pub(super) fn new(listener: &ListenerSocket, state: QuicState) -> QuicFlow {
        QuicFlow {
            state,
            port: listener.quic_port.clone(),
            handover: None,
            reset_filter: ResetFilter::default(),
        }
    }

    /// The fields for the access log, on a QUIC listener.
    pub(super) fn hello(&self) -> Option<TlsInfo> {
        self.port.is_some().then(|| TlsInfo {
            name: self.state.name.clone(),
            protocols: self.state.protocols.clone(),
            version: Version::Tls13.as_str(),
        })
    }
}

impl Opening {
    pub(super) fn into_flow(mut self, handover: Option<Box<QuicHandover>>) -> Box<QuicFlow> {
        self.flow.handover = handover;
        Box::new(self.flow)
    }
}

impl Arrival {
    /// The server name of the flow that it opens.
    pub(super) fn server_name(&self) -> Option<Arc<str>> {
        self.quic.as_ref()?.flow.state.name.clone()
    }
}

impl Record {
    pub(super) fn server_name(&self) -> Option<Arc<str>> {
        self.quic.as_ref()?.state.name.clone()
    }

    pub(super) fn quic_port(&self) -> Option<&Rc<QuicPort>> {
        self.quic.as_ref()?.port.as_ref()
    }

    /// Learns connection IDs from the endpoint's datagrams in `range`. Returns whether the replica needs an update.
    #[inline]
    pub(super) fn learn_from_replies(&mut self, bytes: &[u8], range: &Range<usize>, segment: Option<u16>) -> bool {
        let Some(quic) = &mut self.quic else { return false };
        let server_id_length = self
            .listener_state
            .base
            .pool()
            .and_then(|pool| pool.quic?.server_id_length);
        let mut has_changed = false;
        for range in send_batch::datagrams(range.clone(), segment) {
            has_changed |= quic.state.ids.on_reply(&bytes[range], server_id_length);
        }
        has_changed
    }

    /// The part of the endpoint's datagrams in `range` that goes to the client.
    #[inline]
    pub(super) fn filter_replies(
        &mut self,
        bytes: &[u8],
        (range, segment): (Range<usize>, Option<u16>),
        stats: &mut UdpStats,
        now: Micros,
    ) -> Option<Range<usize>> {
        if let Some(filter) = self.quic.as_mut().map(|quic| &mut quic.reset_filter) {
            let datagrams = || send_batch::datagrams(range.clone(), segment).map(|range| &bytes[range]);
            datagrams().for_each(|datagram| filter.on_reply(datagram, now));
            if filter.is_active(now) && datagrams().any(|datagram| filter.is_suspect(datagram)) {
                stats.dropped_in(
                    &self.listener_state,
                    self.id,
                    DropReason::UnknownConnectionId,
                    datagrams().count(),
                );
                return None;
            }
        }
        self.limit_reply(range, segment, stats)
    }

    /// The state that a listener socket now has for this flow. On a QUIC port the flow keeps its route, even if its name
    /// would select another.
    pub(super) fn route_on(&self, listener: &ListenerSocket, shared: &Shared) -> Option<Rc<UdpListenerState>> {
        let Some(port) = &listener.quic_port else {
            return Some(Rc::clone(&listener.listener_state));
        };
        let (pool, name) = (self.listener_state.base.pool()?.number, self.server_name());
        port.route_of_pool(shared, pool, name.as_deref(), Some(&self.listener_state))
    }

    /// Follows the listener socket's current port, and whether it reads QUIC.
    pub(super) fn update_quic(&mut self, listener: &ListenerSocket) {
        if self.quic.is_some() != listener.reads_quic() {
            udp_socket::set_dont_fragment(&self.socket, self.endpoint.address, listener.reads_quic());
        }
        match &mut self.quic {
            _ if !listener.reads_quic() => {
                self.close_kernel_flow();
                self.quic = None;
            }
            Some(quic) => quic.port.clone_from(&listener.quic_port),
            None => self.quic = Some(Box::new(QuicFlow::new(listener, QuicState::default()))),
        }
    }

    /// The flow that replaces this one at another endpoint, if it is a QUIC flow.
    pub(super) fn reopening(&self) -> Option<Box<Opening>> {
        let quic = self.quic.as_ref()?;
        let mut flow = QuicFlow {
            state: quic.state.clone(),
            port: quic.port.clone(),
            handover: None,
            reset_filter: ResetFilter::default(),
        };
        flow.state.ids.forget_server_id();
        Some(Box::new(Opening {
            listener_state: Rc::clone(&self.listener_state),
            flow,
            choice: None,
        }))
    }
}
