//! The columns that say whether a route's connections survive the loss of their node.

use guideway_status::condition::{ACCEPTED, PROXIED_CONNECTIONS, RESOLVED_REFS, SURVIVES_NODE_LOSS};
use serde_json::Value;

use super::Column;
use super::cells::{aggregate_condition, items};
use super::kinds::{column, wide};

pub(super) const SURVIVES: Column = column(
    "Survives",
    "Whether new connections survive the loss of their node.",
    |route| match conditions(route, SURVIVES_NODE_LOSS).next() {
        Some(_) => aggregate_condition(route, "/status/parents", SURVIVES_NODE_LOSS),
        None => Value::from(if is_proxied(route) { "False" } else { "" }),
    },
);

pub(super) const SURVIVAL_REASON: Column = wide(
    "Survives-Reason",
    "Why connections do not survive the loss of their node.",
    |route| {
        let failed = conditions(route, SURVIVES_NODE_LOSS).find(|found| found["status"] != "True");
        let message = failed.and_then(|found| found["message"].as_str());
        let proxied = || is_proxied(route).then_some("the forwarding mode is Proxy; use Auto");
        let exception = || {
            let partial = conditions(route, SURVIVES_NODE_LOSS).filter(|found| found["reason"] == "Partial");
            (partial.chain(conditions(route, PROXIED_CONNECTIONS))).find_map(|found| found["message"].as_str())
        };
        Value::from(message.or_else(exception).or_else(proxied).unwrap_or_default())
    },
);

fn conditions<'a>(route: &'a Value, name: &'static str) -> impl Iterator<Item = &'a Value> {
    let all = items(route, "/status/parents").flat_map(|parent| items(parent, "/conditions"));
    all.filter(move |condition| condition["type"] == name)
}

/// A route in mode Proxy has no survival condition, but neither has one without a parent or a valid backendRef.
fn is_proxied(route: &Value) -> bool {
    let holds = |name| conditions(route, name).any(|found| found["status"] == "True");
    conditions(route, SURVIVES_NODE_LOSS).next().is_none() && holds(ACCEPTED) && holds(RESOLVED_REFS)
}
