//! Wire types of `ExposedService`.

use guideway_expose::Spec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::RawObject;
use crate::change_set::ChangeSetStatus;

/// A service as one object. It stands for a Backend, a Gateway, routes and a policy, and needs the permissions for those.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceBody {
    /// Its settings.
    pub spec: Spec,
    /// Where it serves, and the result of a write.
    pub status: ServiceStatus,
}

/// The state of a service.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    /// Whether it serves; absent after a dry run or a delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<ServicePhase>,
    /// Its problems, or the step that it waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<String>,
    /// Where clients connect, as ADDRESS:PORT.
    pub addresses: Vec<String>,
    /// The result of a write, as a ChangeSet has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangeSetStatus>,
    /// The endpoints that a write removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_endpoints: Vec<String>,
    /// Steps to take on the servers of a new service, or for a new health check.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
    /// The manifests that a dry run would apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub manifests: Vec<RawObject>,
}

/// Whether a service serves.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub enum ServicePhase {
    Pending,
    Serving,
    Degraded,
    Down,
}
