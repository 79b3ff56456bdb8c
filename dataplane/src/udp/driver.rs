//! Registers UDP sockets with epoll or io_uring, and submits sends to the ring.
//!
//! With io_uring, each listener socket and flow has one multishot receive. Completions are handled in batches. The
//! resulting sends are submitted with one call, which also fetches the next batch; only then are the batch's buffers
//! recycled.
//!
//! A worker without flows waits in epoll, which costs its TCP sessions one system call less per wake-up. So an idle listener socket is
//! in epoll too. The ring takes a datagram only when it is entered, and until then the socket is readable.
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
use crate::io::send_batch::{Addressing, Messages, Report, SendBatch};
use crate::io::token::Token;
use crate::io::udp_socket::is_icmp;
use crate::io::uring::reactor::Reactor;
use crate::io::uring::{Completion, Datagrams, Metadata, Sent};
use crate::state::Shared;
use crate::state::flows::ports::Lease;
use crate::udp::record::Record;
use crate::udp::state::UdpState;
use crate::udp::stats::drop_reason;

/// A round that has used this many buffers recycles them before the worker waits.
const RECYCLE_THRESHOLD: usize = 64;
/// The polling interval while waiting for a cancelled receive.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A worker's UDP I/O state.
pub(super) struct Driver {
    epoll: Arc<OwnedFd>,
    /// Consumed buffers, recycled once the sends that refer to them are submitted.
    pub(super) spent: Vec<u16>,
    /// Multishot receives that have ended and must be resubmitted.
    pub(super) ended: Vec<Token>,
    /// Closed flows whose receive is still being cancelled, by its user data.
    closing: BTreeMap<u64, ClosingSocket>,
    /// Closed flows without a receive, kept until queued sends are submitted.
    unarmed: Vec<ClosingSocket>,
    /// The listener sockets that only the ring watches, because they have had datagrams lately.
    active: Vec<Key>,
    /// Scratch space for resends.
    batch: Messages,
    send_batch: SendBatch,
}

