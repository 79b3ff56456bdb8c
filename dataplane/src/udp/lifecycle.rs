//! Opens and closes UDP flows.

mod per_datagram;
mod upgrade;

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use guideway_plan::node::Protocol;
use guideway_plan::plan::Why;
use guideway_plan::trace::Step as TraceStep;

use super::{Arrival, Flows};
use crate::admission::flow::FlowGuard;
use guideway_plan::session::RateMeter;

use crate::core::close_reason::CloseReason;
use crate::core::desired_pins::PROVEN;
use crate::core::drops::DropReason;
use crate::core::flow::{Choice, Event, Flow, Step};
use crate::core::idle_entries::NamespaceId;
use crate::core::retry_buffer::Last;
use crate::core::selection::{self, Attempt, ConnectFailure, TryLimits};
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::core::stale::QUIET;
use crate::core::time::Micros;
use crate::core::wheel::Link;
use crate::io::uring::reactor::Reactor;
use crate::io::{sockets, udp_socket};
use crate::listener::session_ids::local_id;
use crate::listener::{Selection, avoided, skip_ejected};
use crate::state::Shared;
use crate::state::flows::directory::Owner;
use crate::state::flows::migration::Handed;
use crate::state::flows::ports::Lease;
use crate::telemetry::EndpointCounters;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::quic::kernel_handover::QuicHandover;
use crate::udp::record::{Pin, Record};
use crate::udp::replication::overridden;

/// The result of a successful connect.
struct Connected {
    attempt: Attempt,
    endpoint: Rc<EndpointCounters>,
    socket: OwnedFd,
    lease: Lease,
    handover: Option<Box<QuicHandover>>,
}

/// The endpoint selection for a new flow.
struct Chosen {
    /// The hash used for the selection.
    hash: u64,
    first: Selection,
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

    /// Whether the flow's endpoint fails this node's checks, and another does not. A QUIC connection could not go on elsewhere.
    fn has_healthier_endpoint(&self, shared: &Shared, now: Micros) -> bool {
        let pool = self.listener_state.base.pool().filter(|_| self.quic.is_none());
        let Some((pool, is_avoided)) = pool.and_then(|pool| Some((pool, avoided(pool, shared, now)?))) else {
            return false;
        };
        let mut others = pool.ready().chain(pool.standby_candidates(0));
        is_avoided(self.attempt.entry) && others.any(|entry| !is_avoided(entry))
    }
}

impl Flows {
    /// Finds or opens the flow of an arrival; `None` if its datagrams were dropped, handed over or split.
    pub(super) fn find_or_open(&mut self, ring: &mut Option<Reactor>, arrival: &mut Arrival) -> Option<Key> {
        let hash = arrival.id.hash(self.state.shared.udp.seed);
        let Some(key) = self.state.records.find(arrival.id, hash) else {
            return self.open_or_migrate(ring, arrival, hash, None);
        };
        let record = self.state.records.get(key)?;
        let current = record.listener == arrival.listener && self.state.is_current(record);
        if !current && !self.refresh(ring, key, arrival.listener) {
            return self.open_or_migrate(ring, arrival, hash, None);
        }
        self.continue_flow(ring, arrival, key)
    }

    /// Admits an arrival to a flow that is current. Returns that flow or its replacement.
    #[inline]
    pub(super) fn continue_flow(&mut self, ring: &mut Option<Reactor>, arrival: &mut Arrival, key: Key) -> Option<Key> {
        let now = self.state.clock.now();
        let record = self.state.records.get_mut(key)?;
        if record.flow.quiet(now) >= QUIET {
            record.retire_and_unpin_if_stale(&self.state.shared, now);
        }
        if record.flow.lacks_reply(now) && record.has_healthier_endpoint(&self.state.shared, now) {
            record.flow.on(Event::Removed, now);
        }
        // A retry has already passed the rate limit.
        if !arrival.is_retry && !record.apply_rate_limit(arrival, &mut self.state.stats, self.state.clock.now()) {
            return None;
        }
        match record.flow.on(Event::Datagrams(arrival.datagrams()), now) {
            Step::Choose(choice) => self.reselect(ring, arrival, key, choice),
            Step::Nothing | Step::Forward | Step::Deliver | Step::DeliverLast | Step::Close(_) => {
                self.account_arrival(arrival, key)
            }
        }
    }

