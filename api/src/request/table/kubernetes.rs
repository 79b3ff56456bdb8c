//! The columns of KubernetesSources.

use serde_json::Value;

use super::Column;
use super::cells::{condition, items, text};
use super::kinds::{AGE, NAME, column};

pub(super) static SOURCE: &[Column] = &[
    NAME,
    column(
        "Endpoints",
        "Whether connections go to pods or to node ports.",
        |object| text(object, "/spec/endpoints"),
    ),
    column("Connected", "Whether the API server accepts requests.", |object| {
        condition(object, "/status/conditions", "Connected")
    }),
    column(
        "Status",
        "Synced, or the reason of the first condition that is not True.",
        |object| match items(object, "/status/conditions").find(|condition| condition["status"] != "True") {
            Some(failed) => text(failed, "/reason"),
            None if object["status"]["conditions"].is_null() => Value::from("Pending"),
            None => Value::from("Synced"),
        },
    ),
    column("Objects", "Number of mirrored objects.", |object| {
        Value::from(object["status"]["objects"].as_u64().unwrap_or(0).to_string())
    }),
    column(
        "Lag",
        "Time from receiving the latest change to committing it.",
        |object| {
            Value::from(format!(
                "{}ms",
                object["status"]["lagMilliseconds"].as_u64().unwrap_or(0)
            ))
        },
    ),
    AGE,
];
