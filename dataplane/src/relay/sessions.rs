//! The sessions of one thread: what an event, a timer or an order means for one of them, and the operations that follow.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use guideway_model::plan::Refusal;
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;

use crate::account::{Account, Ledger, Sockets};
use crate::core::reason::CloseReason;
use crate::core::selection::{Attempt, ConnectFailure};
use crate::core::session::{Event, Op, Ops, Session, Side, State};
use crate::core::slab::{Key, Slab};
use crate::core::wheel::Wheel;
use crate::lane::{First, Lane};
use crate::relay::places::{Queue, Standing};
use crate::relay::record::{Dial, Flight, Port, Ready, Record};
use crate::relay::reserve::Reserve;
use crate::relay::sealed;
use crate::relay::streams::Streams;
use crate::relay::tls::Stage;
use crate::relay::token::Token;
use crate::relay::transfer::Transfer;
use crate::relay::watching::Watched;
use crate::shared::Shared;
use crate::sockets;

/// Operations that one session may do before the others have their turn. A pipe that is filled, with up to a mebibyte, counts
/// for all of them.
const TURN: u32 = 32;

/// An attempt that failed sooner has cost its client no time.
const AT_ONCE: Duration = Duration::from_millis(50);

/// The sessions of one thread, and what they need to move.
#[derive(Debug)]
pub(super) struct Sessions {
    pub(super) shared: Arc<Shared>,
    pub(super) seat: usize,
    pub(super) epoll: Arc<OwnedFd>,
    pub(super) records: Slab<Record>,
    pub(super) wheel: Wheel,
    pub(super) transfer: Transfer,
    pub(super) ledger: Ledger,
    /// Sessions that have used up their turn; each at most once.
    waiting: VecDeque<Key>,
    reserve: Reserve,
    pub(super) streams: Streams,
    pub(super) places: Queue,
    /// Sockets toward endpoints.
    dialed: u64,
}

impl Sessions {
    pub(super) fn new(shared: &Arc<Shared>, seat: usize, epoll: Arc<OwnedFd>, has_ring: bool) -> Sessions {
        let ledger = Ledger::new(shared);
        let threshold = has_ring.then_some(shared.config.ring_after);
        Sessions {
            shared: Arc::clone(shared),
            seat,
            epoll,
            records: Slab::default(),
            wheel: Wheel::new(ledger.now),
            transfer: Transfer::new(shared),
            ledger,
            waiting: VecDeque::new(),
            reserve: Reserve::default(),
            streams: Streams::new(threshold, shared.metrics.ring_sessions.clone()),
            places: Queue::default(),
            dialed: 0,
        }
    }

    /// Takes in a connection that is carried without a look inside.
    pub(super) fn admit(&mut self, lane: &Rc<Lane>, socket: OwnedFd, client: SocketAddr) {
        let account = self.ledger.open(&lane.tally, client);
        let (hash, choice) = lane.choose(client, None, &self.shared, self.ledger.now);
        let First { attempt, held, pass } = match choice {
            Ok(first) => first,
            Err(reason) => {
                let refusal = lane.refusal(reason, &self.shared);
                return self.turn_away(&account, socket, reason, refusal);
            }
        };
        let (machine, ops) = Session::start(attempt);
        let mut record = Record::new(machine, account, &lane.terms, socket);
        (record.held, record.pass) = (held, pass);
        record.dial = Some(Dial {
            lane: Rc::clone(lane),
            hash,
            attempt,
        });
        self.begin(record, ops);
    }

    /// Refuses a connection that has become no session yet.
    pub(super) fn turn_away(&mut self, account: &Account, socket: OwnedFd, reason: CloseReason, refusal: Refusal) {
        sockets::refuse(&socket, refusal);
        self.ledger.close(account, reason, Sockets::of_client(&socket));
        drop(socket);
        self.gone();
    }

    /// Takes a session in and does its first operations.
    pub(super) fn begin(&mut self, record: Record, ops: Ops) {
        let key = self.records.insert(record);
        if !self.begins_in_ring(key) {
            self.watch(key, Watched::Arrivals);
        }
        self.run(key, ops);
    }

    /// Whether there are sockets in reserve; makes them if they can be had again.
    pub(super) fn has_reserve(&mut self) -> bool {
        self.reserve.fill()
    }

    /// Descriptors of sessions.
    pub(super) fn descriptors(&self) -> u64 {
        self.records.len() as u64 + self.dialed
    }

