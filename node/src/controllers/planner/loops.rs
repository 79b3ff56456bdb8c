//! Finds forwarding loops in a plan, and breaks them.
//!
//! An endpoint may be a listener of this cluster: chains of listeners are allowed. Routes and such endpoints form a
//! directed graph, and every edge within one of its strongly connected components is part of a loop. In a loop, one
//! datagram or connection would open sessions until the nodes run out of file descriptors. Those endpoints are marked
//! down in the plan that this node serves, so their share goes to the route's other endpoints.

mod components;
mod reachability;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::node::SocketKey;
use guideway_plan::plan::{
    EndpointPhase, Entry, HostPattern, Listener, ListenerName, ListenerService, Route, TlsHandling, Upstream,
};
use guideway_plan::{NodeId, Plan};
use guideway_resources::resource::PortRange;
use guideway_state::State;

use self::components::components;
use self::reachability::Reachability;

/// The endpoints of a plan that are part of a loop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loops {
    routes: BTreeMap<(SocketKey, Subject), Looping>,
    /// Some endpoint has the protocol and port of a listener. Without one, no change of addresses can make a loop.
    is_possible: bool,
}

/// The looping endpoints of one route at one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Looping {
    endpoints: BTreeSet<SocketAddr>,
    all_endpoints: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Vertex {
    /// A socket group, reached with any server name. It has an edge to each of its routes.
    Socket(SocketKey),
    /// A route at a listener, by its address in the plan.
    Route(usize),
}

/// A route at a listener.
#[derive(Clone, Copy)]
struct Hop<'a> {
    socket: SocketKey,
    listener: &'a ListenerName,
    route: &'a Route,
    /// Its sessions go to these ports of an endpoint, and not to the endpoint's own.
    range: Option<PortRange>,
    /// On a TLS port, the server names that it takes and where TLS ends.
    tls: Option<(&'a HostPattern, &'a TlsHandling)>,
}

impl Loops {
    /// The loops of `plan`, as far as the node `own` knows the cluster's addresses. Asks the kernel which are local.
    ///
    /// `clear` is an earlier plan in which no loop [was possible](Loops::is_possible). Unless a port is new, its routes are skipped.
    pub(super) fn find(plan: &Plan, clear: Option<&Plan>, state: &State, own: NodeId) -> Loops {
        let clear = clear.filter(|clear| plan.unshared(Some(clear)).all(|listener| has_ports_of(clear, listener)));
        let mut reachability = Reachability::new(plan, state, own);
        let mut loops = Loops::default();
        let mut graph: BTreeMap<Vertex, Vec<Vertex>> = BTreeMap::new();
        let mut edges = Vec::new();
        for hop in plan.unshared(clear).flat_map(hops) {
            for (endpoint, upstream) in endpoints(hop.route) {
                if hop.range.is_none() && !reachability.has_port(hop.socket.protocol, endpoint.port()) {
                    continue;
                }
                loops.is_possible = true;
                let ports = hop.range.map_or(endpoint.port()..=endpoint.port(), PortRange::ports);
                let listeners = reachability.listeners_at(hop.socket.protocol, endpoint.ip(), &ports);
                for next in listeners
                    .into_iter()
                    .filter_map(|listener| hop.next(upstream, listener))
                {
                    graph.entry(Vertex::Socket(hop.socket)).or_default().push(hop.vertex());
                    graph.entry(hop.vertex()).or_default().push(next);
                    edges.push((hop, endpoint, next));
                }
            }
        }
        let component = components(&graph);
        for (hop, endpoint, next) in edges {
            if component.get(&hop.vertex()) == component.get(&next) {
                let looping = loops
                    .routes
                    .entry((hop.socket, hop.subject()))
                    .or_insert_with(|| Looping {
                        endpoints: BTreeSet::new(),
                        all_endpoints: endpoints(hop.route).count(),
                    });
                looping.endpoints.insert(endpoint);
            }
        }
        loops
    }

    pub(super) fn is_possible(&self) -> bool {
        self.is_possible
    }

