//! Endpoint health Events, one for each route that uses the endpoint.

use guideway_plan::health::CheckTarget;
use guideway_resources::meta::UnixMillis;
use guideway_state::State;
use serde_json::Value;

use super::encode;
use crate::resources::types::event::EventType;
use crate::rest::user_events::about;

/// The Events for a change of cluster health status. `reason` is set if the endpoint is down. Routes that no longer use
/// the check get none.
pub(super) fn changed(state: &State, time: UnixMillis, watched: &CheckTarget, reason: Option<&str>) -> Vec<Value> {
    let endpoint = watched.endpoint;
    let check = watched.check.type_name();
    let (kind, label, message) = match reason {
        Some(reason) => (
            EventType::Warning,
            "EndpointDown",
            format!(
                "endpoint {endpoint} is DOWN: its {check} check fails on a majority of nodes, so it gets no new \
                 sessions: {reason}"
            ),
        ),
        None => (
            EventType::Normal,
            "EndpointUp",
            format!(
                "endpoint {endpoint} is UP: its {check} check passes on a majority of nodes, so it gets new sessions"
            ),
        ),
    };
    let position = endpoint.to_string().replace([':', '[', ']'], "-");
    let id = format!("{}-{}-{}", label.to_lowercase(), position.trim_matches('-'), time.0);
    let routes = state.routes_of_target(watched);
    let events = routes.filter_map(|route| {
        let about = about(state.get(route)?);
        let id = format!("{}-{id}", about.kind.to_lowercase());
        let uid = format!("event-{id}-{}", about.uid.0);
        Some(encode((&id, &uid), &about, (kind, label, &message), (1, [time; 2])))
    });
    events.collect()
}
