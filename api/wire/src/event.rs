//! Wire types of `Event`.

use std::borrow::Cow;

use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A cluster event or a user action. Each node keeps the last 1024 of each.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventBody {
    /// The object that the event is about.
    pub involved_object: InvolvedObject,
    /// Normal, or Warning if the event may need attention.
    #[serde(rename = "type")]
    pub severity: EventType,
    /// Machine-readable reason. See docs/reference/api.md, and docs/reference/diagnosis.md for the reasons of diagnoses.
    pub reason: String,
    /// Human-readable description.
    pub message: String,
    /// The component that reported the event.
    pub source: EventSource,
    /// Qualified name of the component that reported the event.
    pub reporting_component: Cow<'static, str>,
    /// Always empty.
    pub reporting_instance: Cow<'static, str>,
    /// Number of times the event occurred.
    pub count: u64,
    /// Time of the first occurrence.
    pub first_timestamp: Timestamp,
    /// Time of the last occurrence.
    pub last_timestamp: Timestamp,
}

/// Reference to an object.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InvolvedObject {
    /// API group and version of the object.
    pub api_version: String,
    /// Kind of the object.
    pub kind: String,
    /// Name of the object.
    pub name: String,
    /// UID of the object.
    pub uid: String,
    /// Namespace of the object; absent if it is cluster-scoped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// Severity of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EventType {
    Normal,
    Warning,
}

/// A reporting component.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventSource {
    /// Always guideway.
    pub component: Cow<'static, str>,
}
