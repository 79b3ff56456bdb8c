//! Says whether the sessions of a route survive the loss of their node.

use guideway_model::status::condition::SURVIVES_NODE_LOSS;
use serde_json::Value;

use super::wait::{condition, message};

/// `yes (NAT)`, or `no` with the reason.
pub(super) fn answer(route: &Value) -> String {
    let parents = route["status"]["parents"].as_array().into_iter().flatten();
    let conditions = parents
        .map(|parent| condition(parent, SURVIVES_NODE_LOSS))
        .filter(|found| !found.is_null());
    let Some(worst) = conditions.min_by_key(|found| found["status"] == "True") else {
        return "only with a forwarding mode other than Proxy, such as Auto".to_owned();
    };
    let reason = worst["reason"].as_str().unwrap_or_default();
    match worst["status"].as_str() {
        Some("True") => format!("yes ({reason})"),
        _ => format!("no ({reason}): {}", message(worst)),
    }
}
