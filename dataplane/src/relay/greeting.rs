//! The greeting of a session on a TLS port: its ClientHello, where that leads, and the handshake if TLS ends here.
//!
//! Who is refused for a handshake that cannot be is told by an alert and a FIN. If he has said more in the meantime, the
//! kernel makes a reset of it. Who asks for a name that leads nowhere, says nothing, or finds no endpoint is reset as on
//! every other port: the Gateway API's conformance suite takes an alert for an answer, and a rejection for a FIN or reset.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use guideway_model::certificate::ClientIdentity;
use guideway_x509::Violation;
use rustls::ProtocolVersion;
use rustls::server::Accepted;

use crate::core::hello::{self, BadHello, Greeting, Hello, Version};
use crate::core::reason::CloseReason;
use crate::core::session::{Event, Session, Side};
use crate::core::slab::Key;
use crate::lane::{First, Lane};
use crate::relay::record::{Dial, Flight, Ready, Record};
use crate::relay::sealed::{Flushed, flush};
use crate::relay::sessions::Sessions;
use crate::relay::tls::{Stage, Tls};
use crate::relay::transfer::{Pulled, SCARCE_BYTES, pull, push};
use crate::sockets;
use crate::tls::door::{Door, Ending, Way};
use crate::tls::outcome::Outcome;
use crate::tls::server::Server;
use crate::tls::stream::Stream;

/// A fatal alert of a server that has not answered yet (RFC 8446, 5.1 and 6), less its description.
const ALERT: [u8; 6] = [21, 3, 3, 0, 2, 2];
/// There is nothing to make a handshake with.
const HANDSHAKE_FAILURE: u8 = 40;

impl Sessions {
    /// Takes in a connection to a TLS port.
    pub(super) fn greet_client(&mut self, door: &Rc<Door>, socket: OwnedFd, client: SocketAddr) {
        let account = self.ledger.await_listener(&door.tally, client);
        let guard = door.guard(&self.shared);
        let pass = match guard.map(|guard| guard.enter(client.ip(), &self.shared, self.ledger.now)) {
            Some(Ok(pass)) => pass,
            None => None,
            Some(Err(reason)) => {
                let refusal = guard.map(|guard| guard.refusal()).unwrap_or_default();
                self.ledger.unrouted(&account);
                return self.turn_away(&account, socket, reason, refusal);
            }
        };
        let (machine, ops) = Session::greet();
        let mut record = Record::new(machine, account, &door.terms, socket);
        record.pass = pass;
        record.tls = Some(Box::new(Tls::new(door, self.ledger.now)));
        // The kernel has held it back until it spoke.
        record.client.ready.set(Ready::READABLE);
        self.begin(record, ops);
    }

    /// Goes on with the greeting.
    pub(super) fn greet(&mut self, key: Key) -> Option<Event> {
        if !self.records.get_mut(key)?.link.is_armed() {
            self.time_greeting(key);
        }
        let record = self.records.get_mut(key)?;
        if record.is_entering() {
            return self.read_header(key);
        }
        match record.tls.as_ref()?.stage {
            Stage::Hello(..) => self.read_hello(key),
            Stage::Handshake(_) => self.shake_hands(key),
            Stage::Dialing | Stage::Settled => None,
        }
    }

    /// The greeting took too long.
    pub(super) fn greeting_expired(&mut self, key: Key) {
        if self.records.get(key).is_some_and(Record::is_entering) {
            return self.header_expired(key);
        }
        self.count_failed_greeting(key, Outcome::Timeout);
        let event = refused(CloseReason::HelloTimeout, false);
        self.tell(key, event);
    }

