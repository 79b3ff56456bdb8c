//! The forwarding mode of a route whose policy sets none.

use guideway_resources::kind::Kind;
use guideway_resources::mirror;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::AnyRoute;
use guideway_resources::settings::ForwardingMode;

use crate::view::StateView;

/// DirectReturn for a Kubernetes Service whose source asks for it, Auto if the pools of all the route's addresses say so, and otherwise
/// Proxy. A mode that the namespace may not use is skipped.
pub fn of_route(state: &dyn StateView, route: &ObjectKey) -> ForwardingMode {
    if state.route(route).is_some_and(|route| is_for_kube_proxy(state, &route))
        && !is_forbidden(state, route, ForwardingMode::DirectReturn)
    {
        return ForwardingMode::DirectReturn;
    }
    let mut mode = ForwardingMode::Proxy;
    for (point, _) in state.index().attachments_of(route).iter() {
        let claims = state.index().claims_of(&point.owner);
        for (socket, _) in claims.iter().filter(|(_, claim)| claim.listener == point.listener) {
            let pool = socket
                .address
                .resolve(None)
                .and_then(|address| state.address_pool_of(address));
            mode = pool.map(|pool| pool.spec.default_forwarding_mode).unwrap_or_default();
            if mode == ForwardingMode::Proxy {
                return mode;
            }
        }
    }
    if is_forbidden(state, route, ForwardingMode::Nat) {
        ForwardingMode::Proxy
    } else {
        mode
    }
}

/// Whether a route is generated from a Service whose Kubernetes nodes take packets for its address.
pub(crate) fn is_for_kube_proxy(state: &dyn StateView, route: &AnyRoute<'_>) -> bool {
    state
        .generating_service(route.metadata)
        .is_some_and(mirror::has_direct_return)
}

fn is_forbidden(state: &dyn StateView, route: &ObjectKey, mode: ForwardingMode) -> bool {
    state
        .list(Kind::ExposurePolicy, Some(&route.namespace), None)
        .any(|object| match object {
            Object::ExposurePolicy(policy) => {
                (policy.spec.forwarding_modes.as_ref()).is_some_and(|modes| !modes.contains(&mode))
            }
            _ => false,
        })
}
