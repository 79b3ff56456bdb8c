//! Wire types of `TrafficStats`.

use std::borrow::Cow;

use guideway_plan::traffic::{Latencies, Stats};
use guideway_resources::meta::Timestamp;
use guideway_state::inventory::Availability;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ListenerRef, TransportProtocol};

/// Traffic statistics of the cluster, a namespace, a listener, a route or an endpoint. Each node counts from its own start.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatsBody {
    /// What the statistics are about.
    pub spec: StatsSpec,
    /// Its state and its statistics.
    pub status: StatsStatus,
}

/// What statistics are about.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatsSpec {
    /// Cluster, Namespace, Listener, Route or Endpoint.
    pub scope: StatsScope,
    /// The listener, with scope Listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<ListenerRef>,
    /// namespace/name of the route, with scope Route or Endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// TCPRoute, UDPRoute or TLSRoute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route_kind: Option<Cow<'static, str>>,
    /// Transport protocol of the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<TransportProtocol>,
    /// address:port of the endpoint, with scope Endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Name of the endpoint's server, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Name of the ExposedService that the listener or the route is a part of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
}

/// The level at which sessions are summed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StatsScope {
    Cluster,
    Namespace,
    Listener,
    Route,
    Endpoint,
}

/// Whether new sessions can be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StatsState {
    Up,
    Degraded,
    Down,
    Draining,
    Standby,
    Inactive,
}

/// State and statistics.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatsStatus {
    /// Up; Degraded if it has a problem, or something below it is down; Down; Draining for an endpoint that only finishes its sessions;
    /// Standby for an unused standby endpoint; Inactive for a route that no listener serves, a listener without a route, or an endpoint
    /// with weight 0.
    pub state: StatsState,
    /// Why clients are not served, the worst first.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub problems: Vec<StatsProblem>,
    /// The route's endpoints, with scope Route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoints: Option<EndpointCounts>,
    /// True for a route whose packets bypass the nodes' firewalls on a listener without an ACL.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub unfiltered: bool,
    /// The sum over the nodes that responded.
    pub total: Counters,
    /// The share of each node that has had traffic.
    pub nodes: Vec<NodeCounters>,
    /// The history, summed over the nodes; present if the parameter history is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<StatsHistory>,
}

/// A reason why clients are not served.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StatsProblem {
    /// Machine-readable reason, in CamelCase.
    pub reason: String,
    /// The cause and the remedy.
    pub message: String,
    /// The cause alone.
    #[serde(default)]
    pub cause: String,
    /// The remedy alone.
    #[serde(default)]
    pub remedy: String,
    /// The revision whose confirmation dismisses the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// Endpoints of a route.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EndpointCounts {
    /// Endpoints that are up.
    pub up: usize,
    /// All endpoints.
    pub total: usize,
}

/// Statistics of one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeCounters {
    /// Name of the node.
    pub name: String,
    /// Its statistics.
    pub total: Counters,
}

/// Counters, rates and latency.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Counters {
    /// Open sessions.
    pub active_sessions: u64,
    /// Sessions accepted or denied; for an endpoint, connection attempts.
    pub sessions: u64,
    /// Bytes received from clients.
    pub bytes_from_client: u64,
    /// Bytes received from endpoints.
    pub bytes_from_endpoint: u64,
    /// Sessions that ended with an error; for an endpoint, also failed connection attempts.
    pub errors: u64,
    /// Failed connection attempts, including those that were retried.
    pub connect_failures: u64,
    /// Redispatches to another endpoint.
    pub retries: u64,
    /// Sessions refused by an ACL, a limit or client certificate verification.
    pub denials: u64,
    /// Sessions ended by a timeout.
    pub timeouts: u64,
    /// Sessions reset by the client or the endpoint.
    pub resets: u64,
    /// Closed sessions by close reason, in alphabetical order.
    pub close_reasons: Vec<ReasonCount>,
    /// Means per second over the last 10 to 20 seconds.
    pub rates: StatsRates,
    /// Duration of the successful TCP connection attempts of the last 5 to 10 minutes; absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_time: Option<Percentiles>,
    /// Time from a client's last byte to the endpoint's next; for UDP, to the first reply. From the last 5 to 10 seconds that had
    /// samples; absent after ten minutes without any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_time: Option<Percentiles>,
    /// TCP round-trip time between the nodes and the clients, over the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_rtt: Option<Percentiles>,
    /// TCP round-trip time between the nodes and the endpoints, over the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_rtt: Option<Percentiles>,
    /// TCP retransmissions after a loss between the nodes and the clients.
    pub client_retransmits: u64,
    /// TCP retransmissions after a loss between the nodes and the endpoints.
    pub endpoint_retransmits: u64,
}

