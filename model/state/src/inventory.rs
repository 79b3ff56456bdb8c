//! Lists the listeners, routes and endpoints that have statistics, with their availability.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::node::Protocol;
use guideway_plan::plan::{EndpointPhase, Entry, ListenerName, ListenerService, Plan, Route, TlsPort};
use guideway_plan::traffic::{Key, RouteName};
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::backend_ref::resolve;
use guideway_status::endpoints::endpoints;
use guideway_status::view::StateView;

use crate::serving::{self, Problems};
use crate::state::State;

/// Whether a listener, route or endpoint can serve new sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// It serves, and nothing below it is down.
    Up,
    /// A route with an endpoint that is down or another problem; a listener, namespace or cluster with a route that is
    /// degraded or down.
    Degraded,
    /// An endpoint that fails its health check; a route that can serve no client; a listener that is not programmed.
    Down,
    /// An endpoint that only finishes its sessions.
    Draining,
    /// An endpoint that takes sessions only while no primary endpoint does.
    Standby,
    /// A route that no listener serves; a listener without a route; an endpoint without weight.
    Inactive,
}

/// The configured state of a [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item {
    /// Whether it can serve new sessions.
    pub availability: Availability,
    /// The route's kind, for a route or an endpoint.
    pub route_kind: Option<Kind>,
    /// For a route, the number of endpoints that are up.
    pub endpoints_up: usize,
    /// For a route, the total number of endpoints.
    pub endpoints: usize,
}

/// Accumulates a route's state from the plan.
struct RouteInfo {
    kind: Kind,
    listeners: BTreeSet<ListenerName>,
    endpoints: BTreeMap<SocketAddr, Availability>,
    has_invalid_ref: bool,
    /// With a single writer or a quorum, the other endpoints are in reserve, and replicas fail their check.
    elects_endpoint: bool,
}

/// Every key that has statistics. Without a plan, no listener is served.
pub fn inventory(state: &State, plan: Option<&Plan>) -> BTreeMap<Key, Item> {
    inventory_with(state, plan, &serving::problems(state, state.time()))
}

/// Like [`inventory`], for a caller that already has the problems.
pub fn inventory_with(state: &State, plan: Option<&Plan>, problems: &Problems) -> BTreeMap<Key, Item> {
    let mut items = BTreeMap::from([(Key::Cluster, Item::of(Availability::Up))]);
    for namespace in state.list(Kind::Namespace, None, None) {
        items.insert(
            Key::Namespace(namespace.meta().name.clone()),
            Item::of(Availability::Up),
        );
    }
    let mut routes = stored_routes(state);
    let mut pools = BTreeSet::new();
    for listener in plan.into_iter().flat_map(|plan| &plan.listeners) {
        for (name, served) in served_routes(&listener.service) {
            let availability = match served.as_slice() {
                [] if !listener.service.redirects_to_https(name) => Availability::Inactive,
                _ => Availability::Up,
            };
            items.insert(Key::Listener(name.clone()), Item::of(availability));
            // A TLSRoute has one name, for TLS and QUIC together.
            let protocol = match listener.service {
                ListenerService::Opaque(_) => listener.socket.protocol,
                ListenerService::Tls(_) => Protocol::Tcp,
            };
            for route in served {
                let Some(facts) = routes.get_mut(&route_name(&route.namespace, &route.name, protocol)) else {
                    continue;
                };
                facts.listeners.insert(name.clone());
                if pools.insert(Arc::as_ptr(&route.pool)) {
                    facts.add_entries(state, route);
                }
            }
        }
        if let ListenerService::Tls(port) = &listener.service
            && let Some(name) = shared_name(port, listener.socket.port)
        {
            items.insert(Key::Listener(name), Item::of(Availability::Up));
        }
    }
    // An endpoint that is down may have left the pool, or may be back in it because all others are down too.
    for (route, checked) in state.watching_routes() {
        if let Some(facts) = routes.get_mut(&serving::route_name(route)) {
            let down = checked.iter().filter(|watched| state.is_down(watched));
            facts
                .endpoints
                .extend(down.map(|watched| (watched.endpoint, Availability::Down)));
        }
    }
    for (name, mut facts) in routes {
        let key = Name::new(&name.namespace, &name.name).key(facts.kind);
        let ejected = state.ejected_endpoints(&key);
        let refuses_all = serving::refuses_all(state, &key);
        for (address, availability) in &mut facts.endpoints {
            if ejected.contains_key(address) || (refuses_all && *availability == Availability::Up) {
                *availability = Availability::Down;
            }
        }
        facts.add_to(name, &mut items);
    }
    for (key, found) in problems {
        add_problem(&mut items, key, found.iter().any(|problem| problem.is_down));
    }
    items
}

fn add_problem(items: &mut BTreeMap<Key, Item>, key: &Key, is_down: bool) {
    for above in [Key::Namespace(key.namespace().to_owned()), Key::Cluster] {
        items
            .entry(above)
            .and_modify(|item| item.availability = Availability::Degraded);
    }
    let item = items.entry(key.clone()).or_insert(Item::of(Availability::Up));
    item.availability = match item.availability {
        Availability::Inactive if item.route_kind.is_some() => Availability::Inactive,
        _ if is_down => Availability::Down,
        Availability::Up => Availability::Degraded,
        other => other,
    };
}

