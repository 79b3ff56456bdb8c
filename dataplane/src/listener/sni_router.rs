//! Routes the connections of a TLS port by SNI, and those of a port of plain HTTP by `Host`.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::{ListenerCounters, Names};
use guideway_maglev::Seed;
use guideway_plan::node::SocketKey;
use guideway_plan::plan::{
    BackendSettings, ClientSettings, ListenerName, OpaqueListener, ProxyIn, Refusal, Route, TlsHandling, TlsListener,
    TlsPort, Unmatched,
};

use crate::admission::{Permit, PortGuard};
use crate::core::close_reason::CloseReason;
use crate::core::expiry::Timeouts;
use crate::core::time::Micros;
use crate::listener::ListenerState;
use crate::listener::proxy_policy::ProxyPolicy;
use crate::listener::settings::SessionSettings;
use crate::state::Shared;
use crate::state::limits::accept::AcceptLimits;
use crate::state::limits::scope::{Scope, ScopeKey, Scopes};
use crate::tls::credentials::Credentials;
use crate::tls::server::Server;

/// The index of a listener in its port, and of a route in that listener.
type RouteIndex = (usize, Option<usize>);

/// A TLS port under one plan.
#[derive(Debug)]
pub(crate) struct SniRouter {
    /// Counts sessions that have not been routed to a listener.
    pub(crate) counters: Rc<ListenerCounters>,
    /// The settings before routing, with the longest handshake timeout of the port's listeners.
    pub(crate) session_settings: Rc<SessionSettings>,
    /// The inbound PROXY protocol policy, which applies to the whole port.
    pub(crate) proxy_policy: Option<ProxyPolicy>,
    /// Whether some listener has `startTLS`. The request comes before the name, so it is answered for all of them.
    pub(crate) has_start_tls: bool,
    pub(crate) has_termination: bool,
    pub(crate) is_http: bool,
    port: Arc<TlsPort>,
    socket: SocketKey,
    seed: Seed,
    credentials: Arc<Credentials>,
    defaults: Timeouts,
    /// Built on first use.
    routes: RefCell<BTreeMap<RouteIndex, Rc<SniRoute>>>,
    /// Admission control before routing, built on first use.
    guard: OnceCell<Option<PortGuard>>,
    /// The session counters for limits, shared across plans.
    scope: OnceCell<Arc<Scope>>,
    /// The port's router under the next plan.
    successor: OnceCell<Rc<SniRouter>>,
}

/// The state of one route of one listener.
#[derive(Debug)]
pub(crate) struct SniRoute {
    pub(crate) listener_state: Rc<ListenerState>,
    pub(crate) termination: Termination,
    /// Whether its listener has `startTLS`.
    pub(crate) has_start_tls: bool,
}

/// Where TLS is terminated.
#[derive(Debug)]
pub(crate) enum Termination {
    /// At the endpoint.
    Endpoint,
    /// This node terminates TLS; `None` if it has no usable certificate.
    Here(Option<Arc<Server>>),
}

/// No route matches the server name.
#[derive(Debug)]
pub(crate) struct NoRoute {
    /// The listener that matches the name, if any.
    pub(crate) listener_state: Option<Rc<ListenerState>>,
}

impl SniRouter {
    /// The accept limits that all listeners have. One listener's limit must not hold up the clients of another.
    pub(crate) fn accept_limits(&self, scopes: &Scopes) -> AcceptLimits {
        let Some((first, others)) = self.port.listeners.split_first() else {
            return AcceptLimits::default();
        };
        let namespace = &first.name.namespace;
        let limits = first.settings.accept_limits.iter();
        let common = limits.filter(|limit| others.iter().all(|other| other.settings.accept_limits.contains(limit)));
        AcceptLimits::new(namespace, common, scopes)
    }

