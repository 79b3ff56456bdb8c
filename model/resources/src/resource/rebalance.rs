//! guideway.dev/v1alpha1 Rebalance: moves a route's long-lived connections to the endpoints that lack them.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::GatewayDuration;
use super::rules::{IMMUTABLE, Rules};
use super::time_span::DurationBounds;
use crate::format;
use crate::kind::Kind;
use crate::meta::{Condition, ObjectMeta, Timestamp, is_default};
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 Rebalance: closes the fewest TCP connections of a route that bring each endpoint near its share, and steers
/// the reconnects. It runs once; deleting it cancels it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebalance {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: RebalanceSpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: RebalanceStatus,
}

/// `spec` of a Rebalance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceSpec {
    /// The route, in the same namespace; immutable.
    pub target_ref: RebalanceTarget,
    /// How far an endpoint's connections may differ from its share, in percent of that share.
    #[serde(default = "default_percent")]
    #[schemars(range(min = 1, max = 100))]
    pub tolerance_percent: u8,
    /// The rate at which connections are closed.
    #[serde(default)]
    pub pace: RebalancePace,
    /// It stops when the route's additional errors exceed this percentage of the connections that it has recently closed.
    #[serde(default = "default_percent")]
    #[schemars(range(max = 100))]
    pub max_error_percent: u8,
    /// How long to wait for clients to reconnect. Default 30s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reconnect_timeout: Option<GatewayDuration>,
}

/// The route of a Rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceTarget {
    /// Kind of the route.
    pub kind: RebalanceTargetKind,
    /// Name of the route.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub name: String,
}

/// The kinds of route that have connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RebalanceTargetKind {
    /// A TCPRoute.
    #[default]
    #[serde(rename = "TCPRoute")]
    TcpRoute,
    /// A TLSRoute.
    #[serde(rename = "TLSRoute")]
    TlsRoute,
}

/// The rate at which a Rebalance closes connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RebalancePace {
    /// The most connections that are closed per second, across the cluster.
    #[schemars(range(min = 1, max = 10_000))]
    pub sessions_per_second: u32,
}

/// `status` of a Rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RebalanceStatus {
    /// Progress of the rebalance.
    pub phase: RebalancePhase,
    /// What it is doing, or why it ended, in CamelCase.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Human-readable details.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The fewest closes that reach balance from the first count.
    pub minimum: u64,
    /// Connections closed so far, including those that the nodes are closing in this second.
    pub closed: u64,
    /// Connections that are still to be closed.
    pub remaining: u64,
    /// Connections that the route has lost since the start, and that are expected back.
    pub reconnecting: u64,
    /// Failed sessions and redispatches of the route since the start.
    pub errors: u64,
    /// The route's error rate before the start.
    pub baseline_errors_per_minute: u64,
    /// The endpoints that take new connections.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["address"]))]
    pub endpoints: Vec<RebalanceEndpoint>,
    /// When the leader first counted the connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Timestamp>,
    /// `Balanced`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Progress of a Rebalance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RebalancePhase {
    /// The leader has not reported yet.
    #[default]
    Pending,
    /// Connections are being steered and closed.
    Running,
    /// It has ended with every endpoint within the tolerance.
    Balanced,
    /// It has ended without balance; the reason says why.
    Stopped,
}

/// The connections of one endpoint, summed over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceEndpoint {
    /// Address and port.
    #[schemars(with = "String")]
    pub address: SocketAddr,
    /// At the first count.
    pub before: u64,
    /// At the latest count.
    pub current: u64,
    /// Its exact share by weight, rounded.
    pub target: u64,
    /// At the end: planned while the rebalance runs, and counted once it has ended.
    pub after: u64,
    /// Its relative share of new connections while the rebalance runs. If all are 0, the route's own weights apply.
    pub steering_weight: u64,
}

impl Rebalance {
    /// Maximum number of Rebalances in a namespace, including those that have ended; a create beyond it is refused.
    pub const MAX_PER_NAMESPACE: usize = 256;

    /// Maximum number of unfinished Rebalances in a namespace; a create beyond it is refused.
    pub const MAX_RUNNING_PER_NAMESPACE: usize = 4;

    /// Maximum number of unfinished Rebalances; a create beyond it is refused. Each scans every node's sessions twice a second.
    pub const MAX_RUNNING: usize = 8;

    /// Maximum number of endpoints, because every report lists them. A Rebalance of a larger route stops.
    pub const MAX_ENDPOINTS: usize = 1000;

    /// Whether it has ended.
    pub fn is_finished(&self) -> bool {
        matches!(self.status.phase, RebalancePhase::Balanced | RebalancePhase::Stopped)
    }

    /// The steering weights that are not 0; none once it has ended.
    pub fn steering(&self) -> impl Iterator<Item = (SocketAddr, u64)> {
        let endpoints = self.status.endpoints.iter().filter(|_| !self.is_finished());
        let weights = endpoints.map(|endpoint| (endpoint.address, endpoint.steering_weight));
        weights.filter(|(_, weight)| *weight > 0)
    }
}

impl RebalanceSpec {
    /// `reconnectTimeout`, or its default.
    pub fn reconnect_timeout(&self) -> Duration {
        let timeout = self.reconnect_timeout.as_ref();
        timeout.map_or(Duration::from_secs(30), GatewayDuration::length)
    }
}

impl RebalanceTargetKind {
    /// The stored kind.
    pub fn kind(self) -> Kind {
        match self {
            RebalanceTargetKind::TcpRoute => Kind::TcpRoute,
            RebalanceTargetKind::TlsRoute => Kind::TlsRoute,
        }
    }
}

impl fmt::Display for RebalanceTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.kind().info().name, self.name)
    }
}

fn default_percent() -> u8 {
    10
}

impl Default for RebalanceSpec {
    fn default() -> Self {
        RebalanceSpec {
            target_ref: RebalanceTarget::default(),
            tolerance_percent: default_percent(),
            pace: RebalancePace::default(),
            max_error_percent: default_percent(),
            reconnect_timeout: None,
        }
    }
}

impl Default for RebalancePace {
    fn default() -> Self {
        RebalancePace {
            sessions_per_second: 50,
        }
    }
}

impl Rules for Rebalance {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        DurationBounds::WAIT.check(self.spec.reconnect_timeout.as_ref(), "spec.reconnectTimeout", errors);
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (target, stored) = (&self.spec.target_ref, &old.spec.target_ref);
        if target != stored {
            errors.broken_rule(
                "spec.targetRef",
                IMMUTABLE,
                format_args!("it is {stored} and cannot become {target}; create another Rebalance"),
            );
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
