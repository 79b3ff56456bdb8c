//! Wire types of `Pool` and `PoolReview`.

use std::net::{IpAddr, SocketAddr};

use guideway_plan::plan::EndpointPhase;
use guideway_resources::resource::ForwardingMode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ListenerRef, RawObject};

/// The weighted endpoints of one rule of a route, and the number of Maglev table rows that each one has.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoolBody {
    /// The route rule that the pool belongs to.
    pub(crate) spec: PoolSpec,
    /// The pool's Maglev table.
    pub(crate) status: PoolStatus,
}

/// The route rule that a pool belongs to.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoolSpec {
    /// namespace/name of the route.
    pub(crate) route: String,
    /// Kind of the route.
    pub(crate) route_kind: &'static str,
    /// Zero-based index of the route's rule.
    pub(crate) rule: u16,
    /// Listeners that the route is attached to.
    pub(crate) listeners: Vec<ListenerRef>,
    /// The kernel forwarding that the route asks for; absent if it is proxied or has no endpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) forwarding: Option<PoolForwarding>,
    /// The endpoints with preserveClientAddress, which must route their replies through the nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) return_paths: Vec<ReturnPath>,
}

/// The routing rule that an endpoint needs.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReturnPath {
    /// IP address of the endpoint.
    pub(crate) address: IpAddr,
    /// First port on which it serves the route.
    pub(crate) port: u16,
    /// Last such port.
    pub(crate) end_port: u16,
    /// Floating addresses, in order of preference. The endpoint needs one on its subnet as the next hop.
    pub(crate) gateways: Vec<IpAddr>,
}

/// Kernel forwarding of a pool.
#[derive(Serialize, JsonSchema)]
pub(crate) struct PoolForwarding {
    /// NAT or DirectReturn.
    pub(crate) mode: ForwardingMode,
    /// Addresses of the route's listeners, which a DirectReturn endpoint needs on loopback.
    pub(crate) addresses: Vec<IpAddr>,
}

/// The Maglev table of a pool.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoolStatus {
    /// Number of rows in the table.
    pub(crate) rows: u64,
    /// Endpoints, sorted by address.
    pub(crate) endpoints: Vec<PoolEndpoint>,
    /// Invalid backendRefs, whose share of new sessions is rejected.
    pub(crate) rejected: Vec<RejectedBackend>,
    /// Generation of the active table.
    pub(crate) generation: u64,
    /// Generation of the prepared table; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) prepared_generation: Option<u64>,
    /// The algorithm that selects endpoints: Maglev, LeastConnections or RoundRobin. Under the last two, rows show an
    /// endpoint's weight and order redispatch.
    pub(crate) load_balancer: &'static str,
    /// Explains each balancing setting that is not the default, and what it means when a node is lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
}

/// An endpoint of a pool.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoolEndpoint {
    /// address:port of the endpoint.
    pub(crate) endpoint: SocketAddr,
    /// The object that defines the endpoint.
    pub(crate) origin: String,
    /// State of the endpoint. Ready: receives new sessions. Draining: keeps its existing sessions only. Leaving: is
    /// being removed from the table. Down: failed its health checks, and receives no new sessions.
    /// Standby: receives sessions only while no primary endpoint answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) standing: Option<EndpointState>,
    /// Rows in the active table, which determine the endpoint's share of clients.
    pub(crate) rows: u64,
    /// Rows in the prepared table; equal to `rows` if no table is prepared.
    pub(crate) next_rows: u64,
}

/// State of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) enum EndpointState {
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
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RejectedBackend {
    /// The backendRef, and why it is invalid.
    pub(crate) origin: String,
    /// Rows in the active table whose sessions are rejected.
    pub(crate) rows: u64,
    /// Rows in the prepared table; equal to `rows` if no table is prepared.
    pub(crate) next_rows: u64,
}

/// The change to evaluate.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PoolReviewSpec {
    /// A manifest of any stored kind, evaluated as if it had been applied.
    pub(crate) with_object: Option<RawObject>,
}

/// The result of the review.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoolReviewStatus {
    /// Pools in the review's namespace whose row counts would change.
    pub(crate) pools: Vec<PoolChange>,
    /// resourceVersion of the state that was evaluated.
    pub(crate) resource_version: String,
}

/// A pool that would change.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PoolChange {
    /// Name of the Pool.
    pub(crate) pool: String,
    /// namespace/name of the route.
    pub(crate) route: String,
    /// Number of rows in the table.
    pub(crate) rows: u64,
    /// Rows that would map to another endpoint, or to none.
    pub(crate) moved_rows: u64,
    /// Row counts of each endpoint before and after the change.
    pub(crate) endpoints: Vec<EndpointChange>,
}

/// Row counts of an endpoint before and after a change.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EndpointChange {
    /// address:port of the endpoint.
    pub(crate) endpoint: SocketAddr,
    /// The object that defines the endpoint.
    pub(crate) origin: String,
    /// Rows before the change.
    pub(crate) rows_before: u64,
    /// Rows after the change.
    pub(crate) rows_after: u64,
}
