//! Per-worker listener state: endpoint selection and counters.

mod balancing;
mod family;
pub(crate) mod proxy_policy;
pub(crate) mod service;
pub(crate) mod session_ids;
pub(crate) mod settings;
pub(crate) mod sni_router;

use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::{ListenerCounters, Names};
use guideway_maglev::Seed;
use guideway_plan::health::CheckTarget;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::pin::PinKey;
use guideway_plan::plan::{
    BackendSettings, BackendTls, Choice, ClientSettings, Entry, KeyKind, ListenerName, OpaqueListener, Pool, PoolId,
    Refusal, Why,
};
use guideway_plan::session::TablePosition;

use crate::admission::{ListenerGuard, Permit, fair_share};
use crate::core::close_reason::CloseReason;
use crate::core::expiry::Timeouts;
use crate::core::selection::{self, Attempt, ConnectFailure, TryLimits};
use crate::core::stale;
use crate::core::time::Micros;
use crate::io::sockets::tuning::Tuning;
use crate::listener::balancing::Balancer;
use crate::listener::proxy_policy::ProxyPolicy;
use crate::listener::settings::SessionSettings;
use crate::state::Shared;
use crate::state::affinity::{self, AffinityRef};
use crate::state::limits::endpoint_slots::EndpointLimit;
use crate::state::limits::scope::{Scope, ScopeKey};
use crate::telemetry::EndpointCounters;
use crate::tls::credentials::{Credentials, Trust};

/// One listener under one plan. A session holds it only while connecting, so long sessions do not keep old tables
/// alive.
#[derive(Debug)]
pub(crate) struct ListenerState {
    pub(crate) counters: Rc<ListenerCounters>,
    /// The socket as used in flow keys; see [`Pool::key_socket`].
    socket: SocketKey,
    seed: Seed,
    pool: Option<Arc<Pool>>,
    pub(crate) settings: Arc<ClientSettings>,
    /// Admission control, built on first use; `None` if the listener has no limits.
    guard: OnceCell<Option<Rc<ListenerGuard>>>,
    /// The session counters for limits, shared across plans.
    scope: OnceCell<Arc<Scope>>,
    /// The settings before endpoint selection, and for endpoints without overrides.
    pub(crate) session_settings: Rc<SessionSettings>,
    /// The inbound PROXY protocol policy, if enabled.
    pub(crate) proxy_policy: Option<ProxyPolicy>,
    /// Indexed by pool entry, and built on first use.
    endpoints: RefCell<Box<[Option<EndpointState>]>>,
    /// The plan's credentials, if any endpoint uses TLS.
    credentials: OnceCell<Arc<Credentials>>,
    /// The state of the same listener and route under a later plan.
    successor: OnceCell<Rc<ListenerState>>,
    balancer: Balancer,
}

/// Per-worker state of one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct EndpointState {
    pub(crate) counters: Rc<EndpointCounters>,
    pub(crate) session_settings: Rc<SessionSettings>,
    /// The endpoint's connection limit.
    pub(crate) limit: Option<EndpointLimit>,
}

/// The result of admission and endpoint selection.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) attempt: Attempt,
    /// The reference to the client's affinity entry.
    pub(crate) affinity_ref: Option<Box<AffinityRef>>,
    /// The admission permit.
    pub(crate) permit: Option<Box<Permit>>,
}

impl Selection {
    pub(crate) fn new(attempt: Attempt) -> Selection {
        Selection {
            attempt,
            affinity_ref: None,
            permit: None,
        }
    }
}

impl ListenerState {
    pub(crate) fn seed(&self) -> Seed {
        self.seed
    }

    /// Builds the state of `listener`, reusing the unchanged parts of `previous`.
    pub(crate) fn of(
        socket: SocketKey,
        listener: &OpaqueListener,
        seed: Seed,
        defaults: &Timeouts,
        previous: Option<&Rc<ListenerState>>,
    ) -> Rc<ListenerState> {
        ListenerState::of_protocol((socket, false), listener, seed, defaults, previous)
    }

