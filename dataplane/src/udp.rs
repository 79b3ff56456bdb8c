//! The UDP flows of one thread.
//!
//! A datagram's way to an endpoint: taken from a [`ListenerSocket`] in a batch, its flow found or opened, and sent on the flow's own
//! connected socket, together with the others of that flow in the batch. A reply's way back: taken from that socket into
//! the [`Outbox`], and sent from the door at the end of the round, or when the outbox is full, together with all others.
//! What cannot be sent at once is dropped and counted: a queue would only make it late.
//!
//! Sockets are level-triggered, so that one receive a round is enough where one datagram is what comes.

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
mod stale;
mod stats;
mod uring;

use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use rustix::event::epoll::EventFlags;
use rustix::io::Errno;
use rustix::net::SendFlags;

use crate::admission::flow::FlowGuard;
use crate::core::close_reason::CloseReason;
use crate::core::flow::{Event, Expiry, Step};
use crate::core::flow_id::FlowId;
use crate::core::flow_table::FlowTable;
use crate::core::retry_buffer::Unanswered;
use crate::core::session::Side;
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;
use crate::core::wheel::Wheel;
use crate::io::clock::CachedClock;
use crate::io::neighbors::Unresolved;
use crate::io::recv_batch::{BATCH, RecvBatch};
use crate::io::send_batch::{self, Envelope, Messages, Report, SendBatch};
use crate::io::sockets;
use crate::io::udp_socket::{is_icmp, receive_together};
use crate::io::uring::reactor::Reactor;
use crate::state::Shared;
use crate::state::descriptors::OF_FLOW;
use crate::udp::listener_socket::ListenerSocket;
use crate::udp::outbox::{Outbox, Reply};
use crate::udp::record::Record;
use crate::udp::retry::Returned;
use crate::udp::stale::StaleSweep;
use crate::udp::stats::{UdpStats, drop_reason};
use crate::udp::uring::UringFlows;

/// Batches taken from one door before others have their turn.
const BATCHES: usize = 4;
/// Receives from one flow's socket before others have their turn, where datagrams come faster than rounds.
const TURN: usize = 16;

/// The UDP flows of one thread, and what they need to move.
pub(crate) struct Flows {
    shared: Arc<Shared>,
    epoll: Arc<OwnedFd>,
    seat: usize,
    plan: Option<Arc<guideway_model::Plan>>,
    quiescing: bool,
    doors: Slab<ListenerSocket>,
    records: Slab<Record>,
    table: FlowTable,
    wheel: Wheel,
    clock: CachedClock,
    ledger: UdpStats,
    intake: RecvBatch,
    outbox: Outbox,
    dispatch: SendBatch,
    unresolved: Unresolved,
    carrier: UringFlows,
    /// What a batch has for flows, in the order in which it came.
    pieces: Vec<Piece>,
    /// Datagrams for one flow, and the post that is made of them.
    gathered: Vec<Range<usize>>,
    post: Messages,
    /// Datagrams with their PROXY headers.
    headed: Vec<u8>,
    /// What may yet have to be sent elsewhere, and what is to be.
    unanswered: Unanswered,
    returned: Vec<Returned>,
    /// Rounds so far.
    round: u32,
    /// The next slot to be looked at after a change of plan.
    sweep: Option<u32>,
    stale_sweep: StaleSweep,
}