    fn read_hello(&mut self, key: Key) -> Option<Event> {
        loop {
            let record = self.records.get_mut(key)?;
            let Stage::Hello(_, reader) = &mut record.tls.as_mut()?.stage else {
                return None;
            };
            let scarce = self.transfer.shared.buffers.is_spent();
            if scarce && reader.taken() > SCARCE_BYTES {
                return Some(refused(CloseReason::Overload, false));
            }
            let limit = reader.room().min(self.transfer.scratch.len());
            let scratch = &mut self.transfer.scratch[..limit];
            let bytes = match pull(&mut record.client, scratch) {
                Pulled::Bytes(bytes) => bytes,
                Pulled::Nothing => return None,
                Pulled::End if reader.taken() == 0 => return Some(Event::Ended { side: Side::Client }),
                Pulled::End => return Some(refused(CloseReason::BadHello, false)),
                Pulled::Lost => return Some(Event::Reset { side: Side::Client }),
            };
            let held = reader.taken();
            match reader.read(&scratch[..bytes]) {
                Ok(None) => self.transfer.shared.buffers.take(bytes),
                Ok(Some(greeting)) => {
                    self.transfer.shared.buffers.give(held);
                    return self.follow(key, greeting);
                }
                Err(bad) => {
                    let all = reader.with(&scratch[..bytes]);
                    return self.pass_or_refuse(key, all, &bad);
                }
            }
        }
    }

