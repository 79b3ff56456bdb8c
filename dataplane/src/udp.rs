//! The UDP flows of one thread.
//!
//! A datagram's way to an endpoint: taken from a [`ListenerSocket`] in a batch, its flow found or opened, and sent on the flow's own
//! connected socket, together with the others of that flow in the batch. A reply's way back: taken from that socket into
//! the [`Outbox`], and sent from the door at the end of the round, or when the outbox is full, together with all others.
//! What cannot be sent at once is dropped and counted: a queue would only make it late.
//!
//! Sockets are level-triggered, so that one receive a round is enough where one datagram is what comes.

mod driver;
mod errors;
mod lifecycle;
mod limits;
mod listener_socket;
mod listing;
mod outbox;
mod pins;
mod plans;
mod proxy_outbound;
mod record;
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
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::io::clock::CachedClock;
use crate::io::recv_batch::{BATCH, RecvBatch};
use crate::io::token::Token;
use crate::io::udp_socket::{is_icmp, receive_together};
use crate::io::uring::reactor::Reactor;
use crate::io::uring::{Completion, Telling};
use crate::io::{send_batch, sockets};
use crate::state::Shared;
use crate::state::descriptors::OF_FLOW;
use crate::udp::driver::Driver;
use crate::udp::listing::Listing;
use crate::udp::outbox::Reply;
use crate::udp::sender::Sender;
use crate::udp::stale::StaleSweep;
use crate::udp::state::UdpState;

/// Batches taken from one door before others have their turn.
const BATCHES: usize = 4;
/// Receives from one flow's socket before others have their turn, where datagrams come faster than rounds.
const TURN: usize = 16;

/// The UDP flows of one thread, and what they need to move.
pub(crate) struct Flows {
    state: UdpState,
    driver: Driver,
    sender: Sender,
    intake: RecvBatch,
    /// Reused between calls of [`Flows::collect`].
    completions: Vec<Completion>,
    plan: Option<Arc<guideway_model::Plan>>,
    quiescing: bool,
    /// Rounds so far.
    round: u32,
    /// The next slot to be looked at after a change of plan.
    sweep: Option<u32>,
    stale_sweep: StaleSweep,
}

/// What comes in for a flow.
#[derive(Debug)]
struct Arrival {
    door: Key,
    id: FlowId,
    /// In the intake, unless another thread has handed it over.
    place: Range<usize>,
    segment: Option<u16>,
    handed: bool,
    /// It was sent before, and refused.
    returned: bool,
    /// Of the flow that the client had so far, where that has lost its endpoint.
    guard: Option<Box<FlowGuard>>,
}

impl Arrival {
    fn datagrams(&self) -> u32 {
        u32::try_from(send_batch::count(self.place.len(), self.segment)).unwrap_or(u32::MAX)
    }
}

impl Flows {
    /// Methods that move datagrams borrow the worker's `ring`, and use system calls where there is none.
    pub(crate) fn new(shared: &Arc<Shared>, epoll: Arc<OwnedFd>, seat: usize, clock: CachedClock) -> Flows {
        Flows {
            state: UdpState::new(shared, seat, clock),
            driver: Driver::new(epoll),
            sender: Sender::new(),
            intake: RecvBatch::new(),
            completions: Vec::new(),
            plan: None,
            quiescing: false,
            round: 0,
            sweep: None,
            stale_sweep: StaleSweep::default(),
        }
    }

    /// Sockets of its flows.
    pub(crate) fn descriptors(&self) -> u64 {
        let parting = self.driver.sockets();
        (self.state.records.len() + parting) as u64 * OF_FLOW
    }

    /// Gives back memory that a rush of flows has left; gives the bytes that records take.
    pub(crate) fn tidy(&mut self, now: Micros) -> usize {
        self.state.records.tidy(now);
        self.state.records.bytes()
    }

    /// Gives back the memory of buffers, and to the ring those of its own. Only between rounds.
    pub(crate) fn release(&mut self, ring: &mut Option<Reactor>) {
        self.intake.release();
        self.sender.outbox.release();
        self.driver.settle(&mut self.state, ring, true);
    }