    /// [`ListenerState::of`] for a socket that may be a QUIC port.
    pub(crate) fn of_protocol(
        (socket, is_quic): (SocketKey, bool),
        listener: &OpaqueListener,
        seed: Seed,
        defaults: &Timeouts,
        previous: Option<&Rc<ListenerState>>,
    ) -> Rc<ListenerState> {
        let pool = listener.route.as_ref().map(|route| &route.pool);
        let range = listener.settings.port_range;
        let names = Names {
            first_port: range.map(|range| range.start),
            is_quic,
            socket,
            listener: Arc::new(listener.name.clone()),
            route: listener
                .route
                .as_ref()
                .map(|route| format!("{}/{}", route.namespace, route.name))
                .unwrap_or_default()
                .into(),
        };
        let same_names = previous.filter(|listener_state| *listener_state.counters.names == names);
        if let Some(listener_state) = same_names
            && listener_state.seed == seed
            && same_pool(listener_state.pool.as_ref(), pool)
            && listener_state.settings == listener.settings
        {
            return Rc::clone(listener_state);
        }
        let listener_state = Rc::new(ListenerState {
            counters: same_names.map_or_else(
                || Rc::new(ListenerCounters::new(names)),
                |listener_state| Rc::clone(&listener_state.counters),
            ),
            socket: pool.map_or(socket, |pool| pool.key_socket(socket, range)),
            seed,
            pool: pool.cloned(),
            settings: Arc::clone(&listener.settings),
            guard: OnceCell::new(),
            scope: same_names
                .map(|listener_state| listener_state.scope.clone())
                .unwrap_or_default(),
            session_settings: Rc::new(SessionSettings {
                pool: pool.map(|pool| pool.number).unwrap_or_default(),
                needs_lease: pool.is_some_and(|pool| pool.has_single_writer),
                ..SessionSettings::new(&listener.settings, &BackendSettings::default(), defaults)
            }),
            proxy_policy: ProxyPolicy::of(listener.settings.proxy.as_ref(), defaults),
            endpoints: RefCell::new(vec![None; pool.map_or(0, |pool| pool.entries.len())].into_boxed_slice()),
            credentials: OnceCell::new(),
            successor: OnceCell::new(),
            balancer: Balancer::default(),
        });
        if let Some(before) = same_names
            && before.settings.guard == listener_state.settings.guard
            && before.route_id() == listener_state.route_id()
            && let Some(guard) = before.guard.get()
        {
            listener_state.guard.get_or_init(|| guard.clone());
        }
        if let Some(before) = same_names
            && before.route_id() == listener_state.route_id()
        {
            before.successor.get_or_init(|| Rc::clone(&listener_state));
        }
        listener_state
    }

    /// The listener's latest state, so that redispatch follows plan changes. A removed listener or route keeps its last
    /// state.
    pub(crate) fn newest(self: &Rc<ListenerState>) -> &Rc<ListenerState> {
        let mut newest = self;
        while let Some(successor) = newest.successor.get() {
            newest = successor;
        }
        newest
    }

    /// Whether the endpoint of an attempt takes new sessions.
    pub(crate) fn accepts_new_sessions(&self, attempt: Attempt) -> bool {
        self.pool()
            .is_some_and(|pool| pool.is_ready(attempt.entry) || pool.is_standby(attempt.entry))
    }

    /// Maps an attempt to the pool of a later state.
    pub(crate) fn remap_attempt(&self, attempt: Attempt, to: &ListenerState) -> Attempt {
        match (&self.pool, &to.pool) {
            (Some(from), Some(to)) => selection::remap_attempt(attempt, from, to),
            (None, _) | (_, None) => attempt,
        }
    }