    /// Opens the flow that `arrival.quic` describes.
    pub(super) fn open_quic(&mut self, ring: &mut Option<Reactor>, arrival: &mut Arrival) -> Option<Key> {
        self.open_or_migrate(ring, arrival, arrival.id.hash(self.state.shared.udp.seed), None)
    }

    /// Counts admitted datagrams for their flow.
    fn account_arrival(&mut self, arrival: &Arrival, key: Key) -> Option<Key> {
        let record = self.state.records.get_mut(key)?;
        record.pin_serial = self.state.shared.pin_serial.load(Ordering::Acquire);
        record.count_bytes(Side::Client, arrival.range.len(), self.state.clock.now());
        self.state
            .stats
            .relayed_at(&record.endpoint, Side::Client, arrival.range.len());
        self.state
            .stats
            .count_requests(&record.listener_state, !record.flow.is_unanswered(), arrival);
        let size = (arrival.datagrams(), arrival.range.len());
        (self.state.stats).trace_datagrams(record, Side::Client, size, || TraceStep::Forwarded);
        record.pin_if_proven(&self.state.shared, self.state.clock.now());
        Some(key)
    }

    pub(crate) fn close(&mut self, ring: &mut Option<Reactor>, key: Key, reason: CloseReason) {
        self.count_forwarded(key);
        self.listing().publish_closed(key, reason);

        let Some(mut record) = self.state.records.remove(key) else {
            return;
        };

        let id = local_id(Protocol::Udp, self.state.worker_index, key);
        self.state.stats.closed(&record, id, reason);
        // After a shutdown the flow continues through another node, which needs the pin, the replica and the kernel's flow.
        if reason != CloseReason::NodeShutdown {
            record.unpin(&self.state.shared);
            record.close_kernel_flow();
            record.withdraw(&self.state.shared, self.state.worker_index, key);
        }
        self.forget(&record);
        self.driver.close_socket(&mut self.state, ring, key, record);
    }

    /// Opens a flow that this worker does not know, unless another worker owns it.
    fn open_or_migrate(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &mut Arrival,
        hash: u64,
        chosen: Option<Chosen>,
    ) -> Option<Key> {
        let listener_state = Rc::clone(match &arrival.quic {
            Some(opening) => &opening.listener_state,
            None => &self.state.listeners.get(arrival.listener)?.listener_state,
        });
        if arrival.guard.is_none() && !listener_state.serves(arrival, &mut self.state) {
            return None;
        }
        if listener_state.base.is_per_datagram() && !arrival.id.is_split() {
            self.split(ring, arrival, &listener_state);
            return None;
        }
        match self
            .state
            .shared
            .udp
            .directory
            .claim(arrival.id, hash, self.state.worker_index)
        {
            Owner::Caller => {}
            Owner::Other(worker_index) => {
                self.hand_over(ring, arrival, &listener_state, worker_index);
                return None;
            }
        }
        let opened = self.admit(ring, arrival, &listener_state, hash).and_then(|guard| {
            let opened = self.open(ring, arrival, Rc::clone(&listener_state), hash, chosen, guard);
            if opened.is_err() {
                listener_state
                    .flow_counts
                    .leave(arrival.id.client().ip(), listener_state.limits.client);
                self.state.shared.release_flow();
            }
            opened
        });
        match opened {
            Ok(key) => Some(key),
            Err(reason) => {
                self.state.shared.udp.directory.release(arrival.id, hash);
                let datagrams = arrival.datagrams() as usize;
                self.state
                    .stats
                    .dropped_in(&listener_state, arrival.id, DropReason::refused(reason), datagrams);
                self.state
                    .stats
                    .rejected(&listener_state, arrival.id, arrival.server_name(), reason);
                None
            }
        }
    }

