//! Reads the ClientHello, routes by SNI, and terminates the client's TLS handshake.
//!
//! A failed handshake gets an alert and a FIN, which the kernel turns into a reset if data is unread. An unmatched
//! name, a timeout or a missing endpoint gets a reset without an alert, as on other ports: the Gateway API conformance
//! suite counts an alert as a response, and expects a FIN or a reset.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::Outcome;
use guideway_plan::trace::Step;
use guideway_plan::values::ClientIdentity;
use guideway_x509::Violation;
use rustls::ProtocolVersion;
use rustls::server::Accepted;

use crate::admission::Permit;
use crate::core::client_hello::{self, BadHello, Hello, ParsedHello, Version};
use crate::core::close_reason::CloseReason;
use crate::core::session::{Event, Side};
use crate::core::time::Micros;
use crate::io::sockets;
use crate::listener::sni_router::{SniRoute, SniRouter, Termination};
use crate::listener::{ListenerState, Selection};
use crate::state::Shared;
use crate::tcp::record::{Dial, Pending, Record};
use crate::tcp::start_tls::{ClientStart, Preamble, SslRequest};
use crate::tcp::stats::TcpStats;
use crate::tcp::tls_state::Stage;
use crate::tcp::tls_transfer::{Flushed, flush};
use crate::tcp::transfer::{LOW_MEMORY_READ_BYTES, RecvResult, Transfer, push, recv};
use crate::tls::outcome::classify_error;
use crate::tls::server::Server;
use crate::tls::stream::Stream;

/// A fatal alert of a server that has not answered yet (RFC 8446, 5.1 and 6), less its description.
const ALERT: [u8; 6] = [21, 3, 3, 0, 2, 2];
/// The alert sent when the listener has no usable certificate.
const HANDSHAKE_FAILURE: u8 = 40;

/// One session before an endpoint is dialed: its PROXY header, its ClientHello, and the TLS handshake with its client.
pub(super) struct Preread<'a> {
    pub(super) record: &'a mut Record,
    pub(super) transfer: &'a mut Transfer,
    pub(super) stats: &'a mut TcpStats,
    pub(super) shared: &'a Arc<Shared>,
    pub(super) now: Micros,
    /// Set when the session's timer must be armed, or its timeout has changed.
    pub(super) needs_timer: bool,
    /// Set when the client's socket must be watched for writability.
    pub(super) needs_writable: bool,
    /// Set when the socket may have more, and other sessions should run first.
    pub(super) needs_turn: bool,
    /// Set when the node's own answer must wait for a share of a cluster-wide limit.
    pub(super) needs_share: bool,
}

