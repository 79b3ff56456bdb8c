//! Registers UDP sockets with epoll or io_uring, and submits sends to the ring.
//!
//! With io_uring, each listener socket and flow has one multishot receive. Completions are handled in batches. The
//! resulting sends are submitted with one call, which also fetches the next batch; only then are the batch's buffers
//! recycled.
//!
//! A socket stays open until its receive has ended. Otherwise a queued send could go out on a new socket that reuses
//! the file descriptor.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;

use crate::core::session::Side;
use crate::core::slab::Key;
use crate::io::send_batch::{Envelope, Messages, Report, SendBatch};
use crate::io::token::Token;
use crate::io::udp_socket::is_icmp;
use crate::io::uring::reactor::Reactor;
use crate::io::uring::{Completion, Datagrams, Sent, Telling};
use crate::state::Shared;
use crate::state::flows::ports::Lease;
use crate::udp::record::Record;
use crate::udp::state::UdpState;
use crate::udp::stats::drop_reason;

/// A round that has used this many buffers recycles them before the worker waits.
const MANY: usize = 64;
/// The polling interval while waiting for a cancelled receive.
pub(super) const SOON: Duration = Duration::from_millis(10);

/// A worker's UDP I/O state.
pub(super) struct Driver {
    epoll: Arc<OwnedFd>,
    /// Consumed buffers, recycled once the sends that refer to them are submitted.
    pub(super) spent: Vec<u16>,
    /// Multishot receives that have ended and must be resubmitted.
    pub(super) ended: Vec<Token>,
    /// Closed flows whose receive is still being cancelled, by its user data.
    leaving: BTreeMap<u64, Leaving>,
    /// Closed flows without a receive, kept until queued sends are submitted.
    left: Vec<Leaving>,
    /// Scratch space for resends.
    post: Messages,
    dispatch: SendBatch,
}

/// The socket and port of a closed flow.
#[derive(Debug)]
struct Leaving {
    socket: OwnedFd,
    endpoint: SocketAddr,
    lease: Lease,
}

impl Driver {
    pub(super) fn new(epoll: Arc<OwnedFd>) -> Driver {
        Driver {
            epoll,
            spent: Vec::new(),
            ended: Vec::new(),
            leaving: BTreeMap::new(),
            left: Vec::new(),
            post: Messages::default(),
            dispatch: SendBatch::new(),
        }
    }

    /// Starts receiving on a listener socket.
    pub(super) fn register_listener(
        &mut self,
        state: &mut UdpState,
        ring: &mut Option<Reactor>,
        door: Key,
        address: SocketAddr,
    ) {
        if ring.is_some() {
            return self.arm_door(state, ring, door);
        }
        let token = EventData::new_u64(Token::UdpListener(door.index).encode());
        let watched = state
            .doors
            .get(door)
            .map(|door| epoll::add(&*self.epoll, &door.socket, token, EventFlags::IN));
        if let Some(Err(errno)) = watched {
            tracing::error!(%errno, %address, "failed to poll a UDP listener socket; its share of clients is not served");
        }
    }

    /// Removes an exported socket from epoll. Closing it would not, while another process has it open.
    pub(super) fn deregister(&self, socket: &OwnedFd) {
        epoll::delete(&*self.epoll, socket).ok();
    }

    /// Closes the socket of a closed flow after the last completion of its receive.
    pub(super) fn finish_close(&mut self, word: u64, shared: &Shared) {
        if let Some(leaving) = self.leaving.remove(&word) {
            leaving.close(shared);
        }
    }

    /// Whether a receive has ended and is to be submitted again.
    pub(super) fn has_ended_receives(&self) -> bool {
        !self.ended.is_empty()
    }

