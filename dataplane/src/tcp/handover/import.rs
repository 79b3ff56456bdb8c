//! The new process's side: rebuilds sessions under its own plan. Epoll reports what each socket is ready for when it is
//! added.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::{ListenerCounters, Names};
use guideway_model::node::SocketKey;
use guideway_model::plan::{BackendSettings, Choice, ClientSettings, Why};

use super::{SSL_REQUESTS, TLS_VERSIONS};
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
use crate::state::handover::Incoming;
use crate::state::handover::format::{self, Connection, Half, Phase, Profile, WorkerState};
use crate::state::limits::endpoint_slots::{EndpointLimit, EndpointSlot};
use crate::tcp::interest::Interest;
use crate::tcp::pipe::Pipe;
use crate::tcp::proxy_inbound::{ProxyHeader, ProxyInbound};
use crate::tcp::record::{Dial, Kept, Pending, Port, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::start_tls::{ClientStart, SslRequest};
use crate::tcp::tls_state::{Stage, Tls};
use crate::telemetry::EndpointCounters;

/// A [`Profile`] under this process's plan. A session outlives its listener, route and endpoint, so each may be missing
/// there.
struct Route {
    lane: Option<Rc<ListenerState>>,
    reach: Option<EndpointState>,
    attempt: Attempt,
    listener: Rc<ListenerCounters>,
    endpoint: Option<Rc<EndpointCounters>>,
    /// With the timeouts that the sessions began with.
    terms: Rc<SessionSettings>,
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
                (_, Some(service)) => self.import_greeting(saved, socket, service),
                (_, None) => sockets::reset_on_close(&socket),
            }
        }
        for (key, descriptor) in &state.accepted {
            if let (Some(service), Some(socket)) = (services.get(key), incoming.take(*descriptor))
                && let Ok(client) = sockets::peer_address(&socket)
            {
                self.shared.session_adopted();
                self.take_in(service, socket, client);
            }
        }
    }

    /// A session that has not read its PROXY header or ClientHello to the end: its parser gets the same bytes again.
    fn import_greeting(&mut self, saved: &Connection, socket: OwnedFd, service: &Service) {
        let (tally, terms, tls) = match service {
            Service::Opaque(lane) => (&lane.tally, &lane.terms, None),
            Service::Tls(door) => (&door.tally, &door.terms, Some(Tls::new(door, self.clock.now()))),
        };
        let (machine, ops) = Session::greet();
        let mut record = Record::new(machine, self.ledger.import(tally, &saved.stats), terms, socket);
        record.tls = tls.map(|tls| tls.with_start(saved.start_tls));
        record.entrance = proxy_header(saved);
        if let (Phase::ProxyHeader(held), Some(gate)) = (&saved.phase, service.gate()) {
            record.terms = Rc::clone(&gate.terms);
            record.entrance = Some(Box::new(ProxyInbound::resume(service, gate, held)));
        }
        if let (Phase::ClientHello(bytes), Some(tls)) = (&saved.phase, &mut record.tls)
            && let Stage::Hello(_, reader) = &mut tls.stage
        {
            // These bytes were an incomplete ClientHello before, too.
            reader.read(bytes).ok();
            self.shared.buffers.take(reader.taken());
        }
        let key = self.insert_imported(saved, record);
        self.watch(key, Interest::Arrivals);
        self.run(key, ops);
    }

    /// A session that has an endpoint, or connects to one.
    fn import_routed(&mut self, saved: &Connection, socket: OwnedFd, route: &Route, incoming: &mut Incoming) {
        let (now, is_relaying) = (self.clock.now(), matches!(saved.phase, Phase::Relaying));
        let mut account = self.ledger.import(&route.listener, &saved.stats);
        account.endpoint.clone_from(&route.endpoint);
        let mut record = Record::new(Session::start(route.attempt).0, account, &route.terms, socket);
        record.client.import(saved.client);
        record.entrance = proxy_header(saved);
        record.tls = saved.hello.as_ref().map(|hello| {
            let mut tls = Tls::at(Stage::Settled, now).with_start(saved.start_tls);
            tls.hello = Some(Arc::new(client_hello(hello)));
            tls
        });
        // A connect to an endpoint that has left the pool starts again, since nothing says any more what to send it
        // first.
        if let Some(endpoint) = saved.endpoint.filter(|_| is_relaying || route.reach.is_some())
            && let Some(socket) = incoming.take(endpoint.descriptor)
        {
            record.endpoint.insert(Port::endpoint(socket)).import(endpoint);
            self.dialed += 1;
            self.ledger.port_taken(&record.account);
        }
        self.count_against_limits(&mut record, saved, route);
        if is_relaying {
            record.machine.on(Event::Connected { greeted: false });
        }
        for side in Side::BOTH {
            record.import_half(side, saved.halves[side.index()], incoming, &self.shared);
        }
        let key = self.insert_imported(saved, record);
        self.timers.time_relay(&mut self.records, key);
        // The timer fires at once and computes the real deadline.
        self.timers.rearm(&mut self.records, key, now);
        match saved.halves[Side::Endpoint.index()] {
            Half::Empty | Half::Ended => self.watch(key, Interest::Arrivals),
            Half::Buffered { .. } | Half::Piped { .. } | Half::Failed => self.watch_room(key),
        }
        if let Phase::Connecting(hash) = saved.phase {
            let event = self.resume_connect(key, hash, route);
            self.tell_if(key, event);
        }
    }

    /// The session was admitted before, so it counts even where a limit is reached.
    fn count_against_limits(&self, record: &mut Record, saved: &Connection, route: &Route) {
        let Some(lane) = &route.lane else { return };
        let (client, now) = (saved.stats.client, self.clock.now());
        let guard = lane.guard(&self.shared);
        record.pass = guard.and_then(|guard| guard.readmit(client.ip(), &self.shared, now));
        if saved.is_held {
            let (_, first) = lane.choose_again(client, &self.shared, now);
            record.held = first.ok().and_then(|first| first.held);
        }
        if let (Some(held), Some(endpoint), Phase::Relaying) = (&mut record.held, &route.endpoint, &saved.phase) {
            held.settle(endpoint.address, false, now);
        }
        let limit = route.reach.as_ref().and_then(|reach| reach.limit.clone());
        if let Some(limit) = limit.filter(|_| record.endpoint.is_some()) {
            let unlimited = EndpointLimit {
                most: u32::MAX,
                most_waiting: 0,
                ..limit
            };
            record.place = EndpointSlot::take(&self.shared, &unlimited).ok();
        }
    }

    /// Waits for the connect that the old process began, or begins one.
    fn resume_connect(&mut self, key: Key, hash: u64, route: &Route) -> Option<Event> {
        let Some(lane) = &route.lane else {
            return Some(Event::Killed(CloseReason::NoRoute));
        };
        let record = self.records.get_mut(key)?;
        record.stall = None;
        record.dial = Some(Dial {
            lane: Rc::clone(lane),
            hash,
            attempt: Attempt {
                number: record.account.tries.max(1),
                why: record.account.why.unwrap_or(Why::Table),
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
        self.records.insert_at(Key { index, generation }, record)
    }
}

impl Route {
    fn of(profile: &Profile, first: &Connection, service: Option<&Service>, shared: &Shared) -> Route {
        let names = Names {
            socket: profile.socket,
            first_port: profile.first_port,
            listener: Arc::new(profile.listener.clone()),
            route: profile.route.as_str().into(),
        };
        let server_name = first.hello.as_ref().and_then(|hello| hello.name.as_deref());
        let lane = match service {
            Some(Service::Opaque(lane)) => Some(Rc::clone(lane)),
            Some(Service::Tls(door)) => door.way(server_name).ok().map(|way| Rc::clone(&way.lane)),
            None => None,
        };
        let lane = lane.filter(|lane| *lane.tally.names == names);
        let entry = lane.as_ref().and_then(|lane| lane.pool()?.entry(profile.endpoint?));
        let attempt = Attempt::first(Choice {
            entry: entry.unwrap_or(u16::MAX),
            why: Why::Table,
        });
        let reach = lane.as_ref().and_then(|lane| lane.endpoint(attempt, shared));
        let listener = match &lane {
            Some(lane) => Rc::clone(&lane.tally),
            None => Rc::new(ListenerCounters::new(names)),
        };
        let endpoint = profile.endpoint.map(|address| match &reach {
            Some(reach) => Rc::clone(&reach.tally),
            None => Rc::new(EndpointCounters::new(Arc::clone(&listener.names), address, None)),
        });
        let mut terms = match &reach {
            Some(reach) => *reach.terms,
            None => SessionSettings::new(
                &ClientSettings::default(),
                &BackendSettings::default(),
                &shared.timeouts,
            ),
        };
        terms.timeouts.first_byte = profile.first_byte_timeout;
        terms.timeouts.idle = profile.idle_timeout;
        terms.timeouts.write_stall = profile.write_stall_timeout;
        terms.timeouts.duration = profile.max_duration;
        terms.timeouts.hears_keepalive = profile.hears_keepalive;
        Route {
            lane,
            reach,
            attempt,
            listener,
            endpoint,
            terms: Rc::new(terms),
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
                    shared.buffers.take(bytes.len());
                    self.flights[from.index()] = Pending::Kept(Box::new(Kept { bytes, sent }));
                }
            }
            Half::Piped { read, write, bytes } => {
                self.machine.on(received(true));
                self.machine.on(Event::Sent { to: from.other() });
                self.machine.on(Event::Filled { from, bulk: true });
                if let (Some(read), Some(write)) = (incoming.take(read), incoming.take(write)) {
                    shared.pipes.take(1);
                    self.flights[from.index()] = Pending::Piped(Pipe { read, write }, bytes);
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
            self.ready.set(Ready::MARKED);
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
