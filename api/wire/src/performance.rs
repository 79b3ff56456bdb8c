//! The wire type of a session's response time, round-trip times and retransmissions.

use guideway_plan::session::Performance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The figures that show whether the endpoint, its link or the client is slow. One that was not measured is absent.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionPerformance {
    /// The longest time from the client's last byte to the endpoint's next; for UDP, the time to the first reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_microseconds: Option<u32>,
    /// Round-trip time between the node and the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_rtt_microseconds: Option<u32>,
    /// Round-trip time between the node and the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_rtt_microseconds: Option<u32>,
    /// Retransmissions after a loss between the node and the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_retransmits: Option<u32>,
    /// Retransmissions after a loss between the node and the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_retransmits: Option<u32>,
}

impl SessionPerformance {
    /// `None` if nothing was measured.
    pub fn of(performance: Performance) -> Option<SessionPerformance> {
        (performance != Performance::default()).then_some(SessionPerformance {
            response_microseconds: performance.response_us,
            client_rtt_microseconds: performance.rtt_us[0],
            endpoint_rtt_microseconds: performance.rtt_us[1],
            client_retransmits: performance.retransmits[0],
            endpoint_retransmits: performance.retransmits[1],
        })
    }
}