    /// Builds the router of `port`, or reuses `previous` if nothing has changed.
    pub(crate) fn of(
        socket: SocketKey,
        port: &Arc<TlsPort>,
        seed: Seed,
        credentials: &Arc<Credentials>,
        defaults: &Timeouts,
        previous: Option<&Rc<SniRouter>>,
    ) -> Rc<SniRouter> {
        if let Some(router) = previous
            && router.seed == seed
            && (Arc::ptr_eq(&router.port, port) || router.port == *port)
        {
            return Rc::clone(router);
        }
        let timeout = |listener: &TlsListener| listener.settings.handshake_timeout.unwrap_or(defaults.handshake);
        let settings = ClientSettings {
            handshake_timeout: port.listeners.iter().map(timeout).max(),
            ..ClientSettings::default()
        };
        let router = Rc::new(SniRouter {
            counters: Rc::new(ListenerCounters::new(names(socket, port))),
            proxy_policy: ProxyPolicy::of(
                ProxyIn::strictest(port.listeners.iter().map(|listener| &*listener.settings)),
                defaults,
            ),
            session_settings: Rc::new(SessionSettings::new(&settings, &BackendSettings::default(), defaults)),
            has_start_tls: port.listeners.iter().any(has_start_tls),
            is_http: port.is_http(),
            has_termination: (port.listeners.iter()).any(|one| matches!(one.handling, TlsHandling::Terminate { .. })),
            port: Arc::clone(port),
            socket,
            seed,
            credentials: Arc::clone(credentials),
            defaults: *defaults,
            routes: RefCell::default(),
            guard: OnceCell::new(),
            scope: previous.map(|router| router.scope.clone()).unwrap_or_default(),
            successor: OnceCell::new(),
        });
        // A session that has begun to read one protocol must not get a route of the other.
        if let Some(previous) = previous.filter(|previous| previous.is_http == router.is_http) {
            router.take_over(previous);
            previous.successor.get_or_init(|| Rc::clone(&router));
        }
        router
    }

    /// Rebuilds the routes in use, so that connecting sessions find their successors.
    fn take_over(&self, previous: &SniRouter) {
        for (index, before) in previous.routes.borrow().iter() {
            let Some((listener, route)) = previous.at(*index) else {
                continue;
            };
            let listeners = self.port.listeners.iter();
            let Some(index) = listeners.clone().position(|one| one.name == listener.name) else {
                continue;
            };
            let Some(listener) = self.port.listeners.get(index) else {
                continue;
            };
            let same =
                |one: &Route| route.is_some_and(|route| (&one.namespace, &one.name) == (&route.namespace, &route.name));
            let Some(route_index) = listener.routes.iter().position(|(_, one)| same(one)) else {
                continue;
            };
            let route = listener.routes.get(route_index).map(|(_, route)| route);
            self.cached_route((index, Some(route_index)), listener, route, Some(before));
        }
    }

    fn at(&self, (index, route_index): RouteIndex) -> Option<(&TlsListener, Option<&Route>)> {
        let listener = self.port.listeners.get(index)?;
        let route = route_index.and_then(|index| listener.routes.get(index));
        Some((listener, route.map(|(_, route)| route)))
    }

