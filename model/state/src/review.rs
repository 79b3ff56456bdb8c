//! Route review: explains step by step which endpoint a client would get.
//!
//! It calls the data plane's own selection code for listeners, routes, keys and endpoints.

mod balancing;
mod messages;

use std::net::SocketAddr;

use guideway_plan::diagnosis::{Cause, Subject};
use guideway_plan::flow::FlowKey;
use guideway_plan::node::{NodeId, Protocol, SocketKey};
use guideway_plan::pin::{PinKey, PoolNumber};
use guideway_plan::plan::{
    Choice, EndpointPhase, Entry, HostPattern, KeyKind, Listener, ListenerName, ListenerService, NoChoice, Plan, Pool,
    Route, TlsListener, TlsPort, Unmatched, Why,
};
use guideway_resources::settings::{AffinityKind, Algorithm, BackendSettings, ForwardingMode, ProxyIn};
use serde::{Deserialize, Serialize};

use self::messages::{describe_socket, enumerate, name_of, opaque_kind, protocol_label};
use crate::plan::compile_after;
use crate::state::State;

pub use self::balancing::balancing_notes;

/// The hypothetical session to explain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReviewRequest {
    /// The listener that the client connects to.
    pub listener: ReviewListener,
    /// The client's address; with the PROXY protocol, the source in the header.
    pub client: SocketAddr,
    /// Server name of its ClientHello, on a TLS port.
    #[serde(default)]
    pub sni: Option<String>,
    /// Endpoints to treat as removed, in canonical form.
    #[serde(default)]
    pub without: Vec<SocketAddr>,
}

/// Selects the listener for a review.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReviewListener {
    /// By the name of the listener.
    Named(ListenerName),
    /// By protocol and port.
    Port {
        /// Transport protocol.
        protocol: Protocol,
        /// Port.
        port: u16,
    },
}

/// Which endpoint a client would get, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Review {
    /// The listener that takes the session.
    pub listener: Option<ListenerName>,
    /// `namespace/name` of the route that carries it.
    pub route: Option<String>,
    /// The number of the route's pool.
    pub pool: Option<PoolNumber>,
    /// The selected endpoint; `None` if the session is refused, or if the algorithm in `why` depends on the node and
    /// the time.
    pub endpoint: Option<SocketAddr>,
    /// The reason for the selection.
    pub why: Option<Why>,
    /// Row of the active table.
    pub row: Option<u64>,
    /// Generation of the active table.
    pub generation: u64,
    /// The explanation, one sentence per step.
    pub steps: Vec<String>,
}

/// Explains which endpoint a client would get. `plan` must be compiled from `state`.
pub fn review(state: &State, plan: &Plan, request: &ReviewRequest) -> Review {
    review_for(state, plan, request, &|_| true)
}

/// Like [`review`], for a user who can read only some namespaces. It reveals no more about a shared port than a client
/// could learn.
pub fn review_for(state: &State, plan: &Plan, request: &ReviewRequest, sees: &dyn Fn(&str) -> bool) -> Review {
    if request.without.is_empty() {
        return run_review(state, plan, request, sees);
    }
    let without = state.dry_run_without(&request.without);
    run_review(&without, &compile_after(&without, plan), request, sees)
}

fn run_review(state: &State, plan: &Plan, request: &ReviewRequest, sees: &dyn Fn(&str) -> bool) -> Review {
    let mut reviewer = Reviewer {
        state,
        plan,
        request,
        sees,
        review: Review {
            generation: plan.generation,
            ..Review::default()
        },
    };
    if let Some((socket, route)) = reviewer.route() {
        reviewer.choose(socket, route);
    }
    reviewer.review
}

struct Reviewer<'a> {
    state: &'a State,
    plan: &'a Plan,
    request: &'a ReviewRequest,
    sees: &'a dyn Fn(&str) -> bool,
    review: Review,
}

impl<'a> Reviewer<'a> {
    fn add_step(&mut self, step: impl Into<String>) {
        self.review.steps.push(step.into());
    }

