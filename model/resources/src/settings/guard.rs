//! A listener's admission control settings for the data plane.

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::SourceFilter;
use crate::format;

/// A listener's ACL, connection limits and rate limits. Except for `cluster`, all limits are per node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardSettings {
    /// The source address ACL; `None` allows all.
    pub sources: Option<Arc<SourceFilter>>,
    /// How connections are rejected.
    pub refusal: Refusal,
    /// The prefix lengths that identify a client.
    pub client: ClientPrefix,
    /// Maximum TCP and TLS sessions on the listener.
    pub connections: Option<u32>,
    /// Maximum sessions per client on the listener.
    pub connections_per_client: Option<u32>,
    /// Maximum sessions per route, across all listeners.
    pub connections_per_route: Option<u32>,
    /// The listener's rate limit for new sessions, including UDP flows.
    pub rate: Option<Rate>,
    /// The per-client rate limit for new sessions, including UDP flows.
    pub rate_per_client: Option<Rate>,
    /// Limits on UDP traffic.
    pub datagrams: DatagramBounds,
    /// Those of the limits above that also apply to the sum over all nodes.
    pub cluster: ClusterGuard,
}

/// A listener's limits with `scope: Cluster`. They cover all of its addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterGuard {
    /// Maximum TCP and TLS sessions on the listener.
    pub connections: Option<u32>,
    /// Maximum sessions per client on the listener.
    pub connections_per_client: Option<u32>,
    /// Maximum sessions per route, across all listeners.
    pub connections_per_route: Option<u32>,
    /// The listener's rate limit for new sessions, including UDP flows.
    pub rate: Option<Rate>,
    /// The per-client rate limit for new sessions, including UDP flows.
    pub rate_per_client: Option<Rate>,
}

/// A limit at which a listener stops accepting, so that clients wait in the listen backlog. It applies to each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcceptLimit {
    /// The listeners of a namespace that use the same name count their connections together.
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub name: String,
    /// Maximum open connections. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub connections: Option<u32>,
    /// Maximum new connections per second. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub connections_per_second: Option<u32>,
}

/// Where sessions are counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum LimitScope {
    /// Each node counts its own sessions.
    #[default]
    Node,
    /// The sessions of all nodes count together.
    Cluster,
}

/// How a connection is rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Refusal {
    /// Send a reset immediately.
    #[default]
    Reset,
    /// Drop silently, if the process has the privilege.
    Drop,
}

/// The prefix lengths that identify a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientPrefix {
    /// IPv4 prefix length, 1 to 32.
    pub v4: u8,
    /// IPv6 prefix length, 1 to 128.
    pub v6: u8,
}

/// A token bucket of size `burst` that gains `amount` tokens per `period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// Tokens per period; at least 1.
    pub amount: u64,
    /// The refill period.
    pub period: Duration,
    /// The bucket size; at least 1.
    pub burst: u64,
}

/// Per-client limits on a listener's UDP traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatagramBounds {
    /// Rate limit for datagrams from the client.
    pub packets: Option<Rate>,
    /// Rate limit for their payload bytes.
    pub bytes: Option<Rate>,
    /// The limit on replies.
    pub amplification: Option<Amplification>,
}

/// Limits replies to a client whose source address may be spoofed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amplification {
    /// Maximum reply bytes per received byte.
    pub ratio: u32,
    /// The number of exchanges after which the limit is lifted; 0 means never.
    pub proved_after: u32,
}

impl Default for ClientPrefix {
    fn default() -> Self {
        ClientPrefix { v4: 32, v6: 64 }
    }
}
