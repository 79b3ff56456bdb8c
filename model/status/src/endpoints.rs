//! The ready and draining endpoints of a Service or Backend.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_maglev::Target;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    AnyRoute, Backend, EndpointConditions, EndpointSlice, IpProtocol, Service, ServicePort,
};

use crate::backend_ref::{Referent, protocol_of, resolve};
use crate::exposure::EndpointFilter;
use crate::loopback;
use crate::view::StateView;

/// For each valid backendRef with non-zero weight, its name and the endpoints that would be ready without Drains.
pub fn undrained(state: &dyn StateView, route: &AnyRoute<'_>) -> Vec<(String, Vec<SocketAddr>)> {
    let key = Name::of(route.metadata).key(route.kind);
    let refs = route.spec.backend_refs().iter().filter(|backend| backend.weight > 0);
    refs.filter_map(|backend| {
        let (found, origin) = endpoints(state, route, &resolve(state, &key, backend).ok()?);
        let ready = found.ready.into_iter().filter(|(_, weight)| *weight > 0);
        Some((origin, ready.map(|(address, _)| address).collect()))
    })
    .collect()
}

/// The endpoints and display name of a referent. Omits those that the ExposurePolicies of its namespace forbid, and without such a
/// policy the loopback addresses of restricted names.
pub fn endpoints(state: &dyn StateView, route: &AnyRoute<'_>, referent: &Referent<'_>) -> (Found, String) {
    let (mut found, origin) = unfiltered(state, route, referent);
    if let Some(filter) = EndpointFilter::of(state, referent.namespace()) {
        let is_allowed = |address: &SocketAddr| filter.violation(address.ip()).is_none();
        found.ready.retain(|(address, _)| is_allowed(address));
        found.draining.retain(is_allowed);
    } else if loopback::is_restricted(state, referent) {
        let barred = loopback::barred(state, referent, &found.addresses());
        found.ready.retain(|(address, _)| !barred.contains(address));
        found.draining.retain(|address| !barred.contains(address));
    }
    (found, origin)
}

/// For each backendRef with a ready endpoint that an ExposurePolicy forbids, the first violation.
pub(crate) fn forbidden(state: &dyn StateView, route: &AnyRoute<'_>) -> Vec<String> {
    let key = Name::of(route.metadata).key(route.kind);
    let refs = route.spec.backend_refs().iter();
    refs.filter_map(|backend| {
        let referent = resolve(state, &key, backend).ok()?;
        let Some(filter) = EndpointFilter::of(state, referent.namespace()) else {
            let (found, origin) =
                loopback::is_restricted(state, &referent).then(|| unfiltered(state, route, &referent))?;
            let address = loopback::barred(state, &referent, &found.addresses()).pop_first()?;
            return Some(format!(
                "{origin}: {}",
                loopback::violation(referent.namespace(), address.ip())
            ));
        };
        let (found, origin) = unfiltered(state, route, &referent);
        let violation = (found.ready.iter()).find_map(|(address, _)| filter.violation(address.ip()));
        let violation = violation.or_else(|| forbidden_probe(state, route, &referent))?;
        Some(format!("{origin}: {violation}"))
    })
    .collect()
}

/// The first violation by an address to which a health check would send its probes.
fn forbidden_probe(state: &dyn StateView, route: &AnyRoute<'_>, referent: &Referent<'_>) -> Option<String> {
    let (check, owner) = crate::backend_traffic::health(state, route, referent)?;
    let filter = EndpointFilter::of_probes(state, &owner.namespace)?;
    let listed = match referent {
        Referent::Backend(backend, _) => backend.spec.endpoints.as_slice(),
        Referent::Service(..) => &[],
    };
    let own = listed.iter().filter_map(|endpoint| endpoint.health_check.as_ref()?.ip);
    let active = check.active.as_ref().and_then(|active| active.overrides.as_ref()?.ip);
    let agent = check.agent.as_ref().and_then(|agent| agent.ip);
    let violation = (own.chain(active).chain(agent)).find_map(|address| filter.violation(address))?;
    Some(format!(
        "its health check probes the endpoints themselves, because {violation}"
    ))
}

