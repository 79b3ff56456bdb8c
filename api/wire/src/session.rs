//! Wire types of `Session`.

use std::borrow::Cow;
use std::net::SocketAddr;

use guideway_plan::session::{SessionState, TcpStats};
use guideway_resources::resource::ForwardingMode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ChoiceReason, ListenerRef, TransportProtocol};

/// An active session: a TCP connection or a UDP flow. Deleting the object closes the session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionBody {
    /// Client, listener, route and endpoint of the session.
    pub spec: SessionSpec,
    /// State and statistics at the time of the request.
    pub status: SessionStatus,
}

/// Client, listener, route and endpoint of a session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionSpec {
    /// Name of the node that handles the session.
    pub node: String,
    /// TCP for a connection, UDP for a flow.
    pub protocol: TransportProtocol,
    /// The listener that accepted the session.
    pub listener: ListenerRef,
    /// The port that the client dialled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// address:port of the client. With PROXY protocol, the source address in the header.
    pub client: SocketAddr,
    /// namespace/name of the route; absent until a route has matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// address:port of the proxy that sent the PROXY protocol header; absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<SocketAddr>,
    /// address:port of the endpoint; absent until one is selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<SocketAddr>,
    /// Name of the endpoint's server, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// SNI server name in the ClientHello.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sni: Option<String>,
    /// First ALPN protocol in the ClientHello.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alpn: Option<String>,
    /// How the kernel forwards the session; absent if it is proxied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<ForwardingMode>,
}

/// State and statistics of a session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionStatus {
    /// Identifies the session for its whole life, also after another node has taken it over. The access log has it as `id`.
    pub id: String,
    /// State of the session. Greeting: waiting for the PROXY protocol header or the ClientHello.
    pub state: SessionPhase,
    /// Bytes received from the client.
    pub bytes_from_client: u64,
    /// Bytes received from the endpoint; absent with DirectReturn, whose replies bypass the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_from_endpoint: Option<u64>,
    /// Mean throughput of both directions together since the session was accepted.
    pub bytes_per_second: u64,
    /// Time since the session was accepted.
    pub age_seconds: u64,
    /// Time since data was last transferred.
    pub idle_seconds: u64,
    /// UDP datagrams or TCP segments received from the client. For TCP, omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packets_from_client: Option<u64>,
    /// UDP datagrams or TCP segments received from the endpoint. For TCP, omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packets_from_endpoint: Option<u64>,
    /// How the endpoint was selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub choice: Option<EndpointChoice>,
    /// Whether the session would survive the loss of its node; absent once it is closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survival: Option<SessionSurvival>,
    /// Why the session was closed. Only in the DELETED event of a watch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub close_reason: Option<String>,
    /// Throughput during the last two seconds. A get measures packets too, and waits that long unless it has `?rates=false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rates: Option<SessionRates>,
    /// Destination address that the client connected to. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dialled_address: Option<SocketAddr>,
    /// address:port that the endpoint sees as its client; absent with DirectReturn, where it sees the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_address: Option<SocketAddr>,
    /// Identity in the client's certificate. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<ClientCertificate>,
    /// Kernel TCP statistics of both connections. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpConnections>,
    /// Response time, round-trip times and retransmissions. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub performance: Option<crate::performance::SessionPerformance>,
}

/// Whether a session would survive the loss of its node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionSurvival {
    /// True if another node would continue it, unnoticed by client and endpoint.
    pub survives: bool,
    /// The forwarding mode by which it survives, or why it does not.
    pub reason: SurvivalReason,
    /// Human-readable description.
    pub message: Cow<'static, str>,
}

/// Why a session would or would not survive its node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub enum SurvivalReason {
    #[serde(rename = "NAT")]
    Nat,
    DirectReturn,
    Proxy,
    HandoverPending,
    HandoverFailed,
    NoOtherNode,
}

/// State of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SessionPhase {
    Greeting,
    Connecting,
    Established,
    HalfClosed,
    Closed,
}

impl From<SessionState> for SessionPhase {
    fn from(state: SessionState) -> Self {
        match state {
            SessionState::Greeting => Self::Greeting,
            SessionState::Connecting => Self::Connecting,
            SessionState::Established => Self::Established,
            SessionState::HalfClosed => Self::HalfClosed,
        }
    }
}

/// How the endpoint of a session was selected.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EndpointChoice {
    /// The mechanism that selected the endpoint.
    pub reason: ChoiceReason,
    /// Human-readable description.
    pub message: Cow<'static, str>,
    /// Table generation that was active when the endpoint was first selected. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u32>,
    /// Row of the pool's table, if the table selected the endpoint. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row: Option<u32>,
    /// The Drain that keeps new sessions away from the row's endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<String>,
    /// Name of the Pin. Omitted in lists and watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin: Option<String>,
    /// The client's entry in the node's affinity table, named like a Pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity_entry: Option<String>,
}

/// Current throughput of a session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionRates {
    /// Bytes per second from the client.
    pub bytes_from_client: u64,
    /// Bytes per second from the endpoint.
    pub bytes_from_endpoint: u64,
    /// Measurement interval, in milliseconds.
    pub measured_milliseconds: u64,
    /// UDP datagrams or TCP segments per second from the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packets_from_client: Option<u64>,
    /// UDP datagrams or TCP segments per second from the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packets_from_endpoint: Option<u64>,
}

/// Identity in a client certificate.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientCertificate {
    /// Subject, in RFC 4514 format.
    pub subject: String,
    /// Subject alternative names, such as DNS:a.test or URI:spiffe://cluster/ns/shop.
    pub alternative_names: Vec<String>,
}

/// Kernel TCP statistics of the two connections of a session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TcpConnections {
    /// The connection from the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<TcpInfo>,
    /// The connection to the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<TcpInfo>,
}

/// Kernel statistics of a TCP connection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TcpInfo {
    /// Smoothed round-trip time, in microseconds.
    pub rtt_us: u32,
    /// Mean deviation of the round-trip time, in microseconds.
    pub rtt_deviation_us: u32,
    /// Segments retransmitted since the connection was opened.
    pub retransmits: u32,
    /// Congestion window, in segments.
    pub congestion_window: u32,
    /// Segments sent and not yet acknowledged.
    pub unacknowledged: u32,
}

impl From<TcpStats> for TcpInfo {
    fn from(facts: TcpStats) -> Self {
        TcpInfo {
            rtt_us: facts.rtt_us,
            rtt_deviation_us: facts.rtt_deviation_us,
            retransmits: facts.retransmits,
            congestion_window: facts.congestion_window,
            unacknowledged: facts.unacknowledged,
        }
    }
}
