//! `connection` of a ClientTrafficPolicy: connection limits and rate limits.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::resource::GatewayDuration;
use crate::resource::rules::repeated;
use crate::resource::time_span::DurationBounds;
use crate::settings::{AcceptLimit, ClientPrefix, ClusterGuard, LimitScope, Rate};
use crate::validation::FieldErrors;

/// Connection and rate limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientConnection {
    /// Limits on concurrent connections.
    #[serde(skip_serializing_if = "is_default")]
    pub connection_limit: ClientConnectionLimit,
    /// Rate limits on new connections and new UDP flows.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: ClientRateLimit,
    /// Limits on TCP and TLS connections at which further clients wait, instead of being refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4))]
    pub accept_limits: Vec<AcceptLimit>,
}

/// Limits on TCP and TLS connections; those of UDP flows are in `udp`. A connection over a limit is refused with
/// `connection_limit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientConnectionLimit {
    /// Maximum connections per listener. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub value: Option<u32>,
    /// Maximum connections per client and listener. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub per_client: Option<u32>,
    /// Maximum connections per route, across all listeners. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub per_route: Option<u32>,
    /// Whether `value`, `perClient` and `perRoute` apply to each node or to the whole cluster. Default: Node.
    #[serde(skip_serializing_if = "is_default")]
    pub scope: LimitScope,
    /// Closes a session this long after it was accepted, even if it is active. Default: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_connection_duration: Option<GatewayDuration>,
}

/// Rate limits on new connections and flows; one over a limit is refused with `rate_limited`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientRateLimit {
    /// Rate limit per listener. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<ConnectionRate>,
    /// Rate limit per client and listener. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<ConnectionRate>,
    /// Whether `listener` and `client` apply to each node or to the whole cluster. Default: Node.
    #[serde(skip_serializing_if = "is_default")]
    pub scope: LimitScope,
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
    pub(crate) fn cluster_guard(&self) -> ClusterGuard {
        let limit = Some(&self.connection_limit).filter(|limit| limit.scope == LimitScope::Cluster);
        let rate = Some(&self.rate_limit).filter(|rate| rate.scope == LimitScope::Cluster);
        ClusterGuard {
            connections: limit.and_then(|limit| limit.value),
            connections_per_client: limit.and_then(|limit| limit.per_client),
            connections_per_route: limit.and_then(|limit| limit.per_route),
            rate: rate.and_then(|rate| rate.listener.as_ref().map(ConnectionRate::settings)),
            rate_per_client: rate.and_then(|rate| rate.client.as_ref().map(ConnectionRate::settings)),
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        check_accept_limits(&self.accept_limits, &format!("{path}.acceptLimits"), errors);
        let limit = &self.connection_limit;
        DurationBounds::LAST.check(
            limit.max_connection_duration.as_ref(),
            &format!("{path}.connectionLimit.maxConnectionDuration"),
            errors,
        );
        if limit.scope == LimitScope::Cluster && limit.value.or(limit.per_client).or(limit.per_route).is_none() {
            errors.forbidden(
                format!("{path}.connectionLimit.scope"),
                "must only be Cluster together with a limit: set value, perClient or perRoute",
            );
        }
        let rate = &self.rate_limit;
        if rate.scope == LimitScope::Cluster && rate.listener.is_none() && rate.client.is_none() {
            errors.forbidden(
                format!("{path}.rateLimit.scope"),
                "must only be Cluster together with a rate: set listener or client",
            );
        }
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

fn check_accept_limits(limits: &[AcceptLimit], path: &str, errors: &mut FieldErrors) {
    for (index, limit) in limits.iter().enumerate() {
        if limit.connections.or(limit.connections_per_second).is_none() {
            errors.forbidden(
                format!("{path}[{index}]"),
                "must limit something: set connections or connectionsPerSecond",
            );
        }
    }
    let names = Vec::from_iter(limits.iter().map(|limit| &limit.name));
    for (index, first) in repeated(&names) {
        errors.duplicate(
            format!("{path}[{index}].name"),
            format_args!("it is {path}[{first}].name too"),
        );
    }
}