    /// Admits a session before its ClientHello, or says how to refuse it. On a port of several Gateways, a Ban that names
    /// Gateways applies only after routing.
    pub(crate) fn admit(
        &self,
        client: SocketAddr,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Result<Option<Box<Permit>>, (CloseReason, Refusal)> {
        if shared.is_banned(&self.counters.names.listener, client) {
            let drops = |listener: &TlsListener| listener.settings.guard.refusal == Refusal::Drop;
            let all_drop = self.port.listeners.iter().all(drops);
            return Err((
                CloseReason::Banned,
                if all_drop { Refusal::Drop } else { Refusal::Reset },
            ));
        }
        let Some(guard) = self.guard(shared) else {
            return Ok(None);
        };
        let entered = guard.enter(client.ip(), shared, now);
        entered.map_err(|reason| (reason, guard.refusal()))
    }

    /// The port's admission control before routing, if it has limits.
    fn guard(&self, shared: &Shared) -> Option<&PortGuard> {
        let scopes = &shared.guards.scopes;
        let scope = || Arc::clone(self.scope.get_or_init(|| scopes.scope(ScopeKey::Port(self.socket))));
        let make = || PortGuard::of(self.counters.names.namespace(), &self.port.listeners, scope);
        self.guard.get_or_init(make).as_ref()
    }

    /// The port's latest router. A removed port keeps its last one.
    pub(crate) fn newest(self: &Rc<SniRouter>) -> &Rc<SniRouter> {
        let mut newest = self;
        while let Some(successor) = newest.successor.get() {
            newest = successor;
        }
        newest
    }

    /// Finds the route for a server name.
    pub(crate) fn find_route(&self, name: Option<&str>) -> Result<Rc<SniRoute>, NoRoute> {
        match self.port.find(name) {
            Ok((listener, route)) => {
                let index = self.port.listeners.iter().position(|one| std::ptr::eq(one, listener));
                let route_index = listener.routes.iter().position(|(_, one)| std::ptr::eq(one, route));
                let indexes = (index.unwrap_or_default(), route_index);
                Ok(self.cached_route(indexes, listener, Some(route), None))
            }
            Err(Unmatched::Listener) => Err(NoRoute { listener_state: None }),
            Err(Unmatched::Route(index)) => {
                let listener = self.port.listeners.get(index);
                let sni_route = listener.map(|listener| self.cached_route((index, None), listener, None, None));
                Err(NoRoute {
                    listener_state: sni_route.map(|sni_route| Rc::clone(&sni_route.listener_state)),
                })
            }
        }
    }

    /// The route for clients without a ClientHello. A listener's `plaintextHostname` selects only among its own routes.
    pub(crate) fn plaintext_route(&self) -> Option<Rc<SniRoute>> {
        let name = self.port.listeners.iter().find_map(|listener| {
            let name = listener.settings.plaintext_hostname.as_deref()?;
            let (found, _) = self.port.find(Some(name)).ok()?;
            (std::ptr::eq(found, listener) && matches!(listener.handling, TlsHandling::Passthrough)).then_some(name)
        })?;
        self.find_route(Some(name)).ok()
    }

    fn cached_route(
        &self,
        indexes: RouteIndex,
        listener: &TlsListener,
        route: Option<&Route>,
        before: Option<&Rc<SniRoute>>,
    ) -> Rc<SniRoute> {
        let mut routes = self.routes.borrow_mut();
        Rc::clone(
            routes
                .entry(indexes)
                .or_insert_with(|| Rc::new(self.make(listener, route, before.map(|before| &before.listener_state)))),
        )
    }

    fn make(&self, listener: &TlsListener, route: Option<&Route>, before: Option<&Rc<ListenerState>>) -> SniRoute {
        let opaque = OpaqueListener {
            name: listener.name.clone(),
            settings: Arc::clone(&listener.settings),
            route: route.cloned(),
        };
        let listener_state = ListenerState::of(self.socket, &opaque, self.seed, &self.defaults, before);
        listener_state.keep_credentials(|| Arc::clone(&self.credentials));
        SniRoute {
            listener_state,
            has_start_tls: has_start_tls(listener),
            termination: match &listener.handling {
                TlsHandling::Passthrough | TlsHandling::PlainHttp => Termination::Endpoint,
                TlsHandling::Terminate { .. } => Termination::Here(self.credentials.server(listener)),
            },
        }
    }
}

fn has_start_tls(listener: &TlsListener) -> bool {
    listener.settings.start_tls.is_some() && listener.handling != TlsHandling::PlainHttp
}

/// The metric labels of a port: those of its only listener, or else `*:PORT` under the listeners' common Gateway, if
/// any.
pub(crate) fn names(socket: SocketKey, port: &TlsPort) -> Names {
    let common = |part: fn(&ListenerName) -> &String| {
        let mut parts = port.listeners.iter().map(|listener| part(&listener.name));
        let first = parts.next();
        first
            .filter(|first| parts.all(|other| other == *first))
            .cloned()
            .unwrap_or_else(|| ListenerName::SHARED.to_owned())
    };
    let listener = match port.listeners.as_slice() {
        [one] => one.name.listener.clone(),
        _ => ListenerName::of_port(socket.port),
    };
    Names {
        first_port: None,
        is_quic: false,
        socket,
        listener: Arc::new(ListenerName {
            namespace: common(|name| &name.namespace),
            gateway: common(|name| &name.gateway),
            listener,
        }),
        route: Arc::default(),
    }
}