impl Item {
    fn of(availability: Availability) -> Item {
        Item {
            availability,
            route_kind: None,
            endpoints_up: 0,
            endpoints: 0,
        }
    }
}

impl RouteInfo {
    fn add_entries(&mut self, state: &State, route: &Route) {
        let kind = self.kind;
        let unweighted = LazyCell::new(|| unweighted(state, &Name::new(&route.namespace, &route.name).key(kind)));
        let has_drain = |address| StateView::drain_effect(state, &route.namespace, address).is_some();
        for entry in &route.pool.entries {
            let Entry::Endpoint { address, standing, .. } = entry else {
                self.has_invalid_ref = true;
                continue;
            };
            let availability = match standing {
                EndpointPhase::Ready => Availability::Up,
                EndpointPhase::Down => Availability::Down,
                EndpointPhase::Standby => Availability::Standby,
                EndpointPhase::Draining if self.elects_endpoint && !has_drain(*address) => Availability::Standby,
                EndpointPhase::Draining if !has_drain(*address) && unweighted.contains(address) => {
                    Availability::Inactive
                }
                EndpointPhase::Draining | EndpointPhase::Closing | EndpointPhase::Leaving => Availability::Draining,
            };
            self.endpoints.insert(*address, availability);
        }
    }

    fn add_to(self, name: RouteName, items: &mut BTreeMap<Key, Item>) {
        let count = |wanted: Availability| self.endpoints.values().filter(|found| **found == wanted).count();
        let endpoints_up = count(Availability::Up);
        let availability = if self.listeners.is_empty() {
            Availability::Inactive
        } else if endpoints_up == 0 {
            Availability::Down
        } else if self.has_invalid_ref || (count(Availability::Down) > 0 && !self.elects_endpoint) {
            Availability::Degraded
        } else {
            Availability::Up
        };
        if matches!(availability, Availability::Down | Availability::Degraded) {
            let listeners = self.listeners.into_iter().map(Key::Listener);
            for key in listeners.chain([Key::Namespace(name.namespace.clone()), Key::Cluster]) {
                items.insert(key, Item::of(Availability::Degraded));
            }
        }
        let route = Item {
            availability,
            route_kind: Some(self.kind),
            endpoints_up,
            endpoints: self.endpoints.len(),
        };
        for (address, availability) in self.endpoints {
            let endpoint = Item {
                route_kind: route.route_kind,
                ..Item::of(availability)
            };
            items.insert(Key::Endpoint(name.clone(), address), endpoint);
        }
        items.insert(Key::Route(name), route);
    }
}

/// The endpoints of a route that have weight 0, or whose backendRef has.
fn unweighted(state: &State, key: &ObjectKey) -> BTreeSet<SocketAddr> {
    let mut addresses = BTreeSet::new();
    let Some(route) = state.get(key).and_then(Object::as_route) else {
        return addresses;
    };
    for backend in route.spec.backend_refs() {
        let Ok(referent) = resolve(state, key, backend) else {
            continue;
        };
        let (found, _) = endpoints(state, &route, &referent);
        for (address, weight) in found.ready {
            if backend.weight == 0 || weight == 0 {
                addresses.insert(address);
            }
        }
    }
    addresses
}

fn stored_routes(state: &State) -> BTreeMap<RouteName, RouteInfo> {
    let mut routes = BTreeMap::new();
    for kind in [Kind::TlsRoute, Kind::TcpRoute, Kind::UdpRoute] {
        for route in state.list(kind, None, None) {
            let facts = RouteInfo {
                kind,
                elects_endpoint: state.elects_endpoint(&route.key()),
                listeners: BTreeSet::new(),
                endpoints: BTreeMap::new(),
                has_invalid_ref: false,
            };
            routes.insert(serving::route_name(&route.key()), facts);
        }
    }
    routes
}

fn served_routes(service: &ListenerService) -> Vec<(&ListenerName, Vec<&Route>)> {
    match service {
        ListenerService::Opaque(listener) => vec![(&listener.name, listener.route.iter().collect())],
        ListenerService::Tls(port) => port
            .listeners
            .iter()
            .map(|listener| (&listener.name, listener.routes.iter().map(|(_, route)| route).collect()))
            .collect(),
    }
}

/// The name under which the data plane counts connections to a shared TLS port that match none of its listeners.
fn shared_name(port: &TlsPort, number: u16) -> Option<ListenerName> {
    let [first, _, ..] = port.listeners.as_slice() else {
        return None;
    };
    let common = |part: fn(&ListenerName) -> &str| {
        let is_common = port
            .listeners
            .iter()
            .all(|other| part(&other.name) == part(&first.name));
        let name = if is_common {
            part(&first.name)
        } else {
            ListenerName::SHARED
        };
        name.to_owned()
    };
    Some(ListenerName {
        namespace: common(|name| name.namespace.as_str()),
        gateway: common(|name| name.gateway.as_str()),
        listener: ListenerName::of_port(number),
    })
}

fn route_name(namespace: &str, name: &str, protocol: Protocol) -> RouteName {
    RouteName {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        protocol,
    }
}
