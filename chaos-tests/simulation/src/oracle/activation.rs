//! When tables change, a node that has never seen a flow would still select its endpoint: by a pin, by a grace table,
//! or because the tables agree. So any node may be lost next.
//!
//! Source: docs/concepts/sessions.md.

use guideway_maglev::TableSize;
use guideway_plan::plan::{EndpointPhase, KeyKind};
use guideway_state::plan::compile_with;

use super::flows::Flows;
use super::{Violation, fail_if};
use crate::cluster::Cluster;
use crate::manifests::{self, LISTENER};

pub(super) fn check(cluster: &Cluster<'_>, flows: &Flows) -> Result<(), Violation> {
    let state = &cluster.committed.state;
    let plan = compile_with(state, cluster.newest_plan(), TableSize::SMALLEST);
    let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
    let Some(pool) = routes.map(|route| &route.pool).next() else {
        return Ok(());
    };
    for (client, placement) in &flows.placements {
        if flows.endpoint_was_unavailable(placement) || flows.exception(cluster, placement).is_some() {
            continue;
        }
        let entry = pool.entry(placement.endpoint);
        let is_draining = entry.and_then(|entry| pool.endpoint_phase(entry)) == Some(EndpointPhase::Draining);
        if is_draining && !flows.drains(placement.endpoint) {
            continue;
        }
        let key = pool.flow_key(LISTENER, manifests::client(*client));
        let pinned = state.pins().get(&pool.pin_key(key));
        let choice = pool.choose(KeyKind::Flow, key.hash(plan.seed), pinned);
        let found = match choice {
            Ok(choice) if Some(choice.entry) == entry => None,
            Ok(_) | Err(_) => Some(format!(
                "with generation {} client {client} would select {choice:?} (pin {pinned:?}); it was {placement:?}",
                plan.generation
            )),
        };
        fail_if(cluster, "activation", found)?;
    }
    Ok(())
}