fn unfiltered(state: &dyn StateView, route: &AnyRoute<'_>, referent: &Referent<'_>) -> (Found, String) {
    match referent {
        Referent::Service(service, port) => {
            let origin = format!("Service/{}", Name::of(&service.metadata));
            // Below level 8, a reference to an ExternalName Service does not resolve.
            let found = match service.external_hostname() {
                Some(hostname) => of_external_name(state, service, &hostname, port.external_port()),
                None => {
                    let is_direct = guideway_resources::mirror::has_direct_return(service)
                        && crate::backend_traffic::settings(state, route, referent).is_translated_by_endpoint;
                    of_service(state, service, (port, protocol_of(route.kind)), is_direct)
                }
            };
            (found, origin)
        }
        Referent::Backend(backend, port) => {
            let origin = format!("Backend/{}", Name::of(&backend.metadata));
            (of_backend(state, backend, *port), origin)
        }
    }
}

/// The endpoints of a referent.
#[derive(Debug, Default)]
pub struct Found {
    /// Ready endpoints and their weights. The weights of duplicate addresses are summed.
    pub ready: Vec<(SocketAddr, u64)>,
    /// Endpoints that only keep their existing sessions.
    pub draining: BTreeSet<SocketAddr>,
}

impl Found {
    fn addresses(&self) -> Vec<SocketAddr> {
        let ready = self.ready.iter().map(|(address, _)| address);
        ready.chain(&self.draining).copied().collect()
    }

    /// Applies Drains: drained endpoints keep their sessions, except flows that are to be rebalanced.
    pub fn drained(mut self, state: &dyn StateView, route: &ObjectKey) -> Found {
        let flows = route.kind == Kind::UdpRoute;
        let keeps = |address: &SocketAddr| match state.drain_effect(&route.namespace, *address) {
            Some(drain_effect) => !(flows && drain_effect.rebalances_flows),
            None => true,
        };
        self.draining.retain(keeps);
        for (address, _) in self.ready.extract_if(.., |(address, _)| {
            state.drain_effect(&route.namespace, *address).is_some()
        }) {
            if keeps(&address) {
                self.draining.insert(address);
            }
        }
        self
    }

    /// The ready endpoints as weighted Maglev targets.
    pub fn targets(&self) -> Vec<(Target, u64)> {
        let ready = self.ready.iter();
        ready
            .map(|(address, weight)| (Target::Endpoint(*address), *weight))
            .collect()
    }
}

/// The EndpointSlices of a Service, and its Endpoints object in the same form.
fn slices(state: &dyn StateView, service: &Name) -> Vec<Arc<EndpointSlice>> {
    let names = state.index().slices_of_service.of(service);
    let keys = names
        .map(|name| name.key(Kind::EndpointSlice))
        .chain([service.key(Kind::Endpoints)]);
    let mut slices = Vec::new();
    let owner = service.key(Kind::Service);
    let keys = keys.filter(|key| !state.crosses_sources(&owner, key));
    for key in keys {
        match state.get(&key) {
            Some(Object::EndpointSlice(slice)) => slices.push(Arc::clone(slice)),
            Some(Object::Endpoints(endpoints)) => slices.extend(endpoints.slices().map(Arc::new)),
            _ => {}
        }
    }
    slices
}

