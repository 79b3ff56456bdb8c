//! Resolves a route's backendRefs to targets.

mod quorum;
mod writer;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_maglev::Target;
use guideway_plan::plan::Upstream;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::probe::{Check, Exclusion, Passive, SecretScope};
use guideway_resources::resource::{
    AnyRoute, Backend, BackendRef, BackendStandby, CheckContext, Failback, HealthCheck, PassiveHealthCheck, StandbyMode,
};
use guideway_resources::sealing::Sealer;
use guideway_resources::settings::BackendSettings;
use guideway_status::backend_ref::{Referent, resolve};
use guideway_status::endpoints::endpoints;
use guideway_status::exposure::EndpointFilter;
use guideway_status::{backend_tls, backend_traffic};

pub use self::writer::Candidates;
use crate::view::CompilerView;

/// One backendRef's contribution to a pool.
#[derive(Clone, Debug)]
pub(crate) struct Share {
    pub(crate) weight: u64,
    /// Empty if the ref is invalid or has no endpoints; its share is then rejected.
    pub(crate) targets: Vec<(Target, u64)>,
    /// Endpoints that keep the sessions they have and take no new ones, ascending; none of them is in `targets`.
    pub(crate) draining: Vec<SocketAddr>,
    /// Endpoints that replace `targets` while none of those is up.
    pub(crate) standby: StandbyEndpoints,
    /// Where the targets come from, or why there are none.
    pub(crate) origin: String,
    /// The targets' policy settings.
    pub(crate) upstream: Arc<Upstream>,
    /// The settings of the endpoints that have a limit or a passive check of their own.
    pub(crate) own_upstreams: BTreeMap<SocketAddr, Arc<Upstream>>,
    /// The targets' health settings.
    pub(crate) health: Option<Exclusion>,
    /// The slow-start window in milliseconds, if any.
    pub(crate) window_ms: Option<u64>,
    /// Whether an endpoint has a quorum.
    pub(crate) has_quorum: bool,
    /// The endpoints whose TCP sessions must be closed, because a quorum has elected another.
    pub(crate) deposed: Vec<SocketAddr>,
    /// Set for a Backend with `singleWriter`.
    pub(crate) candidates: Option<Candidates>,
}

/// The standby endpoints of a backendRef.
#[derive(Clone, Debug, Default)]
pub(crate) struct StandbyEndpoints {
    /// The undrained standby endpoints with non-zero weight, in the Backend's order.
    pub(crate) endpoints: Vec<(SocketAddr, u64)>,
    pub(crate) settings: BackendStandby,
}

impl StandbyEndpoints {
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.endpoints.iter().map(|(address, _)| *address)
    }

    /// The usable standby endpoints that replace the primary ones.
    pub(crate) fn replacements(&self, is_usable: impl Fn(SocketAddr) -> bool) -> Vec<(Target, u64)> {
        let count = match self.settings.mode {
            StandbyMode::All => usize::MAX,
            StandbyMode::First => 1,
        };
        let usable = self.endpoints.iter().filter(|(address, _)| is_usable(*address));
        let targets = usable.map(|(address, weight)| (Target::Endpoint(*address), *weight));
        targets.take(count).collect()
    }
}

/// The shares of a route's rule, in the order of its backendRefs. Only the first rule is served.
pub(crate) fn shares(
    state: &dyn CompilerView,
    route: &AnyRoute<'_>,
    originates_tls: bool,
    sealer: Option<&dyn Sealer>,
) -> Vec<Share> {
    let mut shares: Vec<Share> = Vec::new();
    for backend in route.spec.backend_refs() {
        let found = share(state, route, backend, originates_tls, sealer);
        let mut found = found.unwrap_or_else(|problem| Share::refused(backend, problem));
        if let Some(same) = shares.iter().find(|share| share.upstream == found.upstream) {
            found.upstream = Arc::clone(&same.upstream);
        }
        shares.push(found);
    }
    shares
}

/// The draining endpoints that keep their clients under client-IP affinity. An election allows no such exception.
pub(crate) fn kept_endpoints(state: &dyn CompilerView, namespace: &str, shares: &[Share]) -> BTreeSet<SocketAddr> {
    let unelected = shares
        .iter()
        .filter(|share| !share.has_quorum && share.candidates.is_none());
    let draining = unelected.flat_map(|share| share.draining.iter().copied());
    draining
        .filter(|address| state.keeps_affinity(namespace, *address))
        .collect()
}

impl Share {
    /// Gives UDP endpoints that nothing checks a passive check, because their clients cannot tell that one is gone.
    fn add_implicit_check(&mut self, panic_threshold: Option<u8>) {
        if self.upstream.passive.is_none() && !self.upstream.has_active_check() {
            Arc::make_mut(&mut self.upstream).passive = Some(Arc::new(Passive {
                is_implicit: true,
                ..PassiveHealthCheck::default().settings(panic_threshold)
            }));
        }
    }