    /// A socket of a session is ready for something.
    pub(super) fn ready(&mut self, key: Key, side: Side, event: EventFlags) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.carried.is_some() {
            return;
        }
        let (machine, waits_for_turn) = (record.machine, record.queued);
        let Some(port) = record.port(side) else { return };
        port.ready.note(event);
        if record.is_sealed(side) && event.contains(EventFlags::OUT) && !self.send_last_words(key, side) {
            return;
        }
        match (machine.state(), side) {
            (State::Dialing, Side::Endpoint) => self.dialed(key, event),
            (State::Greeting | State::Dialing | State::Relaying { .. } | State::Closed, _) => {
                let ops = machine.outstanding(side);
                // A receive that is outstanding finds the error after the bytes before it; no one else would.
                if event.contains(EventFlags::ERR) && ops.0.is_none() {
                    self.tell(key, Event::Reset { side });
                } else if !waits_for_turn {
                    self.run(key, ops);
                }
            }
        }
    }

    /// Gives each session that had used up its turn another one.
    pub(super) fn resume(&mut self) {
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

    /// Whether a session waits for its turn.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.has_streams_waiting()
    }

    /// Ends every session.
    pub(super) fn kill_all(&mut self, reason: CloseReason) {
        for index in 0..self.records.slots() {
            if let Some(key) = self.records.key(index) {
                self.tell(key, Event::Killed(reason));
            }
        }
    }

    pub(super) fn tell(&mut self, key: Key, event: Event) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.carried.is_some() {
            self.depart(key, Some(event));
        } else if let Some(reason) = record.leaving() {
            self.close(key, reason, true);
        } else {
            let ops = record.machine.on(event);
            self.run(key, ops);
        }
    }

    /// Does operations, and those that their completions ask for, until all that are left would block.
    pub(super) fn run(&mut self, key: Key, ops: Ops) {
        // The operation that a completion asks for is done before any other, since received bytes lie in the scratch
        // buffer until they are sent. Each operation leads to two at most, and only a connect to two: four places.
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
                Op::Greet => self.greet(key),
                Op::Receive { from } => {
                    let received = self.transfer.receive(record, from, &mut self.ledger);
                    if let Flight::Scratch(bytes) = record.flights[from.index()] {
                        self.consider(key, bytes);
                    }
                    received
                }
                Op::Fill { from } => self.transfer.fill(record, from, &mut self.ledger),
                Op::Send { to } => self.transfer.send(record, to),
                Op::Drain { to } => self.transfer.drain(record, to),
                Op::Shutdown { to } => {
                    if record.is_sealed(to) {
                        sealed::end(record, to);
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
                // What TLS has opened so far is no whole record, and the socket holds more.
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

    /// Puts a session among those that have used up their turn.
    fn wait_for_turn(&mut self, key: Key) {
        if let Some(record) = self.records.get_mut(key)
            && !record.queued
        {
            record.queued = true;
            self.waiting.push_back(key);
        }
    }

    /// Begins an attempt.
    pub(super) fn connect(&mut self, key: Key, attempt: Attempt) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let dial = record.dial.as_mut()?;
        dial.attempt = attempt;
        let hash = dial.hash;
        let reach = dial.lane.endpoint(attempt, &self.shared)?;
        let address = reach.tally.address;
        if record.account.tries == 0 {
            record.account.place = dial.lane.place(hash, self.ledger.generation);
        }
        // Told when it began to wait.
        if record
            .place
            .as_ref()
            .is_some_and(|place| place.is_for(reach.limit.as_ref()))
        {
            record.account.dialed = self.ledger.now;
        } else {
            self.ledger.dialing(&mut record.account, reach.tally, attempt);
        }
        record.terms = reach.terms;
        let tuning = record.terms.tuning;
        let is_for_ring = record.client.watched == Watched::Not;
        self.time_dial(key);
        match self.place(key, reach.limit.as_ref()) {
            Standing::Placed => {}
            Standing::Waiting => return None,
            Standing::Refused => return self.no_place(key),
        }
        let source = self.shared.sources.choose(address, hash, attempt.sources_tried);
        let token = Token::Session(key, Side::Endpoint);
        let port = self.reserve.socket(address).and_then(|socket| {
            tuning.tune(&socket)?;
            sockets::prepare(&socket, source)?;
            let mut port = Port::endpoint(socket);
            if !is_for_ring {
                sockets::connect(&port.socket, address)?;
                port.watch(&self.epoll, token, Watched::Room)?;
            }
            Ok(port)
        });
        match port {
            Ok(port) => {
                let record = self.records.get_mut(key)?;
                record.endpoint = Some(port);
                self.dialed += 1;
                self.ledger.port_taken(&record.account);
                None
            }
            Err(errno) => self.dial_failed(key, errno),
        }
    }

    /// The endpoint's socket has something to say while it is dialed.
    fn dialed(&mut self, key: Key, event: EventFlags) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.is_sealed(Side::Endpoint) {
            let event = self.secure(key);
            return self.tell_if(key, event);
        }
        let Some(port) = &mut record.endpoint else { return };
        let lost = event.intersects(EventFlags::ERR | EventFlags::HUP);
        let event = match lost.then(|| sockets::take_error(&port.socket)).flatten() {
            Some(errno) => self.dial_met(key, errno),
            None if event.contains(EventFlags::OUT) => self.reached(key),
            None => return,
        };
        self.after_dial(key, event);
    }

    /// The socket of an attempt has told of an error.
    pub(super) fn dial_met(&mut self, key: Key, errno: Errno) -> Option<Event> {
        if !matches!(errno, Errno::CONNRESET | Errno::PIPE) {
            return self.dial_failed(key, errno);
        }
        // Accepted, and reset since (before, it would be a refusal): what it sent first is still relayed.
        let port = self.records.get_mut(key)?.endpoint.as_mut()?;
        port.ready.set(Ready::BROKEN);
        port.ready.set(Ready::READABLE);
        self.reached(key)
    }

    /// Goes on with what has come of an attempt.
    pub(super) fn after_dial(&mut self, key: Key, event: Option<Event>) {
        self.tell_if(key, event);
        if let Some(port) = self.records.get(key).and_then(|record| record.endpoint.as_ref()) {
            sockets::acknowledge(&port.socket);
        }
    }

    pub(super) fn tell_if(&mut self, key: Key, event: Option<Event>) {
        if let Some(event) = event {
            self.tell(key, event);
        }
    }

    /// An endpoint accepted, and where TLS goes on to it, the handshake is done.
    pub(super) fn connected(&mut self, key: Key) -> Option<Event> {
        let now = self.ledger.now;
        let record = self.records.get_mut(key)?;
        record.dial = None;
        if let (Some(held), Some(endpoint)) = (&mut record.held, &record.account.endpoint) {
            held.settle(endpoint.address, record.account.tries > 1, now);
        }
        if let Some(tls) = &mut record.tls {
            tls.stage = Stage::Settled;
        }
        let sockets = Sockets {
            client: &record.client.socket,
            endpoint: record.endpoint.as_ref().map(|port| &port.socket),
            hello: record.tls.as_ref().and_then(|tls| tls.hello.as_ref()),
            peer: record.conveyed_peer(),
            identity: record.tls.as_ref().and_then(|tls| tls.identity.as_ref()),
        };
        self.ledger.connected(&mut record.account, sockets);
        // What was taken ahead, to be linked to a connect.
        if let (Flight::Kept(first), 0) = (
            &record.flights[Side::Client.index()],
            record.account.bytes[Side::Client.index()],
        ) {
            record.account.look(Side::Client, &first.bytes);
            self.ledger
                .relayed(&mut record.account, Side::Client, first.bytes.len());
        }
        // TLS with the endpoint has it before it already.
        if record.terms.proxy.is_some() && !record.is_sealed(Side::Endpoint) {
            self.lead(key);
        }
        let record = self.records.get_mut(key)?;
        let greeted = matches!(record.flights[Side::Client.index()], Flight::Kept(_));
        self.tell_opened(key);
        self.time_relay(key);
        self.consider(key, 0);
        Some(Event::Connected { greeted })
    }

    /// An attempt failed: what to try next.
    pub(super) fn dial_failed(&mut self, key: Key, errno: Errno) -> Option<Event> {
        let endpoint = self.records.get(key)?.account.endpoint.as_ref()?.address;
        self.attempt_failed(key, sockets::connect_failure(errno, endpoint), Some(errno))
    }

    /// An attempt failed, whoever says so: what to try next.
    pub(super) fn attempt_failed(&mut self, key: Key, failure: ConnectFailure, errno: Option<Errno>) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        record.renew();
        record.place = None;
        let dial = record.dial.as_ref()?;
        if let Some(suspect) = dial.lane.suspect(dial.attempt, failure) {
            self.shared.suspect(suspect);
        }
        // That there is no way is often known at once, as where the machine has no IPv6.
        let at_once = self.ledger.now.since(record.account.dialed) < AT_ONCE;
        let is_slow = match failure {
            ConnectFailure::Refused => false,
            // It costs CPU instead.
            ConnectFailure::HandshakeFailed => true,
            _ => !at_once,
        };
        let next = dial.lane.next(
            dial.hash,
            dial.attempt,
            (failure, is_slow),
            &self.shared,
            self.shared.config.try_limits(),
        );
        if record.endpoint.take().is_some() {
            self.dialed -= 1;
            self.ledger.port_freed(&record.account);
        }
        if let Some(tls) = &mut record.tls {
            tls.streams[Side::Endpoint.index()] = None;
        }
        self.ledger.dial_failed(&mut record.account, failure, errno);
        Some(Event::ConnectFailed {
            next,
            reason: failure.reason(),
        })
    }

    pub(super) fn close(&mut self, key: Key, reason: CloseReason, reset: bool) {
        if !reset && self.lingers(key, reason) {
            return;
        }
        self.tell_closed(key, reason);
        self.wheel.disarm(&mut self.records, key.index);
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
}

/// What follows a send that failed. The reset that its receiver sent may have overtaken the receiver's last bytes: those
/// are received first, as far as they can be passed on at once.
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
