//! `circuitBreaker` of a BackendTrafficPolicy: how much an endpoint gets at a time. The names are Envoy Gateway's.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::Faults;

/// How many sessions wait for one endpoint unless something else is asked for: as many as in Envoy Gateway.
const PENDING: u32 = 1024;

/// How much an endpoint gets at a time, through one route, from each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CircuitBreaker {
    /// Of each endpoint by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_endpoint: Option<PerEndpointCircuitBreaker>,
    /// TCP and TLS sessions at most that wait for one endpoint which has as many as it may; 0: none. One waits as long as a
    /// connection may take (`timeout.tcp.connectTimeout`), and then tries the next endpoint. Default 1024.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pending_requests: Option<u32>,
}

/// What one endpoint gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PerEndpointCircuitBreaker {
    /// TCP and TLS sessions at most with one endpoint. Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_connections: Option<u32>,
}

impl CircuitBreaker {
    /// Sessions at most with one endpoint, if that is limited, and those that may wait for it.
    pub(super) fn settings(&self) -> (Option<u32>, u32) {
        let most = self.per_endpoint.as_ref().and_then(|each| each.max_connections);
        (most, self.max_pending_requests.unwrap_or(PENDING))
    }

    pub(super) fn check(&self, path: &str, faults: &mut Faults) {
        if self.settings().0.is_none() && self.max_pending_requests.is_some() {
            faults.forbidden(
                format!("{path}.maxPendingRequests"),
                "must only be set beside perEndpoint.maxConnections: nothing waits for an endpoint that is not limited",
            );
        }
    }
}
