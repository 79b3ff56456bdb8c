//! BackendTrafficPolicy status, and the policy lookup for a backendRef.

use std::collections::BTreeSet;

use guideway_resources::inheritance::{HEALTH_CHECK, Merged};
use guideway_resources::kind::Kind;
use guideway_resources::meta::ObjectMeta;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    AnyPolicy, AnyRoute, BackendForwarding, BackendTrafficPolicy, HealthCheck, PolicyStatus, PolicyTarget,
};
use guideway_resources::settings::{Affinity, AffinityKind, BackendSettings, ForwardingMode};

use crate::backend_ref::{Referent, resolve};
use crate::condition::{ACCEPTED, Derived, Stamp};
use crate::default_mode;
use crate::index::target_key;
use crate::policy::{as_ancestor, lost_conflict, status};
use crate::precedence::Precedence;
use crate::view::StateView;

/// The policies for sessions from a route's first rule to `referent`: the route's, then the backend's.
pub fn policies<'a>(
    state: &'a dyn StateView,
    route: &AnyRoute<'_>,
    referent: &Referent<'_>,
) -> Precedence<'a, BackendTrafficPolicy> {
    then_of_referent(of_route(state, route), state, referent)
}

/// The effective settings for sessions from a route's first rule to `referent`.
pub fn settings(state: &dyn StateView, route: &AnyRoute<'_>, referent: &Referent<'_>) -> BackendSettings {
    let policy = policies(state, route, referent).merged();
    let mut settings = policy.as_ref().map(|policy| policy.spec.settings()).unwrap_or_default();
    if policy.is_none_or(|policy| policy.spec.forwarding == BackendForwarding::default()) {
        settings.forwarding = default_mode::of_route(state, &Name::of(route.metadata).key(route.kind));
    }
    settings.is_translated_by_endpoint =
        settings.forwarding == ForwardingMode::DirectReturn && default_mode::is_for_kube_proxy(state, route);
    settings
}

/// The forwarding modes that the valid backendRefs of a route ask for.
pub fn modes(state: &dyn StateView, route: &AnyRoute<'_>) -> BTreeSet<ForwardingMode> {
    let key = Name::of(route.metadata).key(route.kind);
    let referents = route
        .spec
        .backend_refs()
        .iter()
        .filter_map(|backend| resolve(state, &key, backend).ok());
    referents
        .map(|referent| settings(state, route, &referent).forwarding)
        .collect()
}

/// Whether the endpoints of any valid backendRef of a route see the client's address through NAT or the proxy.
pub fn preserves_client_address(state: &dyn StateView, route: &AnyRoute<'_>) -> bool {
    let (key, refs) = (
        Name::of(route.metadata).key(route.kind),
        route.spec.backend_refs().iter(),
    );
    let mut referents = refs.filter_map(|backend| resolve(state, &key, backend).ok());
    referents.any(|referent| settings(state, route, &referent).preserves_client_address)
}

/// The policies for rule-wide settings such as affinity and algorithm: the route's, then those of each backendRef in turn.
pub fn rule_policies<'a>(state: &'a dyn StateView, route: &AnyRoute<'_>) -> Precedence<'a, BackendTrafficPolicy> {
    let key = Name::of(route.metadata).key(route.kind);
    let refs = route.spec.backend_refs().iter();
    let referents = refs.filter_map(|backend| resolve(state, &key, backend).ok());
    referents.fold(of_route(state, route), |found, referent| {
        then_of_referent(found, state, &referent)
    })
}

/// The rule-wide settings of a route's first rule.
pub fn of_rule<'a>(state: &'a dyn StateView, route: &AnyRoute<'_>) -> Option<Merged<'a, BackendTrafficPolicy>> {
    rule_policies(state, route).merged()
}

/// The session affinity of a route's first rule.
pub fn affinity(state: &dyn StateView, route: &AnyRoute<'_>) -> Affinity {
    let key = Name::of(route.metadata).key(route.kind);
    let of_policy = of_rule(state, route).and_then(|policy| Some(policy.spec.affinity.as_ref()?.settings()));
    let mut affinity = of_policy.unwrap_or_default();
    // A policy's client-IP affinity overrides the Service's, since it has more settings.
    let of_service = |backend| match resolve(state, &key, backend) {
        Ok(Referent::Service(service, _)) => service.affinity(),
        Ok(Referent::Backend(..)) | Err(_) => None,
    };
    if affinity.kind == AffinityKind::FiveTuple
        && state.enforces_settings()
        && let Some(kind) = route.spec.backend_refs().iter().find_map(of_service)
    {
        affinity.kind = kind;
    }
    affinity
}

