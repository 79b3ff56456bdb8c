//! Wire types of `ClosedSession`.

use guideway_plan::traffic::Outcome;
use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ListenerRef, TransportProtocol};

/// A session that ended recently, or was refused. Each node keeps a bounded number in memory.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClosedBody {
    /// Where the session came from and where it went.
    pub spec: ClosedSpec,
    /// How it ended.
    pub status: ClosedStatus,
}

/// Where a session came from and where it went.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClosedSpec {
    /// Name of the node that handled it.
    pub node: String,
    /// TCP for connections, UDP for flows.
    pub protocol: TransportProtocol,
    /// The listener that accepted it.
    pub listener: ListenerRef,
    /// namespace/name of the route; absent if none matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// The name of the Session that it was; absent if it was refused at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The port that the client dialled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// address:port of the client.
    pub client: String,
    /// address:port of the last endpoint that was tried; absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Name of the endpoint's server, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Server name in the ClientHello.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sni: Option<String>,
}

/// How a session ended.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClosedStatus {
    /// The `status.id` that it had as a Session; absent if it was refused at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// When it ended, by its node's clock.
    pub closed_at: Timestamp,
    /// The close reason, as in the access log.
    pub close_reason: String,
    /// The class of the close reason.
    pub outcome: ClosedOutcome,
    /// Whether the close reason counts as an error in TrafficStats.
    pub error: bool,
    /// Whether a connection attempt failed, even if a later one succeeded.
    pub connect_failed: bool,
    /// The endpoints that did not accept it, and the one at which it ended with an error.
    pub failed_endpoints: Vec<String>,
    /// address:port that the endpoint saw as its client; absent with DirectReturn, where it saw the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_address: Option<String>,
    /// Connection attempts.
    pub tries: u8,
    /// errno of the last failed attempt, such as 111 for ECONNREFUSED.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_errno: Option<u16>,
    /// Bytes received from the client.
    pub bytes_from_client: u64,
    /// Bytes received from the endpoint; absent if replies bypass the node, or only a lost node has counted them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_from_endpoint: Option<u64>,
    /// Time from the accept to the end.
    pub duration_milliseconds: u64,
    /// Response time, round-trip times and retransmissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub performance: Option<crate::performance::SessionPerformance>,
}

/// A class of close reasons.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub enum ClosedOutcome {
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