    /// Takes what came after a PROXY header, and goes on with the greeting.
    pub(super) fn greet_after_header(&mut self, key: Key, first: &[u8]) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let Stage::Hello(_, reader) = &mut record.tls.as_mut()?.stage else {
            return None;
        };
        match reader.read(first) {
            Ok(None) => {
                self.transfer.shared.buffers.take(first.len());
                self.read_hello(key)
            }
            Ok(Some(greeting)) => self.follow(key, greeting),
            Err(bad) => {
                let all = reader.with(first);
                self.pass_or_refuse(key, all, &bad)
            }
        }
    }

    /// Handles a ClientHello that rustls cannot answer. A Passthrough route still gets it: its endpoint may be able to.
    fn pass_or_refuse(&mut self, key: Key, bytes: Vec<u8>, bad: &BadHello) -> Option<Event> {
        let tls = self.records.get_mut(key)?.tls.as_mut()?;
        let Stage::Hello(door, reader) = &tls.stage else {
            return None;
        };
        let passed = Hello::parse_leniently(&bytes).and_then(|hello| {
            let way = door.newest().way(hello.name.as_deref()).ok()?;
            matches!(way.ending, Ending::Endpoint).then_some((hello, way))
        });
        let Some((hello, way)) = passed else {
            return self.refuse(key, bad.reason, &bad.alert);
        };
        self.transfer.shared.buffers.give(reader.taken());
        tls.hello = Some(Arc::new(hello));
        match self.route(key, &way)? {
            Ok(()) => self.pass_through(key, bytes),
            Err(reason) => Some(refused(reason, false)),
        }
    }

    /// Goes where a ClientHello leads.
    fn follow(&mut self, key: Key, greeting: Greeting) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let tls = record.tls.as_mut()?;
        let Stage::Hello(door, _) = &tls.stage else { return None };
        let Greeting {
            hello,
            accepted,
            bytes,
            unread,
        } = greeting;
        // What has changed while the client spoke counts.
        let way = door.newest().way(hello.name.as_deref());
        let named = hello.name.is_some();
        tls.hello = Some(Arc::new(hello));
        tls.since = self.ledger.now;
        let way = match way {
            Ok(way) => way,
            Err(nowhere) => {
                if let Some(tally) = nowhere.tally {
                    tls.stage = Stage::Settled;
                    self.ledger.routed(&mut record.account, &tally);
                }
                let reason = if named {
                    CloseReason::NoSniMatch
                } else {
                    CloseReason::NoSni
                };
                return Some(refused(reason, false));
            }
        };
        if let Err(reason) = self.route(key, &way)? {
            return Some(refused(reason, false));
        }
        match &way.ending {
            Ending::Endpoint => self.pass_through(key, bytes),
            Ending::Here(server) => {
                self.begin_handshake(key, server.clone());
                let Some(server) = server else {
                    self.count_failed_greeting(key, Outcome::NoCertificate);
                    return self.refuse(key, CloseReason::HandshakeFailed, &alert(HANDSHAKE_FAILURE));
                };
                let after = bytes.get(bytes.len() - unread..).unwrap_or_default();
                self.answer(key, accepted, after, server)
            }
        }
    }

    /// Gives a session to the listener and route that its ClientHello selects.
    fn route(&mut self, key: Key, way: &Way) -> Option<Result<(), CloseReason>> {
        let record = self.records.get_mut(key)?;
        record.tls.as_mut()?.stage = Stage::Settled;
        self.ledger.routed(&mut record.account, &way.lane.tally);
        let assigned = self.assign(key, &way.lane)?;
        if assigned.is_ok()
            && let Err(errno) = way.lane.client_tuning().tune(&self.records.get(key)?.client.socket)
        {
            tracing::debug!(%errno, "keepalive and user timeout cannot be set; a client goes without");
        }
        Some(assigned)
    }

    /// Lets a session in whose client has spoken already, and notes the endpoint it is to dial first; or refuses it. `None` if
    /// there is no such session.
    pub(super) fn assign(&mut self, key: Key, lane: &Rc<Lane>) -> Option<Result<(), CloseReason>> {
        let record = self.records.get_mut(key)?;
        let (client, earlier) = (record.account.client, record.pass.take());
        let (hash, choice) = lane.choose(client, earlier, &self.shared, self.ledger.now);
        let First { attempt, held, pass } = match choice {
            Ok(first) => first,
            Err(reason) => {
                sockets::refuse(&record.client.socket, lane.refusal(reason, &self.shared));
                return Some(Err(reason));
            }
        };
        (record.held, record.pass) = (held, pass);
        record.terms = Rc::clone(&lane.terms);
        record.dial = Some(Dial {
            lane: Rc::clone(lane),
            hash,
            attempt,
        });
        Some(Ok(()))
    }

    /// Goes on to the endpoint that was chosen, with what the client has said first: that is given to it as it came.
    pub(super) fn pass_through(&mut self, key: Key, bytes: Vec<u8>) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let attempt = record.dial.as_ref()?.attempt;
        if !bytes.is_empty() {
            record.account.look(Side::Client, &bytes);
            self.ledger.relayed(&mut record.account, Side::Client, bytes.len());
            self.transfer.shared.buffers.take(bytes.len());
            record.flights[Side::Client.index()] = Flight::keep(bytes.into_boxed_slice());
        }
        Some(Event::Greeted(attempt))
    }

    /// TLS ends here. The timer was set for the most patient listener of the port; this one may be less so.
    fn begin_handshake(&mut self, key: Key, server: Option<Arc<Server>>) {
        if let Some(record) = self.records.get_mut(key)
            && let Some(tls) = &mut record.tls
        {
            tls.stage = Stage::Handshake(server);
        }
        self.watch_room(key);
        self.time_greeting(key);
    }

    /// Answers a ClientHello, and takes what came after it.
    fn answer(&mut self, key: Key, hello: Accepted, after: &[u8], server: &Server) -> Option<Event> {
        let config = server.config(&hello.client_hello());
        let connection = match hello.into_connection(config) {
            Ok(connection) => connection,
            Err((error, told)) => {
                self.count_failed_greeting(key, Outcome::from(&error));
                return self.refuse(key, CloseReason::HandshakeFailed, &hello::bytes_of(told));
            }
        };
        let mut stream = Box::new(Stream::new(connection));
        let taken = stream.take(after);
        let tls = self.records.get_mut(key)?.tls.as_mut()?;
        tls.streams[Side::Client.index()] = Some(stream);
        match taken {
            Ok(()) => self.shake_hands(key),
            Err(error) => self.break_off(key, &error),
        }
    }

    fn shake_hands(&mut self, key: Key) -> Option<Event> {
        loop {
            let record = self.records.get_mut(key)?;
            let (stream, port) = record.sealed(Side::Client)?;
            if flush(stream, port) == Flushed::Lost {
                self.count_failed_greeting(key, Outcome::Closed);
                return Some(Event::Reset { side: Side::Client });
            }
            if !stream.is_handshaking() {
                return self.shaken_hands(key);
            }
            let scratch = &mut self.transfer.scratch[..Stream::TAKEN];
            match pull(port, scratch) {
                Pulled::Bytes(bytes) => {
                    if let Err(error) = stream.take(&scratch[..bytes]) {
                        return self.break_off(key, &error);
                    }
                }
                Pulled::Nothing => return None,
                Pulled::End => {
                    self.count_failed_greeting(key, Outcome::Closed);
                    return Some(refused(CloseReason::HandshakeFailed, false));
                }
                Pulled::Lost => {
                    self.count_failed_greeting(key, Outcome::Closed);
                    return Some(Event::Reset { side: Side::Client });
                }
            }
        }
    }

    /// The handshake with the client is done.
    fn shaken_hands(&mut self, key: Key) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let tls = record.tls.as_mut()?;
        let stream = tls.streams[Side::Client.index()].as_ref()?;
        let agreed = stream.version();
        if let Stage::Handshake(Some(server)) = std::mem::replace(&mut tls.stage, Stage::Dialing) {
            let certificate = server.verified(stream.peer_chain());
            tls.identity = certificate.map(|der| Arc::new(ClientIdentity::read(der).unwrap_or_default()));
        }
        if let Some(hello) = tls.hello.as_mut().and_then(Arc::get_mut) {
            hello.version = match agreed {
                Some(ProtocolVersion::TLSv1_2) => Version::Tls12,
                Some(_) | None => Version::Tls13,
            };
            if let Some(protocol) = stream.protocol() {
                hello.protocols = Some(String::from_utf8_lossy(protocol).into());
            }
        }
        let since = tls.since;
        self.ledger
            .handshaken(&record.account, Side::Client, Outcome::Ok, since);
        Some(match self.first_attempt(key)? {
            Ok(attempt) => Event::Greeted(attempt),
            Err(reason) => refused(reason, false),
        })
    }

    /// The handshake failed for what the client said: what TLS answers is sent.
    fn break_off(&mut self, key: Key, error: &rustls::Error) -> Option<Event> {
        tracing::debug!(%error, "a client's handshake failed");
        self.count_failed_greeting(key, Outcome::from(error));
        let record = self.records.get_mut(key)?;
        if let Some(violation) = Violation::of(error) {
            record
                .account
                .listener
                .symptoms
                .tls_failed(Side::Client, violation.rule());
        }
        let (stream, port) = record.sealed(Side::Client)?;
        let told = flush(stream, port) == Flushed::All;
        let reason = match error {
            rustls::Error::NoCertificatesPresented => CloseReason::NoClientCertificate,
            rustls::Error::InvalidCertificate(_) => CloseReason::BadClientCertificate,
            _ => CloseReason::HandshakeFailed,
        };
        Some(refused(reason, told))
    }

    fn count_failed_greeting(&mut self, key: Key, outcome: Outcome) {
        if let Some(record) = self.records.get_mut(key)
            && let Some(tls) = &record.tls
            && matches!(tls.stage, Stage::Handshake(_))
        {
            self.ledger
                .handshaken(&record.account, Side::Client, outcome, tls.since);
        }
    }

    fn refuse(&mut self, key: Key, reason: CloseReason, alert: &[u8]) -> Option<Event> {
        let port = &mut self.records.get_mut(key)?.client;
        let told = !alert.is_empty() && push(port, alert) == Ok(alert.len());
        Some(refused(reason, told))
    }
}

pub(super) fn refused(reason: CloseReason, told: bool) -> Event {
    Event::Refused { reason, told }
}

fn alert(description: u8) -> [u8; 7] {
    let [kind, major, minor, high, low, level] = ALERT;
    [kind, major, minor, high, low, level, description]
}