    /// A round of events begins.
    pub(crate) fn begin_round(&mut self) {
        self.round = self.round.wrapping_add(1);
    }

    /// A door has datagrams.
    #[inline(never)]
    pub(crate) fn receive(&mut self, ring: &mut Option<Reactor>, place: u32) {
        let Some(key) = self.state.doors.key(place) else { return };
        for _ in 0..BATCHES {
            let Some(door) = self.state.doors.get(key) else { return };
            let (address, port) = (door.address.ip(), door.address.port());
            let count = match self.intake.receive(&door.socket) {
                Ok(count) => count,
                Err(Errno::INTR) => continue,
                // Empty; another error is about a single datagram and told once.
                Err(_) => return,
            };
            for index in 0..count {
                let Some(received) = self.intake.received(index) else {
                    continue;
                };
                let dialled = SocketAddr::new(received.dialled.unwrap_or(address), port);
                self.take_in(
                    ring,
                    Arrival {
                        door: key,
                        id: FlowId::new(received.client, dialled),
                        place: received.place,
                        segment: received.segment,
                        handed: false,
                        returned: false,
                        guard: None,
                    },
                );
            }
            self.forward(ring, None);
            if count < BATCH {
                return;
            }
        }
    }

    /// Other threads have received datagrams of this one's flows.
    pub(crate) fn take_handed(&mut self, ring: &mut Option<Reactor>) {
        while let Some(handed) = self.state.shared.udp.rings[self.state.seat].pop() {
            let dialled = handed.id.dialled();
            let found = (0..self.state.doors.slots()).find(|index| {
                let door = self.state.doors.tenant(*index);
                door.is_some_and(|door| door.listener == handed.listener && door.address.is_ipv4() == dialled.is_ipv4())
            });
            // Without a door the listener is gone, and the flow with it.
            let Some(door) = found.and_then(|index| self.state.doors.key(index)) else {
                continue;
            };
            self.take_in(
                ring,
                Arrival {
                    door,
                    id: handed.id,
                    place: 0..handed.bytes.len(),
                    segment: handed.segment,
                    handed: true,
                    returned: false,
                    guard: None,
                },
            );
            self.forward(ring, Some(&handed.bytes));
        }
    }