    fn apply_endpoint_settings(&mut self, state: &dyn CompilerView, backend: &Backend, panic_threshold: Option<u8>) {
        for endpoint in &backend.spec.endpoints {
            let passive = endpoint.health_check.as_ref().and_then(|check| check.passive.as_ref());
            if passive.is_none() && endpoint.max_connections.is_none() {
                continue;
            }
            let mut own = Upstream::clone(&self.upstream);
            own.settings.max_connections = endpoint.max_connections.or(own.settings.max_connections);
            own.passive = passive
                .map(|passive| Arc::new(passive.settings(panic_threshold)))
                .or(own.passive);
            let own = Arc::new(own);
            for address in state.addresses_of_endpoint(endpoint) {
                self.own_upstreams.entry(address).or_insert_with(|| Arc::clone(&own));
            }
        }
    }

    /// Sets the weight of endpoints whose agent asks for a drain to 0. Unlike other agent weights, that is not rate-limited.
    fn apply_agent_drains(&mut self, state: &dyn CompilerView) {
        let Some(health) = self.health.as_ref().filter(|health| health.has_agent()) else {
            return;
        };
        for (target, weight) in &mut self.targets {
            if let Target::Endpoint(address) = target.canonical()
                && state.agent_weight(&health.check_target(address)) == Some(0)
            {
                *weight = 0;
            }
        }
    }

    /// Gives the endpoints that a quorum has not elected no new sessions, not even by redispatch.
    fn depose(&mut self, others: &BTreeSet<SocketAddr>, failback: Failback) {
        for (target, weight) in &mut self.targets {
            if matches!(target, Target::Endpoint(address) if others.contains(address)) {
                *weight = 0;
            }
        }
        if failback == Failback::Close || self.health.as_ref().is_some_and(|health| health.closes) {
            self.deposed = others.iter().copied().collect();
        }
    }

    /// Treats endpoints with weight 0 as draining.
    fn drain_zero_weight(&mut self) {
        let whole = self.weight == 0;
        let weightless = self.targets.iter().filter(|(_, weight)| whole || *weight == 0);
        let addresses = weightless.filter_map(|(target, _)| match target {
            Target::Endpoint(address) => Some(*address),
            Target::Reject(_) => None,
        });
        self.draining.extend(addresses);
        self.draining.sort_unstable();
        self.draining.dedup();
    }

    /// Moves the standby endpoints with weight out of the targets.
    fn separate_standby(&mut self, standby: &BTreeSet<SocketAddr>, settings: BackendStandby) {
        if self.weight == 0 {
            return;
        }
        let mut endpoints = Vec::new();
        self.targets.retain(|&(target, weight)| match target {
            Target::Endpoint(address) if weight > 0 && standby.contains(&address) => {
                endpoints.push((address, weight));
                false
            }
            Target::Endpoint(_) | Target::Reject(_) => true,
        });
        self.standby = StandbyEndpoints { endpoints, settings };
    }

    fn refused(backend: &BackendRef, problem: String) -> Share {
        Share {
            weight: u64::from(backend.weight),
            targets: Vec::new(),
            draining: Vec::new(),
            standby: StandbyEndpoints::default(),
            origin: problem,
            upstream: Arc::default(),
            own_upstreams: BTreeMap::new(),
            health: None,
            window_ms: None,
            has_quorum: false,
            deposed: Vec::new(),
            candidates: None,
        }
    }
}

