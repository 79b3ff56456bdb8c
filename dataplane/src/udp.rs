//! The UDP flows of one worker.
//!
//! Client datagrams are received from a listener socket in batches. [`Flows`] finds or opens each one's flow, and
//! the [`Sender`] sends them on the flow's connected socket. Replies collect in the sender's outbox, and are sent from
//! the listener socket at the end of the round (one event loop iteration) or when the outbox is full. A datagram that
//! cannot be sent at once is dropped and counted, because queueing would only add delay.
//!
//! Sockets are level-triggered, so a single datagram costs one receive call.

mod completions;
mod driver;
mod errors;
mod eviction;
mod lifecycle;
mod limits;
mod listener_socket;
mod listing;
mod outbox;
mod pins;
mod plans;
pub(crate) mod probe;
mod proxy_outbound;
mod quic;
mod record;
mod replication;
mod retry;
mod send_queue;
mod sender;
mod stale;
mod state;
mod stats;
mod store;

use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::event::epoll::EventFlags;
use rustix::io::Errno;

use crate::admission::flow::FlowGuard;
use crate::core::close_reason::CloseReason;
use crate::core::drops::DropReason;
use crate::core::flow::{Event, Expiry, Step};
use crate::core::flow_id::FlowId;
use crate::core::quic::Handshakes;
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::io::clock::CachedClock;
use crate::io::recv_batch::{BATCH, RecvBatch};
use crate::io::udp_socket::{enable_gro, is_icmp};
use crate::io::uring::Completion;
use crate::io::uring::reactor::Reactor;
use crate::io::{send_batch, sockets};
use crate::state::Shared;
use crate::state::descriptors::PER_FLOW;
use crate::udp::driver::Driver;
use crate::udp::listener_socket::ListenerSocket;
use crate::udp::listing::Listing;
use crate::udp::outbox::Reply;
use crate::udp::quic::Opening;
use crate::udp::replication::Publication;
use crate::udp::sender::Sender;
use crate::udp::stale::StaleSweep;
use crate::udp::state::UdpState;

/// Maximum batches read from one listener socket per round, for fairness.
const BATCHES: usize = 4;
/// Maximum receives from a busy flow's socket per round.
const MAX_RECEIVES: usize = 16;

/// Handles a worker's UDP events, and opens and closes its flows.
pub(crate) struct Flows {
    state: UdpState,
    driver: Driver,
    sender: Sender,
    recv_batch: RecvBatch,
    /// Reused between calls of [`Flows::collect`].
    completions: Vec<Completion>,
    plan: Option<Arc<guideway_plan::Plan>>,
    quiescing: bool,
    /// The event loop iteration count.
    round: u32,
    /// The next slot to refresh after a plan change.
    sweep: Option<u32>,
    stale_sweep: StaleSweep,
    publication: Publication,
    handshakes: Handshakes,
    /// A copy of the QUIC datagram that is being routed.
    quic_datagram: Vec<u8>,
}

/// One datagram or GRO batch from a client.
#[derive(Debug)]
struct Arrival {
    listener: Key,
    id: FlowId,
    /// The byte range in the receive buffer, or in the copy if `handed` is set.
    range: Range<usize>,
    segment: Option<u16>,
    handed: bool,
    /// A retry of a datagram that an endpoint refused.
    is_retry: bool,
    /// The limits inherited from the client's previous flow, if that lost its endpoint.
    guard: Option<Box<FlowGuard>>,
    /// The route and state of the QUIC flow that it opens.
    quic: Option<Box<Opening>>,
}

impl Arrival {
    /// Its datagrams in `range`, for the flow `id`.
    fn part(&self, id: FlowId, range: Range<usize>) -> Arrival {
        Arrival {
            listener: self.listener,
            id,
            range,
            segment: None,
            handed: self.handed,
            is_retry: self.is_retry,
            guard: None,
            quic: None,
        }
    }

    fn datagrams(&self) -> u32 {
        u32::try_from(send_batch::count(self.range.len(), self.segment)).unwrap_or(u32::MAX)
    }
}

