//! Finds the services that a write is known to break.

mod renames;

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::Explanation;
use guideway_plan::diagnosis::Cause;
use guideway_plan::node::{BindAddress, NodeInfo, Protocol, SocketKey};
use guideway_resources::kind::Kind;
use guideway_resources::meta::Condition;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::parts;
use guideway_resources::resource::{ForwardingMode, Secret};
use guideway_status::addresses::usable_value;
use guideway_status::condition::enumerate;
use guideway_status::explain;

use super::{ChangeEffect, Problem, certificates};
use crate::command::Fault;
use crate::state::State;
use crate::state::addresses::sites::SEVERAL_SITE_ADDRESSES;

/// Why a service would not serve as it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The ExposedService.
    pub service: ObjectKey,
    /// The field of its `spec` to correct.
    pub field: &'static str,
    /// The cause and the remedy.
    pub explanation: Explanation,
}

/// The first obstacle of each service that has a new one. `effect` is that between the two states.
pub fn obstacles(before: &State, after: &State, effect: &ChangeEffect) -> Vec<Obstacle> {
    let faults = after.faults_since(before);
    let mut all = Vec::from_iter(faults.iter().filter_map(|(fault, found)| of_fault(after, fault, found)));
    for (old, new) in after.parts_changed_since(before) {
        all.extend(of_node_ports(before, after, new));
        if old.and_then(|old| of_check_secret(before, old)).is_none() {
            all.extend(of_check_secret(after, new));
        }
        if old.and_then(|old| of_client_address(before, old)).is_none() {
            all.extend(of_client_address(after, new));
        }
    }
    let stopped = effect.stopped.iter();
    all.extend(stopped.filter_map(|(route, problem)| of_route(after, after.get(route)?, problem)));
    all.extend(
        effect
            .routes
            .iter()
            .filter_map(|route| of_certificate(before, after, route)),
    );
    all.extend(renames::obstacles(before, after));
    let mut seen = BTreeSet::new();
    all.retain(|obstacle| seen.insert(obstacle.service.clone()));
    all
}

fn obstacle(part: &Object, field: &'static str, explanation: Explanation) -> Option<Obstacle> {
    Some(Obstacle {
        service: parts::labelled_service(part)?,
        field,
        explanation,
    })
}

/// `None` for a fault that passes by itself, or that only follows from another.
fn of_fault(state: &State, fault: &Fault, condition: &Condition) -> Option<Obstacle> {
    let part = state.get(&fault.part)?;
    let (field, remedy) = match (fault.part.kind, &*fault.reason) {
        (Kind::Gateway, "InvalidCertificateRef") if orders_certificate(state, part) => return None,
        (Kind::Gateway, "InvalidCertificateRef") => (
            "certificate",
            "store the chain, leaf first, and its key with `guideway certificate set`, or correct the name",
        ),
        (Kind::Gateway, "ListenersNotValid" | "NoEndpoints") => return None,
        (Kind::Gateway, "HostnameConflict") => ("hostnames", "choose another hostname, port or address"),
        (Kind::Gateway, "PortSettingConflict") => (
            "clientPolicy",
            "give every service of the port the same setting in one `guideway apply`, or choose another port or address",
        ),
        (Kind::Gateway, "UnsupportedProtocol") => ("ports", "run `guideway cluster finalize` first"),
        (Kind::Gateway, "UnsupportedValue") => ("clientPolicy", "terminate TLS, and leave out the plain HTTP ports"),
        (Kind::Gateway, "AddressNotAssigned") if condition.message.starts_with(SEVERAL_SITE_ADDRESSES) => {
            ("addresses", "name the one for this site")
        }
        (Kind::Gateway, "AddressNotUsable") if !has_unusable_address(state, part) => return None,
        (Kind::Gateway, "AddressNotAssigned" | "AddressNotUsable" | "UnsupportedAddress") => (
            "addresses",
            "name an IP address without a prefix length, or an address pool; `guideway pool list` shows the pools, and \
             `guideway pool add` extends one",
        ),
        (Kind::Gateway, _) if !fault.listener.is_empty() => ("ports", "choose another port or address"),
        (Kind::Gateway, _) => ("addresses", ""),
        (Kind::ClientTrafficPolicy, _) => ("clientPolicy", ""),
        (Kind::BackendTrafficPolicy, _) => ("backendPolicy", ""),
        (Kind::BackendTlsPolicy, _) => ("backendTLS", "correct it, or the CA certificates that it names"),
        (Kind::AcmeCertificate, _) => ("acme", ""),
        // The problems of a route are judged as a whole.
        _ => return None,
    };
    let explanation = match remedy {
        "" => explain::by_reason(condition),
        // These messages end with a remedy for a Gateway.
        remedy if ["addresses", "clientPolicy", "hostnames", "ports"].contains(&field) => {
            let cause = condition.message.split("; ").next().unwrap_or_default();
            Explanation::new(cause, remedy)
        }
        remedy => Explanation::new(&condition.message, remedy),
    };
    obstacle(part, field, explanation)
}

