//! BackendTLSPolicy status, and the policy lookup for a Backend or Service port.
//!
//! The ancestors are the Gateways that reach the target through a TLSRoute or TCPRoute. Without any, the target itself
//! is used, so that a policy always has a status.

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_plan::plan::{BackendTls, Roots};
use guideway_resources::certificate::Content;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    AnyPolicy, BackendTlsPolicy, BackendTlsValidation, GATEWAY_GROUP, IpProtocol, LocalObjectReference,
    ParentReference, PolicyStatus, PolicyTarget, Service,
};
use guideway_resources::sealing::Sealer;

use crate::backend_ref::Referent;
use crate::backend_traffic::has_section;
use crate::certificates::authorities;
use crate::condition::{ACCEPTED, Derived, RESOLVED_REFS, Stamp, enumerate};
use crate::index::{AttachPoint, target_key};
use crate::listener::terminates;
use crate::owner::Owner;
use crate::policy::{as_ancestor, conflicted, rival, status, winner};
use crate::view::StateView;
use crate::{inputs, up_to_date, wording};

const NOT_FOR_UDP: &str = "TLS cannot protect UDP, so datagrams are dropped; limit the policy to TCP ports";

/// A policy's resolved CA references.
struct Authorities {
    /// `None` if no reference is usable.
    roots: Option<Roots>,
    errors: Vec<(&'static str, String)>,
}

/// The upstream TLS settings for a referent of a route of kind `route`; `None` without a policy. CAs in Secrets are
/// included if `sealer` decrypts them.
///
/// # Errors
/// If the policy is invalid. Its endpoints must then get no traffic, rather than unverified traffic.
pub fn tls(
    state: &dyn StateView,
    route: Kind,
    referent: &Referent<'_>,
    sealer: Option<&dyn Sealer>,
) -> Result<Option<BackendTls>, String> {
    let (key, section, is_exempt) = match referent {
        // A policy for a whole Service is for its TCP ports, if it has any.
        Referent::Service(service, port) => (
            Name::of(&service.metadata).key(Kind::Service),
            Some(port.name.as_str()),
            route == Kind::UdpRoute && has_tcp_port(service, None),
        ),
        Referent::Backend(backend, _) if state.enforces_settings() => {
            (Name::of(&backend.metadata).key(Kind::Backend), None, false)
        }
        Referent::Backend(..) => return Ok(None),
    };
    let find = |section| winner(state, Kind::BackendTlsPolicy, &key, section);
    let found = find(section).or_else(|| find(None).filter(|_| !is_exempt));
    let Some(Object::BackendTlsPolicy(policy)) = found else {
        return Ok(None);
    };
    let refused = |problem: String| {
        let name = Name::of(&policy.metadata);
        format!("{key}: BackendTLSPolicy {name} cannot be followed: {problem}")
    };
    if route == Kind::UdpRoute {
        return Err(refused(NOT_FOR_UDP.to_owned()));
    }
    let validation = &policy.spec.validation;
    if let Some(problem) = unsupported(validation) {
        return Err(refused(problem));
    }
    let found = look_up(state, policy, sealer);
    let roots = found.roots.ok_or_else(|| refused(messages(&found.errors)))?;
    let names = validation.subject_alt_names.iter();
    Ok(Some(BackendTls {
        hostname: validation.hostname.clone(),
        alternative_names: names
            .filter_map(|name| name.hostname.clone().or_else(|| name.uri.clone()))
            .collect(),
        roots,
    }))
}

fn has_tcp_port(service: &Service, name: Option<&String>) -> bool {
    let mut ports = service.spec.ports.iter();
    ports.any(|port| port.protocol == IpProtocol::Tcp && name.is_none_or(|name| *name == port.name))
}

/// The status of a policy.
pub fn derive(state: &dyn StateView, policy: &BackendTlsPolicy, stamp: Stamp) -> PolicyStatus {
    let any = AnyPolicy {
        kind: Kind::BackendTlsPolicy,
        metadata: &policy.metadata,
        targets: &policy.spec.target_refs,
        status: &policy.status,
    };
    let found = look_up(state, policy, None);
    let resolved = resolved(state, &found);
    let outdated = up_to_date::condition(state, inputs::of_backend_policy(state, policy));
    let mut entries = Vec::new();
    for target in &policy.spec.target_refs {
        let accepted = accepted(state, policy, &any, target, &found);
        for ancestor in ancestors(state, target, &policy.metadata.namespace) {
            let conditions = [&accepted, &resolved].into_iter().chain(&outdated);
            entries.push((ancestor, conditions.cloned().collect()));
        }
    }
    status(&any, entries, stamp)
}

fn accepted(
    state: &dyn StateView,
    policy: &BackendTlsPolicy,
    any: &AnyPolicy<'_>,
    target: &PolicyTarget,
    found: &Authorities,
) -> Derived {
    let is_target = |kind| kind == Kind::Service || (kind == Kind::Backend && state.enforces_settings());
    let key = target_key(target, &policy.metadata.namespace).filter(|key| is_target(key.kind));
    let Some(key) = key else {
        let message = format!("a {} cannot be the target; use a Service", target.kind);
        return Derived::fails(ACCEPTED, "Invalid", message);
    };
    let Some(service) = state.get(&key) else {
        return Derived::fails(ACCEPTED, "TargetNotFound", format!("there is no {key}"));
    };
    if let Some(section) = &target.section_name
        && !has_section(service, section)
    {
        let message = format!("{key} has no port named {section:?}");
        return Derived::fails(ACCEPTED, "TargetNotFound", message);
    }
    if let Some(foreign) = crate::policy::foreign_target(state, any, &key) {
        return foreign;
    }
    if let Some(rival) = rival(state, any, target) {
        return conflicted(&rival);
    }
    if let Object::Service(service) = service
        && state.enforces_settings()
        && !has_tcp_port(service, target.section_name.as_ref())
    {
        return Derived::fails(
            ACCEPTED,
            "Invalid",
            format!("the target has no TCP port: {NOT_FOR_UDP}"),
        );
    }
    if let Some(problem) = unsupported(&policy.spec.validation) {
        return Derived::fails(ACCEPTED, "Invalid", problem);
    }
    if found.roots.is_none() {
        let message = format!("{}: {}", wording::NO_VALID_CA.at(state), messages(&found.errors));
        return Derived::fails(ACCEPTED, "NoValidCACertificate", message);
    }
    let message = if state.enforces_settings() {
        "connections to the endpoints use TLS; Passthrough listeners forward the client's own TLS instead"
    } else {
        "endpoints are talked to by TLS where the TLS of clients ends here"
    };
    Derived::holds(ACCEPTED, "Accepted", message)
}

fn resolved(state: &dyn StateView, found: &Authorities) -> Derived {
    match found.errors.first() {
        None => Derived::holds(RESOLVED_REFS, "ResolvedRefs", wording::CA_REFS_RESOLVED.at(state)),
        Some((reason, _)) => Derived::fails(RESOLVED_REFS, reason, messages(&found.errors)),
    }
}

fn messages(errors: &[(&'static str, String)]) -> String {
    let messages: Vec<&str> = errors.iter().map(|(_, message)| message.as_str()).collect();
    enumerate(&messages, "; ")
}

/// Describes an unsupported validation setting.
fn unsupported(validation: &BackendTlsValidation) -> Option<String> {
    let named = validation.well_known_ca_certificates.as_deref()?;
    (named != BackendTlsValidation::SYSTEM).then(|| {
        format!("validation.wellKnownCACertificates is {named:?}, and only \"System\" is known: use that, or caCertificateRefs")
    })
}

/// Collects the CAs of all valid references.
fn look_up(state: &dyn StateView, policy: &BackendTlsPolicy, sealer: Option<&dyn Sealer>) -> Authorities {
    let validation = &policy.spec.validation;
    if validation.well_known_ca_certificates.is_some() {
        return Authorities {
            roots: Some(Roots::System),
            errors: Vec::new(),
        };
    }
    let mut certificates = Vec::new();
    let mut some = false;
    let mut errors = Vec::new();
    for reference in &validation.ca_certificate_refs {
        match bundle(state, &policy.metadata, reference, sealer) {
            Ok(found) => {
                some = true;
                certificates.extend(found);
            }
            Err(error) => errors.push(error),
        }
    }
    if validation.ca_certificate_refs.is_empty() {
        let message = "neither validation.caCertificateRefs nor wellKnownCACertificates is set".to_owned();
        errors.push(("InvalidCACertificateRef", message));
    }
    Authorities {
        roots: some.then(|| Roots::Given(Arc::from(certificates))),
        errors,
    }
}

fn bundle(
    state: &dyn StateView,
    policy: &guideway_resources::meta::ObjectMeta,
    reference: &LocalObjectReference,
    sealer: Option<&dyn Sealer>,
) -> Result<Vec<Vec<u8>>, (&'static str, String)> {
    let name = Name::new(&policy.namespace, &reference.name);
    let kind = Kind::by_name(&reference.group, &reference.kind);
    let Some(kind) = kind.filter(|kind| matches!(kind, Kind::ConfigMap | Kind::Secret)) else {
        let message = format!(
            "kind {:?} of group {:?} {}; use a ConfigMap or a Secret with the key \"ca.crt\"",
            reference.kind,
            reference.group,
            wording::NOT_A_CA_BUNDLE.at(state)
        );
        return Err(("InvalidKind", message));
    };
    let key = name.key(kind);
    let invalid = |problem: String| ("InvalidCACertificateRef", format!("{key}: {problem}"));
    if state.crosses_sources(&Name::of(policy).key(Kind::BackendTlsPolicy), &key) {
        return Err(invalid(guideway_resources::mirror::OTHER_SOURCE.to_owned()));
    }
    let object = state
        .in_force(&key, Content::CaBundle)
        .ok_or_else(|| invalid(wording::NOT_FOUND.at(state).to_owned()))?;
    authorities(state, object, sealer).map_err(invalid)
}

/// The Gateways that send traffic to the target.
fn ancestors(state: &dyn StateView, target: &PolicyTarget, namespace: &str) -> Vec<ParentReference> {
    let mut gateways = BTreeSet::new();
    if let Some(service) = target_key(target, namespace) {
        let routes = state.index().routes_of_backend.of(&service);
        let applies = |kind| kind == Kind::TlsRoute || (kind == Kind::TcpRoute && state.enforces_settings());
        for route in routes.filter(|route| applies(route.kind)) {
            gateways.extend(gateways_of(state, route));
        }
    }
    if gateways.is_empty() {
        return vec![as_ancestor(target, namespace)];
    }
    let gateways = gateways.into_iter().map(|gateway| ParentReference {
        group: GATEWAY_GROUP.to_owned(),
        kind: "Gateway".to_owned(),
        namespace: Some(gateway.namespace),
        name: gateway.name,
        section_name: None,
        port: None,
    });
    gateways.collect()
}

fn gateways_of(state: &dyn StateView, route: &ObjectKey) -> BTreeSet<Name> {
    let points = state.index().attachments_of(route);
    let owners: BTreeSet<&ObjectKey> = points.iter().map(|(point, _)| &point.owner).collect();
    let owners = owners.into_iter().filter_map(|owner| Owner::of(state, owner));
    owners.map(|owner| Name::of(&owner.gateway.metadata)).collect()
}

/// Whether BackendTLSPolicies apply to a route: to all but a TLSRoute that is only passed through.
pub fn originates_tls(state: &dyn StateView, route: &ObjectKey) -> bool {
    if route.kind != Kind::TlsRoute {
        return state.enforces_settings();
    }
    let points = state.index().attachments_of(route);
    let listeners: BTreeSet<&AttachPoint> = points.iter().map(|(point, _)| point).collect();
    listeners.into_iter().any(|point| {
        let owner = Owner::of(state, &point.owner);
        let listeners = owner.map_or(&[][..], |owner| owner.listeners);
        let mut named = listeners.iter().filter(|listener| listener.name == point.listener);
        named.any(terminates)
    })
}
