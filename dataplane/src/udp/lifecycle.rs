//! Opens and closes UDP flows.

mod handover;
mod per_datagram;

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use guideway_model::plan::Why;

use super::{Arrival, Flows};
use crate::admission::flow::FlowGuard;
use crate::core::close_reason::CloseReason;
use crate::core::desired_pins::PROVEN;
use crate::core::drops::DropReason;
use crate::core::flow::{Choice, Event, Flow, Step};
use crate::core::retry_buffer::Last;
use crate::core::selection::{self, Attempt, ConnectFailure, TryLimits};
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::core::stale::QUIET;
use crate::core::time::Micros;
use crate::core::wheel::Link;
use crate::io::sockets;
use crate::io::uring::reactor::Reactor;
use crate::listener::First;
use crate::state::Admission;
use crate::state::flows::directory::Owner;
use crate::state::flows::handover::Handed;
use crate::state::flows::ports::Lease;
use crate::telemetry::EndpointCounters;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::{Pin, Record};

/// The result of a successful connect.
struct Dialed {
    attempt: Attempt,
    endpoint: Rc<EndpointCounters>,
    socket: OwnedFd,
    lease: Lease,
}

/// The endpoint selection for a new flow.
struct Chosen {
    /// The hash used for the selection.
    hash: u64,
    first: First,
}

impl Record {
    /// The attempt that redispatch continues from. A flow that has been on a standby endpoint for a while starts again
    /// with the primary endpoints, which may be back.
    fn refused_attempt(&self, now: Micros) -> Attempt {
        let mut attempt = self.attempt;
        if attempt.why == Why::Standby && now.since(self.opened) >= PROVEN {
            attempt.first = attempt.entry;
        }
        attempt
    }
}

impl Flows {
    /// Finds or opens the flow of an arrival; `None` if its datagrams were dropped, handed over or split.
    pub(super) fn meet(&mut self, ring: &mut Option<Reactor>, arrival: &mut Arrival) -> Option<Key> {
        let hash = arrival.id.hash(self.state.shared.udp.seed);
        let Some(key) = self.state.records.find(arrival.id, hash) else {
            return self.meet_new(ring, arrival, hash, None);
        };
        let record = self.state.records.get(key)?;
        let current = record.door == arrival.door && self.state.is_current(record);
        if !current && !self.refresh(ring, key, arrival.door) {
            return self.meet_new(ring, arrival, hash, None);
        }
        let now = self.state.clock.now();
        let record = self.state.records.get_mut(key)?;
        if record.flow.quiet(now) >= QUIET {
            record.retire_and_unpin_if_stale(&self.state.shared, now);
        }
        // A retry has already passed the rate limit.
        if !arrival.returned && !record.holds(arrival, &mut self.state.ledger, self.state.clock.now()) {
            return None;
        }
        match record.flow.on(Event::Datagrams(arrival.datagrams()), now) {
            Step::Choose(choice) => self.choose_anew(ring, arrival, key, choice),
            Step::Nothing | Step::Forward | Step::Deliver | Step::DeliverLast | Step::Close(_) => {
                self.take(arrival, key)
            }
        }
    }

    /// Counts admitted datagrams for their flow.
    fn take(&mut self, arrival: &Arrival, key: Key) -> Option<Key> {
        let record = self.state.records.get_mut(key)?;
        record.pin_serial = self.state.shared.pin_serial.load(Ordering::Acquire);
        record.bytes[Side::Client.index()] += arrival.place.len() as u64;
        self.state
            .ledger
            .relayed_at(&record.endpoint, Side::Client, arrival.place.len());
        self.state
            .ledger
            .asked(&record.lane, !record.flow.is_unanswered(), arrival);
        record.pin_proven(&self.state.shared, self.state.clock.now());
        Some(key)
    }

    pub(crate) fn close(&mut self, ring: &mut Option<Reactor>, key: Key, reason: CloseReason) {
        self.listing().tell_closed(key, reason);

        let Some(record) = self.state.records.remove(key) else {
            return;
        };

        self.state.ledger.closed(&record, reason);
        // After a shutdown the flow continues through another node, which needs the pin.
        if reason != CloseReason::NodeShutdown {
            record.unpin(&self.state.shared);
        }
        self.forget(&record);
        self.driver.part(&mut self.state, ring, key, record);
    }

