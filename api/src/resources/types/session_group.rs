//! Wire types of `SessionGroup`.

use schemars::JsonSchema;
use serde::Serialize;

use super::TransportProtocol;

/// Active sessions aggregated by the fields in `groupBy`. Groups are sorted by throughput, highest first.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupBody {
    /// The values of the `groupBy` fields. Sessions are also grouped by namespace.
    pub(crate) spec: GroupSpec,
    /// Totals of the sessions that were active when the sample was taken.
    pub(crate) status: GroupStatus,
}

/// The values that the sessions of a group share.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupSpec {
    /// IP address of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) client: Option<String>,
    /// namespace/gateway/listener that accepted the sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listener: Option<String>,
    /// Name of the node that handles the sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// TCP for connections, UDP for flows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<TransportProtocol>,
    /// namespace/name of the route; absent until a route has matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<String>,
    /// address:port of the endpoint; absent until one is selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<String>,
}

/// Totals of a group.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupStatus {
    /// Number of sessions.
    pub(crate) sessions: u64,
    /// Bytes received from clients.
    pub(crate) bytes_from_client: u64,
    /// Bytes received from endpoints.
    pub(crate) bytes_from_endpoint: u64,
    /// Throughput of the active sessions.
    pub(crate) rates: GroupRates,
}

/// Throughput of a group.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupRates {
    /// Bytes per second from clients.
    pub(crate) bytes_from_client: u64,
    /// Bytes per second from endpoints.
    pub(crate) bytes_from_endpoint: u64,
    /// Measurement interval, in milliseconds; absent in the first sample. A session without an earlier sample counts
    /// with its mean throughput since it was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) measured_milliseconds: Option<u64>,
}
