//! A worker's TCP sessions: feeds events, timers and commands to their state machines, and runs the resulting
//! operations.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::event::epoll::EventFlags;

use crate::core::close_reason::CloseReason;
use crate::core::expiry::Expiry;
use crate::core::session::{Event, Op, Ops, Side, State};
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;
use crate::io::clock::CachedClock;
use crate::io::sockets;
use crate::io::token::Token;
use crate::state::Shared;
use crate::tcp::interest::Interest;
use crate::tcp::listing::Listing;
use crate::tcp::record::{Pending, Ready, Record};
use crate::tcp::reserve::Reserve;
use crate::tcp::stats::TcpStats;
use crate::tcp::timers::Timers;
use crate::tcp::tls_transfer;
use crate::tcp::transfer::{SCRATCH_BYTES, Transfer};
use crate::tcp::uring::Streams;
use crate::tcp::wait_queue::WaitQueue;

/// Operations that a session may run before it yields. Filling a pipe, with up to 1 MiB, uses the whole budget.
const TURN: usize = 32;
/// Copied bytes that count as one more operation, so that a full scratch buffer also ends the turn.
const BYTES_PER_OPERATION: usize = SCRATCH_BYTES / TURN;

/// The TCP sessions of one worker, with their I/O resources.
#[derive(Debug)]
pub(crate) struct Sessions {
    pub(crate) shared: Arc<Shared>,
    pub(crate) seat: usize,
    pub(crate) epoll: Arc<OwnedFd>,
    pub(super) records: Slab<Record>,
    pub(super) timers: Timers,
    pub(crate) clock: CachedClock,
    pub(super) transfer: Transfer,
    pub(crate) ledger: TcpStats,
    /// The run queue of sessions that have yielded, without duplicates.
    waiting: VecDeque<Key>,
    pub(super) reserve: Reserve,
    pub(crate) streams: Streams,
    pub(super) places: WaitQueue,
    /// The number of endpoint sockets.
    pub(super) dialed: u64,
}

