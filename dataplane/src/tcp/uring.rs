//! The io_uring driver for TCP sessions.
//!
//! The ring takes sessions that start in a burst, and sessions that exchange small messages on a busy worker. Such a
//! session is a *candidate* until the end of the round, when it is promoted to the ring or left to epoll.
//!
//! Both sockets have a multishot receive. Data is sent to the other side by the next `io_uring_enter`, which also
//! fetches the next messages, and EOF is relayed after the data. Anything else demotes the session to epoll: a reset, a
//! full socket, a bulk transfer, a lasting half-close, a timeout or a command. It is *demoting* until its receives have
//! ended and their data is sent or buffered.
//!
//! At most one message per direction is submitted in a round, because a second would overtake the rest of a short send.

mod connect;
mod demotion;

use std::collections::VecDeque;

use metrics::Gauge;
use rustix::io::Errno;

use self::demotion::Demotion;
use crate::core::session::{Event, Half, Side, State};
use crate::core::slab::{Key, Slab};
use crate::io::token::Token;
use crate::io::uring::{Completion, Connecting, Ring};
use crate::state::Shared;
use crate::tcp::interest::Interest;
use crate::tcp::kernel_handover::Mark;
use crate::tcp::record::{Port, Ready, Record};
use crate::tcp::sessions::Sessions;

/// The number of events in a round at which batching pays off. A single message is cheaper by system calls.
const BURST_EVENTS: usize = 4;
/// The number of events in a round at which open sessions are promoted. They stay in the ring, where a lone message takes longer.
const BUSY_EVENTS: usize = 12;
/// Consecutive full buffers that indicate a bulk transfer.
const BULK_RUN: u8 = 2;

/// A worker's io_uring state for TCP.
#[derive(Debug)]
pub(crate) struct Streams {
    /// Messages before a session is promoted; `None` without a ring.
    threshold: Option<u8>,
    /// This round has enough events for batching.
    is_busy: bool,
    /// The connections being accepted are part of a burst.
    pub(super) is_in_burst: bool,
    /// How many burst connections must still bypass the ring.
    bypasses: u16,
    /// Counts the worker's waits.
    round: u32,
    /// The sends queued since the last wait.
    sends: Vec<Sending>,
    /// Messages deferred behind another send in the same direction, oldest first.
    deferred: VecDeque<Message>,
    /// EOFs that wait for earlier messages to be sent.
    pending_eofs: VecDeque<(Key, Side)>,
    /// Promotion candidates, oldest first.
    candidates: VecDeque<Key>,
    /// Sessions being demoted to epoll.
    demoting: Vec<Key>,
    /// Receives that ran out of buffers.
    starved: Vec<(Key, Side)>,
    /// Buffers that are ready to be recycled.
    spent: Vec<u16>,
    /// Sessions in the ring; `reported` is the count last added to the gauge.
    count: u32,
    reported: u32,
    gauge: Gauge,
}

/// Bytes that were received.
#[derive(Clone, Copy, Debug)]
struct Message {
    key: Key,
    from: Side,
    buffer: u16,
    length: u32,
}

type Sending = Message;

/// A session's io_uring state.
#[derive(Debug, Default)]
pub(crate) struct UringSession {
    /// Whether a receive or connect is outstanding, per side.
    armed: [bool; 2],
    connecting: Option<Connecting>,
    /// The last round in which a send was queued or deferred, per direction.
    busy: [u32; 2],
    /// Receives in a row that filled their buffers.
    full: [u8; 2],
    demoting: Option<Demotion>,
}

/// The state of the promotion heuristic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Promotion {
    /// Consecutive small messages.
    messages: u8,
    /// The number of demotions, which is the backoff exponent.
    backoff: u8,
    /// The session is in the candidate queue.
    is_candidate: bool,
    /// The session started in the ring and was never demoted.
    started_in_ring: bool,
}

impl Streams {
    pub(crate) fn new(threshold: Option<u8>, gauge: Gauge) -> Streams {
        Streams {
            threshold,
            is_busy: false,
            is_in_burst: false,
            bypasses: 0,
            round: 0,
            sends: Vec::new(),
            deferred: VecDeque::new(),
            pending_eofs: VecDeque::new(),
            candidates: VecDeque::new(),
            demoting: Vec::new(),
            starved: Vec::new(),
            spent: Vec::new(),
            count: 0,
            reported: 0,
            gauge,
        }
    }

    /// Whether the worker has to wait in the ring.
    pub(crate) fn waits_in_ring(&self) -> bool {
        self.count > 0
    }