/// Sessions with one close reason.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReasonCount {
    /// The close reason.
    pub reason: String,
    /// Number of sessions.
    pub count: u64,
}

/// Counts per second.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatsRates {
    /// New sessions per second.
    pub sessions: f64,
    /// Errors per second.
    pub errors: f64,
    /// Bytes per second from clients.
    pub bytes_from_client: f64,
    /// Bytes per second from endpoints.
    pub bytes_from_endpoint: f64,
}

/// Upper bounds of histogram buckets, which are at most 25% too high.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Percentiles {
    /// Median, in microseconds.
    pub p50_microseconds: u64,
    /// 90th percentile, in microseconds.
    pub p90_microseconds: u64,
    /// 99th percentile, in microseconds.
    pub p99_microseconds: u64,
}

/// One value per complete step, oldest first. All lists have the same length.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatsHistory {
    /// End of the last step.
    pub end: Timestamp,
    /// Length of a step: 10, or 300 for more than an hour.
    pub step_seconds: u64,
    /// So many steps at the start lack the share of a node that was lost or has started since. A zero among them is a gap.
    pub incomplete_steps: usize,
    /// Open sessions at the end of each step.
    pub active_sessions: Vec<u64>,
    /// New sessions in each step.
    pub sessions: Vec<u64>,
    /// Errors in each step.
    pub errors: Vec<u64>,
    /// Bytes from clients in each step.
    pub bytes_from_client: Vec<u64>,
    /// Bytes from endpoints in each step.
    pub bytes_from_endpoint: Vec<u64>,
}

impl From<Availability> for StatsState {
    fn from(availability: Availability) -> Self {
        match availability {
            Availability::Up => Self::Up,
            Availability::Degraded => Self::Degraded,
            Availability::Down => Self::Down,
            Availability::Draining => Self::Draining,
            Availability::Standby => Self::Standby,
            Availability::Inactive => Self::Inactive,
        }
    }
}

impl From<&Stats> for Counters {
    fn from(stats: &Stats) -> Self {
        let rounded = |rate: f64| (rate * 100.0).round() / 100.0;
        let reasons = stats.close_reasons.iter().map(|(reason, count)| ReasonCount {
            reason: reason.clone(),
            count: *count,
        });
        Counters {
            active_sessions: stats.active,
            sessions: stats.sessions,
            bytes_from_client: stats.bytes[0],
            bytes_from_endpoint: stats.bytes[1],
            errors: stats.errors,
            connect_failures: stats.connect_failures,
            retries: stats.retries,
            denials: stats.denials,
            timeouts: stats.timeouts,
            resets: stats.resets,
            close_reasons: reasons.collect(),
            rates: StatsRates {
                sessions: rounded(stats.rates.sessions),
                errors: rounded(stats.rates.errors),
                bytes_from_client: rounded(stats.rates.bytes[0]),
                bytes_from_endpoint: rounded(stats.rates.bytes[1]),
            },
            connect_time: percentiles(&stats.connect_times),
            response_time: percentiles(&stats.response_times),
            client_rtt: percentiles(&stats.round_trip_times[0]),
            endpoint_rtt: percentiles(&stats.round_trip_times[1]),
            client_retransmits: stats.retransmits[0],
            endpoint_retransmits: stats.retransmits[1],
        }
    }
}

fn percentiles(latencies: &Latencies) -> Option<Percentiles> {
    Some(Percentiles {
        p50_microseconds: latencies.percentile_micros(50)?,
        p90_microseconds: latencies.percentile_micros(90)?,
        p99_microseconds: latencies.percentile_micros(99)?,
    })
}
