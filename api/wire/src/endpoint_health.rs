//! Wire types of `EndpointHealth`.

use std::borrow::Cow;
use std::net::SocketAddr;

use guideway_plan::health::EjectionCause;
use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster health status of one endpoint of a route with health checks. The endpoint is up until a majority of live
/// nodes report it down.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthBody {
    /// The endpoint, its route and its health check.
    pub spec: HealthSpec,
    /// The cluster health status, and the vote of each node.
    pub status: HealthStatus,
}

/// The endpoint, its route and its health check.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthSpec {
    /// namespace/name of the route.
    pub route: String,
    /// Kind of the route.
    pub route_kind: Cow<'static, str>,
    /// address:port of the endpoint.
    pub endpoint: SocketAddr,
    /// The health check that every node runs. A Passive check has only a type.
    pub check: HealthCheck,
}

/// A health check.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheck {
    /// Type of the health check; HTTPS for an HTTP check over TLS.
    #[serde(rename = "type")]
    pub kind: Cow<'static, str>,
    /// address:port that probes are sent to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<SocketAddr>,
    /// Interval between probes while the status is stable, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u64>,
    /// Timeout of a probe, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Consecutive failed probes that mark the endpoint down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy_threshold: Option<u32>,
    /// Consecutive successful probes that mark the endpoint up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy_threshold: Option<u32>,
}

/// The cluster health status.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthStatus {
    /// The status according to a majority of live nodes.
    pub health: Health,
    /// Whether the endpoint receives new sessions of the route. A down endpoint does only if too few are up.
    pub takes_sessions: bool,
    /// Why the endpoint is down, as reported by one of the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Time of the last status change; absent if the status never changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Earliest time at which the endpoint is up again, if only flap damping keeps it down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub returns_at: Option<Timestamp>,
    /// Flap count: how many times in a row the endpoint went down soon after coming up.
    pub relapses: u32,
    /// The percentage of its weight that the endpoint's agent asks for; 0 means draining. Absent without an agent check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight_percent: Option<u16>,
    /// The vote of each live node.
    pub nodes: Vec<NodeHealth>,
}

/// Cluster health status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Health {
    Up,
    Down,
}

/// The vote of one live node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeHealth {
    /// Name of the node.
    pub name: String,
    /// Up or Down if the node has voted. Otherwise NoObjection while the endpoint is up, and Unknown while it is down.
    pub vote: HealthVote,
    /// Time of the vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Reason for the vote, or the answer of a server that is full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Present while passive health checks on this node have ejected the endpoint. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ejected: Option<NodeEjection>,
    /// Result of the node's last probe. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_probe: Option<ProbeResult>,
}

/// The vote of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HealthVote {
    Up,
    Down,
    NoObjection,
    Unknown,
}

/// An ejection by passive health checks.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeEjection {
    /// The kind of failure that caused the ejection.
    pub reason: EjectionReason,
    /// Remaining ejection time, in milliseconds.
    pub left_ms: u64,
}

/// The cause of an ejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EjectionReason {
    NotAccepting,
    Resetting,
    OftenFailing,
}

impl From<EjectionCause> for EjectionReason {
    fn from(cause: EjectionCause) -> Self {
        match cause {
            EjectionCause::NotAccepting => Self::NotAccepting,
            EjectionCause::Resetting => Self::Resetting,
            EjectionCause::OftenFailing => Self::OftenFailing,
        }
    }
}

/// The result of a probe.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProbeResult {
    /// Whether the probe succeeded. A server that is full passes unless it is down on the node.
    pub passed: bool,
    /// Duration of the probe, in microseconds.
    pub took_us: u64,
    /// Time since the probe finished, in milliseconds.
    pub age_ms: u64,
    /// Why the probe failed or could not be sent, or the answer of a server that is full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
