//! `connection` of a ClientTrafficPolicy: how many sessions, and how many new ones in a time.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::plan::{ClientPrefix, Rate};
use crate::resource::time_span::{SpanBounds, TimeSpan};
use crate::validation::Faults;

/// Bounds of connections. All of them hold on each node by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientConnection {
    /// Limits.
    #[serde(skip_serializing_if = "is_default")]
    pub connection_limit: ClientConnectionLimit,
    /// How many new connections, and new UDP flows, in a time.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: ClientRateLimit,
}

/// Limits of TCP and TLS connections; those of UDP flows are in `udp`. One that begins beyond a limit is refused with
/// `connection_limit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientConnectionLimit {
    /// Connections at most of a listener, on each node. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub value: Option<u32>,
    /// Connections at most of one client with a listener, on each node. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub per_client: Option<u32>,
    /// Connections at most of one route, through whichever listener, on each node. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub per_route: Option<u32>,
    /// A session is closed this long after it was accepted, whatever it does. Default: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connection_duration: Option<TimeSpan>,
}

/// How many new connections and flows in a time; one beyond it is refused with `rate_limited`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientRateLimit {
    /// Of a listener, on each node. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<ConnectionRate>,
    /// Of one client with a listener, on each node. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<ConnectionRate>,
}

/// New connections in a time: a bucket that holds `burst` of them and fills with `connections` in each `unit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectionRate {
    /// So many.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub connections: u32,
    /// In each of these.
    #[serde(default)]
    pub unit: RateUnit,
    /// So many at once, after a silence. Default: `connections`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub burst: Option<u32>,
}

/// The time of a rate.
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

/// What counts as one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientIdentity {
    /// Bits of an IPv4 address that are the client.
    #[schemars(range(min = 1, max = 32))]
    pub ipv4_prefix_length: u8,
    /// Bits of an IPv6 address that are the client. The default, 64, is what one household or host has.
    #[schemars(range(min = 1, max = 128))]
    pub ipv6_prefix_length: u8,
}

/// How clients that are refused learn of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RefusalAction {
    /// By a reset at once. A datagram gets no answer.
    #[default]
    Reset,
    /// Not at all, where the node may do that (`CAP_NET_ADMIN`), else by a reset: the client learns of it from the kernel
    /// when it sends something, or from its own timeout.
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
    /// What the data plane takes.
    pub(super) fn prefix(&self) -> ClientPrefix {
        ClientPrefix {
            v4: self.ipv4_prefix_length,
            v6: self.ipv6_prefix_length,
        }
    }
}

impl RateUnit {
    /// How long it is.
    fn length(self) -> Duration {
        match self {
            RateUnit::Second => Duration::from_secs(1),
            RateUnit::Minute => Duration::from_secs(60),
            RateUnit::Hour => Duration::from_secs(3600),
        }
    }
}

impl ConnectionRate {
    /// What the data plane takes.
    pub(super) fn settings(&self) -> Rate {
        Rate {
            amount: u64::from(self.connections),
            period: self.unit.length(),
            burst: u64::from(self.burst.unwrap_or(self.connections)),
        }
    }
}

impl ClientConnection {
    pub(super) fn check(&self, path: &str, faults: &mut Faults) {
        let limit = &self.connection_limit;
        SpanBounds::LAST.check(
            limit.max_connection_duration.as_ref(),
            &format!("{path}.connectionLimit.maxConnectionDuration"),
            faults,
        );
        if let (Some(all), Some(one)) = (limit.value, limit.per_client)
            && one > all
        {
            faults.invalid(
                format!("{path}.connectionLimit.perClient"),
                &one.into(),
                format_args!("must be at most value, {all}"),
            );
        }
    }
}
