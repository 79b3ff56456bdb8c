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
use crate::tcp::record::{Port, Ready, Record};
use crate::tcp::sessions::Sessions;

/// The number of events in a round at which batching pays off. A single message is cheaper by system calls.
const CROWD: usize = 4;
/// Consecutive full buffers that indicate a bulk transfer.
const BULK_RUN: u8 = 2;

/// A worker's io_uring state for TCP.
#[derive(Debug)]
pub(crate) struct Streams {
    /// Messages before a session is promoted; `None` without a ring.
    threshold: Option<u8>,
    /// This round has enough events for batching.
    crowded: bool,
    /// The connections being accepted are part of a burst.
    pub(super) rushed: bool,
    /// How many burst connections must still bypass the ring.
    passed_over: u16,
    /// Counts the worker's waits.
    round: u32,
    /// The sends queued since the last wait.
    sends: Vec<Sending>,
    /// Messages deferred behind another send in the same direction, oldest first.
    early: VecDeque<Message>,
    /// EOFs that wait for earlier messages to be sent.
    ends: VecDeque<(Key, Side)>,
    /// Promotion candidates, oldest first.
    newcomers: VecDeque<Key>,
    /// Sessions being demoted to epoll.
    departing: Vec<Key>,
    /// Receives that ran out of buffers.
    starved: Vec<(Key, Side)>,
    /// Buffers that are ready to be recycled.
    spent: Vec<u16>,
    /// Sessions in the ring; `shown` is the count last added to the gauge.
    count: u32,
    shown: u32,
    carried: Gauge,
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
    departing: Option<Demotion>,
}

/// The state of the promotion heuristic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Promotion {
    /// Consecutive small messages.
    messages: u8,
    /// The number of demotions, which is the backoff exponent.
    reluctance: u8,
    /// The session is in the candidate queue.
    asked: bool,
    /// The session started in the ring and was never demoted.
    is_native: bool,
}

impl Streams {
    pub(crate) fn new(threshold: Option<u8>, carried: Gauge) -> Streams {
        Streams {
            threshold,
            crowded: false,
            rushed: false,
            passed_over: 0,
            round: 0,
            sends: Vec::new(),
            early: VecDeque::new(),
            ends: VecDeque::new(),
            newcomers: VecDeque::new(),
            departing: Vec::new(),
            starved: Vec::new(),
            spent: Vec::new(),
            count: 0,
            shown: 0,
            carried,
        }
    }

    /// Whether the worker has to wait in the ring.
    pub(crate) fn waits_in_ring(&self) -> bool {
        self.count > 0
    }

    /// Whether [`RingRelay::hand_over`] may have something to do.
    pub(crate) fn concerns_ring(&self) -> bool {
        !self.departing.is_empty() || !self.newcomers.is_empty()
    }

    /// Starts a round with this many ready sockets.
    pub(crate) fn begin_round(&mut self, events: usize) {
        self.crowded = self.is_crowd(events);
    }

    /// Whether this many events make a burst.
    pub(super) fn is_crowd(&self, count: usize) -> bool {
        self.threshold.is_some() && count >= CROWD || self.is_all_for_ring()
    }

    /// Whether the ring is used even without a burst.
    pub(super) fn is_all_for_ring(&self) -> bool {
        self.threshold == Some(0)
    }

    /// Recycles consumed buffers.
    pub(crate) fn give_back_spent(&mut self, ring: &mut Ring) {
        ring.give_back_streams(&mut self.spent);
    }

    /// Makes a new session a candidate if it should start in the ring.
    pub(super) fn begins_in_ring(&mut self, records: &mut Slab<Record>, key: Key, shared: &Shared) -> bool {
        if !self.rushed {
            return false;
        }
        if self.passed_over > 0 && !self.is_all_for_ring() {
            self.passed_over -= 1;
            shared.metrics.ring_clients_passed_over.increment(1);
            return false;
        }
        if let Some(record) = records.get_mut(key) {
            // A client that queued during a burst has probably sent data already.
            record.client.ready.set(Ready::READABLE);
            record.inclination.is_native = true;
        }
        self.enlist(records, key);
        true
    }

    /// Adds a session to the candidates.
    pub(super) fn enlist(&mut self, records: &mut Slab<Record>, key: Key) {
        if let Some(record) = records.get_mut(key)
            && !std::mem::replace(&mut record.inclination.asked, true)
        {
            self.newcomers.push_back(key);
        }
    }

    /// Whether work is pending, so that the worker must not block.
    pub(super) fn has_waiting(&self, records: &Slab<Record>) -> bool {
        let is_back = |key: &Key| {
            let carried = records.get(*key).and_then(|record| record.carried.as_ref());
            carried.is_none_or(|carried| carried.armed == [false, false])
        };
        !(self.early.is_empty() && self.ends.is_empty() && self.starved.is_empty() && self.newcomers.is_empty())
            || self.departing.iter().any(is_back)
    }

