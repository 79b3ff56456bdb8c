//! A worker's TCP sessions: feeds events, timers and commands to their state machines, and runs the resulting
//! operations.

use guideway_plan::node::Protocol;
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
use crate::io::sockets::tuning::Tuning;
use crate::io::token::Token;
use crate::listener::session_ids::local_id;
use crate::state::Shared;
use crate::tcp::acme::Undecided;
use crate::tcp::interest::Interest;
use crate::tcp::kernel_handover::{Handovers, Mark};
use crate::tcp::lasting::Lasting;
use crate::tcp::leases::Leases;
use crate::tcp::listing::Listing;
use crate::tcp::record::{Pending, Ready, Record};
use crate::tcp::reserve::Reserve;
use crate::tcp::stats::TcpStats;
use crate::tcp::timers::Timers;
use crate::tcp::tls_transfer;
use crate::tcp::transfer::{SCRATCH_BYTES, TLS_READ_BYTES, Transfer};
use crate::tcp::uring::Streams;
use crate::tcp::wait_queue::WaitQueue;

/// Operations that a session may run before it yields. Filling a pipe, with up to 1 MiB, uses the whole budget, and so does a receive of
/// the largest size.
const OPERATION_BUDGET: usize = 32;

/// The part of the budget that copying these bytes uses.
fn operations_for(record: &Record, bytes: usize) -> usize {
    match record.is_spliceable() {
        true => bytes / (SCRATCH_BYTES / OPERATION_BUDGET),
        false => bytes / (TLS_READ_BYTES / OPERATION_BUDGET),
    }
}

/// The TCP sessions of one worker, with their I/O resources.
#[derive(Debug)]
pub(crate) struct Sessions {
    pub(crate) shared: Arc<Shared>,
    pub(crate) worker_index: usize,
    pub(crate) epoll: Arc<OwnedFd>,
    pub(super) records: Slab<Record>,
    pub(super) timers: Timers,
    pub(crate) clock: CachedClock,
    pub(super) transfer: Transfer,
    pub(crate) stats: TcpStats,
    /// The run queue of sessions that have yielded, without duplicates.
    run_queue: VecDeque<Key>,
    pub(super) reserve: Reserve,
    pub(crate) streams: Streams,
    pub(super) wait_queue: WaitQueue,
    pub(super) leases: Leases,
    pub(super) handovers: Handovers,
    pub(super) lasting: Lasting,
    pub(super) undecided: Undecided,
    /// The number of endpoint sockets.
    pub(super) endpoint_sockets: u64,
}