/// What was received at once for one flow.
#[derive(Debug)]
struct Piece {
    /// `None` once it is sent.
    flow: Option<Key>,
    place: Range<usize>,
    segment: Option<u16>,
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
        let ledger = UdpStats::new(shared, clock.clone());
        Flows {
            shared: Arc::clone(shared),
            epoll,
            seat,
            plan: None,
            quiescing: false,
            doors: Slab::default(),
            records: Slab::default(),
            table: FlowTable::default(),
            wheel: Wheel::new(clock.now()),
            clock,
            ledger,
            intake: RecvBatch::new(),
            outbox: Outbox::new(),
            dispatch: SendBatch::new(),
            unresolved: Unresolved::default(),
            carrier: UringFlows::default(),
            pieces: Vec::with_capacity(BATCH),
            gathered: Vec::new(),
            post: Messages::default(),
            headed: Vec::new(),
            unanswered: Unanswered::default(),
            returned: Vec::new(),
            round: 0,
            sweep: None,
            stale_sweep: StaleSweep::default(),
        }
    }

    /// Sockets of its flows.
    pub(crate) fn descriptors(&self) -> u64 {
        let parting = self.carrier.sockets();
        (self.records.len() + parting) as u64 * OF_FLOW
    }

    /// Gives back memory that a rush of flows has left; gives the bytes that records take.
    pub(crate) fn tidy(&mut self, now: Micros) -> usize {
        self.records.tidy(now);
        self.records.bytes()
    }

    /// Gives back the memory of buffers, and to the ring those of its own. Only between rounds.
    pub(crate) fn release(&mut self, ring: &mut Option<Reactor>) {
        self.intake.release();
        self.outbox.release();
        self.settle(ring, true);
    }

    /// A round of events begins.
    pub(crate) fn begin_round(&mut self) {
        self.round = self.round.wrapping_add(1);
    }

    /// A door has datagrams.
    #[inline(never)]
    pub(crate) fn receive(&mut self, ring: &mut Option<Reactor>, place: u32) {
        let Some(key) = self.doors.key(place) else { return };
        for _ in 0..BATCHES {
            let Some(door) = self.doors.get(key) else { return };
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
        while let Some(handed) = self.shared.udp.rings[self.seat].pop() {
            let dialled = handed.id.dialled();
            let found = (0..self.doors.slots()).find(|index| {
                let door = self.doors.tenant(*index);
                door.is_some_and(|door| door.listener == handed.listener && door.address.is_ipv4() == dialled.is_ipv4())
            });
            // Without a door the listener is gone, and the flow with it.
            let Some(door) = found.and_then(|index| self.doors.key(index)) else {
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
        if let Some(record) = self.records.get_mut(key) {
            self.returned.extend(record.returned());
        }
    }

    fn take_replies(&mut self, ring: &mut Option<Reactor>, key: Key, event: EventFlags) {
        let now = self.clock.now();
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if event.contains(EventFlags::ERR) {
            // The socket has an error even if its queue had no room for the entry, and would stay ready.
            sockets::take_error(&record.socket);
            record.read_errors(&mut self.ledger);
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
            if self.outbox.is_full() {
                self.send_replies(ring);
            }
            let Some(record) = self.records.get_mut(key) else {
                return;
            };
            let (place, segment) = match self.outbox.receive(&record.socket, record.together) {
                Ok(received) => received,
                Err(errno) if is_icmp(errno) => {
                    record.read_errors(&mut self.ledger);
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
            record.answered(datagrams, place.len(), &mut self.ledger);
            if let Some(place) = record.answers(place, segment, &mut self.ledger) {
                self.outbox.push(Reply {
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
        self.send_replies(ring);
        self.expire(ring);
        self.sweep(ring);
        self.sweep_stale();
        self.settle_rest(ring);
        if self
            .ledger
            .flush_deadline()
            .is_some_and(|deadline| deadline <= self.clock.now())
        {
            self.ledger.flush();
        }
    }

    /// When [`Flows::end_round`] has something to do.
    pub(crate) fn next_deadline(&self) -> Option<Micros> {
        let deadlines = [
            self.wheel.next_deadline(),
            self.ledger.flush_deadline(),
            self.stale_sweep.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether there is something to do at once.
    pub(crate) fn has_waiting(&self, ring: Option<&Reactor>) -> bool {
        self.sweep.is_some() || !self.returned.is_empty() || self.has_pending(ring)
    }

    /// Whether nothing can happen until the next order.
    pub(crate) fn is_idle(&self, ring: Option<&Reactor>) -> bool {
        self.doors.is_empty() && self.descriptors() == 0 && !self.has_waiting(ring) && self.next_deadline().is_none()
    }

    /// Whether completions are yet to be looked at.
    pub(crate) fn has_pending(&self, ring: Option<&Reactor>) -> bool {
        self.has_ended_receives() || ring.is_some_and(|reactor| !reactor.pending.is_empty())
    }

    /// Whether flows are yet to be looked at after a change of plan.
    pub(crate) fn is_walking(&self) -> bool {
        self.sweep.is_some()
    }

    /// Where what doors have received lies.
    fn received<'a>(&'a self, ring: Option<&'a Reactor>) -> &'a [u8] {
        match ring {
            Some(reactor) => reactor.ring.bytes(),
            None => self.intake.bytes(),
        }
    }

    fn take_in(&mut self, ring: &mut Option<Reactor>, mut arrival: Arrival) {
        if let Some(flow) = self.meet(ring, &mut arrival) {
            self.pieces.push(Piece {
                flow: Some(flow),
                place: arrival.place,
                segment: arrival.segment,
            });
        }
    }

    /// Sends the pieces to their flows' endpoints; they lie in `handed`, or else in the intake.
    fn forward(&mut self, ring: &mut Option<Reactor>, handed: Option<&[u8]>) {
        for index in 0..self.pieces.len() {
            let Some(flow) = self.pieces[index].flow else { continue };
            self.gathered.clear();
            for piece in &mut self.pieces[index..] {
                if piece.flow == Some(flow) {
                    piece.flow = None;
                    self.gathered
                        .extend(send_batch::datagrams(piece.place.clone(), piece.segment));
                }
            }
            self.keep(ring, flow, handed);
            if self.records.get(flow).is_some_and(|record| record.heading.is_some()) {
                self.forward_headed(ring, flow, handed);
                continue;
            }
            if handed.is_none() && ring.is_some() {
                let singly = self
                    .records
                    .get(flow)
                    .map(|record| record.singly[Side::Endpoint.index()]);
                let envelope = Envelope {
                    singly: singly.unwrap_or_default(),
                    ..Envelope::default()
                };
                self.post.clear();
                self.post.push(0, envelope, self.gathered.iter().cloned());
                self.post_to_ring(ring, None, |_, _| Some(flow));
                continue;
            }
            let bytes = handed.unwrap_or_else(|| self.intake.bytes());
            let Some(record) = self.records.get_mut(flow) else {
                continue;
            };
            let mut reports = Vec::new();
            // The one datagram of a quiet flow needs no message around it.
            if let [place] = self.gathered.as_slice() {
                match rustix::net::send(&record.socket, &bytes[place.clone()], SendFlags::DONTWAIT) {
                    Ok(_) => continue,
                    Err(errno) if is_icmp(errno) => reports.push(Report::Icmp),
                    Err(_) => {}
                }
            }
            let envelope = Envelope {
                singly: record.singly[Side::Endpoint.index()],
                ..Envelope::default()
            };
            self.post.clear();
            self.post.push(0, envelope, self.gathered.iter().cloned());
            self.dispatch
                .send(&record.socket, bytes, &self.post, |_, report| reports.push(report));
            record.handle_reports(&reports, &mut self.ledger);
            self.returned.extend(record.returned());
        }
        self.pieces.clear();
    }

    /// Sends what the outbox holds.
    fn send_replies(&mut self, ring: &mut Option<Reactor>) {
        self.shed_unresolved();
        while let Some(key) = self.outbox.next_door() {
            self.post.clear();
            self.outbox.fill(
                key,
                self.doors.get(key).is_some_and(ListenerSocket::is_wildcard),
                &mut self.post,
            );
            if ring.is_some() {
                self.post_to_ring(ring, Some(key), |flows, tag| flows.outbox.flow(tag));
                continue;
            }
            // Without its door a reply has nowhere to leave from: the listener is gone.
            let Some(door) = self.doors.get(key) else { continue };
            let (ledger, records, outbox) = (&mut self.ledger, &mut self.records, &self.outbox);
            self.dispatch
                .send(&door.socket, outbox.bytes(), &self.post, |tag, report| match report {
                    Report::Icmp => {}
                    Report::Singly => {
                        if let Some(record) = outbox.flow(tag).and_then(|flow| records.get_mut(flow)) {
                            record.singly[Side::Client.index()] = true;
                        }
                    }
                    Report::Failed(errno, count) => ledger.dropped(&door.lane, drop_reason(errno), count),
                });
        }
        self.outbox.clear();
    }

    /// Looks at every flow whose timer may have run out.
    fn expire(&mut self, ring: &mut Option<Reactor>) {
        while let Some(index) = self.wheel.take(&mut self.records, self.clock.now()) {
            let Some(key) = self.records.key(index) else { continue };
            let Some(record) = self.records.get(key) else { continue };
            match record.flow.expiry(self.clock.now()) {
                Expiry::Later(_) => {
                    self.pin_proven(key);
                    let look = self.records.get(key).map(|record| record.next_look(self.clock.now()));
                    self.wheel
                        .arm(&mut self.records, index, look.unwrap_or(self.clock.now()));
                }
                Expiry::Idle => self.close(ring, key, CloseReason::IdleTimeout),
            }
        }
    }

    /// The flow of an id, if this thread has it.
    fn find(&self, id: FlowId, hash: u64) -> Option<Key> {
        let records = &self.records;
        let is = |index| records.tenant(index).is_some_and(|record| record.id == id);
        self.table.find(hash, is).and_then(|index| records.key(index))
    }

    /// Whether a flow's lane is the one that its door has now.
    fn is_current(&self, record: &Record) -> bool {
        let door = self.doors.get(record.door);
        door.is_some_and(|door| Rc::ptr_eq(&door.lane, &record.lane))
    }
}
