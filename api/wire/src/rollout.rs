//! Wire types of `RolloutReview`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The change to verify. A ChangeSet returns it as status.rollout.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutSpec {
    /// Raft log index of the change.
    pub index: u64,
    /// The written objects and the affected routes, at most 15000.
    #[serde(default)]
    pub objects: Vec<RolloutObject>,
    /// Check only the configuration and the listeners, without probing endpoints or observing traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_traffic: bool,
}

/// An object that must be in force; a route must also serve.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RolloutObject {
    /// Kind of the object.
    pub kind: String,
    /// Namespace of the object.
    pub namespace: String,
    /// Name of the object.
    pub name: String,
    /// Whether one of its endpoints must pass a probe.
    #[serde(default)]
    pub probe: bool,
    /// Reasons of the problems that it had before the change; they do not fail the rollout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known_problems: Vec<String>,
}

/// The state of the rollout.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RolloutStatus {
    /// Progressing until every live node has applied the change; then Complete or Failed.
    pub phase: RolloutPhase,
    /// The pending steps, or the failures.
    pub messages: Vec<String>,
}

/// The phase of a rollout.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub enum RolloutPhase {
    Progressing,
    Complete,
    Failed,
}
