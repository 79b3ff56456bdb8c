//! `udp` of a ClientTrafficPolicy: limits on flows and datagrams.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::settings::{Amplification, DatagramBounds, Rate};
use crate::validation::FieldErrors;

/// UDP limits, on each node. New flows over `maxFlows` or `maxFlowsPerClient` are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientUdp {
    /// Maximum flows per listener, on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_flows: Option<u32>,
    /// Maximum flows per client (see `client`) and listener, on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_flows_per_client: Option<u32>,
    /// Datagram rate limit per client.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: DatagramRateLimit,
    /// Protection against reflection and amplification attacks. Default: off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub amplification: Option<AmplificationGuard>,
}

/// Rate limit per client and listener, across all of the client's flows, on each node. A datagram over it is dropped with
/// `rate_limited`. The burst is one second's worth.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatagramRateLimit {
    /// Datagrams per second. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000_000))]
    pub packets_per_second: Option<u64>,
    /// Payload bytes per second; at least one datagram of the maximum size. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 65_536, max = 10_000_000_000_u64))]
    pub bytes_per_second: Option<u64>,
}

/// Limits the replies to a client whose source address may be spoofed. A reply over the limit is dropped with `amplification`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AmplificationGuard {
    /// Maximum reply bytes for each byte received.
    #[schemars(range(min = 1, max = 1000))]
    pub ratio: u32,
    /// Number of exchanges after which the limit is lifted from a flow. An exchange is a client datagram that follows a reply. An
    /// attacker who spoofs an address can keep sending without seeing replies, so use this only with endpoints that validate the
    /// client's address before they send large replies, as QUIC does. Default 0: never.
    #[schemars(range(max = 1000))]
    pub proved_after_exchanges: u32,
}

impl Default for AmplificationGuard {
    fn default() -> Self {
        // The ratio is that of QUIC (RFC 9000, 8.1).
        AmplificationGuard {
            ratio: 3,
            proved_after_exchanges: 0,
        }
    }
}

impl AmplificationGuard {
    /// Converts to the data plane's settings.
    pub fn bound(&self) -> Amplification {
        Amplification {
            ratio: self.ratio,
            proved_after: self.proved_after_exchanges,
        }
    }
}

impl ClientUdp {
    /// The datagram limits for the data plane. Flow limits are separate.
    pub(super) fn bounds(&self) -> DatagramBounds {
        let each_second = |amount: Option<u64>| {
            amount.map(|amount| Rate {
                amount,
                period: Duration::from_secs(1),
                burst: amount,
            })
        };
        DatagramBounds {
            packets: each_second(self.rate_limit.packets_per_second),
            bytes: each_second(self.rate_limit.bytes_per_second),
            amplification: self.amplification.as_ref().map(AmplificationGuard::bound),
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        if let (Some(all), Some(one)) = (self.max_flows, self.max_flows_per_client)
            && one > all
        {
            errors.invalid(
                format!("{path}.maxFlowsPerClient"),
                &one.into(),
                format_args!("must be at most maxFlows, {all}"),
            );
        }
    }
}
