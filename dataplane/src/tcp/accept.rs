//! Turns an accepted connection into a session, or refuses it.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use guideway_plan::plan::Refusal;

use crate::admission::{Permit, fair_share};
use crate::core::close_reason::CloseReason;
use crate::core::session::{Event, Ops, Session};
use crate::core::slab::Key;
use crate::io::sockets;
use crate::listener::proxy_policy::{ProxyPolicy, ProxyVerdict};
use crate::listener::service::Service;
use crate::listener::sni_router::SniRouter;
use crate::listener::{ListenerState, Selection};
use crate::state::accepted::Accepted;
use crate::tcp::interest::Interest;
use crate::tcp::preread::Preread;
use crate::tcp::proxy_inbound::ProxyInbound;
use crate::tcp::record::{Dial, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::stats::{SessionStats, Sockets};
use crate::tcp::tls_state::Tls;

type Opened = (Record, Ops);

impl Sessions {
    /// Starts a session for an accepted connection. The caller has reserved its capacity and file descriptors.
    pub(crate) fn accept(&mut self, service: &Service, accepted: Accepted) {
        if let Some((mut record, ops)) = self.open(service, accepted.socket, accepted.client) {
            Permit::add_accept(&mut record.permit, accepted.permit, &self.shared);
            self.begin(record, ops);
        }
    }

    /// A new session and its first operations; `None` if the connection is rejected.
    fn open(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr) -> Option<Opened> {
        self.stats.trace_accepted(&service.counters().names, client, &socket);
        // These connections wait for client data before the listener's limits apply.
        let needs_preread = service.proxy_policy().is_some() || service.is_client_first();
        if needs_preread && !fair_share::admits(service.counters(), &self.shared) {
            self.reject_unread(service, socket, client, CloseReason::ConnectionLimit);
            return None;
        }
        let Some(proxy_policy) = service.proxy_policy() else {
            return self.enter(service, socket, client);
        };
        match proxy_policy.verdict(client.ip()) {
            ProxyVerdict::Plain => self.enter(service, socket, client),
            ProxyVerdict::Header => Some(self.await_header(service, proxy_policy, socket, client)),
            ProxyVerdict::Refused => {
                self.reject_unread(service, socket, client, CloseReason::ProxyUntrusted);
                None
            }
        }
    }

    fn enter(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr) -> Option<Opened> {
        match service {
            Service::Opaque(listener_state) => self.admit(listener_state, socket, client),
            Service::Tls(router) => self.start_tls_preread(router, socket, client),
        }
    }

    /// Starts a session on a plain TCP listener.
    fn admit(&mut self, listener_state: &Rc<ListenerState>, socket: OwnedFd, client: SocketAddr) -> Option<Opened> {
        let session = self.stats.open(&listener_state.counters, client);
        let (hash, choice) = listener_state.choose(client, None, &self.shared, self.clock.now());
        let Selection {
            attempt,
            affinity_ref,
            permit,
        } = match choice {
            Ok(first) => first,
            Err(reason) => {
                let refusal = listener_state.refusal(reason, &self.shared);
                self.reject(&session, socket, reason, refusal);
                return None;
            }
        };
        let (machine, ops) = Session::start(attempt);
        let mut record = Record::new(machine, session, &listener_state.session_settings, socket);
        (record.affinity_ref, record.permit) = (affinity_ref, permit);
        record.dial = Some(Dial {
            listener_state: Rc::clone(listener_state),
            hash,
            attempt,
        });
        Some((record, ops))
    }

    /// Starts a session on a TLS port.
    fn start_tls_preread(&mut self, router: &Rc<SniRouter>, socket: OwnedFd, client: SocketAddr) -> Option<Opened> {
        let session = self.stats.await_listener(&router.counters, client);
        let permit = match router.admit(client, &self.shared, self.clock.now()) {
            Ok(permit) => permit,
            Err((reason, refusal)) => {
                self.stats.unrouted(&session);
                self.reject(&session, socket, reason, refusal);
                return None;
            }
        };
        let (machine, ops) = Session::greet();
        let mut record = Record::new(machine, session, &router.session_settings, socket);
        record.permit = permit;
        record.tls = Some(Box::new(Tls::new(router, self.clock.now())));
        // With `TCP_DEFER_ACCEPT`, data has usually arrived.
        record.client.ready.set(Ready::READABLE);
        Some((record, ops))
    }

    fn await_header(
        &mut self,
        service: &Service,
        proxy_policy: &ProxyPolicy,
        socket: OwnedFd,
        client: SocketAddr,
    ) -> Opened {
        let (machine, ops) = Session::greet();
        let (session, tls) = match service {
            Service::Opaque(listener_state) => (self.stats.open(&listener_state.counters, client), None),
            Service::Tls(router) => {
                let tls = Tls::new(router, self.clock.now());
                (self.stats.await_listener(&router.counters, client), Some(Box::new(tls)))
            }
        };
        let mut record = Record::new(machine, session, &proxy_policy.session_settings, socket);
        record.tls = tls;
        record.proxy_inbound = Some(Box::new(ProxyInbound::new(service, proxy_policy)));
        (record, ops)
    }

    fn reject_unread(&mut self, service: &Service, socket: OwnedFd, client: SocketAddr, reason: CloseReason) {
        let session = match service {
            Service::Opaque(listener_state) => self.stats.open(&listener_state.counters, client),
            Service::Tls(router) => {
                let session = self.stats.await_listener(&router.counters, client);
                self.stats.unrouted(&session);
                session
            }
        };
        self.reject(&session, socket, reason, Refusal::Reset);
    }

    /// Rejects a connection before it has a session record.
    pub(super) fn reject(&mut self, session: &SessionStats, socket: OwnedFd, reason: CloseReason, refusal: Refusal) {
        sockets::refuse(&socket, refusal);
        self.stats.close(session, None, reason, Sockets::of_client(&socket));
        drop(socket);
        self.release_capacity();
    }

    /// Inserts a session and runs its first operations.
    pub(super) fn begin(&mut self, record: Record, ops: Ops) {
        let key = self.records.insert(record);
        self.lasting.opened(key, self.clock.now());
        if !self.streams.begins_in_ring(&mut self.records, key, &self.shared) {
            self.watch(key, Interest::Read);
        }
        self.run(key, ops);
    }

    /// Runs `accept` in burst mode, in which new sessions start in the ring.
    pub(crate) fn in_burst<T>(&mut self, accept: impl FnOnce(&mut Sessions) -> T) -> T {
        self.streams.is_in_burst = true;
        let taken = accept(self);
        self.streams.is_in_burst = false;
        taken
    }

    /// Runs one preread step, then updates epoll interest and the timer as it requests.
    pub(super) fn preread(&mut self, key: Key, step: impl FnOnce(&mut Preread<'_>) -> Option<Event>) -> Option<Event> {
        let mut preread = Preread {
            record: self.records.get_mut(key)?,
            transfer: &mut self.transfer,
            stats: &mut self.stats,
            shared: &self.shared,
            now: self.clock.now(),
            needs_timer: false,
            needs_writable: false,
            needs_turn: false,
            needs_share: false,
        };
        let event = step(&mut preread);
        let Preread {
            needs_timer,
            needs_writable,
            needs_turn,
            needs_share,
            ..
        } = preread;
        if needs_writable {
            self.watch_writable(key);
        }
        if needs_turn {
            self.yield_session(key);
        }
        if needs_share {
            self.wait_queue.queue(&self.records, key);
        }
        if needs_timer {
            self.timers.arm_preread(&mut self.records, key);
        }
        event
    }
}
