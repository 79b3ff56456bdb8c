//! Events about the health of endpoints: one for each route whose sessions go there.

use guideway_model::State;
use guideway_model::health::Watched;
use guideway_model::meta::UnixMillis;
use serde_json::Value;

use super::encode;
use crate::resources::types::event::EventType;
use crate::rest::user_events::about;

/// The nodes have agreed on something else about an endpoint. `reason` says why it is down; without one it is up again.
/// Routes that do not ask for the check any more are not told of.
pub(super) fn changed(state: &State, time: UnixMillis, watched: &Watched, reason: Option<&str>) -> Vec<Value> {
    let endpoint = watched.endpoint;
    let check = watched.check.probe.word();
    let (kind, word, message) = match reason {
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
    let place = endpoint.to_string().replace([':', '[', ']'], "-");
    let id = format!("{}-{}-{}", word.to_lowercase(), place.trim_matches('-'), time.0);
    let routes = state.routes_of_watched(watched);
    let events = routes.filter_map(|route| {
        let about = about(state.get(route)?);
        let id = format!("{}-{id}", about.kind.to_lowercase());
        let uid = format!("event-{id}-{}", about.uid.0);
        Some(encode((&id, &uid), &about, (kind, word, &message), (1, [time; 2])))
    });
    events.collect()
}
