//! Wire types of `Revision`, `Rollback` and `Confirmation`.

use std::borrow::Cow;

use guideway_resources::meta::Timestamp;
use guideway_state::history::Action;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::RawObject;

/// One atomic change of the configuration. Its name is its number. A caller sees only the objects that they may get.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RevisionBody {
    /// The author and the changed objects.
    pub spec: RevisionSpec,
    /// Whether the change awaits confirmation.
    pub status: RevisionStatus,
}

/// Whether a change awaits confirmation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionStatus {
    /// Committed or AwaitingConfirmation.
    pub phase: Cow<'static, str>,
    /// When the cluster rolls the change back, unless it is confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm_by: Option<Timestamp>,
    /// Time until then, by the server's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<i64>,
    /// Why the cluster could not roll the whole change back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// The change to confirm.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfirmationSpec {
    /// Number of the revision. Default: all of the caller's that await confirmation.
    #[schemars(with = "Option<u64>")]
    pub revision: Value,
}

/// The result of the confirmation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConfirmationStatus {
    /// Numbers of the confirmed revisions.
    pub revisions: Vec<u64>,
}

/// The author and the changed objects.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionSpec {
    /// Number of the revision; it rises by one with each change.
    pub number: u64,
    /// User who made the change.
    pub author: String,
    /// Authenticated user, if they impersonated the author.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impersonated_by: Option<String>,
    /// Revision that was restored, if the change was a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_to: Option<u64>,
    /// Whether the change was too large to keep. It then has no manifests, may omit objects, and cannot be undone.
    pub truncated: bool,
    /// Changed objects. A get includes their manifests, and with the query parameter `since=N` covers all changes after
    /// revision N up to this one.
    pub changes: Vec<ChangedObject>,
}

/// The change of one object.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangedObject {
    /// Group and version of the object.
    pub api_version: String,
    /// Kind of the object.
    pub kind: Cow<'static, str>,
    /// Namespace of the object; absent if it is cluster-scoped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Name of the object.
    pub name: String,
    /// The action applied to the object.
    pub action: Action,
    /// Manifest before the change. The values of a Secret are redacted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<RawObject>,
    /// Manifest after the change. The values of a Secret are redacted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<RawObject>,
}

/// The revision to restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RollbackSpec {
    /// Restores the configuration as it was after this revision. Default: undoes the latest revision that the caller sees.
    #[schemars(with = "Option<u64>")]
    pub to_revision: Value,
    /// Precondition: the latest revision that the caller sees, such as `status.fromRevision` of a dry run.
    #[schemars(with = "Option<u64>")]
    pub from_revision: Value,
    /// Instead of toRevision: undoes only this revision, except for the objects that later ones have changed.
    #[schemars(with = "Option<u64>")]
    pub revision: Value,
}

/// The result of the rollback.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackStatus {
    /// Latest revision that the caller saw before the rollback.
    pub from_revision: u64,
    /// Restored revision.
    pub to_revision: u64,
    /// Objects that the rollback changes.
    pub changes: Vec<ChangedObject>,
    /// The changes that the rollback skips, with the reasons.
    pub skipped: Vec<String>,
}
