//! The io_uring driver for UDP flows.
//!
//! Each door and each flow has one receive outstanding, which goes on by itself. What has come is looked at in batches: a
//! batch's datagrams are found their flows, what leaves is gathered, and all of it is handed over with one call, which
//! also brings the next batch. Only then may the kernel have the batch's buffers back.
//!
//! A socket is kept open until the kernel is done with its receive, or a send that was not handed over yet could leave by
//! another that has got the same number.

mod handover;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;

use super::{Arrival, Flows};
use crate::core::close_reason::CloseReason;
use crate::core::flow::{Event, Step};
use crate::core::flow_id::FlowId;
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::io::send_batch::{self, Envelope, Messages, Report};
use crate::io::token::Token;
use crate::io::udp_socket::{is_icmp, receive_together};
use crate::io::uring::reactor::Reactor;
use crate::io::uring::{Completion, Datagrams, Sent, Telling};
use crate::state::flows::ports::Lease;
use crate::udp::outbox::Reply;
use crate::udp::record::Record;
use crate::udp::stats::drop_reason;

/// Buffers that a round has used after which they are given back before the thread waits.
const MANY: usize = 64;
/// How long a cancelled receive is waited for before the thread looks again.
const SOON: Duration = Duration::from_millis(10);

/// What a thread's flows have in a ring.
#[derive(Debug, Default)]
pub(super) struct UringFlows {
    batch: Vec<Completion>,
    /// Buffers that were looked at; the kernel gets them back when what leaves of them is handed over.
    spent: Vec<u16>,
    /// Receives that ended and are to be asked for again.
    ended: Vec<Token>,
    /// Flows that are over, by the word of their receive, until that has ended.
    leaving: BTreeMap<u64, Leaving>,
    /// Those without a receive, until what was asked for is handed over.
    left: Vec<Leaving>,
    /// For messages that are sent a second time.
    post: Messages,
}

/// What a flow that is over still has.
#[derive(Debug)]
struct Leaving {
    socket: OwnedFd,
    endpoint: SocketAddr,
    lease: Lease,
}

impl UringFlows {
    /// Sockets of flows that are over.
    pub(super) fn sockets(&self) -> usize {
        self.leaving.len() + self.left.len()
    }
}

impl Flows {
    /// Whether the worker has to wait in the ring: datagrams are waited for nowhere else.
    pub(crate) fn waits_in_ring(&self, reactor: &Reactor) -> bool {
        !(self.doors.is_empty() && self.records.is_empty() && self.carrier.sockets() == 0 && reactor.pending.is_empty())
    }

    /// Whether a receive has ended and is to be submitted again.
    pub(crate) fn has_ended_receives(&self) -> bool {
        !self.carrier.ended.is_empty()
    }

    /// Takes what has come, and gathers what is to leave.
    #[inline(never)]
    pub(crate) fn collect(&mut self, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        if reactor.pending.is_empty() {
            return;
        }
        let mut batch = std::mem::take(&mut self.carrier.batch);
        std::mem::swap(&mut batch, &mut reactor.pending);
        for completion in batch.drain(..) {
            match Token::decode(completion.word) {
                Token::UdpListener(place) => self.come(ring, place, completion),
                Token::Flow(key) => self.answered(ring, key, completion),
                _ => {}
            }
        }
        self.carrier.batch = batch;
        self.forward(ring, None);
        self.send_replies(ring);
    }

    /// Hands over at once what others may wait for: ports that flows had, and most of the buffers.
    pub(super) fn settle_rest(&mut self, ring: &mut Option<Reactor>) {
        if !self.carrier.left.is_empty() || self.carrier.spent.len() >= MANY {
            self.settle(ring, true);
        }
    }

    /// Asks for what comes to a door.
    pub(super) fn arm_door(&mut self, ring: &mut Option<Reactor>, door: Key) {
        if let (Some(reactor), Some(found)) = (ring.as_mut(), self.doors.get(door)) {
            reactor.receive(&found.socket, Telling::Sender, Token::UdpListener(door.index).encode());
        }
    }

    /// Takes a door's socket back from the kernel. What it has received and was not looked at is lost, like what waits in
    /// any socket that is closed.
    pub(super) fn disarm_door(&mut self, ring: &mut Option<Reactor>, door: Key) {
        self.settle(ring, false);
        let Some(reactor) = ring.as_mut() else { return };
        let word = Token::UdpListener(door.index).encode();
        let mut ended = self
            .carrier
            .ended
            .extract_if(.., |token| token.encode() == word)
            .count()
            > 0;
        if !ended {
            reactor.cancel(word);
            reactor.enter();
        }
        while !ended {
            let spent = &mut self.carrier.spent;
            let is_its = |completion: &mut Completion| {
                let its = completion.word == word;
                if its {
                    spent.extend(completion.buffer);
                    ended |= !completion.more;
                }
                its
            };
            reactor.pending.extract_if(.., is_its).for_each(drop);
            if !ended {
                reactor.enter_for(SOON);
            }
        }
    }

