//! When tables change, a node that knows nothing of a flow would still send it to its endpoint: by a pin, by a grace, or because
//! the tables agree. So it does not matter which node is lost next.
//!
//! Source: docs/sessions.md.

use guideway_maglev::TableSize;
use guideway_model::plan::{KeyKind, Standing, compile_with};

use super::flows::Flows;
use super::{Broken, holds};
use crate::cluster::Cluster;
use crate::manifests::{self, LISTENER};

pub(super) fn check(cluster: &Cluster<'_>, flows: &Flows) -> Result<(), Broken> {
    let state = &cluster.agreed.state;
    let plan = compile_with(state, cluster.newest_plan(), TableSize::SMALLEST);
    let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
    let Some(pool) = routes.map(|route| &route.pool).next() else {
        return Ok(());
    };
    for (client, stay) in &flows.stays {
        if flows.left(stay) || flows.excuse(cluster, stay).is_some() {
            continue;
        }
        let entry = pool.entry(stay.endpoint);
        let is_draining = entry.and_then(|entry| pool.standing(entry)) == Some(Standing::Draining);
        if is_draining && !flows.drains(stay.endpoint) {
            continue;
        }
        let key = pool.flow_key(LISTENER, manifests::client(*client));
        let pinned = state.pins().get(&pool.pin_key(key));
        let choice = pool.choose(KeyKind::Flow, key.hash(plan.seed), pinned);
        let found = match choice {
            Ok(choice) if Some(choice.entry) == entry => None,
            Ok(_) | Err(_) => Some(format!(
                "with generation {} client {client} would come to {choice:?} (pin {pinned:?}); it was {stay:?}",
                plan.generation
            )),
        };
        holds(cluster, "activation", found)?;
    }
    Ok(())
}
