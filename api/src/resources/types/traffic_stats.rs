//! Wire types of `TrafficStats`.

use guideway_plan::traffic::{Latencies, Stats};
use guideway_resources::meta::Timestamp;
use guideway_state::inventory::Availability;
use schemars::JsonSchema;
use serde::Serialize;

use super::{ListenerRef, TransportProtocol};

/// Traffic statistics of the cluster, a namespace, a listener, a route or an endpoint. Each node counts from its own start.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatsBody {
    /// What the statistics are about.
    pub(crate) spec: StatsSpec,
    /// Its state and its statistics.
    pub(crate) status: StatsStatus,
}

/// What statistics are about.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatsSpec {
    /// Cluster, Namespace, Listener, Route or Endpoint.
    pub(crate) scope: StatsScope,
    /// The listener, with scope Listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listener: Option<ListenerRef>,
    /// namespace/name of the route, with scope Route or Endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<String>,
    /// TCPRoute, UDPRoute or TLSRoute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route_kind: Option<&'static str>,
    /// Transport protocol of the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<TransportProtocol>,
    /// address:port of the endpoint, with scope Endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<String>,
}

/// The level at which sessions are summed.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(crate) enum StatsScope {
    Cluster,
    Namespace,
    Listener,
    Route,
    Endpoint,
}

/// Whether new sessions can be served.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(crate) enum StatsState {
    Up,
    Degraded,
    Down,
    Draining,
    Standby,
    Inactive,
}

/// State and statistics.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatsStatus {
    /// Up; Degraded if it has a problem, or something below it is down; Down; Draining for an endpoint that only finishes its sessions;
    /// Standby for an unused standby endpoint; Inactive for a route that no listener serves, or a listener without a route.
    pub(crate) state: StatsState,
    /// Why clients are not served, the worst first.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub(crate) problems: Vec<StatsProblem>,
    /// The route's endpoints, with scope Route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoints: Option<EndpointCounts>,
    /// True for a route whose packets bypass the nodes' firewalls on a listener without an ACL.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub(crate) unfiltered: bool,
    /// The sum over the nodes that responded.
    pub(crate) total: Counters,
    /// The share of each node that has had traffic.
    pub(crate) nodes: Vec<NodeCounters>,
    /// The history, summed over the nodes; present if the parameter history is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<StatsHistory>,
}

/// A reason why clients are not served.
#[derive(Serialize, JsonSchema)]
pub(crate) struct StatsProblem {
    /// Machine-readable reason, in CamelCase.
    pub(crate) reason: String,
    /// The cause and the remedy.
    pub(crate) message: String,
    /// The revision whose confirmation dismisses the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
}

/// Endpoints of a route.
#[derive(Serialize, JsonSchema)]
pub(crate) struct EndpointCounts {
    /// Endpoints that are up.
    pub(crate) up: usize,
    /// All endpoints.
    pub(crate) total: usize,
}

/// Statistics of one node.
#[derive(Serialize, JsonSchema)]
pub(crate) struct NodeCounters {
    /// Name of the node.
    pub(crate) name: String,
    /// Its statistics.
    pub(crate) total: Counters,
}

/// Counters, rates and latency.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Counters {
    /// Open sessions.
    active_sessions: u64,
    /// Sessions accepted or denied; for an endpoint, connection attempts.
    sessions: u64,
    /// Bytes received from clients.
    bytes_from_client: u64,
    /// Bytes received from endpoints.
    bytes_from_endpoint: u64,
    /// Sessions that ended with an error; for an endpoint, also failed connection attempts.
    errors: u64,
    /// Failed connection attempts, including those that were retried.
    connect_failures: u64,
    /// Redispatches to another endpoint.
    retries: u64,
    /// Sessions refused by an ACL, a limit or client certificate verification.
    denials: u64,
    /// Sessions ended by a timeout.
    timeouts: u64,
    /// Sessions reset by the client or the endpoint.
    resets: u64,
    /// Closed sessions by close reason, in alphabetical order.
    close_reasons: Vec<ReasonCount>,
    /// Means per second over the last 10 to 20 seconds.
    rates: StatsRates,
    /// Duration of the successful TCP connection attempts of the last 5 to 10 minutes; absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    connect_time: Option<Percentiles>,
    /// Time from a client's last byte to the endpoint's next; for UDP, to the first reply. From the last 5 to 10 seconds that had
    /// samples; absent after ten minutes without any.
    #[serde(skip_serializing_if = "Option::is_none")]
    response_time: Option<Percentiles>,
    /// TCP round-trip time between the nodes and the clients, over the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    client_rtt: Option<Percentiles>,
    /// TCP round-trip time between the nodes and the endpoints, over the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoint_rtt: Option<Percentiles>,
    /// TCP retransmissions after a loss between the nodes and the clients.
    client_retransmits: u64,
    /// TCP retransmissions after a loss between the nodes and the endpoints.
    endpoint_retransmits: u64,
}

/// Sessions with one close reason.
#[derive(Serialize, JsonSchema)]
struct ReasonCount {
    /// The close reason.
    reason: String,
    /// Number of sessions.
    count: u64,
}

/// Counts per second.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct StatsRates {
    /// New sessions per second.
    sessions: f64,
    /// Errors per second.
    errors: f64,
    /// Bytes per second from clients.
    bytes_from_client: f64,
    /// Bytes per second from endpoints.
    bytes_from_endpoint: f64,
}

/// Upper bounds of histogram buckets, which are at most 25% too high.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Percentiles {
    /// Median, in microseconds.
    p50_microseconds: u64,
    /// 90th percentile, in microseconds.
    p90_microseconds: u64,
    /// 99th percentile, in microseconds.
    p99_microseconds: u64,
}

/// One value per complete step, oldest first. All lists have the same length.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatsHistory {
    /// End of the last step.
    pub(crate) end: Timestamp,
    /// Length of a step: 10, or 300 for more than an hour.
    pub(crate) step_seconds: u64,
    /// So many steps at the start lack the share of a node that was lost or has started since. A zero among them is a gap.
    pub(crate) incomplete_steps: usize,
    /// Open sessions at the end of each step.
    pub(crate) active_sessions: Vec<u64>,
    /// New sessions in each step.
    pub(crate) sessions: Vec<u64>,
    /// Errors in each step.
    pub(crate) errors: Vec<u64>,
    /// Bytes from clients in each step.
    pub(crate) bytes_from_client: Vec<u64>,
    /// Bytes from endpoints in each step.
    pub(crate) bytes_from_endpoint: Vec<u64>,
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
