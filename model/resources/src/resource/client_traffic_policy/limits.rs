//! `connection` of a ClientTrafficPolicy: connection limits and rate limits.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::resource::TimeSpan;
use crate::resource::time_span::DurationBounds;
use crate::settings::{ClientPrefix, Rate};
use crate::validation::FieldErrors;

/// Connection and rate limits. Each node enforces them separately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientConnection {
    /// Limits on concurrent connections.
    #[serde(skip_serializing_if = "is_default")]
    pub connection_limit: ClientConnectionLimit,
    /// Rate limits on new connections and new UDP flows.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: ClientRateLimit,
}

/// Limits on TCP and TLS connections; those of UDP flows are in `udp`. A connection over a limit is refused with
/// `connection_limit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientConnectionLimit {
    /// Maximum connections per listener, on each node. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub value: Option<u32>,
    /// Maximum connections per client and listener, on each node. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub per_client: Option<u32>,
    /// Maximum connections per route, across all listeners, on each node. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub per_route: Option<u32>,
    /// Closes a session this long after it was accepted, even if it is active. Default: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connection_duration: Option<TimeSpan>,
}

/// Rate limits on new connections and flows; one over a limit is refused with `rate_limited`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientRateLimit {
    /// Rate limit per listener, on each node. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<ConnectionRate>,
    /// Rate limit per client and listener, on each node. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<ConnectionRate>,
}

/// A token bucket of size `burst` that refills at `connections` per `unit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectionRate {
    /// New connections allowed per `unit`.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub connections: u32,
    /// Time unit of the rate.
    #[serde(default)]
    pub unit: RateUnit,
    /// Size of the token bucket. Default: `connections`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub burst: Option<u32>,
}

/// Time unit of a rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RateUnit {
    /// One second.
    #[default]
    Second,
    /// 60 s.
    Minute,
    /// 3600 s.
    Hour,
}

/// The prefix lengths that identify a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientIdentity {
    /// Prefix length that identifies an IPv4 client.
    #[schemars(range(min = 1, max = 32))]
    pub ipv4_prefix_length: u8,
    /// Prefix length that identifies an IPv6 client. The default, 64, is the usual allocation of one household or host.
    #[schemars(range(min = 1, max = 128))]
    pub ipv6_prefix_length: u8,
}

/// How a client is refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RefusalAction {
    /// Send a TCP reset at once. A datagram is dropped without a reply.
    #[default]
    Reset,
    /// Drop the connection silently if the node has `CAP_NET_ADMIN`, otherwise reset it. The client gets a reset from the kernel
    /// when it next sends data, or times out.
    Drop,
}

impl Default for ClientIdentity {
    fn default() -> Self {
        ClientIdentity {
            ipv4_prefix_length: 32,
            ipv6_prefix_length: 64,
        }
    }
}

impl ClientIdentity {
    /// Converts to the data plane's settings.
    pub(super) fn prefix(&self) -> ClientPrefix {
        ClientPrefix {
            v4: self.ipv4_prefix_length,
            v6: self.ipv6_prefix_length,
        }
    }
}

impl RateUnit {
    fn length(self) -> Duration {
        match self {
            RateUnit::Second => Duration::from_secs(1),
            RateUnit::Minute => Duration::from_secs(60),
            RateUnit::Hour => Duration::from_secs(3600),
        }
    }
}

impl ConnectionRate {
    /// Converts to the data plane's settings.
    pub(super) fn settings(&self) -> Rate {
        Rate {
            amount: u64::from(self.connections),
            period: self.unit.length(),
            burst: u64::from(self.burst.unwrap_or(self.connections)),
        }
    }
}

impl ClientConnection {
    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        let limit = &self.connection_limit;
        DurationBounds::LAST.check(
            limit.max_connection_duration.as_ref(),
            &format!("{path}.connectionLimit.maxConnectionDuration"),
            errors,
        );
        if let (Some(all), Some(one)) = (limit.value, limit.per_client)
            && one > all
        {
            errors.invalid(
                format!("{path}.connectionLimit.perClient"),
                &one.into(),
                format_args!("must be at most value, {all}"),
            );
        }
    }
}
