//! Wire types of `ChangeSet`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::RawObject;

/// The objects to apply.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ChangeSetSpec {
    /// Manifests of any stored kinds, at most 1000, each applied as by server-side apply. A manifest may depend on an
    /// earlier one, such as its namespace.
    #[schemars(with = "Vec<RawObject>")]
    pub(crate) objects: Value,
}

/// The result of the change set.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangeSetStatus {
    /// One result per manifest, in the same order.
    pub(crate) objects: Vec<AppliedObject>,
}

/// The result for one manifest.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AppliedObject {
    /// Whether the object was created, updated or left unchanged.
    pub(crate) result: ApplyResult,
    /// The object after the whole change set was applied.
    pub(crate) object: RawObject,
}

/// The effect of applying a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) enum ApplyResult {
    Created,
    Configured,
    Unchanged,
}