    /// Asks for what comes to a flow's socket.
    pub(super) fn arm_flow(&mut self, ring: &mut Option<Reactor>, key: Key) {
        if let (Some(reactor), Some(record)) = (ring.as_mut(), self.records.get_mut(key)) {
            reactor.receive(&record.socket, Telling::Control, Token::Flow(key).encode());
            record.armed = true;
        }
    }

    /// Closes the socket of a flow that is over, and lets others have its port.
    pub(super) fn part(&mut self, ring: &mut Option<Reactor>, key: Key, record: Record) {
        // Its client's affinity entry has one session less.
        drop(record.held);
        let leaving = Leaving {
            socket: record.socket,
            endpoint: record.endpoint.target(),
            lease: record.lease,
        };
        match ring.as_mut() {
            None => self.let_go(leaving),
            Some(reactor) if record.armed => {
                let word = Token::Flow(key).encode();
                reactor.cancel(word);
                self.carrier.leaving.insert(word, leaving);
            }
            Some(_) => self.carrier.left.push(leaving),
        }
    }

    /// The thread ends, and the ring with it.
    pub(super) fn part_all(&mut self, ring: &mut Option<Reactor>) {
        for index in 0..self.doors.slots() {
            if let Some(door) = self.doors.key(index) {
                self.disarm_door(ring, door);
            }
        }
        self.settle(ring, true);
        let _closing = ring.take();
        let leaving = std::mem::take(&mut self.carrier.leaving);
        for leaving in leaving.into_values().chain(std::mem::take(&mut self.carrier.left)) {
            self.let_go(leaving);
        }
    }

    /// Whoever gets the port next can have it: its socket is closed.
    fn let_go(&self, leaving: Leaving) {
        drop(leaving.socket);
        self.shared.udp.ports.release(leaving.endpoint, leaving.lease);
    }

    /// Puts the messages of the post into the ring: replies that leave by a door, or what goes to the endpoint of a flow.
    /// Bytes lie in the ring's buffers.
    pub(super) fn post_to_ring(
        &mut self,
        ring: &mut Option<Reactor>,
        door: Option<Key>,
        flow_of: impl Fn(&Flows, usize) -> Option<Key>,
    ) {
        for number in 0..self.post.len() {
            let Some((tag, outline)) = self.post.message(number) else {
                return;
            };
            let Some(flow) = flow_of(self, tag) else { continue };
            let sent = Sent {
                flow,
                door,
                to: outline.to,
                from: outline.from,
                segment: outline.segment,
                datagrams: Datagrams::of(outline.datagrams),
            };
            // Once more after the ring has been emptied.
            for _ in 0..2 {
                let socket = match door {
                    Some(door) => self.doors.get(door).map(|door| &door.socket),
                    None => self.records.get(flow).map(|record| &record.socket),
                };
                let (Some(reactor), Some(socket)) = (ring.as_mut(), socket) else {
                    break;
                };
                let word = |number| Token::Sent(number).encode();
                if reactor.ring.send(socket, &sent, word).is_ok() {
                    break;
                }
                self.settle(ring, false);
            }
            if let Some(segment) = sent.segment
                && number + 1 < self.post.len()
            {
                self.verify_gso(ring, &sent, segment);
            }
        }
    }

    /// Submits a queued GSO send at once, unless its segment size is known to work for the flow. If the kernel rejects
    /// it, its datagrams are resent individually, and later sends of the same submission would have overtaken them.
    fn verify_gso(&mut self, ring: &mut Option<Reactor>, sent: &Sent, segment: u16) {
        let side = sent.door.map_or(Side::Endpoint, |_| Side::Client).index();
        let record = self.records.get(sent.flow);
        if record.is_some_and(|record| segment <= record.gso_verified[side]) {
            return;
        }
        self.settle(ring, false);
        if let Some(record) = self.records.get_mut(sent.flow)
            && !record.singly[side]
        {
            record.gso_verified[side] = segment;
        }
    }

    /// Hands over what was asked for; with `recycle` everything that was received has been looked at, and its buffers may
    /// be used again.
    pub(super) fn settle(&mut self, ring: &mut Option<Reactor>, recycle: bool) {
        if let Some(reactor) = ring.as_mut() {
            reactor.enter();
            self.settled(ring, recycle);
        }
    }