    /// Finds the session's socket and route.
    fn route(&mut self) -> Option<(SocketKey, &'a Route)> {
        let Some(listener) = self.listener() else {
            let what = match &self.request.listener {
                ReviewListener::Named(name) => format!("listener {}", name_of(name)),
                ReviewListener::Port { protocol, port } => format!("{} port {port}", protocol_label(*protocol)),
            };
            self.add_step(format!("{what} is not served: there is nothing to connect to"));
            return None;
        };
        let (mut socket, range) = (listener.socket, listener.port_range());
        if let ReviewListener::Port { port, .. } = &self.request.listener {
            socket.port = *port;
        }
        if let Some(range) = range {
            self.add_step(format!(
                "port {0} is in the port range {range}, so the session goes to port {0} of the endpoint",
                socket.port
            ));
        }
        let route = match &listener.service {
            ListenerService::Opaque(opaque) => {
                self.review.listener = Some(opaque.name.clone());
                self.add_step(format!(
                    "listener {} listens on {}",
                    name_of(&opaque.name),
                    describe_socket(socket)
                ));
                self.explain_proxy_policy(opaque.settings.proxy.as_deref());
                match &opaque.route {
                    Some(route) => {
                        let kind = opaque_kind(socket.protocol);
                        self.add_step(format!(
                            "{kind} {}/{} carries all of its traffic",
                            route.namespace, route.name
                        ));
                        Some(route)
                    }
                    None if opaque.settings.redirects_to_https => {
                        self.add_step("no route is attached to it: the client is redirected to HTTPS");
                        None
                    }
                    None => {
                        self.add_step("no route is attached to it: the session is closed");
                        None
                    }
                }
            }
            ListenerService::Tls(port) => self.by_name(socket, port),
        }?;
        let is_by_name = matches!(listener.service, ListenerService::Tls(_));
        if socket.protocol == Protocol::Udp && (is_by_name || route.pool.quic.is_some()) {
            self.add_step(
                "a known QUIC connection ID selects its endpoint; the following steps are for a new connection",
            );
        }
        self.review.route = Some(format!("{}/{}", route.namespace, route.name));
        let client = self.request.client.ip();
        let bans = self.state.ban_table(|ban| !ban.has_expired(self.state.time()));
        if self
            .review
            .listener
            .as_ref()
            .is_some_and(|listener| bans.is_banned(listener, client))
        {
            self.add_step(format!("a Ban covers {client}: the session is refused"));
            return None;
        }
        Some((route.pool.key_socket(socket, range), route))
    }

    /// Explains the inbound PROXY protocol policy.
    fn explain_proxy_policy(&mut self, proxy: Option<&ProxyIn>) {
        let Some(proxy) = proxy else { return };
        let trusted: Vec<String> = proxy.trusted.iter().map(ToString::to_string).collect();
        let trusted = enumerate(&trusted);
        self.add_step(match proxy.optional {
            false if proxy.ignores_untrusted => {
                format!("it requires a PROXY header, which gives the client address only if it comes from {trusted}")
            }
            false => {
                format!("it requires a PROXY header, and accepts one only from {trusted}; the header gives the client address")
            }
            true => format!("it accepts PROXY headers from {trusted}; the client address is the header's, or without one the connection's"),
        });
    }