impl Sessions {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        worker_index: usize,
        epoll: Arc<OwnedFd>,
        clock: CachedClock,
        has_ring: bool,
    ) -> Sessions {
        let stats = TcpStats::new(shared, clock.clone());
        let threshold = has_ring.then_some(shared.config.ring_after);
        Sessions {
            shared: Arc::clone(shared),
            worker_index,
            epoll,
            records: Slab::default(),
            timers: Timers::new(clock.clone()),
            clock,
            transfer: Transfer::new(shared),
            stats,
            run_queue: VecDeque::new(),
            reserve: Reserve::default(),
            streams: Streams::new(threshold, shared.metrics.ring_sessions.clone()),
            wait_queue: WaitQueue::default(),
            leases: Leases::default(),
            handovers: Handovers::default(),
            lasting: Lasting::default(),
            undecided: Undecided::default(),
            endpoint_sockets: 0,
        }
    }

    /// Refills the spare sockets; returns whether all exist.
    pub(super) fn has_reserve(&mut self) -> bool {
        self.reserve.fill()
    }

    /// Descriptors of sessions.
    pub(crate) fn descriptors(&self) -> u64 {
        self.records.len() as u64 + self.endpoint_sockets
    }

    /// Handles an epoll event on a session's socket.
    pub(crate) fn ready(&mut self, key: Key, side: Side, event: EventFlags) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.uring.is_some() {
            return;
        }
        let (machine, has_yielded) = (record.machine, record.queued);
        let Some(port) = record.port(side) else { return };
        port.ready.note(event);
        // TLS sends what it has encrypted whenever the socket is writable.
        self.leases.enforce(key, record, side);
        if record.terminates_tls(side)
            && event.contains(EventFlags::OUT)
            && let Some(reason) = record.flush_shutdown(side)
        {
            return self.close(key, reason, false);
        }
        match (machine.state(), side) {
            (State::Dialing, Side::Endpoint) => self.on_connect_event(key, event),
            (State::Greeting | State::Dialing | State::Relaying { .. } | State::Closed, _) => {
                let ops = machine.outstanding(side);
                // An outstanding receive reports the error after the remaining data. Without one, report it here.
                if event.contains(EventFlags::ERR) && ops.0.is_none() {
                    self.handle_event(key, Event::Reset { side });
                } else if !has_yielded {
                    self.run(key, ops);
                }
            }
        }
    }

    /// Runs each session that has yielded.
    pub(crate) fn resume(&mut self) {
        for _ in 0..self.run_queue.len() {
            let Some(key) = self.run_queue.pop_front() else { return };
            if let Some(record) = self.records.get_mut(key) {
                record.queued = false;
            }
            for side in Side::BOTH {
                if let Some(record) = self.records.get_mut(key)
                    && record.uring.is_none()
                {
                    let ops = record.machine.outstanding(side);
                    self.run(key, ops);
                }
            }
        }
    }

    /// Whether a session is ready to run.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.run_queue.is_empty() || self.streams.has_waiting(&self.records)
    }

    /// Ends every session.
    pub(crate) fn kill_all(&mut self, reason: CloseReason) {
        for index in 0..self.records.slots() {
            if let Some(key) = self.records.key(index) {
                self.handle_event(key, Event::Killed(reason));
            }
        }
    }

    /// Returns whether the session exists and now probes its client.
    pub(crate) fn enable_keepalive(&self, key: Key) -> bool {
        let record = self.records.get(key);
        record.is_some_and(|record| Tuning::LIVENESS.tune(&record.client.socket).is_ok())
    }

    pub(crate) fn handle_event(&mut self, key: Key, event: Event) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.uring.is_some() {
            self.streams.demote(&mut self.records, key, Some(event));
        } else if let Some(reason) = record.linger_reason() {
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
        let mut budget = OPERATION_BUDGET;
        while top > 0 {
            top -= 1;
            let Some(op) = stack[top].take() else { continue };
            let Some(record) = self.records.get_mut(key) else {
                return;
            };
            let event = match op {
                Op::Receive { .. } | Op::Fill { .. } if budget == 0 => {
                    self.yield_session(key);
                    continue;
                }
                Op::Greet => self.preread(key, |preread| preread.advance()),
                Op::Receive { from } => {
                    let received = self.transfer.receive(record, from, &mut self.stats);
                    if let Pending::Scratch(bytes) = record.pending[from.index()] {
                        budget = budget.saturating_sub(operations_for(record, bytes));
                        self.streams.consider(&mut self.records, key, bytes);
                    }
                    received
                }
                Op::Fill { from } => self.transfer.fill(record, from, &mut self.stats, self.clock.now()),
                Op::Send { to } => self.transfer.send(self.leases.enforce(key, record, to), to),
                Op::Drain { to } => self.transfer.drain(self.leases.enforce(key, record, to), to),
                Op::Shutdown { to } => {
                    if record.terminates_tls(to) {
                        tls_transfer::end(record, to);
                    } else if let Some(port) = record.port(to) {
                        sockets::shutdown_write(&port.socket);
                    }
                    self.timers.arm_fin(&mut self.records, key, to)
                }
                Op::Connect(attempt) => self.connect(key, attempt),
                Op::Close { reason, reset } => {
                    self.close(key, reason, reset);
                    return;
                }
            };
            budget = if matches!(event, Some(Event::Filled { .. })) {
                0
            } else {
                budget.saturating_sub(1)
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
                    self.yield_session(key);
                }
                if let Op::Send { to: Side::Client } | Op::Drain { to: Side::Client } = op {
                    self.watch_writable(key);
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
    pub(super) fn yield_session(&mut self, key: Key) {
        if let Some(record) = self.records.get_mut(key)
            && !record.queued
        {
            record.queued = true;
            self.run_queue.push_back(key);
        }
    }

    pub(super) fn handle_event_if_any(&mut self, key: Key, event: Option<Event>) {
        if let Some(event) = event {
            self.handle_event(key, event);
        }
    }

    pub(crate) fn close(&mut self, key: Key, reason: CloseReason, reset: bool) {
        if !reset && self.records.get_mut(key).is_some_and(|record| record.lingers(reason)) {
            return;
        }
        let reason = (self.records.get(key)).map_or(reason, |record| record.stats.close_reason(reason));
        self.listing().publish_closed(key, reason);
        self.timers.disarm(&mut self.records, key);
        let Some(record) = self.records.remove(key) else { return };
        self.lasting.changed(&record, false, &self.shared, self.clock.now());
        if let Some(buffered) = record.unrouted() {
            self.shared.release_buffer(&record.stats.listener, buffered);
            self.stats.unrouted(&record.stats);
        }
        let sockets = record.sockets();
        if reset {
            sockets::reset_on_close(sockets.client);
            if let Some(endpoint) = sockets.endpoint {
                sockets::reset_on_close(endpoint);
            }
        }
        if matches!(reason, CloseReason::ClientFin | CloseReason::ClientRst) && record.lacks_required_header() {
            self.stats.closed_before_header(&record.stats);
        }
        let id = local_id(Protocol::Tcp, self.worker_index, key);
        self.stats.close(&record.stats, Some(id), reason, sockets);
        if record.endpoint.is_some() {
            self.endpoint_sockets -= 1;
            self.stats.port_freed(&record.stats);
        }
        for pending in record.pending {
            self.transfer.abandon(&record.stats.listener, pending);
        }
        self.release_capacity();
    }

    pub(super) fn release_capacity(&self) {
        self.shared.release_session();
    }

    /// Registers the endpoint socket for all events, and the client socket for at least `client`. Closes the session on
    /// failure.
    pub(super) fn watch(&mut self, key: Key, client: Interest) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        for (side, wanted) in [(Side::Client, client), (Side::Endpoint, Interest::ReadWrite)] {
            if let Some(port) = record.port(side)
                && port.watch(&self.epoll, Token::Session(key, side), wanted).is_err()
            {
                return self.handle_event(key, Event::Killed(CloseReason::Overload));
            }
        }
    }

    /// Adds write interest on the client socket. This is done lazily, because every session would otherwise start with
    /// a useless writable event. The session is likely to be a download from here on.
    pub(super) fn watch_writable(&mut self, key: Key) {
        if let Some(record) = self
            .records
            .get(key)
            .filter(|record| record.client.watched != Interest::ReadWrite)
        {
            sockets::pace_if_distant(&record.client.socket);
        }
        self.watch(key, Interest::ReadWrite);
    }

    /// The next deadline for [`Sessions::expire`].
    pub(crate) fn next_deadline(&self) -> Option<Micros> {
        [
            self.timers.next_deadline(),
            self.handovers.next_deadline(),
            self.lasting.next_deadline(),
            self.undecided.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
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
            worker_index: self.worker_index,
            now: self.clock.now(),
        }
    }

    /// Flushes counters and log lines, with samples of open sessions.
    pub(crate) fn flush_stats(&mut self) {
        self.stats.sample_open(&mut self.records);
        self.stats.flush();
    }

    /// Handles every session whose timer may have expired.
    pub(crate) fn expire(&mut self) {
        while let Some(key) = self.timers.take_due(&mut self.records) {
            self.on_timer(key);
        }
        self.advance_handovers();
        self.list_lasting();
        self.poll_undecided();
    }

    #[inline(never)]
    fn on_timer(&mut self, key: Key) {
        let now = self.clock.now();
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.uring.is_some() && !record.receives_both() {
            self.streams.demote(&mut self.records, key, None);
            return self.timers.rearm(&mut self.records, key, now);
        }
        if record.handover.set(Mark::AwaitsDecision, false)
            && let Some(dial) = &record.dial
        {
            let attempt = dial.attempt;
            let event = self.connect(key, attempt);
            return self.handle_event_if_any(key, event);
        }
        if record
            .dial
            .as_ref()
            .is_some_and(|dial| record.retry_at(dial.attempt).is_some())
        {
            let event = self.connect_after_wait(key);
            return self.handle_event_if_any(key, event);
        }
        if record.is_stalled(now) {
            return self.handle_event(key, Event::Killed(CloseReason::WriteStall));
        }
        if let Some(deadline) = record.queue_deadline() {
            return self.wait_in_queue(key, deadline);
        }
        if let Some((_, event)) = record.fin_deadline().filter(|(deadline, _)| *deadline <= now) {
            // TLS may linger to send its close_notify.
            let idle = now.after(record.session_settings.timeouts.idle);
            self.timers.rearm(&mut self.records, key, idle);
            return self.handle_event(key, event);
        }
        let expiry = record
            .machine
            .expiry(&record.session_settings.timeouts, &record.stats.moments(), now);
        match expiry {
            Expiry::Later(deadline) => {
                record.sample_segments(now);
                self.stats.check_progress(&mut record.stats);
                let deadline = record.earliest(deadline);
                self.timers.rearm(&mut self.records, key, deadline);
            }
            Expiry::Greeting => {
                let event = self.preread(key, |preread| preread.expire());
                self.handle_event_if_any(key, event);
            }
            Expiry::Idle => {
                if record.hears_keepalive() {
                    self.stats.idle_but_alive(&record.stats);
                    let listener = &record.stats.listener.names.listener;
                    self.shared
                        .idle_warnings
                        .warn(listener, record.session_settings.timeouts.idle);
                }
                self.handle_event(key, Event::Idle);
            }
            Expiry::FirstByte => self.handle_event(key, Event::Killed(CloseReason::FirstByteTimeout)),
            Expiry::Duration => self.handle_event(key, Event::Killed(CloseReason::MaxDuration)),
            Expiry::Connect => {
                if let Some(event) = self.dial_timed_out(key) {
                    self.handle_event(key, event);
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