    /// Whether [`RingRelay::queue_submissions`] may have something to do.
    pub(crate) fn has_ring_work(&self) -> bool {
        !self.demoting.is_empty() || !self.candidates.is_empty()
    }

    /// Starts a round with this many ready sockets.
    pub(crate) fn begin_round(&mut self, events: usize) {
        self.is_busy = self.threshold.is_some() && events >= BUSY_EVENTS || self.always_uses_ring();
    }

    /// Whether this many events make a burst.
    pub(super) fn is_burst(&self, count: usize) -> bool {
        self.threshold.is_some() && count >= BURST_EVENTS || self.always_uses_ring()
    }

    /// Whether the ring is used even without a burst.
    pub(super) fn always_uses_ring(&self) -> bool {
        self.threshold == Some(0)
    }

    /// Recycles consumed buffers.
    pub(crate) fn recycle_buffers(&mut self, ring: &mut Ring) {
        ring.recycle_streams(&mut self.spent);
    }

    /// Makes a new session a candidate if it should start in the ring.
    pub(super) fn begins_in_ring(&mut self, records: &mut Slab<Record>, key: Key, shared: &Shared) -> bool {
        if !self.is_in_burst {
            return false;
        }
        if self.bypasses > 0 && !self.always_uses_ring() {
            self.bypasses -= 1;
            shared.metrics.ring_clients_passed_over.increment(1);
            return false;
        }
        if let Some(record) = records.get_mut(key) {
            // A client that queued during a burst has probably sent data already.
            record.client.ready.set(Ready::READABLE);
            record.promotion.started_in_ring = true;
        }
        self.add_candidate(records, key);
        true
    }

    /// Adds a session to the candidates.
    pub(super) fn add_candidate(&mut self, records: &mut Slab<Record>, key: Key) {
        if let Some(record) = records.get_mut(key)
            && !std::mem::replace(&mut record.promotion.is_candidate, true)
        {
            self.candidates.push_back(key);
        }
    }

    /// Whether work is pending, so that the worker must not block.
    pub(super) fn has_waiting(&self, records: &Slab<Record>) -> bool {
        let is_drained = |key: &Key| {
            let uring = records.get(*key).and_then(|record| record.uring.as_ref());
            uring.is_none_or(|uring| uring.armed == [false, false])
        };
        !(self.deferred.is_empty()
            && self.pending_eofs.is_empty()
            && self.starved.is_empty()
            && self.candidates.is_empty())
            || self.demoting.iter().any(is_drained)
    }

    /// Considers a session for promotion after a message or a connect.
    pub(super) fn consider(&mut self, records: &mut Slab<Record>, key: Key, bytes: usize) {
        let Some(threshold) = self.threshold else {
            return;
        };
        if !self.is_busy {
            return;
        }
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let promotion = &mut record.promotion;
        if bytes >= Ring::MESSAGE_BYTES as usize {
            promotion.messages = 0;
            return;
        }
        promotion.messages = promotion.messages.saturating_add(1);
        let wanted = threshold.saturating_mul(1 << promotion.backoff);
        if promotion.messages >= wanted {
            self.add_candidate(records, key);
        }
    }

    /// Resubmits a side's multishot receive.
    fn receive_on(&mut self, records: &mut Slab<Record>, key: Key, side: Side, ring: &mut Ring) {
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let user_data = Token::Session(key, side).encode();
        let Some(uring) = record.uring.as_deref().filter(|uring| uring.demoting.is_none()) else {
            return;
        };
        debug_assert!(!uring.armed[side.index()], "one receive at a time");
        let queued = record
            .port(side)
            .map(|port| ring.receive_stream(&port.socket, user_data));
        match (queued, &mut record.uring) {
            (Some(Ok(())), Some(uring)) => uring.armed[side.index()] = true,
            _ => self.starved.push((key, side)),
        }
    }

    /// Marks a session as in the ring, with operations outstanding on the `armed` sides.
    fn enter<'a>(&mut self, record: &'a mut Record, armed: [bool; 2]) -> &'a mut UringSession {
        self.count += 1;
        record.uring.insert(Box::new(UringSession {
            armed,
            busy: [self.round.wrapping_sub(1); 2],
            ..UringSession::default()
        }))
    }

    /// Brings the gauge up to date, which all workers share.
    fn update_gauge(&mut self) {
        if self.count != self.reported {
            self.gauge.increment(f64::from(self.count) - f64::from(self.reported));
            self.reported = self.count;
        }
    }
}

/// Moves the bytes of the sessions that are in the ring, for as long as the worker lends it.
pub(crate) struct RingRelay<'a> {
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) ring: &'a mut Ring,
}