/// The health check for `referent` in a route's first rule: from a policy, or else from the Backend.
/// The metadata is that of the object which has it.
pub fn health<'a>(
    state: &'a dyn StateView,
    route: &AnyRoute<'_>,
    referent: &Referent<'a>,
) -> Option<(&'a HealthCheck, &'a ObjectMeta)> {
    let merged = policies(state, route, referent).merged();
    let policy = merged.and_then(|merged| merged.source(HEALTH_CHECK));
    let own = match *referent {
        Referent::Backend(backend, _) => backend.spec.health_check.as_ref().zip(Some(&backend.metadata)),
        Referent::Service(..) => None,
    };
    let of_policy = policy.and_then(|policy| Some((policy.spec.health_check.as_ref()?, &policy.metadata)));
    of_policy.or(own)
}

/// The policies for a route's first rule, and for the route.
fn of_route<'a>(state: &'a dyn StateView, route: &AnyRoute<'_>) -> Precedence<'a, BackendTrafficPolicy> {
    let own = Name::of(route.metadata).key(route.kind);
    let of_rule = match route.spec.rules.first().and_then(|rule| rule.name.as_deref()) {
        Some(rule) => Precedence::default().then(state, &own, Some(rule)),
        None => Precedence::default(),
    };
    of_rule.then(state, &own, None)
}

/// Appends the policies for the port of a Service and for the Service, or those for the Backend.
fn then_of_referent<'a>(
    found: Precedence<'a, BackendTrafficPolicy>,
    state: &'a dyn StateView,
    referent: &Referent<'_>,
) -> Precedence<'a, BackendTrafficPolicy> {
    match referent {
        Referent::Service(service, port) => {
            let key = Name::of(&service.metadata).key(Kind::Service);
            found.then(state, &key, Some(&port.name)).then(state, &key, None)
        }
        Referent::Backend(backend, _) => found.then(state, &Name::of(&backend.metadata).key(Kind::Backend), None),
    }
}

/// The status of a policy: one entry for each target.
pub fn derive(state: &dyn StateView, policy: &BackendTrafficPolicy, stamp: Stamp) -> PolicyStatus {
    let any = AnyPolicy {
        kind: Kind::BackendTrafficPolicy,
        metadata: &policy.metadata,
        targets: &policy.spec.target_refs,
        status: &policy.status,
    };
    let entries = policy.spec.target_refs.iter();
    let entries = entries.map(|target| {
        let accepted = accepted(state, &any, target);
        (as_ancestor(target, &policy.metadata.namespace), vec![accepted])
    });
    status(&any, entries.collect(), stamp)
}

fn accepted(state: &dyn StateView, policy: &AnyPolicy<'_>, target: &PolicyTarget) -> Derived {
    let Some(key) = target_key(target, &policy.metadata.namespace).filter(|key| can_be_target(key.kind)) else {
        let message = format!(
            "a {} cannot be the target; use a TCPRoute, UDPRoute, TLSRoute, Service or Backend",
            target.kind
        );
        return Derived::fails(ACCEPTED, "Invalid", message);
    };
    let Some(object) = state.get(&key) else {
        return Derived::fails(ACCEPTED, "TargetNotFound", format!("there is no {key}"));
    };
    if let Some(section) = &target.section_name
        && !has_section(object, section)
    {
        let message = format!("{key} has no {} named {section:?}", section_label(&key));
        return Derived::fails(ACCEPTED, "TargetNotFound", message);
    }
    if let Some(foreign) = crate::policy::foreign_target(state, policy, &key) {
        return foreign;
    }
    if let Some(conflict) = lost_conflict(state, policy, target) {
        return conflict;
    }
    let message = "in force for new sessions, unless a policy for the route or for a part of the target says otherwise";
    Derived::holds(ACCEPTED, "Accepted", message)
}

fn can_be_target(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::TcpRoute | Kind::UdpRoute | Kind::TlsRoute | Kind::Service | Kind::Backend
    )
}

/// Whether an object has a section of this name: a route's rule or a Service's port.
pub(crate) fn has_section(object: &Object, section: &str) -> bool {
    if let Some(route) = object.as_route() {
        let mut rules = route.spec.rules.iter();
        return rules.any(|rule| rule.name.as_deref() == Some(section));
    }
    match object {
        Object::Service(service) => service.spec.ports.iter().any(|port| port.name == section),
        _ => false,
    }
}

fn section_label(key: &ObjectKey) -> &'static str {
    match key.kind {
        Kind::Service => "port",
        Kind::Backend => "part",
        _ => "rule",
    }
}
