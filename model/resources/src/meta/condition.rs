//! Status conditions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Timestamp;
use crate::format;

/// `status` of a condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum ConditionStatus {
    /// The condition is true.
    True,
    /// The condition is false; the reason says why.
    False,
    /// Not known yet.
    #[default]
    Unknown,
}

/// One entry of `status.conditions` (Kubernetes meta/v1 Condition).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// Condition type, unique in its list.
    #[serde(rename = "type")]
    #[schemars(length(min = 1, max = 316), regex(pattern = format::CONDITION_TYPE))]
    pub condition_type: String,
    /// `True`, `False` or `Unknown`.
    pub status: ConditionStatus,
    /// The `metadata.generation` that the condition is based on.
    #[serde(default)]
    #[schemars(range(min = 0))]
    pub observed_generation: i64,
    /// When `status` last changed.
    pub last_transition_time: Timestamp,
    /// Machine-readable reason, in CamelCase.
    #[schemars(length(min = 1, max = 1024), regex(pattern = format::CONDITION_REASON))]
    pub reason: String,
    /// Human-readable details.
    #[schemars(length(max = 32_768))]
    pub message: String,
}
