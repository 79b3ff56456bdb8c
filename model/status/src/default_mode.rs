//! The forwarding mode of a route whose policy sets none.

use guideway_resources::kind::Kind;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::settings::ForwardingMode;

use crate::view::StateView;

/// Auto if the pools of all the route's addresses say so and its namespace may use NAT; otherwise Proxy.
pub fn of_route(state: &dyn StateView, route: &ObjectKey) -> ForwardingMode {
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
    let forbids_nat = |object: &Object| match object {
        Object::ExposurePolicy(policy) => policy
            .spec
            .forwarding_modes
            .as_ref()
            .is_some_and(|modes| !modes.contains(&ForwardingMode::Nat)),
        _ => false,
    };
    match state
        .list(Kind::ExposurePolicy, Some(&route.namespace), None)
        .any(forbids_nat)
    {
        true => ForwardingMode::Proxy,
        false => mode,
    }
}