impl Flows {
    /// Methods that move datagrams borrow the worker's `ring`, and use system calls where there is none.
    pub(crate) fn new(shared: &Arc<Shared>, epoll: Arc<OwnedFd>, worker_index: usize, clock: CachedClock) -> Flows {
        Flows {
            state: UdpState::new(shared, worker_index, clock),
            driver: Driver::new(epoll),
            sender: Sender::new(),
            recv_batch: RecvBatch::new(),
            completions: Vec::new(),
            plan: None,
            quiescing: false,
            round: 0,
            sweep: None,
            stale_sweep: StaleSweep::default(),
            publication: Publication::default(),
            handshakes: Handshakes::default(),
            quic_datagram: Vec::new(),
        }
    }

    pub(crate) fn descriptors(&self) -> u64 {
        let closing = self.driver.sockets();
        (self.state.records.len() + closing) as u64 * PER_FLOW
    }

    /// The number of open flows.
    pub(crate) fn count(&self) -> usize {
        self.state.records.len()
    }

    /// Frees the slots that a burst has left; returns the memory used by records.
    pub(crate) fn tidy(&mut self, now: Micros) -> usize {
        self.state.records.tidy(now);
        self.state.records.bytes()
    }

    /// Releases buffer memory and recycles the ring's buffers. Call only between rounds.
    pub(crate) fn release(&mut self, ring: &mut Option<Reactor>) {
        self.recv_batch.release();
        self.sender.outbox.release();
        self.driver.submit(&mut self.state, ring, true);
    }

    pub(crate) fn begin_round(&mut self) {
        self.round = self.round.wrapping_add(1);
    }

    /// Handles a readable listener socket.
    #[inline(never)]
    pub(crate) fn receive(&mut self, ring: &mut Option<Reactor>, index: u32) {
        let Some(key) = self.state.listeners.key(index) else {
            return;
        };
        if ring.is_some() {
            return self.driver.mark_active(&mut self.state, key);
        }
        for _ in 0..BATCHES {
            let Some(listener) = self.state.listeners.get(key) else {
                return;
            };
            let (address, port) = (listener.address.ip(), listener.address.port());
            let count = match self.recv_batch.receive(&listener.socket) {
                Ok(count) => count,
                Err(Errno::INTR) => continue,
                // The socket is empty. Any other error concerns one datagram and is reported once.
                Err(_) => return,
            };
            for index in 0..count {
                let Some(received) = self.recv_batch.received(index) else {
                    continue;
                };
                let dialled = SocketAddr::new(received.dialled.unwrap_or(address), port);
                self.handle_arrival(
                    ring,
                    Arrival {
                        listener: key,
                        id: FlowId::new(received.client, dialled),
                        range: received.range,
                        segment: received.segment,
                        handed: false,
                        is_retry: false,
                        guard: None,
                        quic: None,
                    },
                    None,
                );
            }
            self.forward(ring, None);
            if count < BATCH {
                return;
            }
        }
    }

    /// Forwards datagrams that other workers received for this worker's flows.
    pub(crate) fn take_handed(&mut self, ring: &mut Option<Reactor>) {
        while let Some(handed) = self.state.shared.udp.migration_queues[self.state.worker_index].pop() {
            let dialled = handed.id.dialled();
            let found = (0..self.state.listeners.slots()).find(|index| {
                let listener = self.state.listeners.tenant(*index);
                listener.is_some_and(|listener| {
                    listener.key == handed.listener && listener.address.is_ipv4() == dialled.is_ipv4()
                })
            });
            // The listener has been removed, and its flows with it.
            let Some(listener) = found.and_then(|index| self.state.listeners.key(index)) else {
                continue;
            };
            self.handle_arrival(
                ring,
                Arrival {
                    listener,
                    id: handed.id,
                    range: 0..handed.bytes.len(),
                    segment: handed.segment,
                    handed: true,
                    is_retry: false,
                    guard: None,
                    quic: None,
                },
                Some(&handed.bytes),
            );
            self.forward(ring, Some(&handed.bytes));
        }
    }

    /// Handles an epoll event on a flow's socket.
    #[inline(never)]
    pub(crate) fn reply(&mut self, ring: &mut Option<Reactor>, key: Key, event: EventFlags) {
        self.take_replies(ring, key, event);
        if let Some(record) = self.state.records.get_mut(key) {
            self.state.retries.schedule(record);
        }
    }

