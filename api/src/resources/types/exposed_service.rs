//! Wire types of `ExposedService`.

use guideway_expose::Spec;
use schemars::JsonSchema;
use serde::Serialize;

use super::RawObject;
use super::change_set::ChangeSetStatus;

/// A service as one object. It stands for a Backend, a Gateway, routes and a policy, and needs the permissions for those.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ServiceBody {
    /// Its settings.
    pub(crate) spec: Spec,
    /// Where it serves, and the result of a write.
    pub(crate) status: ServiceStatus,
}

/// The state of a service.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceStatus {
    /// Whether it serves; absent after a dry run or a delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) phase: Option<ServicePhase>,
    /// Its problems, or the step that it waits for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) messages: Vec<String>,
    /// Where clients connect, as ADDRESS:PORT.
    pub(crate) addresses: Vec<String>,
    /// The result of a write, as a ChangeSet has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) change: Option<ChangeSetStatus>,
    /// The endpoints that a write removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) removed_endpoints: Vec<String>,
    /// Steps to take on the servers of a new service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) advice: Vec<String>,
    /// The manifests that a dry run would apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) manifests: Vec<RawObject>,
}

/// Whether a service serves.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(crate) enum ServicePhase {
    Pending,
    Serving,
    Degraded,
    Down,
}
