//! Wire types of `PacketTrace`.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ChoiceReason, ListenerRef, TransportProtocol};

/// The traffic to follow. Repeat the request with the same metadata.name within 15 seconds, or the trace ends.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TraceSpec {
    /// Address or CIDR of the client.
    pub client: String,
    /// address:port that the client sends to.
    pub to: String,
    /// TCP or UDP; both if absent.
    pub protocol: Option<String>,
    /// Follow only the routes of this namespace. The caller must be allowed to watch sessions there, or in all namespaces if it is absent.
    pub namespace: Option<String>,
    /// Leave out data and acknowledgements that are forwarded as usual.
    pub skip_data: bool,
    /// status.continue of the last response. Without it, its events are returned again.
    #[serde(rename = "continue")]
    pub continue_token: String,
    /// End the trace after this response.
    pub stop: bool,
}

/// The trace events since the last response.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TraceStatus {
    /// The events of all nodes, ordered by time.
    pub events: Vec<EventEntry>,
    /// Every member of the cluster.
    pub nodes: Vec<NodeEntry>,
    /// spec.continue of the next request.
    #[serde(rename = "continue")]
    pub continue_token: String,
}

/// One node's part in the trace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeEntry {
    /// Name of the node.
    pub name: String,
    /// Whether it traces. The events of a node in another state than Tracing are missing or incomplete.
    pub state: NodeState,
    /// Why it is not in the state Tracing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Events that it has lost since the last response, because they came faster than they were read.
    pub lost: u64,
}

/// The state of a trace on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum NodeState {
    Tracing,
    Restarted,
    Refused,
    Unavailable,
    Unresponsive,
    Down,
}

/// One thing that happened to a packet or a session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventEntry {
    /// RFC 3339 time with microseconds, by the node's clock.
    pub time: String,
    /// Name of the node.
    pub node: String,
    /// TCP or UDP.
    pub protocol: TransportProtocol,
    /// address:port of the client.
    pub client: String,
    /// Proxy, NAT or DirectReturn; absent for a packet on its way to the proxy or to another service of the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<Cow<'static, str>>,
    /// The listener, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<ListenerRef>,
    /// namespace/name of the route, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// The packet, or the data of one read of the proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packet: Option<PacketEntry>,
    /// What happened.
    pub action: Action,
    /// The drop reason, close reason, connect failure or TLS outcome, as in the metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// address:port of the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// How the endpoint was selected, with the action Selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub choice: Option<ChoiceReason>,
    /// Number of the connection attempt, from 1, with the action Selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u8>,
    /// The event in words.
    pub message: String,
}

/// The headers of a packet.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PacketEntry {
    /// client or endpoint.
    pub from: Cow<'static, str>,
    /// TCP flags such as SYN,ACK, or data, datagram, fragment, ICMP error or malformed.
    #[serde(rename = "type")]
    pub kind: String,
    /// Length of the payload.
    pub bytes: u64,
}

/// What happened to a packet or a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Action {
    Passed,
    Accepted,
    ProxyHeader,
    Routed,
    TlsHandshake,
    Selected,
    ConnectFailed,
    Established,
    Forwarded,
    HalfClosed,
    Dropped,
    Refused,
    Closed,
    CookieSent,
    CookieAccepted,
    Stateless,
    SecondChance,
    HandedOver,
    Resumed,
    Released,
}
