//! Finds the listeners and routes whose packets never reach the nodes' firewalls.

use std::collections::BTreeSet;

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
    let routes = without_acl(plan).filter_map(forwardable_route);
    routes
        .filter(|key| has_survival(state, key, ConditionStatus::True))
        .map(|key| route_name(&key))
        .collect()
}

fn without_acl(plan: &Plan) -> impl Iterator<Item = &Listener> {
    let listeners = plan.listeners.iter().map(|listener| &**listener);
    listeners.filter(|listener| match &listener.service {
        ListenerService::Opaque(opaque) => opaque.settings.guard.sources.is_none(),
        ListenerService::Tls(_) => false,
    })
}

/// Whether the kernel forwards a listener's sessions from their first packet on, or may begin to at any moment.
pub fn is_forwarded_from_start(state: &State, listener: &Listener) -> bool {
    forwardable_route(listener).is_some_and(|key| !has_survival(state, &key, ConditionStatus::False))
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

fn has_survival(state: &State, key: &ObjectKey, status: ConditionStatus) -> bool {
    (state.route(key)).is_some_and(|route| conditions(&route, SURVIVES_NODE_LOSS, status).next().is_some())
}