    /// Opens a flow that this worker does not know, unless another worker owns it.
    fn meet_new(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &mut Arrival,
        hash: u64,
        chosen: Option<Chosen>,
    ) -> Option<Key> {
        let lane = Rc::clone(&self.state.doors.get(arrival.door)?.lane);
        if arrival.guard.is_none() && !lane.serves(arrival, &mut self.state) {
            return None;
        }
        if lane.lane.is_per_datagram() && !arrival.id.is_split() {
            self.split(ring, arrival, &lane);
            return None;
        }
        match self.state.shared.udp.directory.claim(arrival.id, hash, self.state.seat) {
            Owner::Asker => {}
            Owner::Other(seat) => {
                self.hand_over(ring, arrival, &lane, seat);
                return None;
            }
        }
        let opened = self.admit(arrival, &lane).and_then(|guard| {
            let opened = self.open(ring, arrival, Rc::clone(&lane), hash, chosen, guard);
            if opened.is_err() {
                lane.census.leave(arrival.id.client().ip(), lane.limits.client);
                self.state.shared.flow_over();
            }
            opened
        });
        match opened {
            Ok(key) => Some(key),
            Err(reason) => {
                self.state.shared.udp.directory.release(arrival.id, hash);
                let datagrams = arrival.datagrams() as usize;
                self.state.ledger.dropped(&lane, DropReason::refused(reason), datagrams);
                self.state.ledger.rejected(&lane, arrival.id, reason);
                None
            }
        }
    }

    /// Passes datagrams to the worker that owns their flow.
    fn hand_over(&mut self, ring: &mut Option<Reactor>, arrival: &Arrival, lane: &UdpListenerState, seat: usize) {
        let datagrams = arrival.datagrams();
        // Hand over only once, so that datagrams cannot loop between two workers.
        if arrival.handed {
            self.state
                .ledger
                .dropped(lane, DropReason::HandoverLost, datagrams as usize);
            return;
        }
        let received = ring
            .as_ref()
            .map_or(self.intake.bytes(), |reactor| reactor.ring.bytes());
        let listener = self.state.doors.get(arrival.door).map(|door| door.listener);
        let handed = listener.map(|listener| Handed {
            listener,
            id: arrival.id,
            bytes: received[arrival.place.clone()].into(),
            segment: arrival.segment,
        });
        let ring = self.state.shared.udp.rings.get(seat);
        if let (Some(handed), Some(ring)) = (handed, ring)
            && ring.push(handed)
        {
            self.state.shared.seats[seat].rouse();
            self.state.ledger.handed_over(lane, datagrams);
        } else {
            self.state
                .ledger
                .dropped(lane, DropReason::HandoverFull, datagrams as usize);
        }
    }

    /// Applies admission control to a new flow. Existing flows are never evicted for it.
    fn admit(
        &mut self,
        arrival: &mut Arrival,
        lane: &Rc<UdpListenerState>,
    ) -> Result<Option<Box<FlowGuard>>, CloseReason> {
        if self.quiescing {
            return Err(CloseReason::NodeShutdown);
        }
        let guard = lane.admit(arrival, &mut self.state)?;
        if self.state.shared.flow_begins() != Admission::Granted {
            return Err(CloseReason::Overload);
        }
        if !lane.census.admit(arrival.id.client().ip(), lane.limits) {
            self.state.shared.flow_over();
            return Err(CloseReason::FlowLimit);
        }
        Ok(guard)
    }

    fn open(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        lane: Rc<UdpListenerState>,
        hash: u64,
        chosen: Option<Chosen>,
        guard: Option<Box<FlowGuard>>,
    ) -> Result<Key, CloseReason> {
        let now = self.state.clock.now();
        let chosen = match chosen {
            Some(chosen) => chosen,
            None => {
                let (hash, first) = lane.lane.choose_again(arrival.id.client(), &self.state.shared, now);
                Chosen { hash, first: first? }
            }
        };
        let place = lane.lane.place(chosen.hash, self.state.ledger.generation);
        let First { attempt, mut held, .. } = chosen.first;
        let dialed = match self.dial(&lane, chosen.hash, hash, attempt) {
            Ok(dialed) => dialed,
            Err((tries, reason)) => {
                self.state.ledger.failed(&lane, arrival.id, tries, reason);
                return Err(reason);
            }
        };
        if let Some(held) = &mut held {
            held.settle(dialed.endpoint.address, dialed.attempt.number > 1, now);
        }
        let mut flow = Flow::open(lane.terms(dialed.attempt.entry, &self.state.shared), now);
        flow.on(Event::Datagrams(arrival.datagrams()), now);

        self.state.ledger.asked(&lane, false, arrival);
        let record = Record {
            id: arrival.id,
            counted: lane.limits.client,
            hash,
            flow,
            door: arrival.door,
            lane,
            attempt: dialed.attempt,
            place,
            endpoint: dialed.endpoint,
            socket: dialed.socket,
            lease: dialed.lease,
            link: Link::default(),
            opened: now,
            bytes: [arrival.place.len() as u64, 0],
            singly: [false; 2],
            gso_verified: [0; 2],
            together: false,
            round: self.round.wrapping_sub(2),
            armed: false,
            pin: Pin::None,
            pin_serial: self.state.shared.pin_serial.load(Ordering::Acquire),
            held,
            kept: Last::default(),
            heading: None,
            guard,
        };
        Ok(self.insert(ring, record))
    }