    /// Passes datagrams to the worker that owns their flow.
    pub(super) fn hand_over(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        listener_state: &UdpListenerState,
        worker_index: usize,
    ) {
        let datagrams = arrival.datagrams();
        // Hand over only once, so that datagrams cannot loop between two workers.
        if arrival.handed {
            self.state
                .stats
                .dropped_in(listener_state, arrival.id, DropReason::HandoverLost, datagrams as usize);
            return;
        }
        let received = ring
            .as_ref()
            .map_or(self.recv_batch.bytes(), |reactor| reactor.ring.bytes());
        let listener = self.state.listeners.get(arrival.listener).map(|listener| listener.key);
        let handed = listener.map(|listener| Handed {
            listener,
            id: arrival.id,
            bytes: received[arrival.range.clone()].into(),
            segment: arrival.segment,
        });
        let queue = self.state.shared.udp.migration_queues.get(worker_index);
        if let (Some(handed), Some(queue)) = (handed, queue)
            && queue.push(NamespaceId::of(listener_state.base.counters.names.namespace()), handed)
        {
            self.state.shared.workers[worker_index].wake();
            self.state.stats.handed_over(listener_state, datagrams);
        } else {
            self.state
                .stats
                .dropped_in(listener_state, arrival.id, DropReason::HandoverFull, datagrams as usize);
        }
    }

    /// Applies admission control to a new flow.
    fn admit(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &mut Arrival,
        listener_state: &Rc<UdpListenerState>,
        hash: u64,
    ) -> Result<Option<Box<FlowGuard>>, CloseReason> {
        if self.quiescing {
            return Err(CloseReason::NodeShutdown);
        }
        self.keep_descriptors_free(ring, listener_state, hash);
        let guard = listener_state.admit(arrival, &mut self.state)?;
        self.count_flow(ring, listener_state, arrival.id.client().ip(), hash)?;
        Ok(guard)
    }

    fn open(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &mut Arrival,
        listener_state: Rc<UdpListenerState>,
        hash: u64,
        chosen: Option<Chosen>,
        guard: Option<Box<FlowGuard>>,
    ) -> Result<Key, CloseReason> {
        let now = self.state.clock.now();
        let chosen = match chosen {
            Some(chosen) => chosen,
            None => self.select(arrival, &listener_state)?,
        };
        let table_position = listener_state
            .base
            .table_position(chosen.hash, self.state.stats.generation);
        let Selection {
            attempt,
            mut affinity_ref,
            ..
        } = chosen.first;
        let connected = match self.connect(ring, &listener_state, arrival, (chosen.hash, hash), attempt) {
            Ok(connected) => connected,
            Err((tries, reason)) => {
                self.state.stats.failed(&listener_state, arrival, tries, reason);
                return Err(reason);
            }
        };
        if let Some(affinity_ref) = &mut affinity_ref {
            affinity_ref.confirm(connected.endpoint.address, connected.attempt.number > 1);
        }
        let mut flow = Flow::open(
            listener_state.flow_settings(connected.attempt.entry, &self.state.shared),
            now,
        );
        flow.on(Event::Datagrams(arrival.datagrams()), now);

        self.state.stats.count_requests(&listener_state, false, arrival);
        let record = Record {
            id: arrival.id,
            client_prefix: listener_state.limits.client,
            flow,
            listener: arrival.listener,
            listener_state,
            attempt: connected.attempt,
            table_position,
            endpoint: connected.endpoint,
            socket: connected.socket,
            lease: connected.lease,
            link: Link::default(),
            opened: now,
            response_us: None,
            bytes: [arrival.range.len() as u64, 0],
            meter: RateMeter::with_first(self.state.clock.now().millis(), arrival.range.len() as u64),
            no_gso: [false; 2],
            gso_verified: [0; 2],
            has_gro: false,
            round: self.round.wrapping_sub(2),
            armed: false,
            pin: Pin::None,
            pin_serial: self.state.shared.pin_serial.load(Ordering::Acquire),
            affinity_ref,
            saved: Last::default(),
            proxy_header: None,
            guard,
            quic: (arrival.quic.take()).map(|opening| opening.into_flow(connected.handover)),
        };
        Ok(self.insert(ring, record))
    }

