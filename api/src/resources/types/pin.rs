//! Wire types of `Pin`.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::Serialize;

use super::TransportProtocol;

/// A replicated override of a Maglev table that keeps sessions on one endpoint. Nodes hold pins for sessions that an
/// endpoint change would otherwise move.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PinBody {
    /// The pinned sessions and their endpoint.
    pub(crate) spec: PinSpec,
}

/// The pinned sessions and their endpoint.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PinSpec {
    /// namespace/name of the route.
    pub(crate) route: String,
    /// Kind of the route.
    pub(crate) route_kind: &'static str,
    /// Zero-based index of the route's rule.
    pub(crate) rule: u16,
    /// Protocol of the listener.
    pub(crate) protocol: TransportProtocol,
    /// Port of the listener.
    pub(crate) port: u16,
    /// address:port of the client. With client-IP affinity, its address masked to the prefix length.
    pub(crate) client: String,
    /// address:port of the endpoint that receives new matching sessions.
    pub(crate) endpoint: SocketAddr,
    /// Human-readable description.
    pub(crate) message: String,
    /// Nodes that hold the pin. It is removed when the last one releases it.
    pub(crate) holders: Vec<PinHolder>,
}

/// A node that holds a pin.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PinHolder {
    /// Name of the node.
    pub(crate) node: String,
    /// Incarnation of the node that requested the pin.
    pub(crate) incarnation: String,
    /// address:port of the endpoint of this holder's session.
    pub(crate) endpoint: SocketAddr,
    /// Whether this incarnation is live. A pin without a live holder expires.
    pub(crate) live: bool,
}