impl RingRelay<'_> {
    /// Queues this round's promotions and cancellations. The next wait must be in the ring.
    #[inline(never)]
    pub(crate) fn queue_submissions(&mut self) {
        while let Some(key) = self.sessions.streams.candidates.pop_front() {
            self.promote(key);
        }
        self.sessions.streams.update_gauge();
        for index in 0..self.sessions.streams.demoting.len() {
            let Some(key) = self.sessions.streams.demoting.get(index).copied() else {
                return;
            };
            let Some(uring) = self
                .sessions
                .records
                .get_mut(key)
                .and_then(|record| record.uring.as_mut())
            else {
                continue;
            };
            let Some(demotion) = &mut uring.demoting else {
                continue;
            };
            if demotion.cancelled {
                continue;
            }
            // Cancel promptly: the session's buffered data grows until then.
            self.ring.make_room(2);
            let armed = Side::BOTH.into_iter().filter(|side| uring.armed[side.index()]);
            demotion.cancelled = armed
                .map(|side| self.ring.cancel(Token::Session(key, side).encode()))
                .all(|queued| queued.is_ok());
        }
    }

    /// Handles TCP completions after a wait, by which time all earlier sends have finished.
    #[inline(never)]
    pub(crate) fn handle_completions(&mut self, completions: &mut Vec<Completion>) {
        self.sessions.streams.round = self.sessions.streams.round.wrapping_add(1);
        for completion in &*completions {
            if let Token::Relayed(number) = Token::decode(completion.user_data) {
                self.on_short_send(number, completion.result);
            }
        }
        let Streams { sends, spent, .. } = &mut self.sessions.streams;
        spent.extend(sends.drain(..).map(|sending| sending.buffer));
        self.sessions.streams.recycle_buffers(self.ring);
        for (key, side) in std::mem::take(&mut self.sessions.streams.starved) {
            self.sessions
                .streams
                .receive_on(&mut self.sessions.records, key, side, self.ring);
        }
        for _ in 0..self.sessions.streams.deferred.len() {
            if let Some(message) = self.sessions.streams.deferred.pop_front() {
                self.relay_message(message);
            }
        }
        for completion in completions.drain(..) {
            if let Token::Session(key, side) = Token::decode(completion.user_data) {
                self.received(key, side, completion);
            }
        }
        for _ in 0..self.sessions.streams.pending_eofs.len() {
            if let Some((key, side)) = self.sessions.streams.pending_eofs.pop_front() {
                self.relay_eof(key, side);
            }
        }
        self.finish_demotions();
        self.sessions.streams.update_gauge();
    }

    /// Promotes a candidate if it is still eligible.
    fn promote(&mut self, key: Key) {
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        debug_assert!(record.uring.is_none(), "a candidate is not in the ring");
        record.promotion.is_candidate = false;
        record.promotion.messages = 0;
        if record.needs_connect() {
            let event = self.dial(key);
            return self.sessions.handle_event_if_any(key, event);
        }
        // Multishot receives have no backpressure, so they need buffer budget.
        let is_eligible = record.is_plain()
            && !record.handover.has(Mark::Due)
            && !self.sessions.leases.covers(record)
            && self.ring.room() >= 2
            && !self.sessions.shared.are_buffers_spent(&record.stats.listener);
        let (true, Some(endpoint)) = (is_eligible, &mut record.endpoint) else {
            return self.sessions.watch(key, Interest::Read);
        };
        let mut armed = [false; 2];
        for (side, port) in [(Side::Client, &mut record.client), (Side::Endpoint, endpoint)] {
            // Epoll events would only cause spurious wake-ups.
            let deleted = port.unwatch(&self.sessions.epoll);
            let queued = self
                .ring
                .receive_stream(&port.socket, Token::Session(key, side).encode());
            armed[side.index()] = deleted.is_ok() && queued.is_ok();
        }
        debug_assert_eq!(armed, [true, true], "there is room, and the sockets are open");
        self.sessions.streams.enter(record, armed);
    }

    /// Handles a receive or connect completion.
    fn received(&mut self, key: Key, from: Side, completion: Completion) {
        if let Some(buffer) = completion.buffer {
            let length = completion.result.unwrap_or(0);
            self.relay_message(Message {
                key,
                from,
                buffer,
                length,
            });
        }
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        let Some(uring) = &mut record.uring else { return };
        if let Some(connecting) = uring.connecting.take() {
            self.ring.end_connect(connecting);
            return self.dialed_in_ring(key, completion);
        }
        if completion.more {
            let full = &mut uring.full[from.index()];
            let fills = completion.result.is_ok_and(|length| length >= Ring::MESSAGE_BYTES);
            *full = if fills { full.saturating_add(1) } else { 0 };
            if *full >= BULK_RUN {
                self.sessions.streams.demote(&mut self.sessions.records, key, None);
            }
            return;
        }
        uring.armed[from.index()] = false;
        match completion.result {
            Err(Errno::NOBUFS) => {
                self.sessions.shared.metrics.ring_buffers_exhausted.increment(1);
                self.sessions.streams.starved.push((key, from));
            }
            // The multishot receive stopped after a message, so resubmit it.
            Ok(1..) => self.sessions.streams.starved.push((key, from)),
            Err(Errno::CANCELED) => {}
            Ok(0) => self.sessions.streams.pending_eofs.push_back((key, from)),
            // Remember the error, because another receive would not report it.
            Err(_) => {
                if let Some(port) = record.port(from) {
                    port.ready.set(Ready::BROKEN);
                }
                self.sessions.streams.demote(&mut self.sessions.records, key, None);
            }
        }
    }

    /// Queues a message for the other side, or defers it.
    fn relay_message(&mut self, message: Message) {
        let Message {
            key,
            from,
            buffer,
            length,
        } = message;
        let Sessions {
            leases,
            records,
            streams,
            ..
        } = &mut *self.sessions;
        // Its Backend has got `singleWriter` since the promotion.
        if leases.is_used() && records.get(key).is_some_and(|record| leases.covers(record)) {
            streams.demote(records, key, None);
        }
        let round = self.sessions.streams.round;
        let record = self
            .sessions
            .records
            .get_mut(key)
            .filter(|record| record.uring.is_some());
        let Some(record) = record else {
            self.sessions.streams.spent.push(buffer);
            return;
        };
        let Some(uring) = &mut record.uring else { return };
        let is_next = uring.busy[from.index()] != round;
        if let Some(demotion) = &mut uring.demoting
            && is_next
        {
            record.stats.inspect(from, self.ring.stream(buffer, length));
            self.sessions.stats.relayed(&mut record.stats, from, length as usize);
            demotion.buffered[from.index()].extend_from_slice(self.ring.stream(buffer, length));
            self.sessions.streams.spent.push(buffer);
            return;
        }
        uring.busy[from.index()] = round;
        let number = u32::try_from(self.sessions.streams.sends.len()).unwrap_or(u32::MAX);
        let user_data = Token::Relayed(number).encode();
        let is_first = record.stats.bytes[from.index()] == 0 && record.stats.header_sent().is_none();
        let sent = record.port(from.other()).filter(|_| is_next).map(|port| {
            port.before_send(length as usize, is_first);
            self.ring.send_stream(&port.socket, buffer, length, user_data)
        });
        match sent {
            Some(Ok(())) => {
                record.stats.inspect(from, self.ring.stream(buffer, length));
                self.sessions.stats.relayed(&mut record.stats, from, length as usize);
                self.sessions.streams.sends.push(message);
            }
            Some(Err(_)) | None => self.sessions.streams.deferred.push_back(message),
        }
    }

    /// Relays an EOF once earlier messages are sent. A demoted session reads the EOF again by itself.
    fn relay_eof(&mut self, key: Key, side: Side) {
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        let Some(uring) = record.uring.as_ref().filter(|uring| uring.demoting.is_none()) else {
            return;
        };
        if uring.busy[side.index()] == self.sessions.streams.round {
            return self.sessions.streams.pending_eofs.push_back((key, side));
        }
        self.sessions.stats.ended(&mut record.stats, side);
        let ops = record.machine.on(Event::Ended { side });
        if record.machine.state() == State::Closed {
            self.sessions.streams.leave(&mut self.sessions.records, key);
        } else {
            self.sessions.timers.arm_demotion(&mut self.sessions.records, key);
        }
        self.sessions.run(key, ops);
    }
}

impl Record {
    /// Whether both directions are open and have no pending bytes.
    pub(super) fn receives_both(&self) -> bool {
        matches!(
            self.machine.state(),
            State::Relaying {
                halves: [Half::Receiving, Half::Receiving],
                ..
            }
        )
    }

    /// Whether the session is eligible for the ring: no TLS termination, EOF, error or urgent data.
    fn is_plain(&self) -> bool {
        let is_quiet = |port: &Port| !port.ready.any(Ready::UNUSUAL);
        self.receives_both()
            && self.is_spliceable()
            && is_quiet(&self.client)
            && self.endpoint.as_ref().is_some_and(is_quiet)
    }
}
