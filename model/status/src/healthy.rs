//! The `guideway.dev/Healthy` condition, from the nodes' findings and from configuration that blocks all traffic.

mod sightings;

use std::collections::{BTreeMap, BTreeSet};

use guideway_plan::Explanation;
use guideway_plan::diagnosis::{Cause, Subject};
use guideway_plan::plan::ListenerName;
use guideway_resources::level;
use guideway_resources::meta::ConditionStatus;
use guideway_resources::name::Name;
use guideway_resources::resource::{AnyRoute, ListenerStatus, ParentReference};

use self::sightings::Sighting;
use crate::addresses::gateway_key;
use crate::attach::{Attachment, selects};
use crate::backend_ref::{RefReason, resolve};
use crate::backend_tls::{self, originates_tls};
use crate::binds::{Binds, Verdict};
use crate::condition::{ACCEPTED, Derived, HEALTHY, PROGRAMMED, enumerate};
use crate::endpoints::{forbidden, undrained};
use crate::listener::shape;
use crate::listener_view::{NO_CERTIFICATE, View};
use crate::owner::Owner;
use crate::view::StateView;
use crate::wording;

/// The reason of a route whose endpoints all fail their health checks.
pub const ENDPOINTS_DOWN: &str = "EndpointsDown";

/// The text for [`ENDPOINTS_DOWN`].
pub fn endpoints_down() -> Explanation {
    Explanation::new(
        "every endpoint fails its health check",
        "`guideway get endpointhealths` has the errors",
    )
}

const UNSUPPORTED_KIND: &str = "UnsupportedKind";
const ADDRESS_NOT_USABLE: &str = "AddressNotUsable";

/// The condition of a route for one parent.
pub(crate) fn of_route(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    owner: &Owner<'_>,
    (parent, attachment): (&ParentReference, &Attachment<'_>),
) -> Option<Derived> {
    let listeners = match attachment {
        Attachment::Attached(listeners) => listeners,
        Attachment::NotAllowedByListeners(message) if !is_carried(state, route, owner, parent) => {
            return Some(Derived::fails(HEALTHY, UNSUPPORTED_KIND, message.clone()));
        }
        Attachment::NoMatchingParent(message)
        | Attachment::NotAllowedByListeners(message)
        | Attachment::NoMatchingListenerHostname(message) => {
            return Some(Derived::fails(HEALTHY, "NotAttached", message.clone()));
        }
    };
    let names: BTreeSet<&str> = listeners.iter().map(|(listener, _)| listener.name.as_str()).collect();
    let statuses = names.iter().filter_map(|name| owner.status_of(name));
    let refusing = statuses.filter_map(|status| Some((status.name.as_str(), refusal_of(status)?)));
    if let Some(condition) = not_valid(state, refusing) {
        return Some(condition);
    }
    let verdicts: Vec<(&str, Verdict)> = names
        .iter()
        .map(|name| (*name, binds(state, owner, name).verdict()))
        .collect();
    let explain_binds = || names.iter().find_map(|name| binds(state, owner, name).explanation());
    let unbound = verdicts.iter().filter_map(|(name, verdict)| match verdict {
        Verdict::Failed(message) => Some(format!("listener {name:?}: {message}")),
        Verdict::NotLocal(_) | Verdict::Pending(_) | Verdict::Bound => None,
    });
    if let Some(message) = unbound.reduce(|all, next| format!("{all}; {next}")) {
        return Some(Derived::fails(HEALTHY, "PortNotBound", message).explained(explain_binds()));
    }
    if let Some(condition) = not_local(verdicts.iter().map(|(_, verdict)| verdict)) {
        return Some(condition.explained(explain_binds()));
    }
    if let Some(condition) = unassigned(state, owner) {
        return Some(condition);
    }
    if let Some(message) = of_unsupported_kind(state, route) {
        return Some(Derived::fails(HEALTHY, UNSUPPORTED_KIND, message));
    }
    if let Some(message) = without_backend_tls(state, route) {
        return Some(Derived::fails(HEALTHY, "BackendTLSNotValid", message));
    }
    let violations = forbidden(state, route);
    if !violations.is_empty() {
        return Some(Derived::fails(
            HEALTHY,
            "EndpointNotAllowed",
            enumerate(&violations, "; "),
        ));
    }
    if let Some(explanation) = without_endpoints(state, route) {
        return Some(Derived::fails_with(HEALTHY, Cause::NoEndpoints.reason(), explanation));
    }
    let own = Name::of(route.metadata).to_string();
    let ports: BTreeSet<String> = listeners
        .iter()
        .map(|(listener, _)| ListenerName::of_port(listener.port))
        .collect();
    let concerns = |subject: &Subject| {
        let listener = subject.listener.listener.as_str();
        match subject.route.as_str() {
            "" => names.contains(listener) || ports.contains(listener),
            route => route == own && names.contains(listener),
        }
    };
    let condition = from_findings(state, owner, concerns, wording::ROUTE_HEALTHY.at(state));
    if condition.is_true() && state.level() >= level::REPORTS && are_all_down(state, route) {
        return Some(Derived::fails_with(HEALTHY, ENDPOINTS_DOWN, endpoints_down()));
    }
    Some(condition)
}

fn are_all_down(state: &dyn StateView, route: &AnyRoute<'_>) -> bool {
    let down = state.down_endpoints(&Name::of(route.metadata).key(route.kind));
    !down.is_empty() && (undrained(state, route).iter().flat_map(|(_, ready)| ready)).all(|ready| down.contains(ready))
}

/// The condition of an accepted Gateway or ListenerSet.
pub(crate) fn of_listeners(state: &dyn StateView, owner: &Owner<'_>, views: &[View<'_>]) -> Derived {
    let refusing = views
        .iter()
        .map(|view| &view.evaluated)
        .filter(|evaluated| !evaluated.is_valid());
    let refusing = refusing.map(|evaluated| {
        let error = if evaluated.accepted.is_true() {
            &evaluated.resolved
        } else {
            &evaluated.accepted
        };
        (evaluated.shape.listener.name.as_str(), error.message.as_str())
    });
    if let Some(condition) = not_valid(state, refusing) {
        return condition;
    }
    let failed: Vec<String> = views
        .iter()
        .filter_map(|view| match &view.binds {
            Some(Verdict::Failed(message)) => {
                Some(format!("listener {:?}: {message}", view.evaluated.shape.listener.name))
            }
            Some(Verdict::NotLocal(_) | Verdict::Pending(_) | Verdict::Bound) | None => None,
        })
        .collect();
    if !failed.is_empty() {
        return Derived::fails(HEALTHY, "PortNotBound", enumerate(&failed, "; "));
    }
    if let Some(condition) = not_local(views.iter().filter_map(|view| view.binds.as_ref())) {
        return condition;
    }
    if let Some(condition) = unassigned(state, owner) {
        return condition;
    }
    from_findings(state, owner, |_| true, wording::LISTENERS_HEALTHY.at(state))
}