    fn take_replies(&mut self, ring: &mut Option<Reactor>, key: Key, event: EventFlags) {
        let now = self.state.clock.now();
        let Some(record) = self.state.records.get_mut(key) else {
            return;
        };
        if event.contains(EventFlags::ERR) {
            // The socket has an error even if its queue had no room for the entry, and would stay ready.
            sockets::take_error(&record.socket);
            record.read_errors(&mut self.state.stats);
        }
        if !event.contains(EventFlags::IN) {
            return;
        }
        // A socket that was also ready in the previous round probably holds several datagrams.
        let budget = if record.round.wrapping_add(1) == self.round {
            MAX_RECEIVES
        } else {
            1
        };
        record.round = self.round;
        for count in 0..budget {
            if self.sender.outbox.is_full() {
                self.sender.send_replies(&mut self.state, &mut self.driver, ring);
            }
            let Some(record) = self.state.records.get_mut(key) else {
                return;
            };
            let (range, segment) = match self.sender.outbox.receive(&record.socket, record.has_gro) {
                Ok(received) => received,
                Err(errno) if is_icmp(errno) => {
                    record.read_errors(&mut self.state.stats);
                    continue;
                }
                Err(Errno::INTR) => continue,
                Err(_) => return,
            };
            if count > 0 && !record.has_gro {
                record.has_gro = true;
                enable_gro(&record.socket);
            }
            let datagrams = u32::try_from(send_batch::count(range.len(), segment)).unwrap_or(u32::MAX);
            let step = record.flow.on(Event::Replies(datagrams), now);
            record.count_replies(datagrams, range.len(), &mut self.state.stats);
            if record.learn_from_replies(self.sender.outbox.bytes(), &range, segment) {
                record.publish(&self.state.shared, self.state.worker_index, key);
            }
            let bytes = self.sender.outbox.bytes();
            if let Some(range) = record.filter_replies(bytes, (range, segment), &mut self.state.stats, now) {
                self.sender.outbox.push(Reply {
                    flow: key,
                    listener: record.listener,
                    id: record.id,
                    range,
                    segment,
                    no_gso: record.no_gso[Side::Client.index()],
                });
            }
            if step == Step::DeliverLast {
                self.close(ring, key, CloseReason::RepliesDone);
                return;
            }
        }
    }

    /// Sends retries and replies, and runs timers and sweeps.
    pub(crate) fn end_round(&mut self, ring: &mut Option<Reactor>) {
        self.send_retries(ring);
        self.sender.send_replies(&mut self.state, &mut self.driver, ring);
        self.expire(ring);
        self.sweep(ring);
        self.stale_sweep.advance(&mut self.state);
        self.retire_superseded();
        self.publication.advance(&self.state);
        self.drop_abandoned_handshakes();
        self.driver.submit_if_needed(&mut self.state, ring);
        if self
            .state
            .stats
            .flush_deadline()
            .is_some_and(|deadline| deadline <= self.state.clock.now())
        {
            self.state.stats.flush();
        }
    }

