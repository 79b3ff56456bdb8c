//! Wire types of `ChangeSet`.

use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::RawObject;
use super::rollout::RolloutSpec;

/// The objects to apply and to delete.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ChangeSetSpec {
    /// Manifests of any stored kinds, at most 1000, each applied as by server-side apply. A manifest may depend on an
    /// earlier one, such as its namespace.
    #[schemars(with = "Vec<RawObject>")]
    pub(crate) objects: Value,
    /// Objects to delete afterwards, in this order, at most 5000. Each needs apiVersion, kind and metadata.name, and must exist.
    /// One that is also in `objects` is deleted first, and created anew. A service takes the policies, Drains and Bans with it that are only its own.
    #[schemars(with = "Vec<RawObject>")]
    pub(crate) deletions: Value,
    /// The cluster rolls the change back unless a Confirmation follows within this time, from 1s to 24h.
    #[schemars(with = "Option<String>")]
    pub(crate) confirm_within: Value,
    /// Each manifest is the whole object: the fields that it omits are removed, whichever field manager owns them.
    #[schemars(with = "Option<bool>")]
    pub(crate) replace: Value,
    /// Field managers whose conflicting fields are taken over, as `force` does for all. At most 64.
    #[schemars(with = "Vec<String>")]
    pub(crate) force_managers: Value,
}

/// The result of the change set.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangeSetStatus {
    /// One result per manifest, in the same order, then one per deletion. The deletion of an object that is created anew precedes it.
    pub(crate) objects: Vec<AppliedObject>,
    /// The routes and addresses that the change stops.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub(crate) losses: Vec<String>,
    /// Number of the new revision; absent for a dry run, or if the configuration is unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
    /// When the cluster rolls the change back, unless it is confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) confirm_by: Option<Timestamp>,
    /// The spec of a RolloutReview that verifies the change; absent for a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rollout: Option<RolloutSpec>,
}

/// The result for one manifest.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AppliedObject {
    /// Whether the object was created, updated, deleted or left unchanged.
    pub(crate) result: ApplyResult,
    /// The object after the whole change set was applied; only the type and name of a deleted one.
    pub(crate) object: RawObject,
}

/// The effect of applying a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) enum ApplyResult {
    Created,
    Configured,
    Unchanged,
    Deleted,
}