/// Why a listener's configuration refuses all traffic, according to its status.
pub fn refusal_of(status: &ListenerStatus) -> Option<&str> {
    let failed = |name: &str| {
        let mut conditions = status.conditions.iter();
        conditions.find(|found| found.condition_type == name && found.status == ConditionStatus::False)
    };
    let uncertified = || failed(PROGRAMMED).filter(|found| found.message.starts_with(NO_CERTIFICATE));
    failed(ACCEPTED)
        .or_else(uncertified)
        .map(|found| found.message.as_str())
}

pub(crate) fn refusal_of_listener<'a>(owner: &Owner<'a>, listener: &str) -> Option<&'a str> {
    refusal_of(owner.status_of(listener)?)
}

/// The condition for listeners that refuse all traffic, given as name and reason.
fn not_valid<'a>(state: &dyn StateView, refusing: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Derived> {
    let messages: Vec<String> = refusing
        .map(|(name, why)| format!("listener {name:?}: {why}"))
        .collect();
    (state.enforces_settings() && !messages.is_empty())
        .then(|| Derived::fails(HEALTHY, "ListenerNotValid", enumerate(&messages, "; ")))
}

/// The backendRefs whose sessions are refused because their BackendTLSPolicy is invalid.
fn without_backend_tls(state: &dyn StateView, route: &AnyRoute<'_>) -> Option<String> {
    let key = Name::of(route.metadata).key(route.kind);
    if !state.enforces_settings() || !originates_tls(state, &key) {
        return None;
    }
    let refs = route.spec.backend_refs().iter().filter(|backend| backend.weight > 0);
    let referents = refs.filter_map(|backend| resolve(state, &key, backend).ok());
    let errors = referents.filter_map(|referent| backend_tls::tls(state, route.kind, &referent, None).err());
    let messages: Vec<String> = errors.collect();
    (!messages.is_empty()).then(|| enumerate(&messages, "; "))
}

/// The condition for listeners whose Gateway lacks an address from a pool.
fn unassigned(state: &dyn StateView, owner: &Owner<'_>) -> Option<Derived> {
    let (reason, message) = state.address_shortfall(&gateway_key(owner.gateway))?;
    Some(Derived::fails(HEALTHY, reason, message))
}