impl Preread<'_> {
    /// Reads what the client has sent; `None` while more is needed.
    pub(super) fn advance(&mut self) -> Option<Event> {
        self.needs_timer = !self.record.link.is_armed();
        if self.record.is_reading_header() {
            return self.read_header();
        }
        match &self.record.tls.as_ref()?.stage {
            Stage::Hello(router, _) if router.is_http => self.read_request(&[]),
            Stage::Hello(..) => self.read_hello(),
            Stage::Answering(_) => self.advance_answer(),
            Stage::Handshake(_) => self.advance_handshake(),
            Stage::Dialing | Stage::Settled => None,
        }
    }

    /// Handles a preread timeout.
    pub(super) fn expire(&mut self) -> Option<Event> {
        if self.record.is_reading_header() {
            return self.header_expired();
        }
        if let Stage::Answering(answer) = &self.record.tls.as_ref()?.stage {
            let is_waiting = self.record.waits_for_share();
            let reason = if is_waiting {
                CloseReason::ConnectionLimit
            } else {
                CloseReason::WriteStall
            };
            return Some(answer.end(refused(reason, false)));
        }
        if let Some(event) = self.pass_plaintext(None) {
            return Some(event);
        }
        self.count_failed_handshake(Outcome::Timeout);
        Some(refused(CloseReason::HelloTimeout, false))
    }

    fn read_hello(&mut self) -> Option<Event> {
        loop {
            let record = &mut *self.record;
            let tls = record.tls.as_mut()?;
            let Stage::Hello(router, reader) = &mut tls.stage else {
                return None;
            };
            let scarce = self.shared.are_buffers_spent(&record.stats.listener);
            if scarce && reader.taken() > LOW_MEMORY_READ_BYTES {
                return Some(refused(CloseReason::Overload, false));
            }
            let limit = reader.room().min(self.transfer.scratch.len());
            let scratch = &mut self.transfer.scratch[..limit];
            let bytes = match recv(&mut record.client, scratch) {
                RecvResult::Bytes(bytes) => bytes,
                RecvResult::Nothing => return None,
                RecvResult::End if reader.taken() == 0 => return Some(Event::Ended { side: Side::Client }),
                RecvResult::End => {
                    return self
                        .pass_plaintext(None)
                        .or(Some(refused(CloseReason::BadHello, false)));
                }
                RecvResult::Lost => return Some(Event::Reset { side: Side::Client }),
            };
            match tls.client_start.read(&mut record.client, &scratch[..bytes]) {
                Preamble::Absent => {}
                Preamble::Consumed => continue,
                Preamble::Failed(event) => return Some(event),
            }
            let buffered = reader.taken();
            if buffered == 0
                && let Some((hello, sni_route)) = find_passthrough(router, &scratch[..bytes])
            {
                let first = scratch[..bytes].to_vec();
                return self.pass_hello(hello, &sni_route, first);
            }
            match reader.read(&scratch[..bytes]) {
                Ok(None) => self.shared.take_buffer(&record.stats.listener, bytes),
                Ok(Some(greeting)) => {
                    self.shared.release_buffer(&record.stats.listener, buffered);
                    return self.route_hello(greeting);
                }
                Err(bad) => {
                    let all = reader.with(&scratch[..bytes]);
                    return self.pass_or_refuse(all, &bad);
                }
            }
        }
    }

    /// Starts reading the ClientHello with the bytes that followed the PROXY header.
    pub(super) fn read_hello_after_header(&mut self, first: &[u8]) -> Option<Event> {
        let record = &mut *self.record;
        let tls = record.tls.as_mut()?;
        let Stage::Hello(router, reader) = &mut tls.stage else {
            return None;
        };
        if router.is_http {
            return self.read_request(first);
        }
        match tls.client_start.read(&mut record.client, first) {
            Preamble::Absent => {}
            Preamble::Consumed => return self.read_hello(),
            Preamble::Failed(event) => return Some(event),
        }
        match reader.read(first) {
            Ok(None) => {
                self.shared.take_buffer(&record.stats.listener, first.len());
                self.read_hello()
            }
            Ok(Some(greeting)) => self.route_hello(greeting),
            Err(bad) => {
                let all = reader.with(first);
                self.pass_or_refuse(all, &bad)
            }
        }
    }

    /// Handles a ClientHello that rustls cannot answer. A Passthrough route still gets it: its endpoint may be able to.
    fn pass_or_refuse(&mut self, bytes: Vec<u8>, bad: &BadHello) -> Option<Event> {
        let Stage::Hello(router, reader) = &self.record.tls.as_ref()?.stage else {
            return None;
        };
        let Some(hello) = Hello::parse_leniently(&bytes) else {
            return self
                .pass_plaintext(Some(bytes))
                .or_else(|| self.refuse(bad.reason, &bad.alert));
        };
        let sni_route = router.newest().find_route(hello.name.as_deref()).ok();
        let Some(sni_route) = sni_route.filter(|found| matches!(found.termination, Termination::Endpoint)) else {
            return self.refuse(bad.reason, &bad.alert);
        };
        self.shared.release_buffer(&self.record.stats.listener, reader.taken());
        self.pass_hello(hello, &sni_route, bytes)
    }

    fn pass_hello(&mut self, hello: Hello, sni_route: &SniRoute, bytes: Vec<u8>) -> Option<Event> {
        let tls = self.record.tls.as_mut()?;
        (tls.hello, tls.since) = (Some(Arc::new(hello)), self.now);
        match self.route(sni_route)? {
            Ok(()) => self.pass_through(bytes),
            Err(reason) => Some(refused(reason, false)),
        }
    }

    /// Routes a client without a ClientHello; `None` if the port has no route for those. `bytes` is all that it has sent, if
    /// the reader does not have all.
    fn pass_plaintext(&mut self, bytes: Option<Vec<u8>>) -> Option<Event> {
        let Stage::Hello(router, reader) = &self.record.tls.as_ref()?.stage else {
            return None;
        };
        let sni_route = router.newest().plaintext_route()?;
        let bytes = bytes.unwrap_or_else(|| reader.with(&[]));
        self.shared.release_buffer(&self.record.stats.listener, reader.taken());
        match self.route(&sni_route)? {
            Ok(()) => self.pass_through(bytes),
            Err(reason) => Some(refused(reason, false)),
        }
    }

    /// Routes a complete ClientHello, then passes it through or starts the handshake.
    fn route_hello(&mut self, greeting: ParsedHello) -> Option<Event> {
        let record = &mut *self.record;
        let tls = record.tls.as_mut()?;
        let Stage::Hello(router, _) = &tls.stage else {
            return None;
        };
        let ParsedHello {
            hello,
            accepted,
            bytes,
            unread,
        } = greeting;
        // The plan may have changed while the ClientHello was read.
        let sni_route = router.newest().find_route(hello.name.as_deref());
        let named = hello.name.is_some();
        tls.hello = Some(Arc::new(hello));
        tls.since = self.now;
        let sni_route = match sni_route {
            Ok(sni_route) => sni_route,
            Err(unmatched) => {
                if let Some(listener_state) = unmatched.listener_state {
                    tls.stage = Stage::Settled;
                    self.stats.routed(&mut record.stats, &listener_state.counters);
                }
                let reason = if named {
                    CloseReason::NoSniMatch
                } else {
                    CloseReason::NoSni
                };
                return Some(refused(reason, false));
            }
        };
        if let Err(reason) = self.route(&sni_route)? {
            return Some(refused(reason, false));
        }
        match &sni_route.termination {
            Termination::Endpoint => self.pass_through(bytes),
            Termination::Here(server) => {
                self.begin_handshake(server.clone());
                let Some(server) = server else {
                    self.count_failed_handshake(Outcome::NoCertificate);
                    return self.refuse(CloseReason::HandshakeFailed, &alert(HANDSHAKE_FAILURE));
                };
                let after = bytes.get(bytes.len() - unread..).unwrap_or_default();
                self.accept_hello(accepted, after, server)
            }
        }
    }

    /// Gives a session to the listener and route that its ClientHello selects.
    pub(super) fn route(&mut self, sni_route: &SniRoute) -> Option<Result<(), CloseReason>> {
        let record = &mut *self.record;
        let tls = record.tls.as_mut()?;
        tls.stage = Stage::Settled;
        self.stats.routed(&mut record.stats, &sni_route.listener_state.counters);
        self.stats.trace(&record.stats, || Step::Routed {
            sni: tls.hello.as_ref().and_then(|hello| hello.name.clone()),
        });
        if sni_route.has_start_tls {
            tls.ssl_request = SslRequest::Due;
            // Puts the session under epoll: io_uring would send the ClientHello together with the connect.
            self.needs_writable = true;
        } else if tls.client_start == ClientStart::Requested {
            // The request was accepted for another listener of the port.
            return Some(Err(CloseReason::BadHello));
        }
        let assigned = self.assign(&sni_route.listener_state);
        if assigned.is_ok()
            && let Err(errno) = sni_route
                .listener_state
                .client_tuning()
                .tune(&self.record.client.socket)
        {
            tracing::debug!(%errno, "failed to set TCP keepalive and TCP_USER_TIMEOUT on a client connection");
        }
        Some(assigned)
    }

    /// Admits a session after preread, and selects its first endpoint.
    pub(super) fn assign(&mut self, listener_state: &Rc<ListenerState>) -> Result<(), CloseReason> {
        let record = &mut *self.record;
        let accept = Permit::take_accept(&mut record.permit);
        let (client, earlier) = (record.stats.client, record.permit.take());
        let (hash, choice) = listener_state.choose(client, earlier, self.shared, self.now);
        let Selection {
            attempt,
            affinity_ref,
            permit,
        } = match choice {
            Ok(first) => first,
            Err(reason) => {
                sockets::refuse(&record.client.socket, listener_state.refusal(reason, self.shared));
                return Err(reason);
            }
        };
        (record.affinity_ref, record.permit) = (affinity_ref, permit);
        Permit::add_accept(&mut record.permit, accept, self.shared);
        record.session_settings = Rc::clone(&listener_state.session_settings);
        record.dial = Some(Dial {
            listener_state: Rc::clone(listener_state),
            hash,
            attempt,
        });
        Ok(())
    }

    /// Proceeds to connect, and buffers the preread bytes for the endpoint.
    pub(super) fn pass_through(&mut self, bytes: Vec<u8>) -> Option<Event> {
        let record = &mut *self.record;
        let attempt = record.dial.as_ref()?.attempt;
        if !bytes.is_empty() {
            record.stats.inspect(Side::Client, &bytes);
            self.stats.relayed(&mut record.stats, Side::Client, bytes.len());
            self.shared.take_buffer(&record.stats.listener, bytes.len());
            record.pending[Side::Client.index()] = Pending::keep(bytes.into_boxed_slice());
        }
        Some(Event::Greeted(attempt))
    }

    /// Starts TLS termination. Rearms the timer, because this listener's timeout may be shorter than the port's.
    fn begin_handshake(&mut self, server: Option<Arc<Server>>) {
        if let Some(tls) = &mut self.record.tls {
            tls.stage = Stage::Handshake(server);
        }
        self.needs_writable = true;
        self.needs_timer = true;
    }

    /// Answers a ClientHello, and processes the bytes that followed it.
    fn accept_hello(&mut self, hello: Accepted, after: &[u8], server: &Server) -> Option<Event> {
        let config = server.config(&hello.client_hello());
        let connection = match hello.into_connection(config) {
            Ok(connection) => connection,
            Err((error, told)) => {
                self.count_failed_handshake(classify_error(&error));
                return self.refuse(CloseReason::HandshakeFailed, &client_hello::bytes_of(told));
            }
        };
        let mut stream = Box::new(Stream::new(connection));
        let taken = stream.take(after);
        let tls = self.record.tls.as_mut()?;
        tls.streams[Side::Client.index()] = Some(stream);
        match taken {
            Ok(()) => self.advance_handshake(),
            Err(error) => self.abort_handshake(&error),
        }
    }

    fn advance_handshake(&mut self) -> Option<Event> {
        loop {
            let record = &mut *self.record;
            let (stream, port) = record.tls_stream(Side::Client)?;
            if flush(stream, port) == Flushed::Lost {
                self.count_failed_handshake(Outcome::Closed);
                return Some(Event::Reset { side: Side::Client });
            }
            if !stream.is_handshaking() {
                return self.finish_handshake();
            }
            let scratch = &mut self.transfer.scratch[..Stream::TAKEN];
            match recv(port, scratch) {
                RecvResult::Bytes(bytes) => {
                    if let Err(error) = stream.take(&scratch[..bytes]) {
                        return self.abort_handshake(&error);
                    }
                }
                RecvResult::Nothing => return None,
                RecvResult::End => {
                    self.count_failed_handshake(Outcome::Closed);
                    return Some(refused(CloseReason::HandshakeFailed, false));
                }
                RecvResult::Lost => {
                    self.count_failed_handshake(Outcome::Closed);
                    return Some(Event::Reset { side: Side::Client });
                }
            }
        }
    }

    /// The handshake with the client is done.
    fn finish_handshake(&mut self) -> Option<Event> {
        let record = &mut *self.record;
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
        self.stats
            .handshake_finished(&record.stats, Side::Client, Outcome::Ok, since);
        Some(match self.record.first_attempt(self.shared, self.now)? {
            Ok(attempt) => Event::Greeted(attempt),
            Err(reason) => refused(reason, false),
        })
    }

    /// Fails the handshake after a TLS error, and sends the alert.
    fn abort_handshake(&mut self, error: &rustls::Error) -> Option<Event> {
        tracing::debug!(%error, "TLS handshake with a client failed");
        self.count_failed_handshake(classify_error(error));
        let record = &mut *self.record;
        if let Some(violation) = Violation::of(error) {
            record.stats.listener.tls_failed(Side::Client, violation.rule());
        }
        let (stream, port) = record.tls_stream(Side::Client)?;
        let told = flush(stream, port) == Flushed::All;
        let reason = match error {
            rustls::Error::NoCertificatesPresented => CloseReason::NoClientCertificate,
            rustls::Error::InvalidCertificate(_) => CloseReason::BadClientCertificate,
            _ => CloseReason::HandshakeFailed,
        };
        Some(refused(reason, told))
    }

    fn count_failed_handshake(&mut self, outcome: Outcome) {
        let record = &*self.record;
        if let Some(tls) = &record.tls
            && matches!(tls.stage, Stage::Handshake(_))
        {
            self.stats
                .handshake_finished(&record.stats, Side::Client, outcome, tls.since);
        }
    }

    fn refuse(&mut self, reason: CloseReason, alert: &[u8]) -> Option<Event> {
        let port = &mut self.record.client;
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

/// The Passthrough route of a whole ClientHello. An IP address is left to rustls, for which it is no server name.
fn find_passthrough(router: &Rc<SniRouter>, records: &[u8]) -> Option<(Hello, Rc<SniRoute>)> {
    let hello = Hello::parse_leniently(records)?;
    let name = hello.name.as_deref().filter(|name| name.parse::<IpAddr>().is_err())?;
    let sni_route = router.newest().find_route(Some(name)).ok()?;
    matches!(sni_route.termination, Termination::Endpoint).then_some((hello, sni_route))
}
