//! Events about Rebalances.

use std::sync::Arc;

use guideway_resources::Object;
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::{Rebalance, RebalancePhase};
use guideway_state::State;
use guideway_state::state::RebalanceEvent;
use serde_json::Value;

use super::encode;
use crate::resources::types::event::EventType;
use crate::rest::user_events::about;

/// One Event on the Rebalance, and one on its route.
pub(super) fn changed(
    state: &State,
    time: UnixMillis,
    event: RebalanceEvent,
    rebalance: &Arc<Rebalance>,
) -> Vec<Value> {
    let status = &rebalance.status;
    let (severity, reason, message) = match (event, status.phase) {
        (RebalanceEvent::Started, _) => (EventType::Normal, "RebalanceStarted", status.message.clone()),
        (RebalanceEvent::Finished, RebalancePhase::Balanced) => {
            (EventType::Normal, "Rebalanced", status.message.clone())
        }
        (RebalanceEvent::Finished, _) => (EventType::Warning, "RebalanceStopped", status.message.clone()),
        (RebalanceEvent::Cancelled, _) => (
            EventType::Normal,
            "RebalanceCancelled",
            format!("cancelled after closing {} connections", status.closed),
        ),
    };
    let own = about(&Object::Rebalance(Arc::clone(rebalance)));
    let route = state.get(&rebalance.route()).map(about);
    let events = [own].into_iter().chain(route).map(|about| {
        let id = format!("{reason}-{}-{}", about.kind, time.0).to_lowercase();
        let uid = format!("event-{}-{id}", about.uid.0);
        encode((&id, &uid), &about, (severity, reason, &message), (1, [time; 2]))
    });
    events.collect()
}