    /// The socket of a flow is ready for something.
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
            record.read_errors(&mut self.state.ledger);
        }
        if !event.contains(EventFlags::IN) {
            return;
        }
        // One that was ready in the round before, too, is likely to hold more than one datagram.
        let turn = if record.round.wrapping_add(1) == self.round {
            TURN
        } else {
            1
        };
        record.round = self.round;
        for count in 0..turn {
            if self.sender.outbox.is_full() {
                self.sender.send_replies(&mut self.state, &mut self.driver, ring);
            }
            let Some(record) = self.state.records.get_mut(key) else {
                return;
            };
            let (place, segment) = match self.sender.outbox.receive(&record.socket, record.together) {
                Ok(received) => received,
                Err(errno) if is_icmp(errno) => {
                    record.read_errors(&mut self.state.ledger);
                    continue;
                }
                Err(Errno::INTR) => continue,
                Err(_) => return,
            };
            if count > 0 && !record.together {
                record.together = true;
                receive_together(&record.socket);
            }
            let datagrams = u32::try_from(send_batch::count(place.len(), segment)).unwrap_or(u32::MAX);
            let step = record.flow.on(Event::Replies(datagrams), now);
            record.answered(datagrams, place.len(), &mut self.state.ledger);
            if let Some(place) = record.answers(place, segment, &mut self.state.ledger) {
                self.sender.outbox.push(Reply {
                    flow: key,
                    door: record.door,
                    id: record.id,
                    place,
                    segment,
                    singly: record.singly[Side::Client.index()],
                });
            }
            if step == Step::DeliverLast {
                self.close(ring, key, CloseReason::RepliesDone);
                return;
            }
        }
    }

    /// A round of events ends.
    pub(crate) fn end_round(&mut self, ring: &mut Option<Reactor>) {
        self.send_elsewhere(ring);
        self.sender.send_replies(&mut self.state, &mut self.driver, ring);
        self.expire(ring);
        self.sweep(ring);
        self.stale_sweep.advance(&mut self.state);
        self.driver.settle_rest(&mut self.state, ring);
        if self
            .state
            .ledger
            .flush_deadline()
            .is_some_and(|deadline| deadline <= self.state.clock.now())
        {
            self.state.ledger.flush();
        }
    }

    /// When [`Flows::end_round`] has something to do.
    pub(crate) fn next_deadline(&self) -> Option<Micros> {
        let deadlines = [
            self.state.records.next_deadline(),
            self.state.ledger.flush_deadline(),
            self.stale_sweep.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether there is something to do at once.
    pub(crate) fn has_waiting(&self, ring: Option<&Reactor>) -> bool {
        self.sweep.is_some() || self.state.retries.has_pending() || self.has_pending(ring)
    }

    /// Whether nothing can happen until the next order.
    pub(crate) fn is_idle(&self, ring: Option<&Reactor>) -> bool {
        self.state.doors.is_empty()
            && self.descriptors() == 0
            && !self.has_waiting(ring)
            && self.next_deadline().is_none()
    }

    /// Whether completions are yet to be looked at.
    pub(crate) fn has_pending(&self, ring: Option<&Reactor>) -> bool {
        self.has_ended_receives() || ring.is_some_and(|reactor| !reactor.pending.is_empty())
    }

    /// Whether flows are yet to be looked at after a change of plan.
    pub(crate) fn is_walking(&self) -> bool {
        self.sweep.is_some()
    }

    /// Whether the worker has to wait in the ring: datagrams are waited for nowhere else.
    pub(crate) fn waits_in_ring(&self, reactor: &Reactor) -> bool {
        !(self.state.doors.is_empty()
            && self.state.records.is_empty()
            && self.driver.sockets() == 0
            && reactor.pending.is_empty())
    }

    /// Whether a multishot receive has ended and must be resubmitted.
    pub(crate) fn has_ended_receives(&self) -> bool {
        self.driver.has_ended_receives()
    }

    /// Cleans up after the worker has submitted the ring's queue.
    pub(crate) fn settled(&mut self, ring: &mut Option<Reactor>) {
        self.driver.settled(&mut self.state, ring, true);
    }

    pub(crate) fn listing(&self) -> Listing<'_> {
        Listing { state: &self.state }
    }

    /// Takes what has come, and gathers what is to leave.
    #[inline(never)]
    pub(crate) fn collect(&mut self, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        if reactor.pending.is_empty() {
            return;
        }
        let mut batch = std::mem::take(&mut self.completions);
        std::mem::swap(&mut batch, &mut reactor.pending);
        for completion in batch.drain(..) {
            match Token::decode(completion.word) {
                Token::UdpListener(place) => self.come(ring, place, completion),
                Token::Flow(key) => self.answered(ring, key, completion),
                _ => {}
            }
        }
        self.completions = batch;
        self.forward(ring, None);
        self.sender.send_replies(&mut self.state, &mut self.driver, ring);
    }

    /// Something came to a door.
    fn come(&mut self, ring: &mut Option<Reactor>, place: u32, completion: Completion) {
        let Some(reactor) = ring.as_mut() else { return };
        self.driver.spent.extend(completion.buffer);
        let Some(door) = self.state.doors.key(place) else {
            return;
        };
        if !completion.more {
            self.driver.ended.push(Token::UdpListener(place));
        }
        // An error is about a single datagram and told once; without buffers the datagrams wait in the socket.
        let (Ok(length), Some(buffer)) = (completion.result, completion.buffer) else {
            return;
        };
        let received = reactor.ring.received(buffer, length, Telling::Sender);
        let (Some(found), Some(received)) = (self.state.doors.get(door), received) else {
            return;
        };
        let Some(client) = received.sender else { return };
        let dialled = received.control.dialled().unwrap_or(found.address.ip());
        self.take_in(
            ring,
            Arrival {
                door,
                id: FlowId::new(client, SocketAddr::new(dialled, found.address.port())),
                segment: received
                    .control
                    .segment()
                    .filter(|segment| usize::from(*segment) < received.bytes.len()),
                place: received.bytes,
                handed: false,
                returned: false,
                guard: None,
            },
        );
    }

    /// Something came to the socket of a flow.
    fn answered(&mut self, ring: &mut Option<Reactor>, key: Key, completion: Completion) {
        let now = self.state.clock.now();
        let Some(reactor) = ring.as_mut() else { return };
        self.driver.spent.extend(completion.buffer);
        let Some(record) = self.state.records.get_mut(key) else {
            if !completion.more {
                self.driver.finish_close(completion.word, &self.state.shared);
            }
            return;
        };
        if !completion.more {
            record.armed = false;
            self.driver.ended.push(Token::Flow(key));
        }
        let (length, buffer) = match (completion.result, completion.buffer) {
            (Ok(length), Some(buffer)) => (length, buffer),
            (Err(errno), _) if is_icmp(errno) => {
                record.read_errors(&mut self.state.ledger);
                self.state.retries.schedule(record);
                return;
            }
            _ => return,
        };
        let Some(received) = reactor.ring.received(buffer, length, Telling::Control) else {
            return;
        };
        let segment = received
            .control
            .segment()
            .filter(|segment| usize::from(*segment) < received.bytes.len());
        // A second one in a batch: more are likely to come together.
        if record.round == self.round && !record.together {
            record.together = true;
            receive_together(&record.socket);
        }
        record.round = self.round;
        let datagrams = u32::try_from(send_batch::count(received.bytes.len(), segment)).unwrap_or(u32::MAX);
        let step = record.flow.on(Event::Replies(datagrams), now);
        record.answered(datagrams, received.bytes.len(), &mut self.state.ledger);
        if let Some(place) = record.answers(received.bytes, segment, &mut self.state.ledger) {
            self.sender.outbox.keep(Reply {
                flow: key,
                door: record.door,
                id: record.id,
                place,
                segment,
                singly: record.singly[Side::Client.index()],
            });
        }
        if step == Step::DeliverLast {
            self.close(ring, key, CloseReason::RepliesDone);
        }
    }

    /// Sends to the next endpoints what was refused in this round.
    fn send_elsewhere(&mut self, ring: &mut Option<Reactor>) {
        for returned in self.state.retries.take_pending() {
            let kept = self.state.retries.datagrams(&returned, self.state.clock.now());
            if let Some(door) = self.state.doors.get(returned.door).filter(|_| kept.is_empty()) {
                // A refusal is of one datagram, which was written over.
                self.state.ledger.dropped(&door.lane, DropReason::Refused, 1);
            }
            for datagram in kept {
                self.take_in(
                    ring,
                    Arrival {
                        door: returned.door,
                        id: returned.id,
                        place: 0..datagram.len(),
                        segment: None,
                        handed: true,
                        returned: true,
                        guard: None,
                    },
                );
                self.forward(ring, Some(&datagram));
            }
        }
    }

    /// Sends the queued datagrams. Their bytes are in `copy`, or else in the receive buffers.
    fn forward(&mut self, ring: &mut Option<Reactor>, copy: Option<&[u8]>) {
        let buffer = copy.or_else(|| ring.is_none().then(|| self.intake.bytes()));
        self.sender.forward(&mut self.state, &mut self.driver, ring, buffer);
    }

    fn take_in(&mut self, ring: &mut Option<Reactor>, mut arrival: Arrival) {
        if let Some(flow) = self.meet(ring, &mut arrival) {
            self.sender.queue(flow, arrival.place, arrival.segment);
        }
    }

    /// Looks at every flow whose timer may have run out.
    fn expire(&mut self, ring: &mut Option<Reactor>) {
        while let Some(index) = self.state.records.take_due(self.state.clock.now()) {
            let Some(key) = self.state.records.key(index) else {
                continue;
            };
            let Some(record) = self.state.records.get_mut(key) else {
                continue;
            };
            match record.flow.expiry(self.state.clock.now()) {
                Expiry::Later(_) => {
                    record.pin_proven(&self.state.shared, self.state.clock.now());
                    let deadline = record.next_look(self.state.clock.now());
                    self.state.records.rearm(key, deadline);
                }
                Expiry::Idle => self.close(ring, key, CloseReason::IdleTimeout),
            }
        }
    }
}
