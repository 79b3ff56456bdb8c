//! Takes ACME validation requests away from a listener, before its ACL, limits and client certificate rules apply.
//!
//! While a port has a pending challenge, each new connection is peeked at until its first bytes show what it is. Nothing is
//! consumed from any other connection, which then becomes a session as usual. Challenges last seconds, so the few connections that
//! have to wait are polled and need no place in epoll.

use std::time::Duration;

use guideway_accounting::Shares;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use crate::core::acme::{Opening, classify};
use crate::core::time::Micros;
use crate::listener::proxy_policy::ProxyVerdict;
use crate::listener::service::Service;
use crate::state::accepted::Accepted;
use crate::tcp::sessions::Sessions;

/// Connections of one namespace that may wait for their first bytes on one worker. Further ones are peeked at only once.
const MAX_WAITING: usize = 256;
/// A connection that has not shown itself by then is an ordinary one. This delays protocols whose server speaks first.
const TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A longer ClientHello is not recognised.
const PEEK_BYTES: usize = 8 << 10;

/// The connections that wait for their first bytes. Each holds session capacity.
#[derive(Debug)]
pub(super) struct Undecided {
    connections: Vec<Connection>,
    shares: Shares,
    next_poll: Option<Micros>,
}

#[derive(Debug)]
struct Connection {
    service: Service,
    accepted: Accepted,
    deadline: Micros,
    /// How many bytes were there last time, so that they are not parsed again.
    peeked: usize,
}

impl Default for Undecided {
    fn default() -> Undecided {
        Undecided {
            connections: Vec::new(),
            shares: Shares::new("acme_peeks", MAX_WAITING),
            next_poll: None,
        }
    }
}

impl Undecided {
    pub(super) fn next_deadline(&self) -> Option<Micros> {
        self.next_poll
    }
}

impl Sessions {
    /// Like [`Sessions::accept`], unless the connection is a validation request for a pending challenge.
    pub(crate) fn accept_on(&mut self, service: &Service, accepted: Accepted) {
        let (port, client) = (accepted.listener.port, accepted.client);
        let is_pending = (self.shared.acme.load().as_ref()).is_some_and(|acme| acme.requests.contains_key(&port));
        if !is_pending || self.shared.is_banned(&service.counters().names.listener, client) {
            return self.accept(service, accepted);
        }
        let connection = Connection {
            service: service.clone(),
            accepted,
            deadline: self.clock.now().after(TIMEOUT),
            peeked: 0,
        };
        self.decide(connection, true);
    }

    /// Peeks at the waiting connections again, if it is time.
    pub(super) fn poll_undecided(&mut self) {
        if self.undecided.next_poll.is_some_and(|time| time <= self.clock.now()) {
            self.decide_all(true);
        }
    }

    /// Ends the wait of all connections. Their listeners are about to change.
    pub(crate) fn flush_undecided(&mut self) {
        self.decide_all(false);
    }

    #[cold]
    fn decide_all(&mut self, may_wait: bool) {
        for connection in std::mem::take(&mut self.undecided).connections {
            self.decide(connection, may_wait);
        }
    }

    #[cold]
    fn decide(&mut self, mut connection: Connection, may_wait: bool) {
        let (now, mut buffer) = (self.clock.now(), [0; PEEK_BYTES]);
        let (opening, acme) = (connection.peek(&mut buffer), self.shared.acme.load_full());
        let pending = acme
            .as_ref()
            .and_then(|acme| Some((acme, acme.requests.get(&connection.accepted.listener.port)?)));
        let namespace = connection.service.counters().names.namespace();
        match (opening, pending) {
            (Opening::Partial, Some(_))
                if may_wait && now < connection.deadline && self.undecided.shares.take(namespace) =>
            {
                self.undecided.connections.push(connection);
                self.undecided.next_poll.get_or_insert(now.after(POLL_INTERVAL));
            }
            (Opening::Validation(request, header), Some((acme, requests))) if requests.contains(&request) => {
                // The header has arrived, so one call takes all of it.
                if header == 0 || recv(&connection.accepted.socket, &mut buffer[..header], RecvFlags::empty()).is_ok() {
                    acme.responder.take(connection.accepted.socket);
                }
                self.release_capacity();
            }
            (Opening::Partial | Opening::Other | Opening::Validation(..), _) => {
                self.accept(&connection.service, connection.accepted);
            }
        }
    }
}

impl Connection {
    fn peek(&mut self, buffer: &mut [u8]) -> Opening {
        let length = match recv(&self.accepted.socket, &mut *buffer, RecvFlags::PEEK) {
            Err(Errno::AGAIN | Errno::INTR) => return Opening::Partial,
            Ok((0, _)) | Err(_) => return Opening::Other,
            Ok((length, _)) => length,
        };
        if std::mem::replace(&mut self.peeked, length) == length {
            return Opening::Partial;
        }
        let policy = self.service.proxy_policy();
        let policy = policy.filter(|policy| policy.verdict(self.accepted.client.ip()) == ProxyVerdict::Header);
        match classify(&buffer[..length], policy.map(|policy| policy.settings.max_header_bytes)) {
            Opening::Partial if length == buffer.len() => Opening::Other,
            opening => opening,
        }
    }
}
