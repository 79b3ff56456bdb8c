//! Wire types of `ExposedService`.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::RawObject;
use crate::change_set::ChangeSetStatus;
use crate::server::ServerHealth;

/// The status that the API adds to a stored service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceBody {
    /// Where and how it serves, and the result of a write.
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
    /// Its servers, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<ServiceServer>,
    /// The entries of `spec.endpoints` and then of `spec.standby`, with their weights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<ServiceEndpoint>,
    /// Whether each client address stays on one server, also if that is the default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub affinity: bool,
    /// The health check as `spec.check` names it, also if that is the default; absent if that field has no name for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// Open sessions. Only a GET of one service has them, and only if every node answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// Whether new connections survive the loss of their node; absent while that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survives_node_loss: Option<bool>,
    /// Why they do not, or why that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survival_reason: Option<String>,
    /// The result of a write for each part, as a ChangeSet has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangeSetStatus>,
    /// The endpoints that a write removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_endpoints: Vec<String>,
    /// Steps to take on the servers of a new service, or for a new health check.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
    /// The manifests of the parts, after a dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub manifests: Vec<RawObject>,
}

/// One server of a service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceServer {
    /// Its name, or else its host name or IP address.
    pub name: String,
    /// Its addresses and ports.
    #[schemars(with = "Vec<String>")]
    pub endpoints: Vec<SocketAddr>,
    /// Whether it passes the service's health check.
    pub health: ServerHealth,
    /// Whether a Drain keeps new sessions from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
    /// Its open sessions of this service, where the service has its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
}

/// One entry of a service's `endpoints` or `standby`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceEndpoint {
    /// Its name in `weights` and `removeEndpoints`: HOST:PORT, or HOST if it has several ports of the service.
    pub address: String,
    /// The name of its server, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Its relative share.
    pub weight: u32,
    /// Whether it takes traffic only while no other endpoint answers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
}

/// Whether a service serves.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub enum ServicePhase {
    Pending,
    Serving,
    Degraded,
    Down,
}
