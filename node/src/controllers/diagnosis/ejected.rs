//! The findings for endpoints that this node has ejected. Through them, an ejection shows in the endpoint's state on every node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_plan::Plan;
use guideway_plan::diagnosis::{Finding, Subject};
use guideway_plan::health::Ejection;
use guideway_plan::plan::PoolId;

pub(super) fn findings(plan: &Plan, ejections: &[Ejection]) -> Vec<(Subject, Finding)> {
    let mut by_pool: BTreeMap<&PoolId, Vec<SocketAddr>> = BTreeMap::new();
    for ejection in ejections {
        by_pool.entry(&ejection.pool).or_default().push(ejection.endpoint);
    }
    let listeners = plan.listeners.iter().take_while(|_| !by_pool.is_empty());
    let routes = listeners.flat_map(|listener| listener.service.named_routes());
    let found = routes.filter_map(|(listener, route)| {
        let (pool, mut ejected) = (&route.pool, by_pool.get(&route.pool.id)?.clone());
        ejected.retain(|endpoint| pool.entry(*endpoint).is_some_and(|entry| pool.is_ready(entry)));
        let subject = Subject {
            listener: listener.clone(),
            route: format!("{}/{}", route.namespace, route.name),
        };
        (!ejected.is_empty()).then(|| (subject, Finding::of_ejected(&ejected, pool.ready().count())))
    });
    found.collect()
}
