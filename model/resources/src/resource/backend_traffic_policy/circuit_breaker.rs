//! `circuitBreaker` of a BackendTrafficPolicy: per-endpoint connection limits. The field names are Envoy Gateway's.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::resource::GatewayDuration;
use crate::resource::time_span::DurationBounds;
use crate::settings::LimitScope;
use crate::validation::FieldErrors;

/// The default queue length per endpoint, as in Envoy Gateway.
const PENDING: u32 = 1024;

/// Connection limits of an endpoint, counted per route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CircuitBreaker {
    /// Limits that apply to each endpoint separately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_endpoint: Option<PerEndpointCircuitBreaker>,
    /// Maximum number of TCP and TLS sessions queued for one endpoint that is at its connection limit; 0 disables queueing. A
    /// session waits up to `timeout.tcp.connectTimeout`, and then tries the next endpoint. Default 1024.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pending_requests: Option<u32>,
    /// Closes a connection that is still queued this long after it was accepted. Default: it waits for `connectTimeout` at each
    /// endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_timeout: Option<GatewayDuration>,
    /// Whether `perEndpoint.maxConnections` applies to each node or to the whole cluster. Each node has its own queue. Default: Node.
    #[serde(skip_serializing_if = "is_default")]
    pub scope: LimitScope,
}

/// Limits of one endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PerEndpointCircuitBreaker {
    /// Maximum number of TCP and TLS sessions to one endpoint. Default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_connections: Option<u32>,
}

impl CircuitBreaker {
    /// The per-endpoint connection limit, if any, and the queue length.
    pub(super) fn settings(&self) -> (Option<u32>, u32) {
        let limit = self.per_endpoint.as_ref().and_then(|each| each.max_connections);
        (limit, self.max_pending_requests.unwrap_or(PENDING))
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        if self.settings().0.is_none() && self.scope == LimitScope::Cluster {
            errors.forbidden(
                format!("{path}.scope"),
                "must only be Cluster together with a limit: set perEndpoint.maxConnections",
            );
        }
        for (field, is_set) in [
            ("maxPendingRequests", self.max_pending_requests.is_some()),
            ("queueTimeout", self.queue_timeout.is_some()),
        ] {
            if is_set && self.settings().0.is_none() {
                errors.forbidden(
                    format!("{path}.{field}"),
                    "must only be set together with perEndpoint.maxConnections: without that limit no connection is queued",
                );
            }
        }
        DurationBounds::WAIT.check(self.queue_timeout.as_ref(), &format!("{path}.queueTimeout"), errors);
    }
}
