//! Wire types of `RolloutReview`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The change to verify. A ChangeSet returns it as status.rollout.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RolloutSpec {
    /// Raft log index of the change.
    pub(crate) index: u64,
    /// The written objects and the affected routes, at most 2000.
    #[serde(default)]
    pub(crate) objects: Vec<RolloutObject>,
    /// Check only the configuration and the listeners, without probing endpoints or observing traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) skip_traffic: bool,
}

/// An object that must be in force; a route must also serve.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RolloutObject {
    /// Kind of the object.
    pub(crate) kind: String,
    /// Namespace of the object.
    pub(crate) namespace: String,
    /// Name of the object.
    pub(crate) name: String,
    /// Whether one of its endpoints must pass a probe.
    #[serde(default)]
    pub(crate) probe: bool,
    /// Reasons of the problems that it had before the change; they do not fail the rollout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) known_problems: Vec<String>,
}

/// The state of the rollout.
#[derive(Serialize, JsonSchema)]
pub(crate) struct RolloutStatus {
    /// Progressing until every live node has applied the change; then Complete or Failed.
    pub(crate) phase: RolloutPhase,
    /// The pending steps, or the failures.
    pub(crate) messages: Vec<String>,
}

/// The phase of a rollout.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(crate) enum RolloutPhase {
    Progressing,
    Complete,
    Failed,
}