/// Resolves a backendRef, or returns why it is invalid.
fn share(
    state: &dyn CompilerView,
    route: &AnyRoute<'_>,
    backend: &BackendRef,
    originates_tls: bool,
    sealer: Option<&dyn Sealer>,
) -> Result<Share, String> {
    let key = Name::of(route.metadata).key(route.kind);
    let referent = resolve(state, &key, backend).map_err(|error| error.message)?;
    let tls = if originates_tls {
        backend_tls::tls(state, route.kind, &referent, sealer)?
    } else {
        None
    };
    let (found, origin) = endpoints(state, route, &referent);
    let found = found.drained(state, &Name::of(route.metadata).key(route.kind));
    let mut settings = backend_traffic::settings(state, route, &referent);
    if let Some(policy) = backend_traffic::policies(state, route, &referent).merged() {
        settings.refusals = guideway_resources::fields::backend_refusals(&policy.spec);
    }
    let (exclusion, health) = checks(state, route, &referent, &settings).unzip();
    let (exclusion, health) = (exclusion.flatten(), health.as_deref());
    let mut share = Share {
        weight: u64::from(backend.weight),
        targets: found.targets(),
        draining: found.draining.into_iter().collect(),
        standby: StandbyEndpoints::default(),
        origin,
        upstream: Arc::new(Upstream {
            settings,
            tls,
            check: exclusion.as_ref().map(|exclusion| Arc::clone(&exclusion.check)),
            passive: health.and_then(HealthCheck::passive).map(Arc::new),
        }),
        own_upstreams: BTreeMap::new(),
        health: exclusion,
        window_ms: health.and_then(HealthCheck::slow_start_ms),
        has_quorum: false,
        deposed: Vec::new(),
        candidates: None,
    };
    if route.kind == Kind::UdpRoute && state.level() >= level::UDP_EJECTION {
        share.add_implicit_check(health.and_then(|health| health.panic_threshold));
    }
    let mut elected = None;
    if let Referent::Backend(backend, _) = referent {
        share.apply_endpoint_settings(state, backend, health.and_then(|health| health.panic_threshold));
        share.has_quorum = backend.spec.endpoints.iter().any(|endpoint| endpoint.quorum.is_some());
        if backend.spec.single_writer.is_some() && share.weight > 0 {
            writer::restrict(state, route, backend, &mut share);
            return Ok(share);
        }
        elected = quorum::elect(state, route, backend, &mut share);
        if let Some(others) = elected.as_mut().filter(|_| state.level() >= level::SINGLE_WRITER) {
            share.depose(&std::mem::take(others), backend.spec.standby.failback);
        }
    }
    share.apply_agent_drains(state);
    share.drain_zero_weight();
    if let Referent::Backend(backend, _) = referent {
        let mut settings = backend.spec.standby;
        settings.overflow &= elected.is_none();
        let standby = elected.unwrap_or_else(|| state.standby_endpoints_of(backend));
        share.separate_standby(&standby, settings);
    }
    if share.standby.endpoints.is_empty() && share.targets.iter().all(|(_, weight)| *weight == 0) {
        // Draining endpoints keep their sessions; only new sessions are refused.
        share.targets.clear();
        share.origin.push_str(": it has no ready endpoint with weight");
    }
    Ok(share)
}

/// The checks of a backendRef whose sessions have these settings, and the `healthCheck` that they come from.
fn checks<'a>(
    state: &'a dyn CompilerView,
    route: &AnyRoute<'a>,
    referent: &Referent<'a>,
    settings: &BackendSettings,
) -> Option<(Option<Exclusion>, Cow<'a, HealthCheck>)> {
    let (health, owner) = backend_traffic::health(state, route, referent).unzip();
    let node_port_check = match referent {
        Referent::Service(service, _) => guideway_resources::mirror::node_port_check(service, health),
        Referent::Backend(..) => None,
    };
    let health = node_port_check.map(Cow::Owned).or(health.map(Cow::Borrowed))?;
    let owner = owner.unwrap_or(route.metadata);
    let cx = CheckContext {
        level: state.level(),
        proxy: settings.proxy.map(|proxy| proxy.version),
        secrets: SecretScope {
            namespace: owner.namespace.clone(),
            source: guideway_resources::mirror::source_of(owner).map(str::to_owned),
        },
        elects_writer: matches!(referent, Referent::Backend(backend, _) if writer::follows_checks(backend)),
        retries: settings.retry_timeout.is_some(),
    };
    Some((exclusion(state, referent, &health, &cx), health))
}

/// The health settings of a backendRef, with those of its single endpoints.
fn exclusion(
    state: &dyn CompilerView,
    referent: &Referent<'_>,
    health: &HealthCheck,
    cx: &CheckContext,
) -> Option<Exclusion> {
    let mut exclusion = health.exclusion(cx)?;
    if let Referent::Backend(backend, _) = referent {
        for endpoint in &backend.spec.endpoints {
            let Some(own) = &endpoint.health_check else { continue };
            let check = Arc::new(health.check_for(own, cx)?);
            for address in state.addresses_of_endpoint(endpoint) {
                exclusion
                    .by_endpoint
                    .entry(address)
                    .or_insert_with(|| Arc::clone(&check));
            }
        }
    }
    if let Some(filter) = EndpointFilter::of_probes(state, &cx.secrets.namespace) {
        let checks = exclusion.by_endpoint.values_mut().chain([&mut exclusion.check]);
        checks.for_each(|check| keep_to_allowed_addresses(check, &filter));
    }
    Some(exclusion)
}

/// Sends the probes to the endpoint itself if an ExposurePolicy forbids their own address. Only a policy that is newer than the check can.
fn keep_to_allowed_addresses(check: &mut Arc<Check>, filter: &EndpointFilter<'_>) {
    let is_forbidden = |address: &mut IpAddr| filter.violation(*address).is_some();
    let mut allowed = Check::clone(check);
    allowed.address.take_if(is_forbidden);
    if let Some(agent) = &mut allowed.options.agent {
        agent.address.take_if(is_forbidden);
    }
    if allowed != **check {
        *check = Arc::new(allowed);
    }
}