    /// Stores a new flow, reports it, and starts receiving its replies.
    fn insert(&mut self, ring: &mut Option<Reactor>, record: Record) -> Key {
        self.state.ledger.opened(&record);
        let key = self.state.records.insert(record, None);
        if let Some(record) = self.state.records.get_mut(key) {
            record.prepare_proxy_header(&self.state.shared, self.state.seat, key);
            if let Some(deadline) = record.pin_opened(&self.state.shared, self.state.clock.now()) {
                self.state.records.rearm(key, deadline);
            }
        }
        self.listing().tell_opened(key);
        self.driver.listen_to(&mut self.state, ring, key);
        key
    }

    /// Connects to an endpoint, redispatching on failure. The error includes the number of tries.
    fn dial(
        &mut self,
        lane: &UdpListenerState,
        choice: u64,
        hash: u64,
        first: Attempt,
    ) -> Result<Dialed, (u8, CloseReason)> {
        let sources = &self.state.shared.sources;
        let mut attempt = first;
        loop {
            let endpoint = lane.lane.endpoint(attempt, &self.state.shared);
            let endpoint = endpoint.ok_or((0, CloseReason::NoEndpoint))?.tally;
            let source = sources.choose(endpoint.address, choice, attempt.sources_tried);
            self.state.ledger.attempted(lane, &endpoint, attempt.number);
            let errno = match self.state.shared.udp.ports.connect(endpoint.target(), source, hash) {
                Ok((socket, lease)) => {
                    return Ok(Dialed {
                        attempt,
                        endpoint,
                        socket,
                        lease,
                    });
                }
                Err(errno) => errno,
            };
            let failure = sockets::connect_failure(errno, endpoint.address);
            self.state.ledger.connect_failed(lane, &endpoint, failure);
            if let Some(suspect) = lane.lane.suspect(attempt, failure) {
                self.state.shared.suspect(suspect);
            }
            let limits = self.state.shared.config.try_limits().from(first);
            match lane
                .lane
                .next(choice, attempt, (failure, false), &self.state.shared, limits)
            {
                Some(next) => attempt = next,
                None => {
                    let reason = match failure {
                        ConnectFailure::NoLocalPort => CloseReason::PortsExhausted,
                        _ => failure.reason(),
                    };
                    return Err((attempt.number, reason));
                }
            }
        }
    }

    /// Replaces a flow that has lost its endpoint, on the client's next datagram.
    fn choose_anew(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &mut Arrival,
        key: Key,
        choice: Choice,
    ) -> Option<Key> {
        let record = self.state.records.get(key)?;
        let (lane, hash) = (&record.lane.lane, record.hash);
        let (choice_hash, first) = lane.rechoose(arrival.id.client(), &self.state.shared, self.state.clock.now());
        let is_refused = matches!(choice, Choice::Next);
        let next = match choice {
            Choice::Anew => None,
            Choice::Next => {
                // ICMP reported the endpoint as unreachable.
                if let Some(suspect) = lane.suspect(record.attempt, ConnectFailure::Refused) {
                    self.state.shared.suspect(suspect);
                }
                let limits = if arrival.returned {
                    self.state.shared.config.try_limits()
                } else {
                    TryLimits::NONE
                };
                let refused = (ConnectFailure::Refused, false);
                let next = lane.next(
                    choice_hash,
                    record.refused_attempt(self.state.clock.now()),
                    refused,
                    &self.state.shared,
                    limits,
                );
                // Every endpoint has refused the datagram, so retrying is up to the client.
                if arrival.returned && next.is_none() {
                    let datagrams = arrival.datagrams() as usize;
                    self.state.ledger.dropped(&record.lane, DropReason::Refused, datagrams);
                    return None;
                }
                next
            }
        };
        let chosen = match (first, next) {
            (Ok(first), Some(attempt)) => Some(First { attempt, ..first }),
            (Err(_), Some(attempt)) => Some(First::free(attempt)),
            (first, None) => first.ok(),
        };
        let address = |attempt: Attempt| -> Option<SocketAddr> { selection::address(lane.pool()?, attempt.entry) };
        if chosen.as_ref().and_then(|first| address(first.attempt)) == Some(record.endpoint.address) {
            let record = self.state.records.get_mut(key)?;
            record.flow.on(Event::Kept, self.state.clock.now());
            record
                .flow
                .on(Event::Datagrams(arrival.datagrams()), self.state.clock.now());
            let (pinned, is_unanswered) = (record.pinned(), record.flow.is_unanswered());
            record.pin_again(pinned, &self.state.shared);
            if is_refused && is_unanswered {
                // The PROXY header was lost with the first datagram.
                record.prepare_proxy_header(&self.state.shared, self.state.seat, key);
            }
            return self.take(arrival, key);
        }
        arrival.guard = self.state.records.get_mut(key)?.guard.take();
        self.close(ring, key, CloseReason::EndpointGone);
        let chosen = chosen.map(|first| Chosen {
            hash: choice_hash,
            first,
        });
        self.meet_new(ring, arrival, hash, chosen)
    }

    fn forget(&self, record: &Record) {
        self.state.shared.udp.directory.release(record.id, record.hash);
        record.lane.census.leave(record.id.client().ip(), record.counted);
        self.state.shared.flow_over();
    }
}
