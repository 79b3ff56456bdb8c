//! The columns that say whether traffic flows through a Gateway, route or Backend.

use std::fmt;
use std::sync::Arc;

use guideway_resources::ObjectKey;
use guideway_state::State;
use guideway_state::state::Applied;
use guideway_status::condition::HEALTHY;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::Column;
use super::cells::{items, plain};
use super::kinds::column;
use crate::catalog::{Resource, Source};

/// Holds `[up, total]` in an object while its cells are read. It is not part of any status, which would change with
/// every probe.
const ENDPOINTS: &str = "endpointsUp";

/// The node's latest state.
#[derive(Clone, Default)]
pub(crate) struct Current(Option<watch::Receiver<Applied>>);

impl fmt::Debug for Current {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Current")
    }
}

impl Current {
    pub(crate) fn of(states: watch::Receiver<Applied>) -> Current {
        Current(Some(states))
    }

    /// `None` outside a request.
    pub(crate) fn state(&self) -> Option<Arc<State>> {
        Some(Arc::clone(&self.0.as_ref()?.borrow().state))
    }

    /// Calls `cells` with the count of the object's endpoints in it.
    pub(crate) fn with_endpoints(
        &self,
        resource: &Resource,
        object: &mut Value,
        cells: fn(&Resource, &Value) -> Value,
    ) -> Value {
        if let (Some(states), Source::Stored(kind)) = (&self.0, resource.source) {
            let state = states.borrow().state.clone();
            let key = ObjectKey {
                kind,
                namespace: plain(&object["metadata"]["namespace"]),
                name: plain(&object["metadata"]["name"]),
            };
            if let Some(counts) = state.endpoints_up(&key) {
                object[ENDPOINTS] = json!(counts);
            }
        }
        let cells = cells(resource, object);
        if let Value::Object(fields) = object {
            fields.shift_remove(ENDPOINTS);
        }
        cells
    }
}

pub(super) const HEALTH: Column = column("Health", "Healthy, or the reason why traffic fails.", |object| {
    Value::from(problem(object).unwrap_or("Healthy"))
});

pub(super) const UP: Column = column(
    "Up",
    "Endpoints that accept new sessions, out of all endpoints.",
    |object| {
        let counts = object.get(ENDPOINTS);
        Value::from(
            counts
                .map(|counts| format!("{}/{}", counts[0], counts[1]))
                .unwrap_or_default(),
        )
    },
);

fn problem(object: &Value) -> Option<&str> {
    let of_parents = items(object, "/status/parents").flat_map(|parent| items(parent, "/conditions"));
    let conditions: Vec<&Value> = items(object, "/status/conditions").chain(of_parents).collect();
    let with = |name: &str, status: &str| {
        let mut all = conditions.iter();
        all.find(|condition| condition["type"] == name && condition["status"] == status)
            .copied()
    };
    let is_gateway = object["kind"] == "Gateway";
    if conditions.is_empty() || with("Accepted", "Unknown").is_some() {
        return Some(if is_gateway { "UnknownGatewayClass" } else { "NoParent" });
    }
    let failed = ["Accepted", "ResolvedRefs", HEALTHY]
        .into_iter()
        .find_map(|name| with(name, "False"));
    let superseded = with("guideway.dev/Superseded", "True").filter(|found| found["reason"] == "OlderRoute");
    if let Some(condition) = failed.or(superseded) {
        // The column's name for this state is released.
        let reason = condition["reason"].as_str();
        return reason.map(|reason| {
            if reason == guideway_state::serving::ENDPOINTS_DOWN {
                "NoEndpointUp"
            } else {
                reason
            }
        });
    }
    let counts = object.get(ENDPOINTS).filter(|counts| counts[0] == 0)?;
    Some(if counts[1] == 0 { "NoEndpoints" } else { "NoEndpointUp" })
}