/// Endpoints of a Service's slices, each address and port once, all of one weight. A slice port serves a Service port when
/// their names are equal; the number that counts is the slice's, unless packets go unchanged to kube-proxy (`is_direct`).
///
/// If none is ready, a local Service falls back to endpoints that are terminating and serving. A mirrored Service does not.
fn of_service(
    state: &dyn StateView,
    service: &Service,
    (port, protocol): (&ServicePort, IpProtocol),
    is_direct: bool,
) -> Found {
    let mut found: BTreeMap<SocketAddr, Readiness> = BTreeMap::new();
    for slice in slices(state, &Name::of(&service.metadata)) {
        let ports = slice.ports.iter();
        let numbers = ports
            .filter(|candidate| candidate.protocol == protocol && candidate.name == port.name)
            .filter_map(|candidate| if is_direct { Some(port.port) } else { candidate.port });
        for number in numbers {
            for endpoint in &slice.endpoints {
                if let Some(readiness) = Readiness::of(state, service, endpoint.conditions)
                    && let Some(ip) = slice.address(endpoint)
                {
                    let best = found.entry(SocketAddr::new(ip, number)).or_insert(readiness);
                    *best = readiness.min(*best);
                }
            }
        }
    }
    let best = match guideway_resources::mirror::mirrored_from(&service.metadata) {
        Some(_) => Some(Readiness::Ready),
        None => found.values().min().copied(),
    };
    let (ready, draining): (Vec<_>, Vec<_>) = found.into_iter().partition(|(_, readiness)| Some(*readiness) == best);
    Found {
        ready: ready.into_iter().map(|(address, _)| (address, 1)).collect(),
        draining: draining.into_iter().map(|(address, _)| address).collect(),
    }
}

/// The addresses of an ExternalName Service. A mirrored one gets no loopback address, which would let the users of the
/// Kubernetes cluster reach the services of the nodes' own hosts.
fn of_external_name(state: &dyn StateView, service: &Service, hostname: &str, port: u16) -> Found {
    let is_mirrored = guideway_resources::mirror::mirrored_from(&service.metadata).is_some();
    let endpoint = |ip: IpAddr| (!(is_mirrored && ip.is_loopback())).then_some(SocketAddr::new(ip, port));
    let resolved = state.resolved(hostname).map_or(&[][..], |addresses| addresses).iter();
    Found {
        ready: resolved.filter_map(|ip| Some((endpoint(*ip)?, 1))).collect(),
        draining: state
            .departed_addresses(hostname)
            .into_iter()
            .filter_map(endpoint)
            .collect(),
    }
}

/// The state of an EndpointSlice endpoint, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Readiness {
    /// Accepts new sessions.
    Ready,
    /// Keeps existing sessions until it has shut down.
    Terminating,
}

impl Readiness {
    /// `None` for an endpoint that is not serving.
    fn of(state: &dyn StateView, service: &Service, mut conditions: EndpointConditions) -> Option<Readiness> {
        if !state.enforces_settings() {
            // Level 6 reads an absent `serving` as `ready`.
            conditions.serving = conditions.serving.or(conditions.ready);
        } else if service.spec.publish_not_ready_addresses {
            conditions.ready = Some(true);
        }
        if conditions.terminating == Some(true) {
            conditions.is_serving().then_some(Readiness::Terminating)
        } else {
            conditions.is_ready().then_some(Readiness::Ready)
        }
    }
}

/// A Backend's endpoints, optionally filtered by `port`. Each address of a DNS name gets the endpoint's weight;
/// addresses that have left DNS are draining.
fn of_backend(state: &dyn StateView, backend: &Backend, port: Option<u16>) -> Found {
    let is_wanted = |address: &SocketAddr| port.is_none_or(|port| address.port() == port);
    let endpoints = state.endpoints_of_backend(backend).into_iter();
    let wanted = endpoints.filter(|(address, _)| is_wanted(address));
    let mut draining = state.departed_endpoints_of(backend);
    draining.retain(is_wanted);
    let ready: Vec<(SocketAddr, u64)> = wanted.map(|(address, weight)| (address, u64::from(weight))).collect();
    for (address, _) in &ready {
        draining.remove(address);
    }
    Found { ready, draining }
}
