//! Connects a session to an endpoint, and retries with the next one on failure.

use std::time::Duration;

use guideway_accounting::Outcome;
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;

use crate::core::selection::{Attempt, ConnectFailure};
use crate::core::session::{Event, Side};
use crate::core::slab::Key;
use crate::io::sockets;
use crate::io::token::Token;
use crate::tcp::interest::Interest;
use crate::tcp::record::{Pending, Port, Ready};
use crate::tcp::sessions::Sessions;
use crate::tcp::start_tls::SslRequest;
use crate::tcp::stats::Sockets;
use crate::tcp::tls_state::Stage;
use crate::tcp::upstream::{Handshake, Upstream};
use crate::tcp::wait_queue::SlotState;

/// An attempt that fails within this time does not count as slow.
const AT_ONCE: Duration = Duration::from_millis(50);

impl Sessions {
    /// Begins an attempt.
    pub(super) fn connect(&mut self, key: Key, attempt: Attempt) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let dial = record.dial.as_mut()?;
        dial.attempt = attempt;
        let hash = dial.hash;
        let reach = dial.lane.endpoint(attempt, &self.shared)?;
        let (address, target) = (reach.tally.address, reach.tally.target());
        if record.account.tries == 0 {
            record.account.place = dial.lane.place(hash, self.ledger.generation);
        }
        // The attempt was already counted when it joined the wait queue.
        if record
            .place
            .as_ref()
            .is_some_and(|place| place.is_for(reach.limit.as_ref()))
        {
            record.account.dialed = self.clock.now();
        } else {
            self.ledger.dialing(&mut record.account, reach.tally, attempt);
        }
        record.terms = reach.terms;
        let tuning = record.terms.tuning;
        let is_for_ring = record.client.watched == Interest::Not;
        self.timers.time_dial(&mut self.records, key);
        match self
            .places
            .place(&mut self.records, key, reach.limit.as_ref(), &self.shared)
        {
            SlotState::Placed => {}
            SlotState::Waiting => return None,
            SlotState::Refused => return self.no_place(key),
        }
        let source = self.shared.sources.choose(address, hash, attempt.sources_tried);
        let token = Token::Session(key, Side::Endpoint);
        let port = self.reserve.socket(address).and_then(|socket| {
            tuning.tune(&socket)?;
            sockets::prepare(&socket, source)?;
            let mut port = Port::endpoint(socket);
            if !is_for_ring {
                sockets::connect(&port.socket, target)?;
                port.watch(&self.epoll, token, Interest::Room)?;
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

    /// Handles an epoll event on a connecting endpoint socket.
    pub(super) fn dialed(&mut self, key: Key, event: EventFlags) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.is_sealed(Side::Endpoint) {
            let event = self.handshake(key, |upstream| upstream.secure());
            return self.tell_if(key, event);
        }
        if record.ssl_request() == SslRequest::Sent {
            let event = self.handshake(key, |upstream| upstream.read_ssl_response());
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

    /// Handles a socket error during a connect.
    pub(super) fn dial_met(&mut self, key: Key, errno: Errno) -> Option<Event> {
        if !matches!(errno, Errno::CONNRESET | Errno::PIPE) {
            return self.dial_failed(key, errno);
        }
        // The endpoint accepted and then reset, so relay any data that it sent first.
        let port = self.records.get_mut(key)?.endpoint.as_mut()?;
        port.ready.set(Ready::BROKEN);
        port.ready.set(Ready::READABLE);
        self.reached(key)
    }

    /// Applies an attempt's result, and sends the delayed handshake ACK.
    pub(super) fn after_dial(&mut self, key: Key, event: Option<Event>) {
        self.tell_if(key, event);
        if let Some(port) = self.records.get(key).and_then(|record| record.endpoint.as_ref()) {
            sockets::acknowledge(&port.socket);
        }
    }

    /// Starts relaying once the connect and any TLS handshake are done.
    pub(super) fn connected(&mut self, key: Key) -> Option<Event> {
        let now = self.clock.now();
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
        // Count the bytes that were read early to be linked to the connect.
        if let (Pending::Kept(first), 0) = (
            &record.flights[Side::Client.index()],
            record.account.bytes[Side::Client.index()],
        ) {
            record.account.look(Side::Client, &first.bytes);
            self.ledger
                .relayed(&mut record.account, Side::Client, first.bytes.len());
        }
        // With TLS or an SSLRequest, the PROXY header has been sent already.
        if record.terms.proxy.is_some()
            && !record.is_sealed(Side::Endpoint)
            && record.ssl_request() != SslRequest::Accepted
        {
            self.upstream(key)?.lead();
        }
        let record = self.records.get_mut(key)?;
        let greeted = matches!(record.flights[Side::Client.index()], Pending::Kept(_));
        self.listing().tell_opened(key);
        self.timers.time_relay(&mut self.records, key);
        self.streams.consider(&mut self.records, key, 0);
        Some(Event::Connected { greeted })
    }

    /// An attempt took too long.
    pub(super) fn dial_timed_out(&mut self, key: Key) -> Option<Event> {
        if self.waits_for_place(key) {
            return self.no_place(key);
        }
        let record = self.records.get_mut(key)?;
        if record.is_sealed(Side::Endpoint) {
            let since = record.tls.as_ref()?.since;
            self.ledger
                .handshaken(&record.account, Side::Endpoint, Outcome::Timeout, since);
        }
        self.dial_failed(key, Errno::TIMEDOUT)
    }

    /// Fails an attempt with an errno.
    pub(super) fn dial_failed(&mut self, key: Key, errno: Errno) -> Option<Event> {
        let endpoint = self.records.get(key)?.account.endpoint.as_ref()?.address;
        self.attempt_failed(key, sockets::connect_failure(errno, endpoint), Some(errno))
    }

    /// Records a failed attempt and selects the next one.
    pub(super) fn attempt_failed(&mut self, key: Key, failure: ConnectFailure, errno: Option<Errno>) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        record.renew();
        record.place = None;
        let dial = record.dial.as_ref()?;
        if let Some(suspect) = dial.lane.suspect(dial.attempt, failure) {
            self.shared.suspect(suspect);
        }
        // Unreachability is often reported at once, for example on a host without IPv6.
        let at_once = self.clock.now().since(record.account.dialed) < AT_ONCE;
        let is_slow = match failure {
            ConnectFailure::Refused => false,
            // A failed handshake may be fast, but it costs CPU.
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
            tls.ssl_request = tls.ssl_request.retried();
        }
        self.ledger.dial_failed(&mut record.account, failure, errno);
        Some(Event::ConnectFailed {
            next,
            reason: failure.reason(),
        })
    }

    /// Assigns freed endpoint slots to waiting sessions.
    pub(crate) fn seat_waiting(&mut self) {
        for _ in 0..self.places.len() {
            let Some(key) = self.places.try_next(&mut self.records) else {
                continue;
            };
            // The endpoint may have stopped taking new sessions.
            match self
                .records
                .get_mut(key)
                .and_then(|record| record.first_attempt(&self.shared, self.clock.now()))
            {
                Some(Ok(attempt)) => {
                    let event = self.connect(key, attempt);
                    self.tell_if(key, event);
                }
                Some(Err(reason)) => self.tell(key, Event::Killed(reason)),
                None => {}
            }
        }
    }

    /// Whether a session is waiting for an endpoint slot.
    pub(super) fn waits_for_place(&self, key: Key) -> bool {
        let place = self.records.get(key).and_then(|record| record.place.as_ref());
        place.is_some_and(|place| place.waits())
    }

    /// Fails an attempt because the endpoint's wait queue is full or the wait timed out.
    pub(super) fn no_place(&mut self, key: Key) -> Option<Event> {
        self.attempt_failed(key, ConnectFailure::Full, None)
    }

    /// Continues after the TCP handshake with the endpoint.
    pub(super) fn reached(&mut self, key: Key) -> Option<Event> {
        self.handshake(key, |upstream| upstream.reached())
    }

    fn handshake(&mut self, key: Key, step: impl FnOnce(&mut Upstream<'_>) -> Option<Handshake>) -> Option<Event> {
        match step(&mut self.upstream(key)?)? {
            Handshake::Done => self.connected(key),
            Handshake::Failed => self.attempt_failed(key, ConnectFailure::HandshakeFailed, None),
        }
    }

    fn upstream(&mut self, key: Key) -> Option<Upstream<'_>> {
        Some(Upstream {
            record: self.records.get_mut(key)?,
            transfer: &mut self.transfer,
            ledger: &mut self.ledger,
            shared: &self.shared,
            seat: self.seat,
            key,
            now: self.clock.now(),
        })
    }
}
