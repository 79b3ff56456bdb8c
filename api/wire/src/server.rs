//! Wire types of `Server` and its subresource `drain`.

use std::net::SocketAddr;

use guideway_resources::meta::Timestamp;
use guideway_resources::resource::{
    AtDeadline, DrainAffinity, DrainPace, DrainPhase, DrainSpec, DrainUdp, GatewayDuration,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The endpoints of one namespace that have the same `server` name, or else the same host name or IP address.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServerBody {
    /// Its endpoints.
    pub spec: ServerSpec,
    /// Its health, sessions and drain.
    pub status: ServerStatus,
}

/// The endpoints of a server.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServerSpec {
    /// Each address and port once.
    pub endpoints: Vec<ServerEndpoint>,
}

/// An endpoint of a server.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServerEndpoint {
    /// address:port.
    pub address: SocketAddr,
    /// namespace/name of each route that uses it.
    pub routes: Vec<String>,
    /// Whether it fails the health check of one of them.
    pub down: bool,
}

/// The state of a server.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServerStatus {
    /// Up; Degraded if some endpoints fail their health checks; Down if all do.
    pub health: ServerHealth,
    /// Open sessions on the nodes that responded. Absent in the responses of the subresource drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// Its drain; absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<ServerDrain>,
    /// The unmet condition of a request that was answered with 202.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
}

/// The health of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServerHealth {
    Up,
    Degraded,
    Down,
}

/// The Drains that cover a server, taken together.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServerDrain {
    /// Names of the Drains.
    pub names: Vec<String>,
    /// Drained once none has a session left.
    pub phase: DrainPhase,
    /// The remaining sessions; absent before the first count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining: Option<u64>,
    /// When it is expected to end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated_end: Option<Timestamp>,
    /// The options of the first.
    pub options: DrainOptions,
}

/// How a server is drained. These are the fields of a Drain's `spec`, without its target.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainOptions {
    /// How long to wait for sessions to end. It closes nothing unless `atDeadline` is `Close`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<GatewayDuration>,
    /// The action for the remaining sessions at the deadline. Default: Keep.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_deadline: Option<AtDeadline>,
    /// Closes a TCP session once the server has answered and nothing has passed for this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub close_idle_after: Option<GatewayDuration>,
    /// The action for the clients that affinity ties to the server. Default: Move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<DrainAffinity>,
    /// The rate at which sessions are closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pace: Option<DrainPace>,
    /// The action for UDP flows. Default: KeepUntilIdle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub udp: Option<DrainUdp>,
    /// Drains even the last healthy server of a route.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl From<&DrainSpec> for DrainOptions {
    fn from(spec: &DrainSpec) -> DrainOptions {
        DrainOptions {
            deadline: spec.deadline.clone(),
            at_deadline: Some(spec.at_deadline),
            close_idle_after: spec.close_idle_after.clone(),
            affinity: Some(spec.affinity),
            pace: Some(spec.pace.clone()),
            udp: Some(spec.udp),
            force: spec.force,
        }
    }
}