/// Whether a part's service gets its certificate by ACME, which follows a change by itself.
fn orders_certificate(state: &State, part: &Object) -> bool {
    let order = parts::labelled_service(part).map(|service| Name::of_key(&service).key(Kind::AcmeCertificate));
    order.is_some_and(|order| state.get(&order).is_some())
}

/// A certificate that the nodes would serve, and that clients would reject.
fn of_certificate(before: &State, after: &State, route: &ObjectKey) -> Option<Obstacle> {
    let part = after.get(route).filter(|part| !orders_certificate(after, part))?;
    let [old, new] = [before, after].map(|state| certificates::problem(state, route, after.time().into()));
    obstacle(part, "certificate", new.filter(|_| old.is_none())?.explanation)
}

/// Whether no node could listen on an address, as opposed to one that has failed to.
fn has_unusable_address(state: &State, part: &Object) -> bool {
    let Object::Gateway(gateway) = part else {
        return false;
    };
    let mut addresses = gateway.spec.addresses.iter();
    state.address_shortfall(&part.key()).is_some()
        || addresses.any(|address| {
            let is_ip = address
                .value
                .as_deref()
                .is_some_and(|value| value.parse::<IpAddr>().is_ok());
            is_ip && usable_value(address).is_none()
        })
}

fn of_route(state: &State, route: &Object, problem: &Problem) -> Option<Obstacle> {
    let field = match &*problem.reason {
        "NoEndpoints" | "EndpointNotAllowed" | "ForwardingLoop" => "endpoints",
        "BackendTLSNotValid" => "backendTLS",
        "OlderRoute" => "ports",
        reason if reason == Cause::ForwardingNotSupported.reason() => "forwarding",
        _ => return None,
    };
    let idle = (problem.reason == "NoEndpoints").then(|| idle_servers(state, route));
    obstacle(
        route,
        field,
        idle.flatten().unwrap_or_else(|| problem.explanation.clone()),
    )
}

/// Names the servers of a route's service that are drained or have no weight.
fn idle_servers(state: &State, route: &Object) -> Option<Explanation> {
    let backend = Name::of_key(&parts::labelled_service(route)?).key(Kind::Backend);
    let mut reasons = BTreeSet::new();
    for endpoint in state.backend_servers(state.get(&backend)?) {
        if state.is_draining(&backend.namespace, endpoint.address).is_some() {
            reasons.insert(format!("{} is drained", endpoint.server()));
        } else if endpoint.weight == 0 {
            reasons.insert(format!("{} has the weight 0", endpoint.server()));
        }
    }
    let reasons = Some(Vec::from_iter(reasons)).filter(|reasons| !reasons.is_empty())?;
    Some(Explanation::new(
        format!("no server would take new sessions: {}", enumerate(&reasons, ", ")),
        "first undrain a server or add one, and keep one with a weight",
    ))
}

