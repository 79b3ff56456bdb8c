//! Turns an accepted connection into a session, or refuses it.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use guideway_model::plan::Refusal;

use crate::admission::fair_share;
use crate::core::close_reason::CloseReason;
use crate::core::session::{Event, Ops, Session};
use crate::core::slab::Key;
use crate::io::sockets;
use crate::listener::proxy_policy::{ProxyPolicy, ProxyVerdict};
use crate::listener::service::Service;
use crate::listener::sni_router::SniRouter;
use crate::listener::{First, ListenerState};
use crate::tcp::interest::Interest;
use crate::tcp::preread::Preread;
use crate::tcp::proxy_inbound::ProxyInbound;
use crate::tcp::record::{Dial, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::stats::{SessionStats, Sockets};
use crate::tcp::tls_state::Tls;

impl Sessions {
    /// Starts a session for an accepted connection. The caller has reserved its capacity and file descriptors.
    pub(crate) fn take_in(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr) {
        // These connections wait for client data before the listener's limits apply.
        let is_held = service.gate().is_some() || service.hears_first();
        if is_held && !fair_share::admits(service.tally(), &self.shared) {
            return self.refuse_unread(service, socket, client, CloseReason::ConnectionLimit);
        }
        let Some(gate) = service.gate() else {
            return self.enter(service, socket, client);
        };
        match gate.pass(client.ip()) {
            ProxyVerdict::Plain => self.enter(service, socket, client),
            ProxyVerdict::Header => self.await_header(service, gate, socket, client),
            ProxyVerdict::Refused => self.refuse_unread(service, socket, client, CloseReason::ProxyUntrusted),
        }
    }

    fn enter(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr) {
        match service {
            Service::Opaque(lane) => self.admit(lane, socket, client),
            Service::Tls(door) => self.greet_client(door, socket, client),
        }
    }

    /// Starts a session on a plain TCP listener.
    pub(super) fn admit(&mut self, lane: &Rc<ListenerState>, socket: OwnedFd, client: SocketAddr) {
        let account = self.ledger.open(&lane.tally, client);
        let (hash, choice) = lane.choose(client, None, &self.shared, self.clock.now());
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

    /// Starts a session on a TLS port.
    pub(super) fn greet_client(&mut self, door: &Rc<SniRouter>, socket: OwnedFd, client: SocketAddr) {
        let account = self.ledger.await_listener(&door.tally, client);
        let guard = door.guard(&self.shared);
        let pass = match guard.map(|guard| guard.enter(client.ip(), &self.shared, self.clock.now())) {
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
        record.tls = Some(Box::new(Tls::new(door, self.clock.now())));
        // With `TCP_DEFER_ACCEPT`, data has usually arrived.
        record.client.ready.set(Ready::READABLE);
        self.begin(record, ops);
    }

    fn await_header(&mut self, service: &Service, gate: &ProxyPolicy, socket: OwnedFd, client: SocketAddr) {
        let (machine, ops) = Session::greet();
        let (account, tls) = match service {
            Service::Opaque(lane) => (self.ledger.open(&lane.tally, client), None),
            Service::Tls(door) => {
                let tls = Tls::new(door, self.clock.now());
                (self.ledger.await_listener(&door.tally, client), Some(Box::new(tls)))
            }
        };
        let mut record = Record::new(machine, account, &gate.terms, socket);
        record.tls = tls;
        record.entrance = Some(Box::new(ProxyInbound::new(service, gate)));
        self.begin(record, ops);
    }

    fn refuse_unread(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr, reason: CloseReason) {
        let account = match service {
            Service::Opaque(lane) => self.ledger.open(&lane.tally, client),
            Service::Tls(door) => {
                let account = self.ledger.await_listener(&door.tally, client);
                self.ledger.unrouted(&account);
                account
            }
        };
        self.turn_away(&account, socket, reason, Refusal::Reset);
    }

    /// Rejects a connection before it has a session record.
    pub(super) fn turn_away(&mut self, account: &SessionStats, socket: OwnedFd, reason: CloseReason, refusal: Refusal) {
        sockets::refuse(&socket, refusal);
        self.ledger.close(account, reason, Sockets::of_client(&socket));
        drop(socket);
        self.gone();
    }

    /// Inserts a session and runs its first operations.
    pub(super) fn begin(&mut self, record: Record, ops: Ops) {
        let key = self.records.insert(record);
        if !self.streams.begins_in_ring(&mut self.records, key, &self.shared) {
            self.watch(key, Interest::Arrivals);
        }
        self.run(key, ops);
    }

    /// Runs `take_in` in burst mode, in which new sessions start in the ring.
    pub(crate) fn in_rush<T>(&mut self, take_in: impl FnOnce(&mut Sessions) -> T) -> T {
        self.streams.rushed = true;
        let taken = take_in(self);
        self.streams.rushed = false;
        taken
    }

    /// Runs one preread step, then updates epoll interest and the timer as it requests.
    pub(super) fn preread(&mut self, key: Key, step: impl FnOnce(&mut Preread<'_>) -> Option<Event>) -> Option<Event> {
        let mut preread = Preread {
            record: self.records.get_mut(key)?,
            transfer: &mut self.transfer,
            ledger: &mut self.ledger,
            shared: &self.shared,
            now: self.clock.now(),
            needs_timer: false,
            needs_room: false,
        };
        let event = step(&mut preread);
        let Preread {
            needs_timer,
            needs_room,
            ..
        } = preread;
        if needs_room {
            self.watch_room(key);
        }
        if needs_timer {
            self.timers.time_greeting(&mut self.records, key);
        }
        event
    }
}
