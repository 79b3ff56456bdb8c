//! The proxy's plan for routes with `preserveClientAddress`.

use std::sync::Arc;

use guideway_forwarding::support;
use guideway_plan::Plan;
use guideway_plan::plan::{EndpointPhase, Entry, Listener, Pool};
use guideway_resources::resource::ForwardingMode;

/// The pools that only the proxy serves, but whose endpoints the forwarder probes.
pub(super) fn proxied_pools(plan: &Plan) -> impl Iterator<Item = Arc<Pool>> {
    let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
    routes
        .filter(|route| support::mode(route) == ForwardingMode::Proxy && support::preserves_client_address(route))
        .map(|route| Arc::clone(&route.pool))
}

/// Takes the endpoints out of each listener's rotation that its clients' addresses cannot reach, as the kernel's tables do. `candidates`
/// has at least the listeners that preserve those addresses.
pub(super) fn exclude_other_family(plan: &mut Arc<Plan>, candidates: &Plan) {
    if !candidates.listeners.iter().any(|listener| has_other_family(listener)) {
        return;
    }
    let listeners = Arc::make_mut(plan).listeners.iter_mut();
    for listener in listeners.filter(|listener| has_other_family(listener)) {
        let is_ipv4 = family(listener);
        for route in Arc::make_mut(listener).service.routes_mut() {
            if !route.pool.entries.iter().any(|entry| is_other_family(entry, is_ipv4)) {
                continue;
            }
            let entries = Arc::make_mut(&mut route.pool).entries.iter_mut();
            for entry in entries.filter(|entry| is_other_family(entry, is_ipv4)) {
                if let Entry::Endpoint { standing, .. } = entry {
                    *standing = EndpointPhase::Down;
                }
            }
        }
    }
}

/// Whether the listener's address is IPv4; `None` if it has none of its own.
fn family(listener: &Listener) -> Option<bool> {
    listener.socket.address.resolve(None).map(|address| address.is_ipv4())
}

fn has_other_family(listener: &Listener) -> bool {
    let routes = listener.service.routes().into_iter();
    let mut entries = routes.flat_map(|route| &route.pool.entries);
    entries.any(|entry| is_other_family(entry, family(listener)))
}

fn is_other_family(entry: &Entry, is_ipv4: Option<bool>) -> bool {
    matches!(entry, Entry::Endpoint { address, upstream, .. }
        if upstream.settings.preserves_client_address && is_ipv4 == Some(address.is_ipv6()))
}
