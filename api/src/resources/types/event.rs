//! Wire types of `Event`.

use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

/// A cluster event or a user action. Each node keeps the last 1024 of each.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventBody {
    /// The object that the event is about.
    pub(crate) involved_object: InvolvedObject,
    /// Normal, or Warning if the event may need attention.
    #[serde(rename = "type")]
    pub(crate) severity: EventType,
    /// Machine-readable reason. See docs/reference/api.md, and docs/reference/diagnosis.md for the reasons of diagnoses.
    pub(crate) reason: String,
    /// Human-readable description.
    pub(crate) message: String,
    /// The component that reported the event.
    pub(crate) source: EventSource,
    /// Qualified name of the component that reported the event.
    pub(crate) reporting_component: &'static str,
    /// Always empty.
    pub(crate) reporting_instance: &'static str,
    /// Number of times the event occurred.
    pub(crate) count: u64,
    /// Time of the first occurrence.
    pub(crate) first_timestamp: Timestamp,
    /// Time of the last occurrence.
    pub(crate) last_timestamp: Timestamp,
}

/// Reference to an object.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InvolvedObject {
    /// API group and version of the object.
    pub(crate) api_version: String,
    /// Kind of the object.
    pub(crate) kind: String,
    /// Name of the object.
    pub(crate) name: String,
    /// UID of the object.
    pub(crate) uid: String,
    /// Namespace of the object; absent if it is cluster-scoped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
}

/// Severity of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) enum EventType {
    Normal,
    Warning,
}

/// A reporting component.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventSource {
    /// Always guideway.
    pub(crate) component: &'static str,
}
