//! Wire types of `Revision`, `Rollback` and `Confirmation`.

use guideway_resources::meta::Timestamp;
use guideway_state::history::Action;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::RawObject;

/// One atomic change of the configuration. Its name is its number. A caller sees only the objects that they may get.
#[derive(Serialize, JsonSchema)]
pub(crate) struct RevisionBody {
    /// The author and the changed objects.
    pub(crate) spec: RevisionSpec,
    /// Whether the change awaits confirmation.
    pub(crate) status: RevisionStatus,
}

/// Whether a change awaits confirmation.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RevisionStatus {
    /// Committed or AwaitingConfirmation.
    pub(crate) phase: &'static str,
    /// When the cluster rolls the change back, unless it is confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) confirm_by: Option<Timestamp>,
    /// Time until then, by the server's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remaining_seconds: Option<i64>,
    /// Why the cluster could not roll the whole change back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
}

/// The change to confirm.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct ConfirmationSpec {
    /// Number of the revision. Default: all of the caller's that await confirmation.
    #[schemars(with = "Option<u64>")]
    pub(crate) revision: Value,
}

/// The result of the confirmation.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ConfirmationStatus {
    /// Numbers of the confirmed revisions.
    pub(crate) revisions: Vec<u64>,
}

/// The author and the changed objects.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RevisionSpec {
    /// Number of the revision; it rises by one with each change.
    pub(crate) number: u64,
    /// User who made the change.
    pub(crate) author: String,
    /// Authenticated user, if they impersonated the author.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) impersonated_by: Option<String>,
    /// Revision that was restored, if the change was a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rollback_to: Option<u64>,
    /// Whether the change was too large to keep. It then has no manifests, may omit objects, and cannot be undone.
    pub(crate) truncated: bool,
    /// Changed objects. A get includes their manifests, and with the query parameter `since=N` covers all changes after
    /// revision N up to this one.
    pub(crate) changes: Vec<ChangedObject>,
}

/// The change of one object.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangedObject {
    /// Group and version of the object.
    pub(crate) api_version: String,
    /// Kind of the object.
    pub(crate) kind: &'static str,
    /// Namespace of the object; absent if it is cluster-scoped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    /// Name of the object.
    pub(crate) name: String,
    /// The action applied to the object.
    pub(crate) action: Action,
    /// Manifest before the change. The values of a Secret are redacted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<RawObject>,
    /// Manifest after the change. The values of a Secret are redacted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<RawObject>,
}

/// The revision to restore.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RollbackSpec {
    /// Restores the configuration as it was after this revision. Default: undoes the latest revision that the caller sees.
    #[schemars(with = "Option<u64>")]
    pub(crate) to_revision: Value,
    /// Precondition: the latest revision that the caller sees, such as `status.fromRevision` of a dry run.
    #[schemars(with = "Option<u64>")]
    pub(crate) from_revision: Value,
    /// Instead of toRevision: undoes only this revision, except for the objects that later ones have changed.
    #[schemars(with = "Option<u64>")]
    pub(crate) revision: Value,
}

/// The result of the rollback.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RollbackStatus {
    /// Latest revision that the caller saw before the rollback.
    pub(crate) from_revision: u64,
    /// Restored revision.
    pub(crate) to_revision: u64,
    /// Objects that the rollback changes.
    pub(crate) changes: Vec<ChangedObject>,
    /// The changes that the rollback skips, with the reasons.
    pub(crate) skipped: Vec<String>,
}
