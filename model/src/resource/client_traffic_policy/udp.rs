//! `udp` of a ClientTrafficPolicy: what flows and their datagrams may be.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::plan::{Amplification, DatagramBounds, Rate};
use crate::validation::Faults;

/// Bounds of UDP flows, on each node; beyond `maxFlows` and `maxFlowsPerClient` new flows are not admitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientUdp {
    /// Flows at most on each listener, on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_flows: Option<u32>,
    /// Flows at most of one client (see `client`) on each listener, on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_flows_per_client: Option<u32>,
    /// What one client may send.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: DatagramRateLimit,
    /// Guards others against answers to questions that they did not ask. Default: off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub amplification: Option<AmplificationGuard>,
}

/// What one client may send to a listener, through all of its flows together, on each node. A datagram beyond it is dropped
/// with `rate_limited`. After a silence a second's worth may come at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatagramRateLimit {
    /// Datagrams in a second. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000_000))]
    pub packets_per_second: Option<u64>,
    /// Bytes of their contents in a second; at least one datagram of the greatest length. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 65_536, max = 10_000_000_000_u64))]
    pub bytes_per_second: Option<u64>,
}

/// Bounds what is answered to a client that may not be who it says it is. An answer beyond the bound is dropped with
/// `amplification`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AmplificationGuard {
    /// Bytes answered at most for each byte received.
    #[schemars(range(min = 1, max = 1000))]
    pub ratio: u32,
    /// Exchanges after which a flow is bounded no more: datagrams of the client that came after an answer to those before. Who
    /// forges an address sees no answers, but can send on without them, so this is only for endpoints that make sure themselves
    /// of who asks before they answer at length, as QUIC does. Default: 0, which is never.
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
    /// What the data plane takes.
    pub fn bound(&self) -> Amplification {
        Amplification {
            ratio: self.ratio,
            proved_after: self.proved_after_exchanges,
        }
    }
}

impl ClientUdp {
    /// What the data plane takes, less the numbers of flows.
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

    pub(super) fn check(&self, path: &str, faults: &mut Faults) {
        if let (Some(all), Some(one)) = (self.max_flows, self.max_flows_per_client)
            && one > all
        {
            faults.invalid(
                format!("{path}.maxFlowsPerClient"),
                &one.into(),
                format_args!("must be at most maxFlows, {all}"),
            );
        }
    }
}