/// A new socket of a Gateway on which a node has its API or its peer port.
fn of_node_ports(before: &State, after: &State, part: &Object) -> Option<Obstacle> {
    let key = Some(part.key()).filter(|key| key.kind == Kind::Gateway)?;
    let sockets = |state: &State| BTreeSet::from_iter(state.index().claims_of(&key).iter().map(|(socket, _)| *socket));
    let (old, new) = (sockets(before), sockets(after));
    new.difference(&old).find_map(|socket| {
        let mut nodes = after.serving_nodes().map(|(_, node)| &node.facts);
        let (node, purpose) = nodes.find_map(|node| Some((node, own_use(after, node, socket)?)))?;
        let cause = format!("port {} is the {purpose} of node {}", socket.port, node.name);
        obstacle(part, "ports", Explanation::new(cause, "choose another port or address"))
    })
}

/// What a node itself uses a socket for.
fn own_use(state: &State, node: &NodeInfo, socket: &SocketKey) -> Option<&'static str> {
    let is_api_address = state
        .api_addresses()
        .any(|address| socket.address == BindAddress::Exactly(address));
    let uses = [
        ("API port", node.api_url.split('/').nth(2), is_api_address),
        ("metrics port", node.metrics_url.split('/').nth(2), false),
        ("peer port", Some(node.peer_address.as_str()), false),
    ];
    uses.into_iter().find_map(|(purpose, authority, has_address)| {
        let (host, port) = authority?.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let bound = socket.address.resolve(node.data_address);
        let overlaps = has_address || bound.is_none_or(|bound| bound.is_unspecified() || Some(bound) == host);
        (socket.protocol == Protocol::Tcp && port.parse() == Ok(socket.port) && overlaps).then_some(purpose)
    })
}

/// The servers can answer a client's own address only through an address of the cluster, so a listener on the nodes' own refuses all.
fn of_client_address(state: &State, part: &Object) -> Option<Obstacle> {
    let service = Name::of_key(&parts::labelled_service(part)?);
    let Some(Object::ExposedService(stored)) = state.get(&service.key(Kind::ExposedService)) else {
        return None;
    };
    if !stored.spec.preserve_client_address || stored.spec.forwarding == Some(ForwardingMode::DirectReturn) {
        return None;
    }
    let is_usable = |address: BindAddress| matches!(address, BindAddress::Exactly(address) if !address.is_loopback() && !address.is_unspecified());
    let claims = state.index().claims_of(&service.key(Kind::Gateway));
    // A service that has lost its port to another has no claim.
    let may_get_address =
        !stored.spec.addresses.is_empty() || state.list(Kind::IpAddressPool, None, None).next().is_some();
    if (may_get_address || !claims.is_empty()) && claims.iter().all(|(socket, _)| is_usable(socket.address)) {
        return None;
    }
    let explanation = Explanation::new(
        "it needs an address from an address pool, through which the servers answer",
        "create one with `guideway pool create`, or send the clients' addresses by the PROXY protocol instead",
    );
    obstacle(part, "preserveClientAddress", explanation)
}

/// A health check that cannot log in marks every server down.
fn of_check_secret(state: &State, part: &Object) -> Option<Obstacle> {
    let health = match part {
        Object::Backend(backend) => backend.spec.health_check.as_ref(),
        Object::BackendTrafficPolicy(policy) => policy.spec.health_check.as_ref(),
        _ => None,
    };
    let name = &health?.active.as_ref()?.secret_ref.as_ref()?.name;
    let key = Name::new(&part.meta().namespace, name).key(Kind::Secret);
    let explanation = match state.get(&key) {
        Some(Object::Secret(secret)) if secret.secret_type == Secret::HEALTH_CHECK => return None,
        Some(_) => Explanation::new(
            format!("{key} may not be sent in probes"),
            format!("create it with the type {}", Secret::HEALTH_CHECK),
        ),
        None => Explanation::new(format!("there is no {key}"), "create it first, or correct the name"),
    };
    obstacle(part, "checkSecret", explanation)
}