    /// Selects a new flow's endpoint: by its connection ID or by another node's record, or else as for a new session.
    fn select(&self, arrival: &Arrival, listener_state: &UdpListenerState) -> Result<Chosen, CloseReason> {
        let (shared, now) = (&self.state.shared, self.state.clock.now());
        let (hash, first) = listener_state.base.select_endpoint(arrival.id.client(), shared, now);
        let known = match &arrival.quic {
            Some(opening) => opening.choice,
            None => listener_state.replicated_choice(arrival.id, None, shared),
        };
        let first = first.map(|first| {
            skip_ejected(
                &listener_state.base,
                (arrival.id.client().ip(), hash),
                first,
                shared,
                now,
            )
        });
        let first = overridden(first, known)?;
        Ok(Chosen { hash, first })
    }

    /// Stores a new flow, reports it, and starts receiving its replies.
    fn insert(&mut self, ring: &mut Option<Reactor>, record: Record) -> Key {
        if record.quic.is_some() {
            udp_socket::set_dont_fragment(&record.socket, record.endpoint.address, true);
        }
        let key = self.state.records.insert(record, None);
        if let Some(record) = self.state.records.get_mut(key) {
            (self.state.stats).opened(record, local_id(Protocol::Udp, self.state.worker_index, key));
            record.prepare_proxy_header(&self.state.shared, self.state.worker_index, key);
            record.publish(&self.state.shared, self.state.worker_index, key);
            let deadline = record.pin_opened(&self.state.shared, self.state.clock.now());
            if let Some(deadline) = deadline.or_else(|| record.handover()?.due) {
                self.state.records.rearm(key, deadline);
            }
        }
        self.listing().publish_opened(key);
        self.driver.register_flow(&mut self.state, ring, key);
        key
    }

    /// Connects to an endpoint, redispatching on failure. The error includes the number of tries.
    fn connect(
        &mut self,
        ring: &mut Option<Reactor>,
        listener_state: &UdpListenerState,
        arrival: &Arrival,
        (choice, hash): (u64, u64),
        first: Attempt,
    ) -> Result<Connected, (u8, CloseReason)> {
        let mut attempt = first;
        loop {
            let endpoint = listener_state.base.endpoint(attempt, &self.state.shared);
            let endpoint = endpoint.ok_or((0, CloseReason::NoEndpoint))?.counters;
            let source = self
                .state
                .shared
                .sources
                .choose(endpoint.address, choice, attempt.sources_tried);
            self.state.stats.attempted(listener_state, &endpoint, attempt.number);
            self.keep_ports_free(ring, listener_state, (endpoint.target(), source), hash);
            let (ports, pool) = (&self.state.shared.udp.ports, listener_state.base.pool());
            let is_transparent = pool.is_some_and(|pool| pool.preserves_client_address(attempt.entry));
            let (target, now) = (endpoint.target(), self.state.clock.now());
            let (from_nat, handover) = match arrival.quic {
                Some(_) => QuicHandover::connect(
                    &self.state.shared,
                    listener_state,
                    (arrival.id, target),
                    is_transparent,
                    now,
                ),
                None => (None, None),
            };
            let opened = match from_nat {
                Some(connected) => Ok(connected),
                None if is_transparent => ports.connect_transparent(target, arrival.id.client(), hash),
                None => ports.connect(target, source, hash),
            };
            let errno = match opened {
                Ok((socket, lease)) => {
                    return Ok(Connected {
                        attempt,
                        endpoint,
                        socket,
                        lease,
                        handover,
                    });
                }
                Err(errno) => errno,
            };
            let failure = sockets::connect_failure(errno, endpoint.address);
            self.state
                .stats
                .connect_failed(listener_state, (arrival.id.client(), &endpoint), failure);
            self.state.stats.trace(listener_state, arrival.id, Some(target), || {
                TraceStep::ConnectFailed(failure.as_str().to_owned())
            });
            if let Some(suspect) = listener_state.base.suspect(attempt, failure) {
                self.state
                    .shared
                    .suspect(listener_state.base.counters.names.namespace(), suspect);
            }
            let limits = self.state.shared.config.try_limits().from(first);
            match listener_state
                .base
                .next(choice, attempt, (failure, false), &self.state.shared, limits)
            {
                Some(next) => attempt = next,
                None if failure == ConnectFailure::NoLocalPort => {
                    return Err((attempt.number, CloseReason::PortsExhausted));
                }
                None => return Err((attempt.number, failure.reason())),
            }
        }
    }

