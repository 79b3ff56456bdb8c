//! Wire types of `Pool` and `PoolReview`.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use guideway_plan::plan::EndpointPhase;
use guideway_resources::resource::ForwardingMode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ListenerRef, RawObject};

/// The weighted endpoints of one rule of a route, and the number of Maglev table rows that each one has.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolBody {
    /// The route rule that the pool belongs to.
    pub spec: PoolSpec,
    /// The pool's Maglev table.
    pub status: PoolStatus,
}

/// The route rule that a pool belongs to.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolSpec {
    /// namespace/name of the route.
    pub route: String,
    /// Kind of the route.
    pub route_kind: Cow<'static, str>,
    /// Zero-based index of the route's rule.
    pub rule: u16,
    /// Listeners that the route is attached to.
    pub listeners: Vec<ListenerRef>,
    /// The kernel forwarding that the route asks for; absent if it is proxied or has no endpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<PoolForwarding>,
    /// The endpoints with preserveClientAddress, which must route their replies through the nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub return_paths: Vec<ReturnPath>,
}

/// The routing rule that an endpoint needs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReturnPath {
    /// IP address of the endpoint.
    pub address: IpAddr,
    /// First port on which it serves the route.
    pub port: u16,
    /// Last such port.
    pub end_port: u16,
    /// Floating addresses, in order of preference. The endpoint needs one on its subnet as the next hop.
    pub gateways: Vec<IpAddr>,
}

/// Kernel forwarding of a pool.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PoolForwarding {
    /// NAT or DirectReturn.
    pub mode: ForwardingMode,
    /// Addresses of the route's listeners, which a DirectReturn endpoint needs on loopback.
    pub addresses: Vec<IpAddr>,
    /// The floating addresses from which NAT may reach the endpoints.
    #[serde(default, rename = "sourceAddresses")]
    pub source_addresses: Vec<IpAddr>,
}

/// The Maglev table of a pool.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolStatus {
    /// Number of rows in the table.
    pub rows: u64,
    /// Endpoints, sorted by address.
    pub endpoints: Vec<PoolEndpoint>,
    /// Invalid backendRefs, whose share of new sessions is rejected.
    pub rejected: Vec<RejectedBackend>,
    /// Generation of the active table.
    pub generation: u64,
    /// Generation of the prepared table; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prepared_generation: Option<u64>,
    /// The algorithm that selects endpoints: Maglev, LeastConnections or RoundRobin. Under the last two, rows show an
    /// endpoint's weight and order redispatch.
    pub load_balancer: Cow<'static, str>,
    /// Explains each balancing setting that is not the default, and what it means when a node is lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An endpoint of a pool.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolEndpoint {
    /// address:port of the endpoint.
    pub endpoint: SocketAddr,
    /// Name of the endpoint's server, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The object that defines the endpoint.
    pub origin: String,
    /// State of the endpoint. Ready: receives new sessions. Draining: keeps its existing sessions only. Leaving: is
    /// being removed from the table. Down: failed its health checks, and receives no new sessions.
    /// Standby: receives sessions only while no primary endpoint answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<EndpointState>,
    /// Rows in the active table, which determine the endpoint's share of clients.
    pub rows: u64,
    /// Rows in the prepared table; equal to `rows` if no table is prepared.
    pub next_rows: u64,
}

/// State of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EndpointState {
    Ready,
    Draining,
    Leaving,
    Down,
    Standby,
}

impl From<EndpointPhase> for EndpointState {
    fn from(standing: EndpointPhase) -> Self {
        match standing {
            EndpointPhase::Ready => Self::Ready,
            // The status of the Drain tells the two apart.
            EndpointPhase::Draining | EndpointPhase::Closing => Self::Draining,
            EndpointPhase::Leaving => Self::Leaving,
            EndpointPhase::Down => Self::Down,
            EndpointPhase::Standby => Self::Standby,
        }
    }
}

/// An invalid backendRef.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RejectedBackend {
    /// The backendRef, and why it is invalid.
    pub origin: String,
    /// Rows in the active table whose sessions are rejected.
    pub rows: u64,
    /// Rows in the prepared table; equal to `rows` if no table is prepared.
    pub next_rows: u64,
}

/// The change to evaluate.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PoolReviewSpec {
    /// A manifest of any stored kind, evaluated as if it had been applied.
    pub with_object: Option<RawObject>,
}

/// The result of the review.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolReviewStatus {
    /// Pools in the review's namespace whose row counts would change.
    pub pools: Vec<PoolChange>,
    /// resourceVersion of the state that was evaluated.
    pub resource_version: String,
}

/// A pool that would change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolChange {
    /// Name of the Pool.
    pub pool: String,
    /// namespace/name of the route.
    pub route: String,
    /// Number of rows in the table.
    pub rows: u64,
    /// Rows that would map to another endpoint, or to none.
    pub moved_rows: u64,
    /// Row counts of each endpoint before and after the change.
    pub endpoints: Vec<EndpointChange>,
}

/// Row counts of an endpoint before and after a change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EndpointChange {
    /// address:port of the endpoint.
    pub endpoint: SocketAddr,
    /// The object that defines the endpoint.
    pub origin: String,
    /// Rows before the change.
    pub rows_before: u64,
    /// Rows after the change.
    pub rows_after: u64,
}
