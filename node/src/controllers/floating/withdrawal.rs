//! Finds the addresses that a pool's `withdrawWhenDown` withdraws. Every node derives them from the replicated state, so all agree.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::Plan;
use guideway_plan::diagnosis::Cause;
use guideway_plan::node::BindAddress;
use guideway_plan::plan::Route;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::State;
use guideway_state::serving::{ENDPOINTS_DOWN, route_problems};

/// The addresses of such pools on which no route has a healthy endpoint. The API's address stays.
pub(super) fn addresses(state: &State, plan: Option<&Plan>) -> BTreeSet<IpAddr> {
    if !state.address_pools().any(|pool| pool.spec.withdraw_when_down) {
        return BTreeSet::new();
    }
    let may_withdraw = |address: &IpAddr| {
        let pool = state.address_pool_of(*address);
        pool.is_some_and(|pool| pool.spec.withdraw_when_down && pool.spec.api_address != Some(*address))
    };
    let assigned = state
        .address_assignments()
        .into_iter()
        .map(|assignment| assignment.address);
    let mut withdrawn: BTreeSet<IpAddr> = assigned.filter(may_withdraw).collect();
    for listener in plan.iter().flat_map(|plan| &plan.listeners) {
        if let BindAddress::Exactly(address) = listener.socket.address
            && withdrawn.contains(&address)
            && listener
                .service
                .routes()
                .into_iter()
                .any(|route| !is_down(state, route))
        {
            withdrawn.remove(&address);
        }
    }
    withdrawn
}

/// The pool alone does not say: it keeps its endpoints when all fail their health checks.
fn is_down(state: &State, route: &Route) -> bool {
    let mut keys = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute]
        .into_iter()
        .map(|kind| ObjectKey {
            kind,
            namespace: route.namespace.clone(),
            name: route.name.clone(),
        });
    let key = keys.find(|key| {
        state
            .get(key)
            .is_some_and(|stored| stored.meta().uid == route.pool.id.route)
    });
    let Some(key) = key else {
        return route.pool.ready().next().is_none();
    };
    let reasons = [ENDPOINTS_DOWN, Cause::NoEndpoints.reason()];
    route_problems(state, &key).iter().any(|problem| {
        problem.is_down && (reasons.contains(&problem.reason.as_str()) || route.pool.ready().next().is_none())
    })
}
