//! Route status: one entry for each parentRef to a managed Gateway or ListenerSet.

use guideway_plan::Explanation;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::resource::{
    AnyRoute, CONTROLLER_NAME, Listener, ParentReference, RouteParentStatus, RouteStatus,
};

use crate::attach::{Attachment, attach};
use crate::backend_ref::resolve;
use crate::condition::{
    ACCEPTED, Derived, HEALTHY, PARTIALLY_INVALID, PROXIED_CONNECTIONS, RESOLVED_REFS, SUPERSEDED, SURVIVES_NODE_LOSS,
    Stamp, enumerate, merge,
};
use crate::host::HostKey;
use crate::index::parent_key;
use crate::owner::Owner;
use crate::view::StateView;
use crate::{healthy, survival, wording};

/// Maximum entries in `parents`; excess entries of other controllers are dropped.
const PARENTS: usize = 32;
/// The condition types that this controller owns; the last two only from the cluster levels that introduced them.
const OWNED_TYPES: [&str; 7] = [
    ACCEPTED,
    RESOLVED_REFS,
    PARTIALLY_INVALID,
    SUPERSEDED,
    HEALTHY,
    SURVIVES_NODE_LOSS,
    PROXIED_CONNECTIONS,
];

/// A route's status: this controller's entries in parentRef order, then those of other controllers. Unmanaged parents
/// get no entry.
pub fn derive(state: &dyn StateView, route: &AnyRoute<'_>, stamp: Stamp) -> RouteStatus {
    let refs = resolved_refs(state, route);
    let mut parents: Vec<RouteParentStatus> = route
        .spec
        .parent_refs
        .iter()
        .filter_map(|parent| {
            let owner = Owner::of(state, &parent_key(parent, &route.metadata.namespace)?)?;
            Some(entry(state, route, &owner, parent, &refs, stamp))
        })
        .collect();
    parents.extend(route.status.parents.iter().filter(|entry| !is_ours(entry)).cloned());
    parents.truncate(PARENTS);
    RouteStatus { parents }
}

/// Whether this controller has written the entry.
pub(crate) fn is_ours(entry: &RouteParentStatus) -> bool {
    entry.controller_name == CONTROLLER_NAME
}

fn entry(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    owner: &Owner<'_>,
    parent: &ParentReference,
    refs: &Derived,
    stamp: Stamp,
) -> RouteParentStatus {
    let fails = |reason, message| (Derived::fails(ACCEPTED, reason, message), None);
    let attachment = attach(state, route, owner, parent);
    let healthy = healthy::of_route(state, route, owner, (parent, &attachment));
    let survival = survival::of_route(state, route, owner, &attachment);
    let (accepted, superseded) = match attachment {
        Attachment::NoMatchingParent(message) => fails("NoMatchingParent", message),
        Attachment::NotAllowedByListeners(message) => fails("NotAllowedByListeners", message),
        Attachment::NoMatchingListenerHostname(message) => fails("NoMatchingListenerHostname", message),
        Attachment::Attached(listeners) => (
            Derived::holds(ACCEPTED, "Accepted", "the route is attached"),
            superseded(state, route, owner, &listeners),
        ),
    };
    let mut conditions = vec![accepted, refs.clone()];
    conditions.extend(superseded);
    conditions.extend(partially_invalid(route));
    conditions.extend(healthy);
    conditions.extend(survival);
    let owned = OWNED_TYPES.len()
        - usize::from(state.level() < level::AUTO_FORWARDING)
        - usize::from(state.level() < level::PENDING_DETAILS);
    let previous = route
        .status
        .parents
        .iter()
        .find(|entry| is_ours(entry) && entry.parent_ref == *parent);
    RouteParentStatus {
        parent_ref: parent.clone(),
        controller_name: CONTROLLER_NAME.to_owned(),
        conditions: merge(
            previous.map_or(&[], |entry| entry.conditions.as_slice()),
            &OWNED_TYPES[..owned],
            conditions,
            stamp,
        ),
    }
}

/// Whether every backendRef resolves. A Service without endpoints does, although its traffic is refused.
pub(crate) fn resolved_refs(state: &dyn StateView, route: &AnyRoute<'_>) -> Derived {
    let key = Name::of(route.metadata).key(route.kind);
    let refs = route.spec.backend_refs().iter();
    let mut errors: Vec<_> = refs.filter_map(|backend| resolve(state, &key, backend).err()).collect();
    errors.sort_by_key(|error| error.reason);
    let Some(worst) = errors.first().map(|error| error.reason) else {
        return Derived::holds(RESOLVED_REFS, "ResolvedRefs", "every backendRef leads to a backend");
    };
    let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    let message = format!("{}; {}", enumerate(&messages, "; "), wording::SHARE_REFUSED.at(state));
    let causes = Vec::from_iter(errors.iter().map(|error| &error.explanation.cause));
    let explanation = Explanation::new(enumerate(&causes, "; "), &errors[0].explanation.remedy);
    Derived::fails(RESOLVED_REFS, worst.as_str(), message).explained(explanation)
}

/// The condition that lists the listeners and hostnames where an older route gets the traffic.
fn superseded(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    owner: &Owner<'_>,
    listeners: &[(&Listener, Vec<HostKey>)],
) -> Option<Derived> {
    let own = Name::of(route.metadata).key(route.kind);
    let (mut lost, mut indices) = (Vec::new(), 0_usize);
    for (listener, names) in listeners {
        for name in names {
            indices += 1;
            let pair = (owner.point(&listener.name), name.clone());
            let winner = state.index().carried.first(&pair);
            if let Some(winner) = winner.filter(|winner| winner.key != own) {
                let what = match listener.protocol.as_str() {
                    "TLS" | Listener::QUIC | Listener::HTTP => format!("{name} of listener {:?}", listener.name),
                    _ => format!("listener {:?}", listener.name),
                };
                lost.push(format!("{what} by {}", winner.key));
            }
        }
    }
    if lost.is_empty() {
        return None;
    }
    let reason = match route.kind {
        _ if lost.len() == indices => "OlderRoute",
        Kind::TlsRoute => "OlderRouteForSomeHostnames",
        _ => "OlderRouteOnSomeListeners",
    };
    let message = format!("an older route carries the traffic: {}", enumerate(&lost, "; "));
    Some(Derived::holds(SUPERSEDED, reason, message))
}

fn partially_invalid(route: &AnyRoute<'_>) -> Option<Derived> {
    (route.spec.rules.len() > 1).then(|| {
        let message = "Dropped Rule: a route has one rule; those after the first are not served";
        Derived::holds(PARTIALLY_INVALID, "UnsupportedValue", message)
    })
}
