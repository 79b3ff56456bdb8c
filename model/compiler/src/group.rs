//! Affinity groups: their routes, and the tables that make them agree.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_maglev::{Target, Weighted};
use guideway_plan::plan::AffinityGroup;
use guideway_resources::inheritance::AFFINITY;
use guideway_resources::kind::Kind;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AnyRoute, BackendTrafficPolicy};
use guideway_status::backend_traffic;
use guideway_status::index::target_key;

use crate::record::WeightedList;
use crate::view::CompilerView;

/// The policy that a route's affinity comes from.
pub(crate) fn affinity_policy<'a>(
    state: &'a dyn CompilerView,
    route: &AnyRoute<'_>,
) -> Option<&'a BackendTrafficPolicy> {
    backend_traffic::of_rule(state, route)?.source(AFFINITY)
}

/// The affinity group of a route: all routes under policies of one namespace that name the same group.
pub(crate) fn group_of(state: &dyn CompilerView, route: &AnyRoute<'_>) -> Option<AffinityGroup> {
    let own = affinity_policy(state, route)?;
    let name = own.spec.affinity_group()?;
    let namespace = own.metadata.namespace.as_str();
    let is_in_group = |policy: &BackendTrafficPolicy| {
        policy.metadata.namespace == namespace && policy.spec.affinity_group() == Some(name)
    };
    let mut routes: BTreeSet<ObjectKey> = BTreeSet::new();
    for object in state.list(Kind::BackendTrafficPolicy, Some(namespace), None) {
        if let Object::BackendTrafficPolicy(policy) = object
            && is_in_group(policy)
        {
            for target in &policy.spec.target_refs {
                let Some(key) = target_key(target, namespace) else {
                    continue;
                };
                routes.extend(state.index().routes_of_backend.of(&key).cloned());
                routes.insert(key);
            }
        }
    }
    // Another policy may take precedence on a targeted route.
    routes.retain(|key| {
        let policy = state.route(key).and_then(|route| affinity_policy(state, &route));
        policy.is_some_and(is_in_group)
    });
    let pools: BTreeSet<_> = routes.iter().filter_map(|key| state.pool_number(key)).collect();
    Some(AffinityGroup {
        name: name.to_owned(),
        pools: pools.into_iter().collect(),
    })
}

/// The list with each port replaced by its rank among the ports of its IP address, which keeps the order. Lists of the same servers
/// and weights then give the same table, whatever their ports.
pub(crate) fn by_server(list: &[Weighted]) -> WeightedList {
    let mut previous: Option<SocketAddr> = None;
    let ranked = list.iter().map(|weighted| {
        let Target::Endpoint(address) = weighted.target else {
            return *weighted;
        };
        let same_server = previous.filter(|previous| previous.ip() == address.ip());
        let rank = same_server.map_or(1, |previous| previous.port().saturating_add(1));
        let ranked = SocketAddr::new(address.ip(), rank);
        previous = Some(ranked);
        Weighted {
            target: Target::Endpoint(ranked),
            weight: weighted.weight,
        }
    });
    ranked.collect()
}