    pub(super) fn listen_to(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, key: Key) {
        if ring.is_some() {
            self.arm_flow(state, ring, key);
        } else if let Some(record) = state.records.get(key) {
            let token = EventData::new_u64(Token::Flow(key).encode());
            if let Err(errno) = epoll::add(&*self.epoll, &record.socket, token, EventFlags::IN) {
                tracing::warn!(%errno, "failed to poll the socket of a UDP flow; its replies are lost");
            }
        }
    }

    /// Submits early if ports are waiting to be released or buffers are running low.
    pub(super) fn settle_rest(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>) {
        if !self.left.is_empty() || self.spent.len() >= MANY {
            self.settle(state, ring, true);
        }
    }

    /// Starts a multishot receive on a listener socket.
    fn arm_door(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, door: Key) {
        if let (Some(reactor), Some(found)) = (ring.as_mut(), state.doors.get(door)) {
            reactor.receive(&found.socket, Telling::Sender, Token::UdpListener(door.index).encode());
        }
    }

    /// Cancels a listener socket's receive. Unhandled datagrams are lost, as on any socket that is closed.
    pub(super) fn disarm_door(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, door: Key) {
        self.settle(state, ring, false);
        let Some(reactor) = ring.as_mut() else { return };
        let word = Token::UdpListener(door.index).encode();
        let mut ended = self.ended.extract_if(.., |token| token.encode() == word).count() > 0;
        if !ended {
            reactor.cancel(word);
            reactor.enter();
        }
        while !ended {
            let spent = &mut self.spent;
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

    /// Starts a multishot receive on a flow's socket.
    fn arm_flow(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, key: Key) {
        if let (Some(reactor), Some(record)) = (ring.as_mut(), state.records.get_mut(key)) {
            reactor.receive(&record.socket, Telling::Control, Token::Flow(key).encode());
            record.armed = true;
        }
    }

    /// Closes a flow's socket and releases its port, as soon as the ring no longer uses them.
    pub(super) fn part(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, key: Key, record: Record) {
        // Releases the client's affinity entry.
        drop(record.held);
        let leaving = Leaving {
            socket: record.socket,
            endpoint: record.endpoint.target(),
            lease: record.lease,
        };
        match ring.as_mut() {
            None => leaving.close(&state.shared),
            Some(reactor) if record.armed => {
                let word = Token::Flow(key).encode();
                reactor.cancel(word);
                self.leaving.insert(word, leaving);
            }
            Some(_) => self.left.push(leaving),
        }
    }

    /// Cancels the listeners' receives and drops the ring, at shutdown.
    pub(super) fn part_all(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>) {
        for index in 0..state.doors.slots() {
            if let Some(door) = state.doors.key(index) {
                self.disarm_door(state, ring, door);
            }
        }
        self.settle(state, ring, true);
        let _closing = ring.take();
        let leaving = std::mem::take(&mut self.leaving);
        for leaving in leaving.into_values().chain(std::mem::take(&mut self.left)) {
            leaving.close(&state.shared);
        }
    }

    /// Queues messages in the ring: replies on `door`, or else datagrams to the flow's endpoint. The bytes are in the
    /// ring's buffers.
    pub(super) fn post_to_ring(
        &mut self,
        state: &mut UdpState,
        ring: &mut Option<Reactor>,
        post: &Messages,
        door: Option<Key>,
        flow_of: impl Fn(usize) -> Option<Key>,
    ) {
        for number in 0..post.len() {
            let Some((tag, outline)) = post.message(number) else {
                return;
            };
            let Some(flow) = flow_of(tag) else { continue };
            let sent = Sent {
                flow,
                door,
                to: outline.to,
                from: outline.from,
                segment: outline.segment,
                datagrams: Datagrams::of(outline.datagrams),
            };
            // If the submission queue is full, submit and try once more.
            for _ in 0..2 {
                let socket = match door {
                    Some(door) => state.doors.get(door).map(|door| &door.socket),
                    None => state.records.get(flow).map(|record| &record.socket),
                };
                let (Some(reactor), Some(socket)) = (ring.as_mut(), socket) else {
                    break;
                };
                let word = |number| Token::Sent(number).encode();
                if reactor.ring.send(socket, &sent, word).is_ok() {
                    break;
                }
                self.settle(state, ring, false);
            }
            if let Some(segment) = sent.segment
                && number + 1 < post.len()
            {
                self.verify_gso(state, ring, &sent, segment);
            }
        }
    }

    /// Submits a queued GSO send at once, unless its segment size is known to work for the flow. If the kernel rejects
    /// it, its datagrams are resent individually, and later sends of the same submission would have overtaken them.
    fn verify_gso(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, sent: &Sent, segment: u16) {
        let side = sent.door.map_or(Side::Endpoint, |_| Side::Client).index();
        let record = state.records.get(sent.flow);
        if record.is_some_and(|record| segment <= record.gso_verified[side]) {
            return;
        }
        self.settle(state, ring, false);
        if let Some(record) = state.records.get_mut(sent.flow)
            && !record.singly[side]
        {
            record.gso_verified[side] = segment;
        }
    }

    /// Submits queued operations. Set `recycle` only if every received buffer has been consumed.
    pub(super) fn settle(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, recycle: bool) {
        if let Some(reactor) = ring.as_mut() {
            reactor.enter();
            self.settled(state, ring, recycle);
        }
    }

    /// After a submission: resends failures and closes sockets. With `recycle`, also returns buffers and restarts
    /// receives.
    pub(super) fn settled(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, recycle: bool) {
        self.send_again(state, ring);
        let Some(reactor) = ring.as_mut() else { return };
        reactor.ring.clear();
        for leaving in std::mem::take(&mut self.left) {
            leaving.close(&state.shared);
        }
        if !recycle {
            return;
        }
        let Some(reactor) = ring.as_mut() else { return };
        if !self.spent.is_empty() {
            reactor.ring.give_back(&mut self.spent);
        }
        if self.ended.is_empty() {
            return;
        }
        for token in std::mem::take(&mut self.ended) {
            match token {
                Token::UdpListener(place) => {
                    if let Some(key) = state.doors.key(place) {
                        self.arm_door(state, ring, key);
                    }
                }
                Token::Flow(key) => self.arm_flow(state, ring, key),
                _ => {}
            }
        }
    }

    /// Resends failed messages by system call. A send also fails, once, for an earlier datagram's ICMP error.
    fn send_again(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        for (number, errno) in std::mem::take(&mut reactor.failed) {
            let Some(sent) = reactor.ring.sent(number) else {
                continue;
            };
            let (socket, lane) = match sent.door {
                Some(door) => match state.doors.get(door) {
                    Some(door) => (&door.socket, &door.lane),
                    None => continue,
                },
                None => match state.records.get(sent.flow) {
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
                self.post.clear();
                self.post.push(0, envelope, sent.datagrams.places().iter().cloned());
                let bytes = reactor.ring.bytes();
                self.dispatch
                    .send(socket, bytes, &self.post, |_, report| reports.push(report));
            }
            if sent.door.is_some() {
                for report in &reports {
                    if let Report::Failed(errno, count) = *report {
                        state.ledger.dropped(lane, drop_reason(errno), count);
                    }
                }
            }
            let Some(record) = state.records.get_mut(sent.flow) else {
                continue;
            };
            if sent.door.is_some() {
                record.singly[Side::Client.index()] |= reports.contains(&Report::Singly);
            } else {
                record.handle_reports(&reports, &mut state.ledger);
                state.retries.schedule(record);
            }
        }
    }

    /// The number of sockets that closed flows still hold.
    pub(super) fn sockets(&self) -> usize {
        self.leaving.len() + self.left.len()
    }
}

impl Leaving {
    /// Closes the socket before releasing its port, so that the next flow can bind it.
    fn close(self, shared: &Shared) {
        drop(self.socket);
        shared.udp.ports.release(self.endpoint, self.lease);
    }
}