/// The socket and port of a closed flow.
#[derive(Debug)]
struct ClosingSocket {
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
            closing: BTreeMap::new(),
            unarmed: Vec::new(),
            active: Vec::new(),
            batch: Messages::default(),
            send_batch: SendBatch::new(),
        }
    }

    /// Starts receiving on a listener socket.
    pub(super) fn register_listener(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, listener: Key) {
        self.arm_listener(state, ring, listener);
        if !self.poll_listener(state, listener) && ring.is_some() {
            self.mark_active(state, listener);
        }
    }

    /// Adds a listener socket to epoll; returns whether that worked.
    fn poll_listener(&self, state: &UdpState, key: Key) -> bool {
        let Some(listener) = state.listeners.get(key) else {
            return true;
        };
        let token = EventData::new_u64(Token::UdpListener(key.index).encode());
        let added = epoll::add(&*self.epoll, &listener.socket, token, EventFlags::IN);
        if let (Err(errno), false) = (added, listener.is_active) {
            let address = listener.address;
            tracing::error!(%errno, %address, "failed to poll a UDP listener socket; without io_uring its share of clients is not served");
        }
        added.is_ok()
    }

    /// Leaves a listener socket to the ring.
    pub(super) fn mark_active(&mut self, state: &mut UdpState, key: Key) {
        if let Some(listener) = state.listeners.get_mut(key)
            && !std::mem::replace(&mut listener.is_active, true)
        {
            self.deregister(&listener.socket);
            self.active.push(key);
        }
    }

    /// Returns the active listener sockets to epoll.
    pub(super) fn mark_idle(&mut self, state: &mut UdpState) {
        for key in std::mem::take(&mut self.active) {
            if !self.poll_listener(state, key) {
                self.active.push(key);
            } else if let Some(listener) = state.listeners.get_mut(key) {
                listener.is_active = false;
            }
        }
    }

    /// Whether only a wait in the ring would go on with some socket.
    pub(super) fn needs_ring(&self) -> bool {
        !(self.active.is_empty() && self.ended.is_empty() && self.spent.is_empty())
    }

    /// Removes an exported socket from epoll. Closing it would not, while another process has it open.
    pub(super) fn deregister(&self, socket: &OwnedFd) {
        epoll::delete(&*self.epoll, socket).ok();
    }

    /// Closes the socket of a closed flow after the last completion of its receive.
    pub(super) fn finish_close(&mut self, user_data: u64, shared: &Shared) {
        if let Some(closing) = self.closing.remove(&user_data) {
            closing.close(shared);
        }
    }

    /// Whether a receive has ended and is to be submitted again.
    pub(super) fn has_ended_receives(&self) -> bool {
        !self.ended.is_empty()
    }

    pub(super) fn register_flow(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, key: Key) {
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
    pub(super) fn submit_if_needed(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>) {
        if !self.unarmed.is_empty() || self.spent.len() >= RECYCLE_THRESHOLD {
            self.submit(state, ring, true);
        }
    }

    /// Starts a multishot receive on a listener socket.
    fn arm_listener(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, listener: Key) {
        if let (Some(reactor), Some(found)) = (ring.as_mut(), state.listeners.get(listener)) {
            reactor.receive(
                &found.socket,
                Metadata::Sender,
                Token::UdpListener(listener.index).encode(),
            );
        }
    }

    /// Cancels a listener socket's receive. Unhandled datagrams are lost, as on any socket that is closed.
    pub(super) fn disarm_listener(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, listener: Key) {
        self.active.retain(|key| *key != listener);
        self.submit(state, ring, false);
        let Some(reactor) = ring.as_mut() else { return };
        let user_data = Token::UdpListener(listener.index).encode();
        let mut ended = self.ended.extract_if(.., |token| token.encode() == user_data).count() > 0;
        if !ended {
            reactor.cancel(user_data);
            reactor.enter();
        }
        while !ended {
            let spent = &mut self.spent;
            let is_own = |completion: &mut Completion| {
                let matches = completion.user_data == user_data;
                if matches {
                    spent.extend(completion.buffer);
                    ended |= !completion.more;
                }
                matches
            };
            reactor.pending.extract_if(.., is_own).for_each(drop);
            if !ended {
                reactor.enter_for(POLL_INTERVAL);
            }
        }
    }

    /// Starts a multishot receive on a flow's socket.
    fn arm_flow(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, key: Key) {
        if let (Some(reactor), Some(record)) = (ring.as_mut(), state.records.get_mut(key)) {
            reactor.receive(&record.socket, Metadata::Control, Token::Flow(key).encode());
            record.armed = true;
        }
    }

    /// Closes a flow's socket and releases its port, as soon as the ring no longer uses them.
    pub(super) fn close_socket(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, key: Key, record: Record) {
        // Releases the client's affinity entry.
        drop(record.affinity_ref);
        let closing = ClosingSocket {
            socket: record.socket,
            endpoint: record.endpoint.target(),
            lease: record.lease,
        };
        match ring.as_mut() {
            None => closing.close(&state.shared),
            Some(reactor) if record.armed => {
                let user_data = Token::Flow(key).encode();
                reactor.cancel(user_data);
                self.closing.insert(user_data, closing);
            }
            Some(_) => self.unarmed.push(closing),
        }
    }

    /// Cancels the listeners' receives and drops the ring, at shutdown.
    pub(super) fn shut_down(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>) {
        for index in 0..state.listeners.slots() {
            if let Some(listener) = state.listeners.key(index) {
                self.disarm_listener(state, ring, listener);
            }
        }
        self.submit(state, ring, true);
        let _closing = ring.take();
        let closing = std::mem::take(&mut self.closing);
        for closing in closing.into_values().chain(std::mem::take(&mut self.unarmed)) {
            closing.close(&state.shared);
        }
    }

    /// Queues messages in the ring: replies on `listener`, or else datagrams to the flow's endpoint. The bytes are in
    /// the ring's buffers.
    pub(super) fn queue_sends(
        &mut self,
        state: &mut UdpState,
        ring: &mut Option<Reactor>,
        batch: &Messages,
        listener: Option<Key>,
        flow_of: impl Fn(usize) -> Option<Key>,
    ) {
        for number in 0..batch.len() {
            let Some((tag, view)) = batch.message(number) else {
                return;
            };
            let Some(flow) = flow_of(tag) else { continue };
            let sent = Sent {
                flow,
                listener,
                to: view.to,
                from: view.from,
                segment: view.segment,
                datagrams: Datagrams::of(view.datagrams),
            };
            // If the submission queue is full, submit and try once more.
            for _ in 0..2 {
                let socket = match listener {
                    Some(listener) => state.listeners.get(listener).map(|listener| &listener.socket),
                    None => state.records.get(flow).map(|record| &record.socket),
                };
                let (Some(reactor), Some(socket)) = (ring.as_mut(), socket) else {
                    break;
                };
                let user_data = |number| Token::Sent(number).encode();
                if reactor.ring.send(socket, &sent, user_data).is_ok() {
                    break;
                }
                self.submit(state, ring, false);
            }
            if let Some(segment) = sent.segment
                && number + 1 < batch.len()
            {
                self.verify_gso(state, ring, &sent, segment);
            }
        }
    }

    /// Submits a queued GSO send at once, unless its segment size is known to work for the flow. If the kernel rejects
    /// it, its datagrams are resent individually, and later sends of the same submission would have overtaken them.
    fn verify_gso(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, sent: &Sent, segment: u16) {
        let side = sent.listener.map_or(Side::Endpoint, |_| Side::Client).index();
        let record = state.records.get(sent.flow);
        if record.is_some_and(|record| segment <= record.gso_verified[side]) {
            return;
        }
        self.submit(state, ring, false);
        if let Some(record) = state.records.get_mut(sent.flow)
            && !record.no_gso[side]
        {
            record.gso_verified[side] = segment;
        }
    }

    /// Submits queued operations. Set `recycle` only if every received buffer has been consumed.
    pub(super) fn submit(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, recycle: bool) {
        if let Some(reactor) = ring.as_mut() {
            reactor.enter();
            self.after_submit(state, ring, recycle);
        }
    }

    /// After a submission: resends failures and closes sockets. With `recycle`, also returns buffers and restarts
    /// receives.
    pub(super) fn after_submit(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>, recycle: bool) {
        self.resend_failed(state, ring);
        let Some(reactor) = ring.as_mut() else { return };
        reactor.ring.clear();
        for closing in std::mem::take(&mut self.unarmed) {
            closing.close(&state.shared);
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
                Token::UdpListener(index) => {
                    if let Some(key) = state.listeners.key(index) {
                        self.arm_listener(state, ring, key);
                    }
                }
                Token::Flow(key) => self.arm_flow(state, ring, key),
                _ => {}
            }
        }
    }

    /// Resends failed messages by system call. A send also fails, once, for an earlier datagram's ICMP error.
    fn resend_failed(&mut self, state: &mut UdpState, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        for (number, errno) in std::mem::take(&mut reactor.failed) {
            let Some(sent) = reactor.ring.sent(number) else {
                continue;
            };
            let (socket, listener_state) = match sent.listener {
                Some(listener) => match state.listeners.get(listener) {
                    Some(listener) => (&listener.socket, &listener.listener_state),
                    None => continue,
                },
                None => match state.records.get(sent.flow) {
                    Some(record) => (&record.socket, &record.listener_state),
                    None => continue,
                },
            };
            let mut reports = Vec::new();
            if errno == Errno::AGAIN {
                reports.push(Report::Failed(errno, sent.datagrams.ranges().len()));
            } else {
                reports.extend(is_icmp(errno).then_some(Report::Icmp));
                let addressing = Addressing {
                    to: sent.to,
                    from: sent.from,
                    no_gso: sent.segment.is_none(),
                };
                self.batch.clear();
                self.batch.push(0, addressing, sent.datagrams.ranges().iter().cloned());
                let bytes = reactor.ring.bytes();
                self.send_batch
                    .send(socket, bytes, &self.batch, |_, report| reports.push(report));
            }
            if sent.listener.is_some() {
                for report in &reports {
                    if let Report::Failed(errno, count) = *report {
                        state.stats.dropped(listener_state, drop_reason(errno), count);
                    }
                }
            }
            let Some(record) = state.records.get_mut(sent.flow) else {
                continue;
            };
            if sent.listener.is_some() {
                record.no_gso[Side::Client.index()] |= reports.contains(&Report::GsoRejected);
            } else {
                record.handle_reports(&reports, &mut state.stats);
                state.retries.schedule(record);
            }
        }
    }

    /// The number of sockets that closed flows still hold.
    pub(super) fn sockets(&self) -> usize {
        self.closing.len() + self.unarmed.len()
    }
}

impl ClosingSocket {
    /// Closes the socket before releasing its port, so that the next flow can bind it.
    fn close(self, shared: &Shared) {
        drop(self.socket);
        shared.udp.ports.release(self.endpoint, self.lease);
    }
}
