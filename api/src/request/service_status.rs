//! The status of an ExposedService. It is computed from the state of its parts whenever it is read, and is not stored.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use guideway_expose::EffectiveEndpoint;
use guideway_resources::meta::ConditionStatus;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::{State, serving};
use guideway_status::condition::SURVIVES_NODE_LOSS;
use guideway_wire::exposed_service::{ServiceEndpoint, ServicePhase, ServiceServer, ServiceStatus};
use guideway_wire::server::ServerHealth;

/// The status of a service, without its sessions.
pub(crate) fn of(state: &State, service: &ObjectKey) -> ServiceStatus {
    of_parts(state, &state.parts_of(service))
}

/// The status of the service that has these parts.
pub(crate) fn of_parts(state: &State, parts: &[&Object]) -> ServiceStatus {
    let routes = Vec::from_iter(
        parts
            .iter()
            .filter(|part| part.as_route().is_some())
            .map(|route| route.key()),
    );
    let mut problems = Vec::from_iter(routes.iter().flat_map(|route| serving::route_problems(state, route)));
    if routes.is_empty() {
        let gateways = parts.iter().filter(|part| part.kind() == Kind::Gateway);
        problems.extend(gateways.flat_map(|gateway| serving::object_problems(state, &gateway.key())));
    }
    let mut messages = Vec::from_iter(problems.iter().map(|problem| problem.explanation.to_string()));
    if problems.is_empty() {
        let unmet = parts.iter().flat_map(|part| State::unmet_settings(part));
        messages.extend(unmet.map(|condition| condition.message.clone()));
    }
    messages.dedup();
    let phase = if problems.iter().any(|problem| problem.is_down) {
        ServicePhase::Down
    } else if !messages.is_empty() {
        ServicePhase::Degraded
    } else if let Some(step) = routes.iter().find_map(|route| serving::pending_step(state, route)) {
        messages.push(step);
        ServicePhase::Pending
    } else {
        ServicePhase::Serving
    };
    let (survives_node_loss, survival_reason) = survival(parts);
    let effective = guideway_expose::effective(parts);
    ServiceStatus {
        phase: Some(phase),
        messages,
        addresses: addresses(parts.iter().copied()),
        servers: servers(state, parts, &routes),
        endpoints: effective.endpoints.into_iter().map(endpoint).collect(),
        affinity: effective.affinity,
        check: effective.check,
        survives_node_loss,
        survival_reason,
        ..ServiceStatus::default()
    }
}

/// Where the clients of the service with these parts connect.
pub(crate) fn addresses<'a>(mut parts: impl Iterator<Item = &'a Object>) -> Vec<String> {
    let of_gateway = |part: &Object| match part {
        Object::Gateway(gateway) => Some(guideway_expose::addresses(gateway)),
        _ => None,
    };
    parts.find_map(of_gateway).unwrap_or_default()
}

fn endpoint(entry: EffectiveEndpoint) -> ServiceEndpoint {
    ServiceEndpoint {
        address: entry.address,
        server: entry.server,
        weight: entry.weight,
        standby: entry.is_standby,
    }
}

fn servers(state: &State, parts: &[&Object], routes: &[ObjectKey]) -> Vec<ServiceServer> {
    let failing = BTreeSet::from_iter(routes.iter().flat_map(|route| state.failing_endpoints(route)));
    let mut by_name = BTreeMap::<String, (&str, Vec<SocketAddr>)>::new();
    for endpoint in parts.iter().flat_map(|part| state.backend_servers(part)) {
        let (_, addresses) = by_name
            .entry(endpoint.server())
            .or_insert((endpoint.namespace(), Vec::new()));
        addresses.push(endpoint.address);
    }
    let server = |(name, (namespace, endpoints)): (String, (&str, Vec<SocketAddr>))| ServiceServer {
        name,
        health: match endpoints.iter().filter(|address| failing.contains(address)).count() {
            0 => ServerHealth::Up,
            down if down < endpoints.len() => ServerHealth::Degraded,
            _ => ServerHealth::Down,
        },
        drained: endpoints
            .iter()
            .any(|address| state.is_draining(namespace, *address).is_some()),
        sessions: None,
        endpoints,
    };
    by_name.into_iter().map(server).collect()
}

/// Whether the connections of every route survive the loss of their node, and why not. `None` while that is not known.
fn survival(parts: &[&Object]) -> (Option<bool>, Option<String>) {
    let mut survives = None;
    for route in parts.iter().filter_map(|part| part.as_route()) {
        let mut conditions = route.status.parents.iter().flat_map(|parent| &parent.conditions);
        match conditions.find(|condition| condition.condition_type == SURVIVES_NODE_LOSS) {
            None => return (Some(false), Some("the forwarding mode is Proxy; use Auto".to_owned())),
            Some(condition) => match condition.status {
                ConditionStatus::True => survives = Some(true),
                ConditionStatus::False => return (Some(false), Some(condition.message.clone())),
                ConditionStatus::Unknown => return (None, Some(condition.message.clone())),
            },
        }
    }
    (survives, None)
}