    /// Replaces a flow that has lost its endpoint, on the client's next datagram.
    fn reselect(&mut self, ring: &mut Option<Reactor>, arrival: &mut Arrival, key: Key, choice: Choice) -> Option<Key> {
        let record = self.state.records.get(key)?;
        let (listener_state, hash) = (&record.listener_state.base, record.id.hash(self.state.shared.udp.seed));
        let (choice_hash, first) =
            listener_state.rechoose(arrival.id.client(), &self.state.shared, self.state.clock.now());
        let is_refused = matches!(choice, Choice::Next);
        let first = overridden(first, record.later_choice(&self.state.shared).filter(|_| !is_refused));
        let next = match choice {
            Choice::Anew => None,
            Choice::Next => {
                // ICMP reported the endpoint as unreachable.
                if let Some(suspect) = listener_state.suspect(record.attempt, ConnectFailure::Refused) {
                    self.state
                        .shared
                        .suspect(listener_state.counters.names.namespace(), suspect);
                }
                let limits = if arrival.is_retry {
                    self.state.shared.config.try_limits()
                } else {
                    TryLimits::NONE
                };
                let refused = (ConnectFailure::Refused, false);
                let next = listener_state.next(
                    choice_hash,
                    record.refused_attempt(self.state.clock.now()),
                    refused,
                    &self.state.shared,
                    limits,
                );
                // Every endpoint has refused the datagram, so retrying is up to the client.
                if arrival.is_retry && next.is_none() {
                    let datagrams = arrival.datagrams() as usize;
                    self.state
                        .stats
                        .dropped_in(&record.listener_state, record.id, DropReason::Refused, datagrams);
                    return None;
                }
                next
            }
        };
        let chosen = match (first, next) {
            (Ok(first), Some(attempt)) => Some(Selection { attempt, ..first }),
            (Err(_), Some(attempt)) => Some(Selection::new(attempt)),
            (first, None) => first.ok(),
        };
        let address =
            |attempt: Attempt| -> Option<SocketAddr> { selection::address(listener_state.pool()?, attempt.entry) };
        if chosen.as_ref().and_then(|first| address(first.attempt)) == Some(record.endpoint.address) {
            return self.keep_endpoint(arrival, key, is_refused);
        }
        arrival.quic = record.reopening();
        arrival.guard = self.state.records.get_mut(key)?.guard.take();
        self.close(ring, key, CloseReason::EndpointGone);
        let chosen = chosen.map(|first| Chosen {
            hash: choice_hash,
            first,
        });
        self.open_or_migrate(ring, arrival, hash, chosen)
    }

    /// Continues a flow whose reselection has found the same endpoint.
    fn keep_endpoint(&mut self, arrival: &Arrival, key: Key, is_refused: bool) -> Option<Key> {
        let (shared, now) = (&self.state.shared, self.state.clock.now());
        let record = self.state.records.get_mut(key)?;
        record.flow.on(Event::Kept, now);
        record.flow.on(Event::Datagrams(arrival.datagrams()), now);
        let (pinned, is_unanswered) = (record.pinned(), record.flow.is_unanswered());
        record.refresh_pin(pinned, shared);
        if !is_refused {
            record.publish_selected_at(shared, self.state.worker_index, key, now);
        } else if is_unanswered {
            // The PROXY header was lost with the first datagram.
            record.prepare_proxy_header(shared, self.state.worker_index, key);
        }
        self.account_arrival(arrival, key)
    }

    fn forget(&self, record: &Record) {
        let udp = &self.state.shared.udp;
        udp.directory.release(record.id, record.id.hash(udp.seed));
        record
            .listener_state
            .flow_counts
            .leave(record.id.client().ip(), record.client_prefix);
        self.state.shared.release_flow();
    }
}