impl Sessions {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        seat: usize,
        epoll: Arc<OwnedFd>,
        clock: CachedClock,
        has_ring: bool,
    ) -> Sessions {
        let ledger = TcpStats::new(shared, clock.clone());
        let threshold = has_ring.then_some(shared.config.ring_after);
        Sessions {
            shared: Arc::clone(shared),
            seat,
            epoll,
            records: Slab::default(),
            timers: Timers::new(clock.clone()),
            clock,
            transfer: Transfer::new(shared),
            ledger,
            waiting: VecDeque::new(),
            reserve: Reserve::default(),
            streams: Streams::new(threshold, shared.metrics.ring_sessions.clone()),
            places: WaitQueue::default(),
            dialed: 0,
        }
    }

    /// Refills the spare sockets; returns whether all exist.
    pub(super) fn has_reserve(&mut self) -> bool {
        self.reserve.fill()
    }

    /// Descriptors of sessions.
    pub(crate) fn descriptors(&self) -> u64 {
        self.records.len() as u64 + self.dialed
    }

    /// Handles an epoll event on a session's socket.
    pub(crate) fn ready(&mut self, key: Key, side: Side, event: EventFlags) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.carried.is_some() {
            return;
        }
        let (machine, waits_for_turn) = (record.machine, record.queued);
        let Some(port) = record.port(side) else { return };
        port.ready.note(event);
        if record.is_sealed(side)
            && event.contains(EventFlags::OUT)
            && let Some(reason) = record.send_last_words(side)
        {
            return self.close(key, reason, false);
        }
        match (machine.state(), side) {
            (State::Dialing, Side::Endpoint) => self.dialed(key, event),
            (State::Greeting | State::Dialing | State::Relaying { .. } | State::Closed, _) => {
                let ops = machine.outstanding(side);
                // An outstanding receive reports the error after the remaining data. Without one, report it here.
                if event.contains(EventFlags::ERR) && ops.0.is_none() {
                    self.tell(key, Event::Reset { side });
                } else if !waits_for_turn {
                    self.run(key, ops);
                }
            }
        }
    }

    /// Runs each session that has yielded.
    pub(crate) fn resume(&mut self) {
        for _ in 0..self.waiting.len() {
            let Some(key) = self.waiting.pop_front() else { return };
            if let Some(record) = self.records.get_mut(key) {
                record.queued = false;
            }
            for side in Side::BOTH {
                if let Some(record) = self.records.get_mut(key)
                    && record.carried.is_none()
                {
                    let ops = record.machine.outstanding(side);
                    self.run(key, ops);
                }
            }
        }
    }

    /// Whether a session is ready to run.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.streams.has_waiting(&self.records)
    }

    /// Ends every session.
    pub(crate) fn kill_all(&mut self, reason: CloseReason) {
        for index in 0..self.records.slots() {
            if let Some(key) = self.records.key(index) {
                self.tell(key, Event::Killed(reason));
            }
        }
    }

    pub(crate) fn tell(&mut self, key: Key, event: Event) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.carried.is_some() {
            self.streams.depart(&mut self.records, key, Some(event));
        } else if let Some(reason) = record.leaving() {
            self.close(key, reason, true);
        } else {
            let ops = record.machine.on(event);
            self.run(key, ops);
        }
    }

    /// Runs operations and their follow-ups until all would block.
    pub(crate) fn run(&mut self, key: Key, ops: Ops) {
        // Follow-ups run first, because received bytes stay in the scratch buffer until sent. Only a connect has two
        // follow-ups, so four slots are enough.
        let mut stack = [ops.1, ops.0, None, None];
        let mut top = 2;
        let mut turn = TURN;
        while top > 0 {
            top -= 1;
            let Some(op) = stack[top].take() else { continue };
            let Some(record) = self.records.get_mut(key) else {
                return;
            };
            let event = match op {
                Op::Receive { .. } | Op::Fill { .. } if turn == 0 => {
                    self.wait_for_turn(key);
                    continue;
                }
                Op::Greet => self.preread(key, |preread| preread.advance()),
                Op::Receive { from } => {
                    let received = self.transfer.receive(record, from, &mut self.ledger);
                    if let Pending::Scratch(bytes) = record.flights[from.index()] {
                        self.streams.consider(&mut self.records, key, bytes);
                        turn = turn.saturating_sub(bytes / BYTES_PER_OPERATION);
                    }
                    received
                }
                Op::Fill { from } => self.transfer.fill(record, from, &mut self.ledger, self.clock.now()),
                Op::Send { to } => self.transfer.send(record, to),
                Op::Drain { to } => self.transfer.drain(record, to),
                Op::Shutdown { to } => {
                    if record.is_sealed(to) {
                        tls_transfer::end(record, to);
                    } else if let Some(port) = record.port(to) {
                        sockets::end_stream(&port.socket);
                    }
                    None
                }
                Op::Connect(attempt) => self.connect(key, attempt),
                Op::Close { reason, reset } => {
                    self.close(key, reason, reset);
                    return;
                }
            };
            turn = if matches!(event, Some(Event::Filled { .. })) {
                0
            } else {
                turn.saturating_sub(1)
            };
            let Some(record) = self.records.get_mut(key) else {
                return;
            };
            let Some(event) = event else {
                // TLS has only a partial record, and the socket has more data.
                if let Op::Receive { from } = op
                    && record
                        .port(from)
                        .is_some_and(|port| port.ready.any(Ready::READABLE) || port.ready.any(Ready::AT_END))
                {
                    self.wait_for_turn(key);
                }
                if let Op::Send { to: Side::Client } | Op::Drain { to: Side::Client } = op {
                    self.watch_room(key);
                }
                continue;
            };
            let next = match (op, event) {
                (Op::Send { .. } | Op::Drain { .. }, Event::Reset { side }) => after_failed_send(record, side),
                (_, event) => record.machine.on(event),
            };
            for op in [next.1, next.0] {
                stack[top] = op;
                top += usize::from(op.is_some());
            }
        }
    }

    /// Adds a session to the run queue.
    fn wait_for_turn(&mut self, key: Key) {
        if let Some(record) = self.records.get_mut(key)
            && !record.queued
        {
            record.queued = true;
            self.waiting.push_back(key);
        }
    }

    pub(super) fn tell_if(&mut self, key: Key, event: Option<Event>) {
        if let Some(event) = event {
            self.tell(key, event);
        }
    }

    pub(crate) fn close(&mut self, key: Key, reason: CloseReason, reset: bool) {
        if !reset && self.records.get_mut(key).is_some_and(|record| record.lingers(reason)) {
            return;
        }
        self.listing().tell_closed(key, reason);
        self.timers.disarm(&mut self.records, key);
        let Some(record) = self.records.remove(key) else { return };
        if let Some(held) = record.unrouted() {
            self.shared.buffers.give(held);
            self.ledger.unrouted(&record.account);
        }
        let sockets = record.sockets();
        if reset {
            sockets::reset_on_close(sockets.client);
            if let Some(endpoint) = sockets.endpoint {
                sockets::reset_on_close(endpoint);
            }
        }
        self.ledger.close(&record.account, reason, sockets);
        if record.endpoint.is_some() {
            self.dialed -= 1;
            self.ledger.port_freed(&record.account);
        }
        for flight in record.flights {
            self.transfer.abandon(flight);
        }
        self.gone();
    }

    pub(super) fn gone(&self) {
        self.shared.session_over();
    }

    /// Registers the endpoint socket for all events, and the client socket for at least `client`. Closes the session on
    /// failure.
    pub(super) fn watch(&mut self, key: Key, client: Interest) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        for (side, wanted) in [(Side::Client, client), (Side::Endpoint, Interest::Room)] {
            if let Some(port) = record.port(side)
                && port.watch(&self.epoll, Token::Session(key, side), wanted).is_err()
            {
                return self.tell(key, Event::Killed(CloseReason::Overload));
            }
        }
    }

    /// Adds write interest on the client socket. This is done lazily, because every session would otherwise start with
    /// a useless writable event.
    pub(super) fn watch_room(&mut self, key: Key) {
        self.watch(key, Interest::Room);
    }

    /// The next deadline for [`Sessions::expire`].
    pub(crate) fn next_deadline(&self) -> Option<Micros> {
        self.timers.next_deadline()
    }

    /// Frees the slots that a burst has left; returns the bytes that records take.
    pub(crate) fn tidy(&mut self, now: Micros) -> usize {
        self.records.tidy(now);
        self.records.bytes()
    }

    /// Frees buffers and pipes. Only between rounds.
    pub(crate) fn release(&mut self) {
        self.transfer.release();
    }

    pub(crate) fn listing(&self) -> Listing<'_> {
        Listing {
            records: &self.records,
            shared: &self.shared,
            seat: self.seat,
            now: self.clock.now(),
        }
    }

    /// Handles every session whose timer may have expired.
    pub(crate) fn expire(&mut self) {
        while let Some(key) = self.timers.take_due(&mut self.records) {
            self.look(key);
        }
    }

    #[inline(never)]
    fn look(&mut self, key: Key) {
        let now = self.clock.now();
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.carried.is_some() && !record.receives_both() {
            self.streams.depart(&mut self.records, key, None);
            return self.timers.rearm(&mut self.records, key, now);
        }
        if record.is_stalled(now) {
            return self.tell(key, Event::Killed(CloseReason::WriteStall));
        }
        let expiry = record
            .machine
            .expiry(&record.terms.timeouts, &record.account.moments(), now);
        match expiry {
            Expiry::Later(deadline) => {
                record.listen(now);
                self.ledger.looked_at(&mut record.account);
                let deadline = record
                    .stall
                    .as_ref()
                    .map_or(deadline, |watch| watch.next_look().min(deadline));
                self.timers.rearm(&mut self.records, key, deadline);
            }
            Expiry::Greeting => {
                let event = self.preread(key, |preread| preread.expire());
                self.tell_if(key, event);
            }
            Expiry::Idle => {
                if record.hears_keepalive() {
                    self.ledger.idle_but_alive(&record.account);
                    let listener = &record.account.listener.names.listener;
                    self.shared.idle_warnings.warn(listener, record.terms.timeouts.idle);
                }
                self.tell(key, Event::Idle);
            }
            Expiry::FirstByte => self.tell(key, Event::Killed(CloseReason::FirstByteTimeout)),
            Expiry::Duration => self.tell(key, Event::Killed(CloseReason::MaxDuration)),
            Expiry::Connect => {
                if let Some(event) = self.dial_timed_out(key) {
                    self.tell(key, event);
                }
            }
        }
    }
}

/// Handles a failed send. The peer may have sent data before its reset, so that is relayed first if it does not block.
fn after_failed_send(record: &mut Record, side: Side) -> Ops {
    if let Some(receive) = record.machine.outstanding(side).0
        && let Some(port) = record.port(side)
        && !port.ready.any(Ready::BROKEN)
    {
        port.ready.set(Ready::BROKEN);
        port.ready.set(Ready::READABLE);
        return Ops(Some(receive), None);
    }
    record.machine.on(Event::Reset { side })
}
