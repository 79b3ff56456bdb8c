//! Finds the listeners and routes whose first packets the kernel forwards, and those of them that bypass the nodes' firewalls.

use std::collections::BTreeSet;

use guideway_plan::diagnosis::Cause;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{Entry, Listener, ListenerService, Plan, Route};
use guideway_plan::traffic::RouteName;
use guideway_resources::kind::Kind;
use guideway_resources::meta::ConditionStatus;
use guideway_resources::object::ObjectKey;
use guideway_resources::settings::ForwardingMode;
use guideway_status::condition::SURVIVES_NODE_LOSS;
use guideway_status::view::StateView;

use super::route::{conditions, route_name};
use crate::state::State;

/// The routes that bypass the nodes' firewalls on a listener without an ACL.
pub fn unfiltered_routes(state: &State, plan: &Plan) -> BTreeSet<RouteName> {
    let listeners = plan.listeners.iter().map(|listener| &**listener);
    let unfiltered = listeners.filter(|listener| !has_acl(listener) && !is_auto(listener));
    let routes = unfiltered.filter_map(forwardable_route);
    routes
        .filter(|key| survival(state, key, ConditionStatus::True).is_some())
        .map(|key| route_name(&key))
        .collect()
}

fn has_acl(listener: &Listener) -> bool {
    matches!(&listener.service, ListenerService::Opaque(opaque) if opaque.settings.guard.sources.is_some())
}

fn is_auto(listener: &Listener) -> bool {
    let ListenerService::Opaque(opaque) = &listener.service else {
        return false;
    };
    let mut entries = opaque.route.iter().flat_map(|route| route.pool.entries.iter());
    entries.any(|entry| matches!(entry, Entry::Endpoint { upstream, .. } if upstream.settings.forwarding == ForwardingMode::Auto))
}

/// Whether the kernel forwards a listener's sessions from their first packet on, or may begin to at any moment.
pub fn is_forwarded_from_start(state: &State, listener: &Listener) -> bool {
    let Some(route) = forwardable_route(listener) else {
        return false;
    };
    // A blocked port is the reason only if nothing makes the route fall back to the proxy.
    survival(state, &route, ConditionStatus::False).is_none_or(|reason| reason == Cause::PortBlocked.reason())
}

/// Whether the kernel could forward a listener's first packets on any node, whatever the route's conditions say.
pub fn may_be_forwarded(listener: &Listener) -> bool {
    forwardable_route(listener).is_some()
}

/// A listener's route, if it asks for kernel forwarding and its sessions need not begin in the proxy.
fn forwardable_route(listener: &Listener) -> Option<ObjectKey> {
    let ListenerService::Opaque(opaque) = &listener.service else {
        return None;
    };
    let Route { namespace, name, pool } = opaque.route.as_ref()?;
    let is_forwardable = |entry: &Entry| match entry {
        Entry::Endpoint { upstream, .. } => {
            upstream.settings.forwarding != ForwardingMode::Proxy && upstream.settings.proxy.is_none()
        }
        Entry::Reject { .. } => false,
    };
    let kind = match listener.socket.protocol {
        Protocol::Tcp => Kind::TcpRoute,
        Protocol::Udp => Kind::UdpRoute,
    };
    (opaque.settings.proxy.is_none() && pool.quic.is_none() && pool.entries.iter().any(is_forwardable)).then(|| {
        ObjectKey {
            kind,
            namespace: namespace.clone(),
            name: name.clone(),
        }
    })
}

/// The reason of a route's condition `SurvivesNodeLoss`, if that has this status.
fn survival(state: &State, key: &ObjectKey, status: ConditionStatus) -> Option<String> {
    let route = state.route(key)?;
    let condition = conditions(&route, SURVIVES_NODE_LOSS, status).next()?;
    Some(condition.reason.clone())
}