    /// What was asked for is handed over.
    pub(crate) fn settled(&mut self, ring: &mut Option<Reactor>, recycle: bool) {
        self.send_again(ring);
        let Some(reactor) = ring.as_mut() else { return };
        reactor.ring.clear();
        for leaving in std::mem::take(&mut self.carrier.left) {
            self.let_go(leaving);
        }
        if !recycle {
            return;
        }
        let Some(reactor) = ring.as_mut() else { return };
        if !self.carrier.spent.is_empty() {
            reactor.ring.give_back(&mut self.carrier.spent);
        }
        if self.carrier.ended.is_empty() {
            return;
        }
        for token in std::mem::take(&mut self.carrier.ended) {
            match token {
                Token::UdpListener(place) => {
                    if let Some(key) = self.doors.key(place) {
                        self.arm_door(ring, key);
                    }
                }
                Token::Flow(key) => self.arm_flow(ring, key),
                _ => {}
            }
        }
    }

    /// Looks after messages that did not go: an error that had come back for an earlier datagram is told once, and the
    /// message sent again.
    fn send_again(&mut self, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        for (number, errno) in std::mem::take(&mut reactor.failed) {
            let Some(sent) = reactor.ring.sent(number) else {
                continue;
            };
            let (socket, lane) = match sent.door {
                Some(door) => match self.doors.get(door) {
                    Some(door) => (&door.socket, &door.lane),
                    None => continue,
                },
                None => match self.records.get(sent.flow) {
                    Some(record) => (&record.socket, &record.lane),
                    None => continue,
                },
            };
            let mut reports = Vec::new();
            if errno == Errno::AGAIN {
                reports.push(Report::Failed(errno, sent.datagrams.places().len()));
            } else {
                reports.extend(is_icmp(errno).then_some(Report::Icmp));
                let envelope = Envelope {
                    to: sent.to,
                    from: sent.from,
                    singly: sent.segment.is_none(),
                };
                self.carrier.post.clear();
                self.carrier
                    .post
                    .push(0, envelope, sent.datagrams.places().iter().cloned());
                let bytes = reactor.ring.bytes();
                self.dispatch
                    .send(socket, bytes, &self.carrier.post, |_, report| reports.push(report));
            }
            if sent.door.is_some() {
                for report in &reports {
                    if let Report::Failed(errno, count) = *report {
                        self.ledger.dropped(lane, drop_reason(errno), count);
                    }
                }
            }
            let Some(record) = self.records.get_mut(sent.flow) else {
                continue;
            };
            if sent.door.is_some() {
                record.singly[Side::Client.index()] |= reports.contains(&Report::Singly);
            } else {
                record.handle_reports(&reports, &mut self.ledger);
                self.returned.extend(record.returned());
            }
        }
    }

    /// Something came to a door.
    fn come(&mut self, ring: &mut Option<Reactor>, place: u32, completion: Completion) {
        let Some(reactor) = ring.as_mut() else { return };
        self.carrier.spent.extend(completion.buffer);
        let Some(door) = self.doors.key(place) else { return };
        if !completion.more {
            self.carrier.ended.push(Token::UdpListener(place));
        }
        // An error is about a single datagram and told once; without buffers the datagrams wait in the socket.
        let (Ok(length), Some(buffer)) = (completion.result, completion.buffer) else {
            return;
        };
        let received = reactor.ring.received(buffer, length, Telling::Sender);
        let (Some(found), Some(received)) = (self.doors.get(door), received) else {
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
        let now = self.clock.now();
        let Some(reactor) = ring.as_mut() else { return };
        self.carrier.spent.extend(completion.buffer);
        let Some(record) = self.records.get_mut(key) else {
            if !completion.more
                && let Some(leaving) = self.carrier.leaving.remove(&completion.word)
            {
                self.let_go(leaving);
            }
            return;
        };
        if !completion.more {
            record.armed = false;
            self.carrier.ended.push(Token::Flow(key));
        }
        let (length, buffer) = match (completion.result, completion.buffer) {
            (Ok(length), Some(buffer)) => (length, buffer),
            (Err(errno), _) if is_icmp(errno) => {
                record.read_errors(&mut self.ledger);
                self.returned.extend(record.returned());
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
        record.answered(datagrams, received.bytes.len(), &mut self.ledger);
        if let Some(place) = record.answers(received.bytes, segment, &mut self.ledger) {
            self.outbox.keep(Reply {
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
}