    /// Considers a session for promotion after a message or a connect.
    pub(super) fn consider(&mut self, records: &mut Slab<Record>, key: Key, bytes: usize) {
        let Some(threshold) = self.threshold else {
            return;
        };
        if !self.crowded {
            return;
        }
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let inclination = &mut record.inclination;
        if bytes >= Ring::MESSAGE_BYTES as usize {
            inclination.messages = 0;
            return;
        }
        inclination.messages = inclination.messages.saturating_add(1);
        let wanted = threshold.saturating_mul(1 << inclination.reluctance);
        if inclination.messages >= wanted {
            self.enlist(records, key);
        }
    }

    /// Resubmits a side's multishot receive.
    fn receive_on(&mut self, records: &mut Slab<Record>, key: Key, side: Side, ring: &mut Ring) {
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let word = Token::Session(key, side).encode();
        let Some(carried) = record.carried.as_deref().filter(|carried| carried.departing.is_none()) else {
            return;
        };
        debug_assert!(!carried.armed[side.index()], "one receive at a time");
        let asked = record.port(side).map(|port| ring.receive_stream(&port.socket, word));
        match (asked, &mut record.carried) {
            (Some(Ok(())), Some(carried)) => carried.armed[side.index()] = true,
            _ => self.starved.push((key, side)),
        }
    }

