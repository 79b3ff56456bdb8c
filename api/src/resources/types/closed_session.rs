//! Wire types of `ClosedSession`.

use guideway_plan::traffic::Outcome;
use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use super::{ListenerRef, TransportProtocol};

/// A session that ended recently, or was refused. Each node keeps a bounded number in memory.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ClosedBody {
    /// Where the session came from and where it went.
    pub(crate) spec: ClosedSpec,
    /// How it ended.
    pub(crate) status: ClosedStatus,
}

/// Where a session came from and where it went.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClosedSpec {
    /// Name of the node that handled it.
    pub(crate) node: String,
    /// TCP for connections, UDP for flows.
    pub(crate) protocol: TransportProtocol,
    /// The listener that accepted it.
    pub(crate) listener: ListenerRef,
    /// namespace/name of the route; absent if none matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<String>,
    /// The name of the Session that it was; absent if it was refused at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) session: Option<String>,
    /// The port that the client dialled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
    /// address:port of the client.
    pub(crate) client: String,
    /// address:port of the last endpoint that was tried; absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<String>,
    /// Server name in the ClientHello.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sni: Option<String>,
}

/// How a session ended.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClosedStatus {
    /// When it ended, by its node's clock.
    pub(crate) closed_at: Timestamp,
    /// The close reason, as in the access log.
    pub(crate) close_reason: String,
    /// The class of the close reason.
    pub(crate) outcome: ClosedOutcome,
    /// Whether the close reason counts as an error in TrafficStats.
    pub(crate) error: bool,
    /// Whether a connection attempt failed, even if a later one succeeded.
    pub(crate) connect_failed: bool,
    /// The endpoints that did not accept it, and the one at which it ended with an error.
    pub(crate) failed_endpoints: Vec<String>,
    /// address:port that the endpoint saw as its client; absent with DirectReturn, where it saw the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) source_address: Option<String>,
    /// Connection attempts.
    pub(crate) tries: u8,
    /// errno of the last failed attempt, such as 111 for ECONNREFUSED.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) connect_errno: Option<u16>,
    /// Bytes received from the client.
    pub(crate) bytes_from_client: u64,
    /// Bytes received from the endpoint; absent if replies bypass the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes_from_endpoint: Option<u64>,
    /// Time from the accept to the end.
    pub(crate) duration_milliseconds: u64,
    /// Response time, round-trip times and retransmissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) performance: Option<super::performance::SessionPerformance>,
}

/// A class of close reasons.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(crate) enum ClosedOutcome {
    Normal,
    Denied,
    Timeout,
    Reset,
    Failed,
}

impl From<Outcome> for ClosedOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Normal => Self::Normal,
            Outcome::Denied => Self::Denied,
            Outcome::Timeout => Self::Timeout,
            Outcome::Reset => Self::Reset,
            Outcome::Failed => Self::Failed,
        }
    }
}