/// Whether one of the listeners that a parentRef selects is of a protocol that carries routes of this kind.
fn is_carried(state: &dyn StateView, route: &AnyRoute<'_>, owner: &Owner<'_>, parent: &ParentReference) -> bool {
    let mut selected = owner.listeners.iter().filter(|listener| selects(parent, listener));
    selected.any(|listener| shape(state, listener).can_carry(route.kind))
}

/// The backendRefs of a kind that cannot be a backend.
fn of_unsupported_kind(state: &dyn StateView, route: &AnyRoute<'_>) -> Option<String> {
    let key = Name::of(route.metadata).key(route.kind);
    let refs = route.spec.backend_refs().iter();
    let errors = refs.filter_map(|backend| resolve(state, &key, backend).err());
    let wrong = errors.filter(|error| error.reason == RefReason::InvalidKind);
    let messages: Vec<String> = wrong.map(|error| error.message).collect();
    (!messages.is_empty()).then(|| enumerate(&messages, "; "))
}

/// Whether the live nodes can receive traffic for a listener.
pub(crate) fn binds(state: &dyn StateView, owner: &Owner<'_>, listener: &str) -> Binds {
    let claims = state.index().claims_of(&owner.key);
    let sockets = claims.iter().filter(|(_, claim)| claim.listener == listener);
    Binds::of(state, &sockets.map(|(socket, _)| *socket).collect())
}

/// The condition for listeners with an address that no live node has.
fn not_local<'a>(mut verdicts: impl Iterator<Item = &'a Verdict>) -> Option<Derived> {
    verdicts.find_map(|verdict| match verdict {
        Verdict::NotLocal(message) => Some(Derived::fails(HEALTHY, ADDRESS_NOT_USABLE, message.clone())),
        Verdict::Failed(_) | Verdict::Pending(_) | Verdict::Bound => None,
    })
}

/// Says so if no weighted backendRef has a ready endpoint.
pub(crate) fn without_endpoints(state: &dyn StateView, route: &AnyRoute<'_>) -> Option<Explanation> {
    let refs = undrained(state, route);
    if refs.iter().any(|(_, ready)| !ready.is_empty()) {
        return None;
    }
    let origins: Vec<&str> = refs.iter().map(|(origin, _)| origin.as_str()).collect();
    let source = match origins.as_slice() {
        [] => wording::NO_BACKEND.at(state).to_owned(),
        origins => format!("no endpoint is ready: {}", enumerate(origins, "; ")),
    };
    Some(Explanation::new(source, wording::advice(state, Cause::NoEndpoints)))
}

/// The condition from the live nodes' findings for `owner`, filtered by `concerns`.
fn from_findings(
    state: &dyn StateView,
    owner: &Owner<'_>,
    concerns: impl Fn(&Subject) -> bool,
    nothing: &str,
) -> Derived {
    let first = Subject {
        listener: ListenerName::of(&owner.key, ""),
        route: String::new(),
    };
    let mut found: BTreeMap<Cause, Vec<Sighting<'_>>> = BTreeMap::new();
    for (_, node) in state.nodes().filter(|(_, node)| node.live) {
        let of_owner = node.findings.range(first.clone()..).take_while(|(subject, _)| {
            (&subject.listener.namespace, &subject.listener.gateway)
                == (&first.listener.namespace, &first.listener.gateway)
        });
        for (subject, findings) in of_owner.filter(|(subject, _)| concerns(subject)) {
            for finding in findings.iter().filter(|finding| finding.cause.is_failure()) {
                found.entry(finding.cause).or_default().push(Sighting {
                    node: &node.facts.name,
                    subject,
                    finding,
                });
            }
        }
    }
    // Prefer these root causes, which also appear as missing endpoints or failed connections.
    let mut causes = found.keys().copied();
    let root = causes.find(|cause| *cause == Cause::ForwardingLoop || cause.is_of_kernel_forwarding());
    // A flood in turn explains a full flow table.
    let root = root.map(|root| match root {
        Cause::FlowTableFull if found.contains_key(&Cause::Flooded) => Cause::Flooded,
        root => root,
    });
    let Some(worst) = root.or(found.keys().next().copied()) else {
        return Derived::holds(HEALTHY, "Healthy", nothing);
    };
    let messages = found.iter().map(|(cause, sightings)| {
        let texts = Vec::from_iter(sightings.iter().map(|sighting| sighting.describe(state)));
        format!("{}: {}", enumerate(&texts, "; "), wording::advice(state, *cause))
    });
    let message = enumerate(&Vec::from_iter(messages), ". ");
    Derived::fails(HEALTHY, worst.reason(), message).explained(sightings::explain(state, &found))
}
