//! Steering: while a Rebalance runs, its weights replace the route's own.
//!
//! They reach the tables through the ordinary two-phase change, so they move no session, and all nodes switch at the same log index.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_maglev::{Target, Weighted};
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::Object;
use guideway_resources::resource::AnyRoute;

use crate::view::CompilerView;

/// Every endpoint keeps this fraction of its own weight. It so stays in the table, where redispatch finds it after a short walk.
const RESIDUAL_DIVISOR: u64 = 128;

/// The steering weights of a pool's endpoints; empty without steering.
#[derive(Default)]
pub(crate) struct Steering(BTreeMap<SocketAddr, u64>);

impl Steering {
    /// The weights of the route's running Rebalance.
    pub(crate) fn of(state: &dyn CompilerView, route: &AnyRoute<'_>) -> Steering {
        let key = Name::of(route.metadata).key(route.kind);
        let mut weights = BTreeMap::new();
        for object in state.list(Kind::Rebalance, Some(&key.namespace), None) {
            if let Object::Rebalance(rebalance) = object
                && !rebalance.is_finished()
                && rebalance.route() == key
            {
                weights.extend(rebalance.steering());
            }
        }
        Steering(weights)
    }

    /// Redistributes the endpoints' total weight. Rejected shares stay, and so does a list without any of the steered endpoints.
    pub(crate) fn apply(&self, list: &mut [Weighted]) {
        let steering_weight = |weighted: &Weighted| match weighted.target {
            Target::Endpoint(address) => Some(u128::from(self.0.get(&address).copied().unwrap_or(0))),
            Target::Reject(_) => None,
        };
        let total: u128 = list.iter().filter_map(steering_weight).sum();
        if total == 0 {
            return;
        }
        let endpoints = list.iter().filter(|weighted| steering_weight(weighted).is_some());
        let spare = endpoints.map(|weighted| weighted.weight - weighted.weight / RESIDUAL_DIVISOR);
        let spare = u128::from(spare.fold(0, u64::saturating_add));
        for weighted in list {
            if let Some(part) = steering_weight(weighted) {
                let steered = u64::try_from(spare * part / total).unwrap_or(u64::MAX);
                weighted.weight = steered.saturating_add(weighted.weight / RESIDUAL_DIVISOR).max(1);
            }
        }
    }
}
