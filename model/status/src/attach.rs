//! Attachment of routes to listeners (Gateway API, `parentRefs` and `allowedRoutes`).

use guideway_resources::mirror::{OTHER_SOURCE, source_of};
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::{AnyRoute, Listener, ParentReference, RouteNamespaceScope};

use crate::condition::enumerate;
use crate::host::HostKey;
use crate::index::{Points, parent_key};
use crate::listener::shape;
use crate::owner::Owner;
use crate::view::StateView;

/// The result of attaching one parentRef to a managed Gateway or ListenerSet.
#[derive(Clone, Debug)]
pub(crate) enum Attachment<'a> {
    /// The parent has no such listener.
    NoMatchingParent(String),
    /// No matching listener allows the route.
    NotAllowedByListeners(String),
    /// A listener allows the route, but no hostnames intersect.
    NoMatchingListenerHostname(String),
    /// The listeners, each with the intersected hostnames (the listener's, if the route has none). The listeners need
    /// not be accepted.
    Attached(Vec<(&'a Listener, Vec<HostKey>)>),
}

/// Attaches a route to `owner` by `parent`.
pub(crate) fn attach<'a>(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    owner: &Owner<'a>,
    parent: &ParentReference,
) -> Attachment<'a> {
    if source_of(route.metadata) != source_of(&owner.gateway.metadata) {
        return Attachment::NoMatchingParent(format!("{}: {OTHER_SOURCE}", owner.key));
    }
    let mut attached = Vec::new();
    let (mut refusals, mut referrers) = (Vec::new(), Vec::new());
    for listener in owner.listeners.iter().filter(|listener| selects(parent, listener)) {
        if let Some(why) = refusal(state, route, owner, (parent, listener)) {
            refusals.push(format!("listener {:?} {why}", listener.name));
            continue;
        }
        let names = names(route, listener);
        if names.is_empty() {
            let served = listener.hostname.as_deref().unwrap_or_default();
            referrers.push(format!("listener {:?} serves {served:?}", listener.name));
        } else {
            attached.push((listener, names));
        }
    }
    if !attached.is_empty() {
        Attachment::Attached(attached)
    } else if !referrers.is_empty() {
        Attachment::NoMatchingListenerHostname(format!(
            "{}: none of spec.hostnames is served: {}",
            owner.key,
            enumerate(&referrers, "; ")
        ))
    } else if !refusals.is_empty() {
        Attachment::NotAllowedByListeners(format!("{}: {}", owner.key, enumerate(&refusals, "; ")))
    } else {
        Attachment::NoMatchingParent(no_listener(owner, parent))
    }
}

/// All of a route's attachments.
pub fn attach_points(state: &dyn StateView, route: &AnyRoute<'_>) -> Points {
    let mut points = Points::new();
    for parent in &route.spec.parent_refs {
        let key = parent_key(parent, &route.metadata.namespace);
        let Some(owner) = key.and_then(|key| Owner::of(state, &key)) else {
            continue;
        };
        if let Attachment::Attached(listeners) = attach(state, route, &owner, parent) {
            for (listener, names) in listeners {
                let point = owner.point(&listener.name);
                points.extend(names.into_iter().map(|name| (point.clone(), name)));
            }
        }
    }
    points
}

/// The intersection of a route's and a listener's hostnames.
fn names(route: &AnyRoute<'_>, listener: &Listener) -> Vec<HostKey> {
    let served = HostKey::of(listener.hostname.as_deref());
    if route.hostnames.is_empty() {
        return vec![served];
    }
    let names = route.hostnames.iter().map(|hostname| HostKey::of(Some(hostname)));
    names.filter_map(|name| name.intersect(&served)).collect()
}

/// Whether a parentRef's `sectionName` and `port` match a listener.
pub(crate) fn selects(parent: &ParentReference, listener: &Listener) -> bool {
    parent.section_name.as_ref().is_none_or(|name| *name == listener.name)
        && parent.port.is_none_or(|port| port == listener.port)
}

fn no_listener(owner: &Owner<'_>, parent: &ParentReference) -> String {
    let wanted = match (&parent.section_name, parent.port) {
        (Some(name), Some(port)) => format!("named {name:?} at port {port}"),
        (Some(name), None) => format!("named {name:?}"),
        (None, Some(port)) => format!("at port {port}"),
        (None, None) => "at all".to_owned(),
    };
    let listeners = owner.listeners.iter();
    let has: Vec<String> = listeners
        .map(|listener| format!("{:?} at port {}", listener.name, listener.port))
        .collect();
    format!(
        "{} has no listener {wanted}; it has {}",
        owner.key,
        enumerate(&has, ", ")
    )
}

/// Why a listener does not allow the route.
fn refusal(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    owner: &Owner<'_>,
    (parent, listener): (&ParentReference, &Listener),
) -> Option<String> {
    let shape = shape(state, listener);
    let kind = route.kind.info().name;
    if !shape.can_carry(route.kind) {
        return Some(format!("is of protocol {}, which carries no {kind}", listener.protocol));
    }
    if !shape.allows(route.kind) {
        return Some(format!("does not name {kind} in allowedRoutes.kinds"));
    }
    // A TCPRoute for a whole Gateway is meant for its TCP listeners, and must not take the hostnames of the TLSRoutes beside them.
    let is_asked_for =
        parent.section_name.is_some() || parent.port.is_some() || !listener.allowed_routes.kinds.is_empty();
    if shape.carries != Some(route.kind) && !is_asked_for && owner.listeners.iter().any(|other| other.protocol == "TCP")
    {
        return Some("terminates TLS, and takes a TCPRoute only by sectionName or port".to_owned());
    }
    let namespace = &route.metadata.namespace;
    let namespaces = &listener.allowed_routes.namespaces;
    match namespaces.from {
        RouteNamespaceScope::All => None,
        RouteNamespaceScope::Same if *namespace == owner.key.namespace => None,
        RouteNamespaceScope::Same => Some(format!(
            "admits routes of its own namespace {:?} only (allowedRoutes.namespaces.from is Same)",
            owner.key.namespace
        )),
        RouteNamespaceScope::Selector => {
            let labels = state.namespace(namespace).map(|namespace| &namespace.metadata.labels);
            let selector = namespaces.selector.as_ref();
            let admitted = selector
                .zip(labels)
                .is_some_and(|(selector, labels)| selector.matches(labels));
            (!admitted).then(|| {
                format!("has an allowedRoutes.namespaces.selector that does not match namespace {namespace:?}")
            })
        }
    }
}

/// For each listener that a route is attached to, whether it serves QUIC.
pub fn quic_attachments(state: &dyn StateView, route: &ObjectKey) -> Vec<bool> {
    let points = state.index().attachments_of(route);
    let is_quic = points.iter().map(|(point, _)| {
        let listeners = Owner::of(state, &point.owner).map_or(&[][..], |owner| owner.listeners);
        (listeners.iter()).any(|listener| listener.name == point.listener && listener.is_quic())
    });
    is_quic.collect()
}