    /// Marks a session as in the ring, with operations outstanding on the `armed` sides.
    fn enter<'a>(&mut self, record: &'a mut Record, armed: [bool; 2]) -> &'a mut UringSession {
        self.count += 1;
        record.carried.insert(Box::new(UringSession {
            armed,
            busy: [self.round.wrapping_sub(1); 2],
            ..UringSession::default()
        }))
    }

    /// Brings the gauge up to date, which all workers share.
    fn show(&mut self) {
        if self.count != self.shown {
            self.carried.increment(f64::from(self.count) - f64::from(self.shown));
            self.shown = self.count;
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
    pub(crate) fn hand_over(&mut self) {
        while let Some(key) = self.sessions.streams.newcomers.pop_front() {
            self.take_up(key);
        }
        self.sessions.streams.show();
        for place in 0..self.sessions.streams.departing.len() {
            let Some(key) = self.sessions.streams.departing.get(place).copied() else {
                return;
            };
            let Some(carried) = self
                .sessions
                .records
                .get_mut(key)
                .and_then(|record| record.carried.as_mut())
            else {
                continue;
            };
            let Some(departure) = &mut carried.departing else {
                continue;
            };
            if departure.cancelled {
                continue;
            }
            // Cancel promptly: the session's buffered data grows until then.
            self.ring.make_room(2);
            let armed = Side::BOTH.into_iter().filter(|side| carried.armed[side.index()]);
            departure.cancelled = armed
                .map(|side| self.ring.cancel(Token::Session(key, side).encode()))
                .all(|asked| asked.is_ok());
        }
    }

    /// Handles TCP completions after a wait, by which time all earlier sends have finished.
    #[inline(never)]
    pub(crate) fn carry(&mut self, completions: &mut Vec<Completion>) {
        self.sessions.streams.round = self.sessions.streams.round.wrapping_add(1);
        for completion in &*completions {
            if let Token::Relayed(number) = Token::decode(completion.word) {
                self.not_sent(number, completion.result);
            }
        }
        let Streams { sends, spent, .. } = &mut self.sessions.streams;
        spent.extend(sends.drain(..).map(|sending| sending.buffer));
        self.sessions.streams.give_back_spent(self.ring);
        for (key, side) in std::mem::take(&mut self.sessions.streams.starved) {
            self.sessions
                .streams
                .receive_on(&mut self.sessions.records, key, side, self.ring);
        }
        for _ in 0..self.sessions.streams.early.len() {
            if let Some(message) = self.sessions.streams.early.pop_front() {
                self.pass_on(message);
            }
        }
        for completion in completions.drain(..) {
            if let Token::Session(key, side) = Token::decode(completion.word) {
                self.received(key, side, completion);
            }
        }
        for _ in 0..self.sessions.streams.ends.len() {
            if let Some((key, side)) = self.sessions.streams.ends.pop_front() {
                self.pass_end(key, side);
            }
        }
        self.let_go();
        self.sessions.streams.show();
    }

    /// Promotes a candidate if it is still eligible.
    fn take_up(&mut self, key: Key) {
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        debug_assert!(record.carried.is_none(), "a candidate is not in the ring");
        record.inclination.asked = false;
        record.inclination.messages = 0;
        if record.is_to_be_dialed() {
            let event = self.dial(key);
            return self.sessions.tell_if(key, event);
        }
        // Multishot receives have no backpressure, so they need buffer budget.
        let carries = record.is_plain() && self.ring.room() >= 2 && !self.sessions.shared.buffers.is_spent();
        let (true, Some(endpoint)) = (carries, &mut record.endpoint) else {
            return self.sessions.watch(key, Interest::Arrivals);
        };
        let mut armed = [false; 2];
        for (side, port) in [(Side::Client, &mut record.client), (Side::Endpoint, endpoint)] {
            // Epoll events would only cause spurious wake-ups.
            let deleted = port.unwatch(&self.sessions.epoll);
            let asked = self
                .ring
                .receive_stream(&port.socket, Token::Session(key, side).encode());
            armed[side.index()] = deleted.is_ok() && asked.is_ok();
        }
        debug_assert_eq!(armed, [true, true], "there is room, and the sockets are open");
        self.sessions.streams.enter(record, armed);
    }

    /// Handles a receive or connect completion.
    fn received(&mut self, key: Key, from: Side, completion: Completion) {
        if let Some(buffer) = completion.buffer {
            let length = completion.result.unwrap_or(0);
            self.pass_on(Message {
                key,
                from,
                buffer,
                length,
            });
        }
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        let Some(carried) = &mut record.carried else { return };
        if let Some(connecting) = carried.connecting.take() {
            self.ring.end_connect(connecting);
            return self.dialed_in_ring(key, completion);
        }
        if completion.more {
            let full = &mut carried.full[from.index()];
            let fills = completion.result.is_ok_and(|length| length >= Ring::MESSAGE_BYTES);
            *full = if fills { full.saturating_add(1) } else { 0 };
            if *full >= BULK_RUN {
                self.sessions.streams.depart(&mut self.sessions.records, key, None);
            }
            return;
        }
        carried.armed[from.index()] = false;
        match completion.result {
            Err(Errno::NOBUFS) => {
                self.sessions.shared.metrics.ring_buffers_exhausted.increment(1);
                self.sessions.streams.starved.push((key, from));
            }
            // The multishot receive stopped after a message, so resubmit it.
            Ok(1..) => self.sessions.streams.starved.push((key, from)),
            Err(Errno::CANCELED) => {}
            Ok(0) => self.sessions.streams.ends.push_back((key, from)),
            // Remember the error, because another receive would not report it.
            Err(_) => {
                if let Some(port) = record.port(from) {
                    port.ready.set(Ready::BROKEN);
                }
                self.sessions.streams.depart(&mut self.sessions.records, key, None);
            }
        }
    }

    /// Queues a message for the other side, or defers it.
    fn pass_on(&mut self, message: Message) {
        let Message {
            key,
            from,
            buffer,
            length,
        } = message;
        let round = self.sessions.streams.round;
        let record = self
            .sessions
            .records
            .get_mut(key)
            .filter(|record| record.carried.is_some());
        let Some(record) = record else {
            self.sessions.streams.spent.push(buffer);
            return;
        };
        let Some(carried) = &mut record.carried else { return };
        let is_next = carried.busy[from.index()] != round;
        if let Some(departure) = &mut carried.departing
            && is_next
        {
            record.account.look(from, self.ring.stream(buffer, length));
            self.sessions.ledger.relayed(&mut record.account, from, length as usize);
            departure.held[from.index()].extend_from_slice(self.ring.stream(buffer, length));
            self.sessions.streams.spent.push(buffer);
            return;
        }
        carried.busy[from.index()] = round;
        let number = u32::try_from(self.sessions.streams.sends.len()).unwrap_or(u32::MAX);
        let word = Token::Relayed(number).encode();
        let is_first = record.account.bytes[from.index()] == 0 && record.account.led.is_none();
        let sent = record.port(from.other()).filter(|_| is_next).map(|port| {
            port.before_send(length as usize, is_first);
            self.ring.send_stream(&port.socket, buffer, length, word)
        });
        match sent {
            Some(Ok(())) => {
                record.account.look(from, self.ring.stream(buffer, length));
                self.sessions.ledger.relayed(&mut record.account, from, length as usize);
                self.sessions.streams.sends.push(message);
            }
            Some(Err(_)) | None => self.sessions.streams.early.push_back(message),
        }
    }

    /// Relays an EOF once earlier messages are sent. A demoted session reads the EOF again by itself.
    fn pass_end(&mut self, key: Key, side: Side) {
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        let Some(carried) = record.carried.as_ref().filter(|carried| carried.departing.is_none()) else {
            return;
        };
        if carried.busy[side.index()] == self.sessions.streams.round {
            return self.sessions.streams.ends.push_back((key, side));
        }
        self.sessions.ledger.ended(&mut record.account, side);
        let ops = record.machine.on(Event::Ended { side });
        if record.machine.state() == State::Closed {
            self.sessions.streams.leave(&mut self.sessions.records, key);
        } else {
            self.sessions.timers.time_stay(&mut self.sessions.records, key);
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