    fn listener(&self) -> Option<&'a Listener> {
        self.plan
            .listeners
            .iter()
            .map(|listener| &**listener)
            .find(|listener| match &self.request.listener {
                ReviewListener::Port { protocol, port } => {
                    listener.socket.protocol == *protocol && listener.ports().contains(port)
                }
                ReviewListener::Named(name) => match &listener.service {
                    ListenerService::Opaque(opaque) => opaque.name == *name,
                    ListenerService::Tls(port) => port.listeners.iter().any(|listener| listener.name == *name),
                },
            })
    }

    /// The route of a TLS port for the server name.
    fn by_name(&mut self, socket: SocketKey, port: &'a TlsPort) -> Option<&'a Route> {
        let settings = port.listeners.iter().map(|listener| &*listener.settings);
        let proxy = ProxyIn::strictest(settings).filter(|_| socket.protocol == Protocol::Tcp);
        self.explain_proxy_policy(proxy.map(|proxy| &**proxy));
        let sni = self.request.sni.as_deref();
        let server_name = match sni {
            Some(name) => format!("server name {name:?}"),
            None if port.is_http() => "a request without Host".to_owned(),
            None => "a ClientHello without server name".to_owned(),
        };
        let into = self.sees;
        let sees = |listener: &TlsListener| into(&listener.name.namespace);
        let found = port.find(sni);
        let is_seen = match &found {
            Ok((listener, route)) => sees(listener) || into(&route.namespace),
            Err(Unmatched::Route(index)) => port.listeners.get(*index).is_none_or(sees),
            Err(Unmatched::Listener) => true,
        };
        if !is_seen {
            self.add_step(format!(
                "on {}, {server_name} matches a listener of another namespace, which shares the port: run the review there",
                describe_socket(socket)
            ));
            return None;
        }
        match found {
            Ok((listener, route)) => {
                self.taken_by(socket, &server_name, listener);
                let found = listener.routes.iter().find(|(_, other)| std::ptr::eq(other, route));
                let kind = if port.is_http() { "TCPRoute" } else { "TLSRoute" };
                let pattern = found.map(|(pattern, _)| messages::pattern(pattern)).unwrap_or_default();
                self.add_step(format!(
                    "{kind} {}/{} carries {pattern} there, the most specific match",
                    route.namespace, route.name
                ));
                Some(route)
            }
            Err(Unmatched::Listener) => {
                let served = port.listeners.iter().filter(|listener| sees(listener));
                let served: Vec<String> = served.map(|listener| messages::pattern(&listener.hostname)).collect();
                self.add_step(format!(
                    "no listener on {} matches {server_name}, only {}: the connection is closed",
                    describe_socket(socket),
                    enumerate(&served)
                ));
                None
            }
            Err(unmatched) if let Some(listener) = port.redirecting(unmatched) => {
                self.taken_by(socket, &server_name, listener);
                self.add_step("no route is attached to it: the client is redirected to HTTPS");
                None
            }
            Err(Unmatched::Route(index)) => {
                if let Some(listener) = port.listeners.get(index) {
                    self.taken_by(socket, &server_name, listener);
                }
                self.add_step("no route of that listener matches it, and less specific listeners are not tried: the connection is closed");
                None
            }
        }
    }

    fn taken_by(&mut self, socket: SocketKey, server_name: &str, listener: &TlsListener) {
        self.review.listener = Some(listener.name.clone());
        let served = match &listener.hostname {
            HostPattern::Any => "every name".to_owned(),
            other => messages::pattern(other),
        };
        self.add_step(format!(
            "on {}, {server_name} matches listener {}, which serves {served}",
            describe_socket(socket),
            name_of(&listener.name)
        ));
        if let ReviewListener::Named(wanted) = &self.request.listener
            && *wanted != listener.name
        {
            self.add_step(format!(
                "so it does not reach listener {}, which shares the port",
                name_of(wanted)
            ));
        }
    }

    /// Selects an endpoint in the route's pool, and explains the selection.
    fn choose(&mut self, socket: SocketKey, route: &Route) {
        self.explain_removed();
        let pool = &*route.pool;
        self.review.pool = Some(pool.number);
        let kind = pool.key_kind(socket.protocol);
        let flow = pool.flow_key(socket, self.request.client);
        let hash = flow.hash(self.plan.seed);
        if pool.balancing.algorithm == Algorithm::Maglev || kind == KeyKind::Client {
            self.add_step(messages::key(&pool.affinity.kind, kind, self.request.client));
        }
        self.review.steps.extend(balancing_notes(pool));
        let follows_pins = kind.is_pinned() && !pool.balancing.per_datagram;
        let pinned = follows_pins.then(|| self.pinned_in_group(pool, flow, hash)).flatten();
        let choice = pool.choose(kind, hash, pinned);
        if let (Some(pinned), Ok(choice)) = (pinned, &choice)
            && choice.why != Why::Pin
        {
            let standing = pool.entry(pinned).and_then(|entry| pool.endpoint_phase(entry));
            self.add_step(format!(
                "the pin is ignored: {pinned} {}",
                messages::endpoint_phase(standing)
            ));
        }
        if !matches!(&choice, Ok(choice) if choice.why == Why::Pin) {
            if let (Some(why), Ok(_)) = (pool.balancing.why(), &choice) {
                return self.by_algorithm(pool, hash, why);
            }
            self.by_tables(route, kind, hash);
        }
        let choice = choice.map(|choice| self.within_family(pool, hash, choice));
        self.conclude(pool, hash, choice);
    }

    /// The kernel passes over the endpoints of the other address family.
    fn within_family(&mut self, pool: &Pool, hash: u64, choice: Choice) -> Choice {
        let is_ipv4 = self.request.client.ip().to_canonical().is_ipv4();
        let is_usable = |entry: &u16| {
            pool.is_ready(*entry) && pool.address(*entry).is_some_and(|address| address.is_ipv4() == is_ipv4)
        };
        match pool.entries.get(usize::from(choice.entry)) {
            Some(Entry::Endpoint { address, upstream, .. })
                if address.is_ipv4() != is_ipv4 && self.begins_in_kernel(pool, &upstream.settings) =>
            {
                let Some(entry) = pool.table.candidates(hash).find(is_usable) else {
                    return choice;
                };
                self.add_step(format!(
                    "the kernel does not translate between IPv4 and IPv6, so it takes the next endpoint after {address}"
                ));
                Choice { entry, ..choice }
            }
            _ => choice,
        }
    }

    fn begins_in_kernel(&self, pool: &Pool, settings: &BackendSettings) -> bool {
        let Some(ListenerService::Opaque(opaque)) = self.listener().map(|listener| &listener.service) else {
            return false;
        };
        let subject = Subject {
            listener: opaque.name.clone(),
            route: self.review.route.clone().unwrap_or_default(),
        };
        let live = self.state.nodes().filter(|(_, node)| node.live);
        let mut findings = live.filter_map(|(_, node)| node.findings.get(&subject)).flatten();
        let needs_proxy = opaque.settings.proxy.is_some() || settings.proxy.is_some() || pool.quic.is_some();
        settings.forwarding != ForwardingMode::Proxy
            && !needs_proxy
            && findings.all(|finding| finding.cause != Cause::ProxyFallback)
    }

    /// Lists the endpoints treated as removed. Addresses that are not endpoints have no effect.
    fn explain_removed(&mut self) {
        let gone = self.request.without.iter();
        let gone = gone.filter(|address| self.state.is_endpoint(**address));
        let gone: Vec<String> = gone.map(ToString::to_string).collect();
        if !gone.is_empty() {
            self.add_step(format!("assumed to be removed: {}", enumerate(&gone)));
        }
    }

    /// The endpoint of the client's pin in this pool, or in another one of its affinity group.
    fn pinned_in_group(&mut self, pool: &Pool, flow: FlowKey, hash: u64) -> Option<SocketAddr> {
        let own = self.pinned(pool, &pool.pin_key(flow));
        let pins = self.state.pins();
        let pinned = pool.pinned_in_group(flow, hash, |key| pins.get(key));
        if let Some(endpoint) = pinned.filter(|_| pinned != own) {
            self.add_step(format!(
                "another route of the affinity group has it pinned to the server {}",
                endpoint.ip()
            ));
        }
        pinned
    }

    /// Lists an algorithm's candidates. The endpoint is known only if there is one candidate.
    fn by_algorithm(&mut self, pool: &Pool, hash: u64, why: Why) {
        let weights = pool.balancing.weights.iter().copied();
        let ready: Vec<(u16, u64)> = weights.filter(|(entry, _)| pool.is_ready(*entry)).collect();
        if let [(entry, _)] = ready[..] {
            return self.conclude(pool, hash, Ok(Choice { entry, why }));
        }
        let total: u128 = ready.iter().map(|(_, weight)| u128::from(*weight)).sum();
        let shares = ready.iter().filter_map(|&(entry, weight)| {
            let percent = (u128::from(weight) * 100 + total / 2).checked_div(total)?;
            Some(format!("{} ({percent}%)", pool.address(entry)?))
        });
        let shares: Vec<String> = shares.collect();
        self.review.why = Some(why);
        self.add_step(format!(
            "so the endpoint depends on the node and the moment; by weight, it is one of {}",
            enumerate(&shares)
        ));
    }

    fn pinned(&mut self, pool: &Pool, key: &PinKey) -> Option<SocketAddr> {
        let pins = self.state.pins();
        let Some(pinned) = pins.get(key) else {
            if matches!(pool.affinity.kind, AffinityKind::ClientIp { .. }) {
                self.add_step(
                    "it has no pin; an affinity entry on the node that accepts the session would take precedence",
                );
            } else {
                self.add_step("it has no pin");
            }
            return None;
        };
        let holders = pins.holds_of(key);
        let mut nodes: Vec<NodeId> = holders.iter().map(|hold| hold.holder.node).collect();
        nodes.dedup();
        let named = |node: NodeId| match self.state.node(node) {
            Some(record) => format!("node {}", record.facts.name),
            None => format!("removed node {node}"),
        };
        let nodes: Vec<String> = nodes.into_iter().map(named).collect();
        self.add_step(format!("it is pinned to {pinned}, held by {}", enumerate(&nodes)));
        Some(pinned)
    }

    /// Explains the table lookups.
    fn by_tables(&mut self, route: &Route, kind: KeyKind, hash: u64) {
        let pool = &*route.pool;
        if kind.is_pinned() {
            for phase in &pool.past {
                let found = phase
                    .choose(hash)
                    .and_then(|entry| pool.entries.get(usize::from(entry)));
                let found = found.map(messages::entry).unwrap_or_default();
                self.add_step(format!(
                    "a node failed recently; its table, of generation {}, selects {found}",
                    phase.generation
                ));
            }
        }
        let rows = if pool.table.targets().is_empty() {
            0
        } else {
            pool.table.size().rows()
        };
        if rows == 0 {
            self.add_step("the table is empty: no backendRef has a non-zero weight");
            return;
        }
        let row = pool.table.row(hash);
        self.review.row = u64::try_from(row).ok();
        let entry = pool.table.choose(hash);
        let found = entry.and_then(|entry| pool.entries.get(usize::from(entry)));
        self.add_step(format!(
            "row {row} of {rows} in the table of generation {} selects {}",
            self.plan.generation,
            found.map(messages::entry).unwrap_or_default()
        ));
        if let Some(Entry::Endpoint { address, standing, .. }) = found
            && *standing != EndpointPhase::Ready
        {
            let drain = self
                .state
                .is_draining(&route.namespace, *address)
                .filter(|_| matches!(standing, EndpointPhase::Draining | EndpointPhase::Closing));
            let by = drain.map(|drain| format!(", because of Drain {}", drain.metadata.name));
            self.add_step(format!(
                "{address} {}{}",
                messages::endpoint_phase(Some(*standing)),
                by.unwrap_or_default()
            ));
        }
        if let (Some(phase), Some(prepared)) = (&pool.prepared, self.plan.prepared) {
            let next = phase
                .choose(hash)
                .and_then(|entry| pool.entries.get(usize::from(entry)));
            self.add_step(format!(
                "generation {prepared} is being prepared, and selects {}",
                next.map(messages::entry).unwrap_or_default()
            ));
        }
    }

    fn conclude(&mut self, pool: &Pool, hash: u64, choice: Result<Choice, NoChoice>) {
        match choice {
            Err(problem) => self.add_step(format!("so it is refused: {problem}")),
            Ok(choice) => {
                let choice = pool.naming_standby(choice);
                self.review.why = Some(choice.why);
                if let Some(Entry::Endpoint { address, origin, .. }) = pool.entries.get(usize::from(choice.entry)) {
                    self.review.endpoint = Some(*address);
                    self.add_step(format!(
                        "so it goes to {address} of {origin}: {}",
                        messages::why(choice.why)
                    ));
                }
                let mut along = pool.table.candidates(hash).filter(|entry| *entry != choice.entry);
                let next = along.find(|entry| pool.is_ready(*entry));
                let next = next.or_else(|| pool.standby_candidates(hash).find(|entry| *entry != choice.entry));
                let next = next.and_then(|entry| pool.entries.get(usize::from(entry)));
                match next {
                    Some(next) => self.add_step(format!(
                        "if a node cannot connect there, it redispatches to {}",
                        messages::entry(next)
                    )),
                    None => self.add_step("if a node cannot connect there, there is no other endpoint to try"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
