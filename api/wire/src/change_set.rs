//! Wire types of `ChangeSet`.

use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::RawObject;
use crate::rollout::RolloutSpec;

/// The annotation of a ChangeSet that says what its errors and warnings call the manifests, in place of `spec.objects[N]`. Its value is a
/// JSON list of strings, in the order of `spec.objects`.
pub const OBJECT_NAMES: &str = "guideway.dev/object-names";

/// The objects to apply and to delete.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ChangeSetSpec {
    /// Manifests of any stored kinds, at most 15000, each applied as by server-side apply. A manifest may depend on an
    /// earlier one, such as its namespace.
    #[schemars(with = "Vec<RawObject>")]
    pub objects: Value,
    /// Objects to delete afterwards, in this order, at most 15000. Each needs apiVersion, kind and metadata.name, and must exist.
    /// One that is also in `objects` is deleted first, and created anew. A service takes the policies, Drains and Bans with it that are only its own.
    #[schemars(with = "Vec<RawObject>")]
    pub deletions: Value,
    /// The cluster rolls the change back unless a Confirmation follows within this time, from 1s to 24h.
    #[schemars(with = "Option<String>")]
    pub confirm_within: Value,
    /// Each manifest is the whole object: the fields that it omits are removed, whichever field manager owns them.
    #[schemars(with = "Option<bool>")]
    pub replace: Value,
    /// Field managers whose conflicting fields are taken over, as `force` does for all. At most 64.
    #[schemars(with = "Vec<String>")]
    pub force_managers: Value,
}

/// The result of the change set.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangeSetStatus {
    /// One result per manifest, in the same order, then one per deletion. The deletion of an object that is created anew precedes it.
    pub objects: Vec<AppliedObject>,
    /// The routes and addresses that the change stops.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub losses: Vec<String>,
    /// The losses other than the addresses, ports and hostnames that the change itself removes.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub unintended_losses: Vec<String>,
    /// Number of the new revision; absent for a dry run, or if the configuration is unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// When the cluster rolls the change back, unless it is confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm_by: Option<Timestamp>,
    /// The spec of a RolloutReview that verifies the change; absent for a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutSpec>,
}

/// The result for one manifest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppliedObject {
    /// Whether the object was created, updated, deleted or left unchanged.
    pub result: ApplyResult,
    /// The object after the whole change set was applied; only the type and name of a deleted one.
    pub object: RawObject,
}

/// The effect of applying a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ApplyResult {
    Created,
    Configured,
    Unchanged,
    Deleted,
}