    /// Applies admission control to a client. `earlier` is the permit from the TLS port, if any.
    pub(crate) fn admit(
        &self,
        client: SocketAddr,
        earlier: Option<Box<Permit>>,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Result<Option<Box<Permit>>, CloseReason> {
        if !fair_share::admits(&self.counters, shared) {
            return Err(match self.socket.protocol {
                Protocol::Tcp => CloseReason::ConnectionLimit,
                Protocol::Udp => CloseReason::FlowLimit,
            });
        }
        match self.guard(shared) {
            Some(guard) => guard.enter(client.ip(), earlier, shared, now),
            None => Ok(None),
        }
    }

    /// Like [`ListenerState::admit`], for a client that may be banned.
    pub(crate) fn enter(
        &self,
        client: SocketAddr,
        earlier: Option<Box<Permit>>,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Result<Option<Box<Permit>>, CloseReason> {
        if shared.is_banned(&self.counters.names.listener, client) {
            return Err(CloseReason::Banned);
        }
        self.admit(client, earlier, shared, now)
    }

    /// The listener's admission control, if it has limits.
    pub(crate) fn guard(&self, shared: &Shared) -> Option<&Rc<ListenerGuard>> {
        let make = || {
            let scope = || {
                let listener = ListenerName::clone(&self.counters.names.listener);
                let scopes = &shared.guards.scopes;
                let scope = || scopes.scope(ScopeKey::Listener(self.counters.names.listener_socket(), listener));
                Arc::clone(self.scope.get_or_init(scope))
            };
            let settings = &self.settings.guard;
            let listener = (&*self.counters.names.listener, self.socket.protocol);
            ListenerGuard::of(settings, listener, scope, self.route_id(), shared).map(Rc::new)
        };
        self.guard.get_or_init(make).as_ref()
    }

    /// How to reject a client: as the listener's policy says for its own denials, and otherwise by a reset.
    pub(crate) fn refusal(&self, reason: CloseReason, shared: &Arc<Shared>) -> Refusal {
        let by_policy = [
            CloseReason::AclDenied,
            CloseReason::Banned,
            CloseReason::RateLimited,
            CloseReason::ConnectionLimit,
        ];
        let guard = self.guard(shared).filter(|_| by_policy.contains(&reason));
        guard.map(|guard| guard.refusal()).unwrap_or_default()
    }

    /// Admits a session and selects its endpoint. Returns the flow hash, and the first attempt or a close reason.
    pub(crate) fn choose(
        &self,
        client: SocketAddr,
        earlier: Option<Box<Permit>>,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> (u64, Result<Selection, CloseReason>) {
        let permit = match self.enter(client, earlier, shared, now) {
            Ok(permit) => permit,
            Err(reason) => return (0, Err(reason)),
        };
        let (hash, first) = self.select_endpoint(client, shared, now);
        (hash, first.map(|first| Selection { permit, ..first }))
    }

    /// Selects an endpoint for an admitted session. One that must wait for a single writer gets the entry [`selection::GONE`].
    pub(crate) fn select_endpoint(
        &self,
        client: SocketAddr,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> (u64, Result<Selection, CloseReason>) {
        match self.choose_with_pin(client, shared, now, |key| shared.pinned(key)) {
            (hash, Err(_)) if shared.writer_leases.load().contains_key(&self.session_settings.pool) => {
                let (entry, why) = (selection::GONE, Why::Table);
                (hash, Ok(Selection::new(Attempt::first(Choice { entry, why }))))
            }
            selected => selected,
        }
    }

    /// Chooses for a UDP flow that has lost its endpoint.
    pub(crate) fn rechoose(
        &self,
        client: SocketAddr,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> (u64, Result<Selection, CloseReason>) {
        let pinned = |key: &PinKey| stale::pinned_by_others(&shared.pins.load(), key, shared.holder());
        self.choose_with_pin(client, shared, now, pinned)
    }

    fn choose_with_pin(
        &self,
        client: SocketAddr,
        shared: &Arc<Shared>,
        now: Micros,
        pinned: impl FnOnce(&PinKey) -> Option<SocketAddr>,
    ) -> (u64, Result<Selection, CloseReason>) {
        let Some(pool) = self.pool.as_deref() else {
            return (0, Err(CloseReason::NoRoute));
        };
        let key = pool.flow_key(self.socket, client);
        let hash = key.hash(self.seed);
        if !pool.is_plain() {
            return (hash, self.choose_balanced(pool, (key, hash), shared, now, pinned));
        }
        let kind = pool.key_kind(self.socket.protocol);
        let first: Result<Selection, CloseReason> = match kind {
            KeyKind::Relayed => selection::first(pool, kind, hash, None).map(Selection::new),
            KeyKind::Flow => selection::first(pool, kind, hash, pinned(&pool.pin_key(key))).map(Selection::new),
            KeyKind::Client => {
                let taken = affinity::acquire(shared, pool, (key, hash), now, |choice| choice);
                let first = taken.map(|(attempt, affinity_ref)| Selection {
                    affinity_ref,
                    ..Selection::new(attempt)
                });
                first.map_err(selection::refusal)
            }
        };
        let first = first.map(|first| skip_unhealthy(pool, hash, first, shared, now));
        (
            hash,
            first.map(|first| self.keep_family(pool, hash, first, shared, now)),
        )
    }

    /// The table row of a hash.
    pub(crate) fn table_position(&self, hash: u64, generation: u32) -> TablePosition {
        let row = self.pool.as_deref().map_or(0, |pool| pool.table.row(hash));
        TablePosition {
            row: u32::try_from(row).unwrap_or(u32::MAX),
            generation,
        }
    }

    /// The pin that a UDP flow to `endpoint` needs to survive the loss of this node. `why` is the selection reason, if
    /// selected under this plan. With client-IP affinity, the affinity entry holds the pin instead.
    pub(crate) fn pin_needed(
        &self,
        client: SocketAddr,
        endpoint: SocketAddr,
        why: Option<Why>,
        shared: &Shared,
    ) -> Option<PinKey> {
        let pool = self.pool.as_deref()?;
        if pool.key_kind(self.socket.protocol) != KeyKind::Flow {
            return None;
        }
        let flow = pool.flow_key(self.socket, client);
        let key = pool.pin_key(flow);
        // The pool's only table selected the endpoint.
        let is_settled = why == Some(Why::Table) && pool.has_one_table();
        let is_needed = !is_settled && pool.needs_pin(KeyKind::Flow, flow.hash(self.seed), endpoint);
        (is_needed || pool.entry(endpoint).is_some() && shared.is_disputed(&key, endpoint)).then_some(key)
    }

    pub(crate) fn pin_key(&self, client: SocketAddr) -> Option<PinKey> {
        let pool = self.pool.as_deref()?;
        Some(pool.pin_key(pool.flow_key(self.socket, client)))
    }

    /// The attempt after `failed`, if any. `failure` is the cause and whether it was slow.
    pub(crate) fn next(
        &self,
        hash: u64,
        failed: Attempt,
        failure: (ConnectFailure, bool),
        shared: &Shared,
        limits: TryLimits,
    ) -> Option<Attempt> {
        // Closed ports are normal in a range. Another endpoint would take over the client's affinity for all of them.
        if self.settings.port_range.is_some()
            && matches!(failure.0, ConnectFailure::Refused)
            && self.pool()?.key_kind(self.socket.protocol) == KeyKind::Client
        {
            return None;
        }
        let pool = self.pool.as_deref()?;
        let next = selection::next(pool, hash, failed, failure, &shared.sources, limits)?;
        let Some(is_avoided) = avoided(pool, shared, shared.clock.now()) else {
            return Some(next);
        };
        let next = selection::avoiding(pool, hash, next, &is_avoided);
        // An unhealthy endpoint is tried only as a last resort.
        let is_futile = next.number > limits.slow_tries && is_avoided(next.entry);
        (!is_futile).then_some(next)
    }

    /// The BackendTLSPolicy of an attempt's endpoint.
    pub(crate) fn upstream_tls(&self, attempt: Attempt) -> Option<&BackendTls> {
        match self.pool.as_deref()?.entries.get(usize::from(attempt.entry))? {
            Entry::Endpoint { upstream, .. } => upstream.tls.as_ref(),
            Entry::Reject { .. } => None,
        }
    }

    /// Retains the plan's credentials if needed, so that they outlive the plan for sessions that are still connecting.
    pub(crate) fn keep_credentials(&self, credentials: impl FnOnce() -> Arc<Credentials>) {
        let mut entries = self.pool.iter().flat_map(|pool| &pool.entries);
        if entries.any(|entry| matches!(entry, Entry::Endpoint { upstream, .. } if upstream.tls.is_some())) {
            self.credentials.get_or_init(credentials);
        }
    }

    /// How to connect to an endpoint under a BackendTLSPolicy; `None` if that is not possible.
    pub(crate) fn trust(&self, tls: &BackendTls) -> Option<Trust> {
        self.credentials.get()?.trust(tls, &self.settings)
    }

    /// The health check target to probe after a failed attempt, if the endpoint is checked and at fault.
    pub(crate) fn suspect(&self, attempt: Attempt, failure: ConnectFailure) -> Option<CheckTarget> {
        if !failure.is_of_endpoint() {
            return None;
        }
        match self.pool.as_deref()?.entries.get(usize::from(attempt.entry))? {
            Entry::Endpoint { address, upstream, .. } => Some(CheckTarget {
                endpoint: *address,
                check: Arc::clone(upstream.check.as_ref()?),
            }),
            Entry::Reject { .. } => None,
        }
    }

    fn route_id(&self) -> Option<&PoolId> {
        self.pool.as_ref().map(|pool| &pool.id)
    }

    /// `None` without a route.
    pub(crate) fn pool(&self) -> Option<&Pool> {
        self.pool.as_deref()
    }

    pub(crate) fn endpoint(&self, attempt: Attempt, shared: &Shared) -> Option<EndpointState> {
        let mut endpoints = self.endpoints.borrow_mut();
        let index = usize::from(attempt.entry);
        if let Some(endpoint_state) = endpoints.get(index)? {
            return Some(endpoint_state.clone());
        }
        let Entry::Endpoint { address, upstream, .. } = self.pool.as_deref()?.entries.get(index)? else {
            return None;
        };
        let session_settings = SessionSettings {
            pool: self.session_settings.pool,
            needs_lease: self.session_settings.needs_lease,
            ..SessionSettings::new(&self.settings, &upstream.settings, &shared.timeouts)
        };
        let limit = self
            .route_id()
            .and_then(|pool| shared.guards.endpoint_limit(pool, *address, &upstream.settings));
        let passive_check = upstream
            .passive
            .as_ref()
            .zip(self.pool.as_ref())
            .map(|(passive, pool)| {
                let route = &self.counters.names.route;
                shared.ejections.passive_check(route, pool, *address, passive)
            });
        // Endpoints of one route rarely differ, so share equal settings.
        let known = endpoints
            .iter()
            .flatten()
            .map(|endpoint_state| &endpoint_state.session_settings);
        let same = [&self.session_settings]
            .into_iter()
            .chain(known)
            .find(|known| ***known == session_settings)
            .cloned();
        let endpoint_state = EndpointState {
            counters: Rc::new(EndpointCounters::new(
                Arc::clone(&self.counters.names),
                *address,
                passive_check,
            )),
            session_settings: same.unwrap_or_else(|| Rc::new(session_settings)),
            limit,
        };
        endpoints[index] = Some(endpoint_state.clone());
        Some(endpoint_state)
    }

    /// The socket options for client connections.
    pub(crate) fn client_tuning(&self) -> Tuning {
        Tuning::toward_clients(&self.settings)
    }
}

/// Skips a locally unhealthy endpoint, which counts as a try.
fn skip_unhealthy(pool: &Pool, hash: u64, first: Selection, shared: &Shared, now: Micros) -> Selection {
    let Some(is_avoided) = avoided(pool, shared, now) else {
        return first;
    };
    let attempt = selection::avoiding(pool, hash, first.attempt, is_avoided);
    let skipped = u8::from(attempt.entry != first.attempt.entry);
    Selection {
        attempt: Attempt {
            number: attempt.number + skipped,
            ..attempt
        },
        ..first
    }
}

/// Skips the endpoints that are ejected for this client alone.
pub(crate) fn skip_ejected(
    listener: &ListenerState,
    (client, hash): (std::net::IpAddr, u64),
    first: Selection,
    shared: &Shared,
    now: Micros,
) -> Selection {
    let Some(pool) = listener.pool() else { return first };
    let ejections = shared.ejections.of_clients.in_pool(&pool.id, now);
    let is_ejected = |entry| {
        pool.address(entry)
            .is_some_and(|endpoint| ejections.contains(&(client, endpoint)))
    };
    if ejections.is_empty() || !is_ejected(first.attempt.entry) {
        return first;
    }
    let avoided = avoided(pool, shared, now);
    let is_skipped = |entry| is_ejected(entry) || avoided.as_ref().is_some_and(|avoided| avoided(entry));
    let attempt = selection::avoiding(pool, hash, first.attempt, is_skipped);
    Selection { attempt, ..first }
}

/// A predicate for pool entries that fail this node's active or passive checks; `None` if there are none.
pub(crate) fn avoided(pool: &Pool, shared: &Shared, now: Micros) -> Option<impl Fn(u16) -> bool> {
    let avoided = shared.avoided.load();
    let ejected = shared.ejections.of(&pool.id, now);
    if avoided.is_empty() && ejected.is_empty() {
        return None;
    }
    Some(move |entry: u16| {
        let entry = pool.entries.get(usize::from(entry));
        entry.is_some_and(|entry| avoided.has(entry) || ejected.has_entry(entry))
    })
}

fn same_pool(one: Option<&Arc<Pool>>, other: Option<&Arc<Pool>>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => Arc::ptr_eq(one, other),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    }
}
