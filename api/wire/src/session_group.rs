//! Wire types of `SessionGroup`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TransportProtocol;

/// Active sessions aggregated by the fields in `groupBy`. Groups are sorted by `rankBy`, highest first.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupBody {
    /// The values of the `groupBy` fields. Sessions are also grouped by namespace, unless `acrossNamespaces` is set.
    pub spec: GroupSpec,
    /// Totals of the active sessions.
    pub status: GroupStatus,
}

/// The values that the sessions of a group share.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupSpec {
    /// IP address of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// namespace/gateway/listener that accepted the sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    /// Name of the node that handles the sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// TCP for connections, UDP for flows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<TransportProtocol>,
    /// namespace/name of the route; absent until a route has matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// address:port of the endpoint; absent until one is selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
}

/// Totals of a group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// Number of sessions.
    pub sessions: u64,
    /// Bytes received from clients.
    pub bytes_from_client: u64,
    /// Bytes received from endpoints.
    pub bytes_from_endpoint: u64,
    /// Throughput of the active sessions.
    pub rates: GroupRates,
}

/// Throughput of a group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupRates {
    /// Bytes per second from clients.
    pub bytes_from_client: u64,
    /// Bytes per second from endpoints.
    pub bytes_from_endpoint: u64,
    /// Approximate measurement interval, in milliseconds.
    #[serde(default)]
    pub measured_milliseconds: u64,
}
