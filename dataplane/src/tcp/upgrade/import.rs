//! The new process's side: rebuilds sessions under its own plan. Epoll reports what each socket is ready for when it is
//! added.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::{ListenerCounters, Names};
use guideway_plan::node::SocketKey;
use guideway_plan::plan::{BackendSettings, Choice, ClientSettings, Why};

use super::{SSL_REQUESTS, TLS_VERSIONS};
use crate::admission::Permit;
use crate::core::client_hello::{Hello, Version};
use crate::core::close_reason::CloseReason;
use crate::core::proxy_protocol::Tlvs;
use crate::core::selection::Attempt;
use crate::core::session::{Event, Session, Side};
use crate::core::slab::Key;
use crate::io::sockets;
use crate::listener::service::Service;
use crate::listener::settings::SessionSettings;
use crate::listener::{EndpointState, ListenerState};
use crate::state::Shared;
use crate::state::accepted::Accepted;
use crate::state::limits::endpoint_slots::EndpointSlot;
use crate::state::upgrade::Incoming;
use crate::state::upgrade::format::{self, Connection, Half, Phase, Profile, WorkerState};
use crate::tcp::interest::Interest;
use crate::tcp::pipe::Pipe;
use crate::tcp::proxy_inbound::{ProxyHeader, ProxyInbound};
use crate::tcp::record::{Buffered, Dial, Pending, Port, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::start_tls::{ClientStart, SslRequest};
use crate::tcp::tls_state::{Stage, Tls};
use crate::telemetry::EndpointCounters;

/// A [`Profile`] under this process's plan. A session outlives its listener, route and endpoint, so each may be missing
/// there.
struct Route {
    listener_state: Option<Rc<ListenerState>>,
    endpoint_state: Option<EndpointState>,
    attempt: Attempt,
    listener: Rc<ListenerCounters>,
    endpoint: Option<Rc<EndpointCounters>>,
    /// With the timeouts that the sessions began with.
    session_settings: Rc<SessionSettings>,
}

impl Sessions {
    /// Takes over the TCP sessions of a worker of the old process.
    pub(crate) fn import(
        &mut self,
        state: &WorkerState,
        incoming: &mut Incoming,
        services: &BTreeMap<SocketKey, Service>,
    ) {
        self.records.skip_keys(state.connection_keys);
        let mut routes = BTreeMap::new();
        for saved in &state.connections {
            let (Some(profile), Some(socket)) = (
                state.profiles.get(saved.profile),
                incoming.take(saved.client.descriptor),
            ) else {
                continue;
            };
            match (&saved.phase, services.get(&profile.socket)) {
                (Phase::Connecting(_) | Phase::Relaying, service) => {
                    let route = routes
                        .entry(saved.profile)
                        .or_insert_with(|| Route::of(profile, saved, service, &self.shared));
                    self.import_routed(saved, socket, route, incoming);
                }
                (_, Some(service)) => self.import_preread(saved, socket, service),
                (_, None) => sockets::reset_on_close(&socket),
            }
            let (index, generation) = saved.key;
            if let Some((record, service)) = self
                .records
                .get_mut(Key { index, generation })
                .zip(services.get(&profile.socket))
            {
                Permit::add_accept(
                    &mut record.permit,
                    service.accept_limits(&self.shared).readmit(),
                    &self.shared,
                );
            }
        }
        for (key, descriptor) in &state.accepted {
            if let (Some(service), Some(socket)) = (services.get(key), incoming.take(*descriptor))
                && let Ok(client) = sockets::peer_address(&socket)
            {
                self.shared.session_adopted();
                let accepted = Accepted {
                    listener: *key,
                    socket,
                    client,
                    permit: service.accept_limits(&self.shared).readmit(),
                };
                self.accept(service, accepted);
            }
        }
    }

    /// A session that has not read its PROXY header or ClientHello to the end: its parser gets the same bytes again.
    fn import_preread(&mut self, saved: &Connection, socket: OwnedFd, service: &Service) {
        let (counters, session_settings, tls) = match service {
            Service::Opaque(listener_state) => (&listener_state.counters, &listener_state.session_settings, None),
            Service::Tls(router) => (
                &router.counters,
                &router.session_settings,
                Some(Tls::new(router, self.clock.now())),
            ),
        };
        let (machine, ops) = Session::greet();
        let mut record = Record::new(
            machine,
            self.stats.import(counters, &saved.stats),
            session_settings,
            socket,
        );
        record.tls = tls.map(|tls| tls.with_start(saved.start_tls));
        record.proxy_inbound = proxy_header(saved);
        if let (Phase::ProxyHeader(buffered), Some(proxy_policy)) = (&saved.phase, service.proxy_policy()) {
            record.session_settings = Rc::clone(&proxy_policy.session_settings);
            record.proxy_inbound = Some(Box::new(ProxyInbound::resume(service, proxy_policy, buffered)));
        }
        if let (Phase::ClientHello(bytes), Some(tls)) = (&saved.phase, &mut record.tls)
            && let Stage::Hello(router, reader) = &mut tls.stage
        {
            // These bytes were incomplete before, too.
            match router.is_http {
                true => _ = reader.keep(bytes),
                false => _ = reader.read(bytes),
            }
            self.shared.take_buffer(&record.stats.listener, reader.taken());
        }
        let key = self.insert_imported(saved, record);
        self.watch(key, Interest::Read);
        self.run(key, ops);
    }

    /// A session that has an endpoint, or connects to one.
    fn import_routed(&mut self, saved: &Connection, socket: OwnedFd, route: &Route, incoming: &mut Incoming) {
        let (now, is_relaying) = (self.clock.now(), matches!(saved.phase, Phase::Relaying));
        let mut session = self.stats.import(&route.listener, &saved.stats);
        session.endpoint.clone_from(&route.endpoint);
        let mut record = Record::new(
            Session::start(route.attempt).0,
            session,
            &route.session_settings,
            socket,
        );
        record.client.import(saved.client);
        record.proxy_inbound = proxy_header(saved);
        record.tls = saved.hello.as_ref().map(|hello| {
            let mut tls = Tls::at(Stage::Settled, now).with_start(saved.start_tls);
            tls.hello = Some(Arc::new(client_hello(hello)));
            tls
        });
        // A connect to an endpoint that has left the pool starts again, since nothing says any more what to send it
        // first.
        if let Some(endpoint) = saved.endpoint.filter(|_| is_relaying || route.endpoint_state.is_some())
            && let Some(socket) = incoming.take(endpoint.descriptor)
        {
            record.endpoint.insert(Port::endpoint(socket)).import(endpoint);
            self.endpoint_sockets += 1;
            self.stats.port_taken(&record.stats);
        }
        self.count_against_limits(&mut record, saved, route);
        if is_relaying {
            record.machine.on(Event::Connected { greeted: false });
        }
        for side in Side::BOTH {
            record.import_half(side, saved.halves[side.index()], incoming, &self.shared);
        }
        record.import_handover(&self.shared);
        let key = self.insert_imported(saved, record);
        if let Some(record) = self.records.get(key).filter(|_| is_relaying) {
            self.handovers.schedule(record, key, now);
        }
        self.timers.arm_relay(&mut self.records, key);
        // The timer fires at once and computes the real deadline.
        self.timers.rearm(&mut self.records, key, now);
        match saved.halves[Side::Endpoint.index()] {
            Half::Empty | Half::Ended => self.watch(key, Interest::Read),
            Half::Buffered { .. } | Half::Piped { .. } | Half::Failed => self.watch_writable(key),
        }
        if let Phase::Connecting(hash) = saved.phase {
            let event = self.resume_connect(key, hash, route);
            self.handle_event_if_any(key, event);
        }
    }

    /// The session was admitted before, so it counts even where a limit is reached.
    fn count_against_limits(&self, record: &mut Record, saved: &Connection, route: &Route) {
        let Some(listener_state) = &route.listener_state else {
            return;
        };
        let (client, now) = (saved.stats.client, self.clock.now());
        let guard = listener_state.guard(&self.shared);
        record.permit = guard.and_then(|guard| guard.readmit(client.ip(), &self.shared, now));
        if saved.is_held {
            let (_, first) = listener_state.select_endpoint(client, &self.shared, now);
            record.affinity_ref = first.ok().and_then(|first| first.affinity_ref);
        }
        if let (Some(affinity_ref), Some(endpoint), Phase::Relaying) =
            (&mut record.affinity_ref, &route.endpoint, &saved.phase)
        {
            affinity_ref.confirm(endpoint.address, false);
        }
        let limit = route
            .endpoint_state
            .as_ref()
            .and_then(|endpoint_state| endpoint_state.limit.clone());
        if let Some(limit) = limit.filter(|_| record.endpoint.is_some()) {
            record.slot = EndpointSlot::readmit(&self.shared, limit);
        }
    }

    /// Waits for the connect that the old process began, or begins one.
    fn resume_connect(&mut self, key: Key, hash: u64, route: &Route) -> Option<Event> {
        let Some(listener_state) = &route.listener_state else {
            return Some(Event::Killed(CloseReason::NoRoute));
        };
        let record = self.records.get_mut(key)?;
        record.stall = None;
        record.dial = Some(Dial {
            listener_state: Rc::clone(listener_state),
            hash,
            attempt: Attempt {
                number: record.stats.tries.max(1),
                why: record.stats.why.unwrap_or(Why::Table),
                ..route.attempt
            },
        });
        if record.endpoint.is_some() {
            return None;
        }
        if let Some(tls) = &mut record.tls {
            tls.ssl_request = tls.ssl_request.retried();
        }
        match record.first_attempt(&self.shared, self.clock.now())? {
            Ok(attempt) => self.connect(key, attempt),
            Err(reason) => Some(Event::Killed(reason)),
        }
    }

    fn insert_imported(&mut self, saved: &Connection, record: Record) -> Key {
        self.shared.session_adopted();
        let (index, generation) = saved.key;
        let key = self.records.insert_at(Key { index, generation }, record);
        self.lasting.opened(key, self.clock.now());
        key
    }
}

impl Route {
    fn of(profile: &Profile, first: &Connection, service: Option<&Service>, shared: &Shared) -> Route {
        let names = Names {
            socket: profile.socket,
            first_port: profile.first_port,
            is_quic: false,
            listener: Arc::new(profile.listener.clone()),
            route: profile.route.as_str().into(),
        };
        let listener_state = match service {
            Some(Service::Opaque(listener_state)) => Some(Rc::clone(listener_state)),
            Some(Service::Tls(router)) => {
                let sni_route = match &first.hello {
                    Some(hello) => router.find_route(hello.name.as_deref()).ok(),
                    None => router.plaintext_route(),
                };
                sni_route.map(|sni_route| Rc::clone(&sni_route.listener_state))
            }
            None => None,
        };
        let listener_state = listener_state.filter(|listener_state| *listener_state.counters.names == names);
        let entry = listener_state
            .as_ref()
            .and_then(|listener_state| listener_state.pool()?.entry(profile.endpoint?));
        let attempt = Attempt::first(Choice {
            entry: entry.unwrap_or(u16::MAX),
            why: Why::Table,
        });
        let endpoint_state = listener_state
            .as_ref()
            .and_then(|listener_state| listener_state.endpoint(attempt, shared));
        let listener = match &listener_state {
            Some(listener_state) => Rc::clone(&listener_state.counters),
            None => Rc::new(ListenerCounters::new(names)),
        };
        let endpoint = profile.endpoint.map(|address| match &endpoint_state {
            Some(endpoint_state) => Rc::clone(&endpoint_state.counters),
            None => Rc::new(EndpointCounters::new(Arc::clone(&listener.names), address, None)),
        });
        let mut session_settings = match &endpoint_state {
            Some(endpoint_state) => *endpoint_state.session_settings,
            None => SessionSettings::new(
                &ClientSettings::default(),
                &BackendSettings::default(),
                &shared.timeouts,
            ),
        };
        if let Some(listener_state) = &listener_state {
            session_settings.pool = listener_state.session_settings.pool;
            session_settings.needs_lease = listener_state.session_settings.needs_lease;
        }
        session_settings.needs_lease |= profile.needs_lease;
        session_settings.timeouts.first_byte = profile.first_byte_timeout;
        session_settings.timeouts.idle = profile.idle_timeout;
        session_settings.timeouts.write_stall = profile.write_stall_timeout;
        session_settings.timeouts.duration = profile.max_duration;
        session_settings.timeouts.hears_keepalive = profile.hears_keepalive;
        Route {
            listener_state,
            endpoint_state,
            attempt,
            listener,
            endpoint,
            session_settings: Rc::new(session_settings),
        }
    }
}

impl Record {
    /// Replays the events that lead to the saved state. The old process has done the operations that they ask for, or
    /// they are still outstanding. A session that is connecting ignores them.
    fn import_half(&mut self, from: Side, half: Half, incoming: &mut Incoming, shared: &Shared) {
        let received = |bulk| Event::Received { from, bulk };
        match half {
            Half::Empty => {}
            Half::Ended => {
                self.machine.on(Event::Ended { side: from });
            }
            Half::Failed => {
                self.machine.on(received(false));
            }
            Half::Buffered { id, sent } => {
                self.machine.on(received(false));
                if let Some(bytes) = incoming.buffers.remove(&id) {
                    shared.take_buffer(&self.stats.listener, bytes.len());
                    self.pending[from.index()] = Pending::Buffered(Box::new(Buffered { bytes, sent }));
                }
            }
            Half::Piped { read, write, bytes } => {
                self.machine.on(received(true));
                self.machine.on(Event::Sent { to: from.other() });
                self.machine.on(Event::Filled { from, bulk: true });
                if let (Some(read), Some(write)) = (incoming.take(read), incoming.take(write)) {
                    crate::tcp::pipe::adopt(shared, &self.stats.listener);
                    self.pending[from.index()] = Pending::Piped(Pipe { read, write }, bytes);
                }
            }
        }
    }
}

impl Tls {
    fn with_start(mut self, saved: format::StartTls) -> Box<Tls> {
        self.client_start = match (saved.negotiation, saved.client_has_requested) {
            (Some(negotiation), _) => ClientStart::Negotiating(negotiation),
            (None, true) => ClientStart::Requested,
            (None, false) => ClientStart::Direct,
        };
        self.ssl_request = SSL_REQUESTS.get(saved.endpoint).copied().unwrap_or(SslRequest::Off);
        Box::new(self)
    }
}

impl Port {
    fn import(&mut self, saved: format::Socket) {
        if saved.is_broken {
            self.ready.set(Ready::BROKEN);
            self.ready.set(Ready::READABLE);
        }
        if saved.has_urgent_data {
            self.ready.set(Ready::URGENT);
        }
    }
}

fn proxy_header(saved: &Connection) -> Option<Box<ProxyInbound>> {
    let header = saved.proxy_header.as_ref()?;
    Some(Box::new(ProxyInbound::complete(ProxyHeader {
        peer: header.peer,
        dialled: header.dialled,
        tlvs: Tlvs::from_bytes(&header.tlvs),
    })))
}

fn client_hello(saved: &format::Hello) -> Hello {
    let version = TLS_VERSIONS.get(usize::from(saved.minor_version));
    Hello {
        name: saved.name.as_deref().map(Arc::from),
        protocols: saved.protocols.as_deref().map(Arc::from),
        version: version.copied().unwrap_or(Version::Tls13),
    }
}
