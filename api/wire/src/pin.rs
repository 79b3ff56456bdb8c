//! Wire types of `Pin`.

use std::borrow::Cow;
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TransportProtocol;

/// A replicated override of a Maglev table that keeps sessions on one endpoint. Nodes hold pins for sessions that an
/// endpoint change would otherwise move.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PinBody {
    /// The pinned sessions and their endpoint.
    pub spec: PinSpec,
}

/// The pinned sessions and their endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PinSpec {
    /// namespace/name of the route.
    pub route: String,
    /// Kind of the route.
    pub route_kind: Cow<'static, str>,
    /// Zero-based index of the route's rule.
    pub rule: u16,
    /// Protocol of the listener.
    pub protocol: TransportProtocol,
    /// Port of the listener.
    pub port: u16,
    /// address:port of the client. With client-IP affinity, its address masked to the prefix length.
    pub client: String,
    /// address:port of the endpoint that receives new matching sessions.
    pub endpoint: SocketAddr,
    /// Human-readable description.
    pub message: String,
    /// Nodes that hold the pin. It is removed when the last one releases it.
    pub holders: Vec<PinHolder>,
}

/// A node that holds a pin.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PinHolder {
    /// Name of the node.
    pub node: String,
    /// Incarnation of the node that requested the pin.
    pub incarnation: String,
    /// address:port of the endpoint of this holder's session.
    pub endpoint: SocketAddr,
    /// Whether this incarnation is live. A pin without a live holder expires.
    pub live: bool,
}
