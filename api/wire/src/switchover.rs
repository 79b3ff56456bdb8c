//! Wire types of `Switchover`.

use guideway_resources::resource::WriterStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One step. All steps of a switchover have the same `metadata.name`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SwitchoverSpec {
    /// Name of a Backend with `singleWriter`.
    #[schemars(with = "String")]
    pub backend: Value,
    /// `Start` holds new connections, and `Fence` closes the writer's. `Finish` lets the next epoch open with the wanted writer, and
    /// `Cancel` with any eligible endpoint. A switchover ends five seconds after its last step, so repeat `Fence` or `Finish` meanwhile.
    #[schemars(with = "String")]
    pub step: Value,
    /// With `Start`, the next writer as `ADDRESS:PORT`. Default: any endpoint but the current writer.
    #[schemars(with = "Option<String>")]
    pub to: Value,
}

/// The result of the step.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SwitchoverResult {
    /// The Backend's `status.writer` after it.
    pub writer: Option<WriterStatus>,
}