    /// The next deadline for [`Flows::end_round`].
    pub(crate) fn next_deadline(&self) -> Option<Micros> {
        let deadlines = [
            self.state.records.next_deadline(),
            self.state.stats.flush_deadline(),
            self.stale_sweep.deadline(),
            self.handshakes.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether work is pending, so that the worker must not block.
    pub(crate) fn has_waiting(&self, ring: Option<&Reactor>) -> bool {
        self.sweep.is_some()
            || self.publication.is_running()
            || self.state.retries.has_pending()
            || self.has_pending(ring)
    }

    /// Whether nothing can happen until the next command.
    pub(crate) fn is_idle(&self, ring: Option<&Reactor>) -> bool {
        self.state.listeners.is_empty()
            && self.descriptors() == 0
            && !self.has_waiting(ring)
            && self.next_deadline().is_none()
    }

    /// Whether completions are waiting to be handled.
    pub(crate) fn has_pending(&self, ring: Option<&Reactor>) -> bool {
        self.has_ended_receives() || ring.is_some_and(|reactor| !reactor.pending.is_empty())
    }

    /// Whether the scan after a plan change is still running.
    pub(crate) fn is_scanning(&self) -> bool {
        self.sweep.is_some()
    }

    /// Whether the worker must wait in the ring for the sake of UDP.
    pub(crate) fn waits_in_ring(&self, reactor: &mut Reactor) -> bool {
        self.has_traffic(reactor) || self.driver.needs_ring() || !reactor.ring.is_empty()
    }

    fn has_traffic(&self, reactor: &Reactor) -> bool {
        self.descriptors() > 0 || !reactor.pending.is_empty()
    }

    /// Whether a multishot receive has ended and must be resubmitted.
    pub(crate) fn has_ended_receives(&self) -> bool {
        self.driver.has_ended_receives()
    }

    /// Cleans up after the worker has submitted the ring's queue.
    pub(crate) fn after_submit(&mut self, ring: &mut Option<Reactor>) {
        self.driver.after_submit(&mut self.state, ring, true);
        if ring.as_ref().is_some_and(|reactor| !self.has_traffic(reactor)) {
            self.driver.mark_idle(&mut self.state);
        }
    }

    pub(crate) fn listing(&self) -> Listing<'_> {
        Listing { state: &self.state }
    }

    /// Resends this round's refused datagrams to the next endpoints.
    fn send_retries(&mut self, ring: &mut Option<Reactor>) {
        for retry in self.state.retries.take_pending() {
            let saved = retry.datagrams(self.state.clock.now());
            if let Some(listener) = self.state.listeners.get(retry.listener).filter(|_| saved.is_empty()) {
                // The saved datagram was overwritten. One ICMP error means one loss.
                self.state
                    .stats
                    .dropped(&listener.listener_state, DropReason::Refused, 1);
            }
            for datagram in saved {
                self.handle_arrival(
                    ring,
                    Arrival {
                        listener: retry.listener,
                        id: retry.id,
                        range: 0..datagram.len(),
                        segment: None,
                        handed: true,
                        is_retry: true,
                        guard: None,
                        quic: None,
                    },
                    Some(&datagram),
                );
                self.forward(ring, Some(&datagram));
            }
        }
    }

    /// Sends the queued datagrams. Their bytes are in `copy`, or else in the receive buffers.
    fn forward(&mut self, ring: &mut Option<Reactor>, copy: Option<&[u8]>) {
        let buffer = copy.or_else(|| ring.is_none().then(|| self.recv_batch.bytes()));
        self.sender.forward(&mut self.state, &mut self.driver, ring, buffer);
    }

    /// Queues an arrival for its flow. Its bytes are in `copy`, or else in the receive buffers.
    fn handle_arrival(&mut self, ring: &mut Option<Reactor>, mut arrival: Arrival, copy: Option<&[u8]>) {
        if arrival.range.len() == probe::REQUEST_BYTES && self.answer_probe(ring, &arrival, copy) {
            return;
        }
        if self
            .state
            .listeners
            .get(arrival.listener)
            .is_some_and(ListenerSocket::reads_quic)
        {
            return self.handle_quic(ring, arrival, copy);
        }
        self.retire_superseded();
        if let Some(flow) = self.find_or_open(ring, &mut arrival) {
            self.sender.queue(flow, arrival.range, arrival.segment);
        }
    }

    /// Handles expired flow timers.
    fn expire(&mut self, ring: &mut Option<Reactor>) {
        while let Some(index) = self.state.records.take_due(self.state.clock.now()) {
            let Some(key) = self.state.records.key(index) else {
                continue;
            };
            if let Some(reason) = self.poll_handover(key) {
                self.close(ring, key, reason);
            }
            let Some(record) = self.state.records.get_mut(key) else {
                continue;
            };
            match record.flow.expiry(self.state.clock.now()) {
                Expiry::Later(_) => {
                    record.pin_if_proven(&self.state.shared, self.state.clock.now());
                    let deadline = record.next_deadline(self.state.clock.now());
                    self.state.records.rearm(key, deadline);
                }
                Expiry::Idle => self.close(ring, key, CloseReason::IdleTimeout),
            }
        }
    }
}