    /// The plan with every endpoint of a loop marked down.
    pub(super) fn break_in(&self, mut plan: Arc<Plan>) -> Arc<Plan> {
        for ((socket, subject), looping) in &self.routes {
            let listeners = &mut Arc::make_mut(&mut plan).listeners;
            let Ok(index) = listeners.binary_search_by_key(socket, |listener| listener.socket) else {
                continue;
            };
            let name = subject.route.split_once('/');
            let routes = Arc::make_mut(&mut listeners[index]).service.routes_mut().into_iter();
            for route in routes.filter(|route| name == Some((&route.namespace, &route.name))) {
                for entry in &mut Arc::make_mut(&mut route.pool).entries {
                    if let Entry::Endpoint { address, standing, .. } = entry
                        && looping.endpoints.contains(address)
                    {
                        *standing = EndpointPhase::Down;
                    }
                }
            }
        }
        plan
    }

    /// One finding for each listener and route with a loop.
    pub(crate) fn findings(&self) -> BTreeMap<Subject, Finding> {
        let findings = self.routes.iter().map(|((_, subject), looping)| {
            let finding = Finding {
                cause: Cause::ForwardingLoop,
                seen: looping.endpoints.len() as u64,
                of: looping.all_endpoints as u64,
                seconds: 0,
                detail: None,
                endpoint: looping.endpoints.first().copied(),
            };
            (subject.clone(), finding)
        });
        findings.collect()
    }
}

impl Hop<'_> {
    fn vertex(&self) -> Vertex {
        vertex(self.route)
    }

    fn subject(&self) -> Subject {
        Subject {
            listener: self.listener.clone(),
            route: format!("{}/{}", self.route.namespace, self.route.name),
        }
    }

    /// The vertex reached by the sessions that this hop sends to `listener`. On a TLS port it depends on their SNI.
    fn next(&self, upstream: &Upstream, listener: &Listener) -> Option<Vertex> {
        let ListenerService::Tls(port) = &listener.service else {
            return Some(Vertex::Socket(listener.socket));
        };
        let name = match self.tls {
            Some((HostPattern::Exact(name), TlsHandling::Passthrough)) if !port.is_http() => name,
            Some((HostPattern::Exact(name), _)) if port.is_http() => name,
            Some(_) if port.is_http() => return Some(Vertex::Socket(listener.socket)),
            Some((_, TlsHandling::Passthrough)) | None => return Some(Vertex::Socket(listener.socket)),
            // Plaintext gets no further than a TLS port.
            Some(_) => &upstream.tls.as_ref()?.hostname,
        };
        port.find(Some(name)).ok().map(|(_, route)| vertex(route))
    }
}

fn has_ports_of(plan: &Plan, listener: &Listener) -> bool {
    let found = plan
        .listeners
        .binary_search_by_key(&listener.socket, |other| other.socket);
    found.is_ok_and(|index| plan.listeners[index].ports() == listener.ports())
}

fn vertex(route: &Route) -> Vertex {
    Vertex::Route(std::ptr::from_ref(route).addr())
}

fn hops(listener: &Listener) -> impl Iterator<Item = Hop<'_>> {
    let socket = listener.socket;
    let (opaque, tls) = match &listener.service {
        ListenerService::Opaque(opaque) => (Some(opaque), [].as_slice()),
        ListenerService::Tls(port) => (None, port.listeners.as_slice()),
    };
    let opaque = opaque.and_then(|opaque| {
        Some(Hop {
            socket,
            listener: &opaque.name,
            route: opaque.route.as_ref()?,
            range: opaque.settings.port_range,
            tls: None,
        })
    });
    let tls = tls.iter().flat_map(move |listener| {
        listener.routes.iter().map(move |(names, route)| Hop {
            socket,
            listener: &listener.name,
            route,
            range: None,
            tls: Some((names, &listener.handling)),
        })
    });
    opaque.into_iter().chain(tls)
}

/// Includes down endpoints: health checks of an endpoint in a loop depend on whether the loop is broken.
fn endpoints(route: &Route) -> impl Iterator<Item = (SocketAddr, &Upstream)> {
    route.pool.entries.iter().filter_map(|entry| match entry {
        Entry::Endpoint {
            standing: EndpointPhase::Leaving,
            ..
        }
        | Entry::Reject { .. } => None,
        Entry::Endpoint { address, upstream, .. } => Some((*address, upstream.as_ref())),
    })
}
