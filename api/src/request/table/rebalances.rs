//! The columns of Rebalances.

use serde_json::Value;

use super::Column;
use super::cells::{plain, text};
use super::kinds::{AGE, NAME, column};

pub(super) static REBALANCE: &[Column] = &[
    NAME,
    column("Route", "Route whose connections are rebalanced.", |object| {
        let target = &object["spec"]["targetRef"];
        Value::from(format!("{}/{}", plain(&target["kind"]), plain(&target["name"])))
    }),
    column("Phase", "Phase of the rebalance.", |object| {
        Value::from(object["status"]["phase"].as_str().unwrap_or("Pending"))
    }),
    column("Reason", "What it is doing, or why it ended.", |object| {
        text(object, "/status/reason")
    }),
    column("Closed", "Connections closed so far.", |object| count(object, "closed")),
    column("Remaining", "Connections still to be closed.", |object| {
        count(object, "remaining")
    }),
    AGE,
];

fn count(object: &Value, field: &str) -> Value {
    Value::from(object["status"][field].as_u64().unwrap_or(0).to_string())
}
