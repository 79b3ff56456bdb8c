//! Traffic statistics and closed sessions, as nodes report them to the API. None of this is replicated.

mod closed;
mod latency;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::node::Protocol;
use crate::plan::ListenerName;

pub use self::closed::{AddressMatch, ClosedField, ClosedId, ClosedQuery, ClosedSession, NameMatch, Outcome};
pub use self::latency::Latencies;

/// The scope of a set of statistics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    /// All sessions.
    Cluster,
    /// The sessions of a namespace's routes, and those of its listeners that reached no route.
    Namespace(String),
    /// The sessions of a listener, whatever their route.
    Listener(ListenerName),
    /// The sessions of a route, through all of its listeners.
    Route(RouteName),
    /// The sessions of a route at one endpoint.
    Endpoint(RouteName, SocketAddr),
}

/// A route as the data plane knows it. The protocol tells a TCPRoute from a UDPRoute of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteName {
    /// Namespace of the route.
    pub namespace: String,
    /// Name of the route.
    pub name: String,
    /// TCP for a TCPRoute or TLSRoute.
    pub protocol: Protocol,
}

impl RouteName {
    /// In a query's [`Key::Endpoint`], stands for all routes of a namespace, also those that are deleted or renamed. Only the active sessions
    /// are counted.
    pub fn all_of(namespace: &str) -> RouteName {
        RouteName {
            namespace: namespace.to_owned(),
            name: String::new(),
            protocol: Protocol::Tcp,
        }
    }
}

/// The two resolutions of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    /// One hour in steps of 10 seconds.
    Fine,
    /// One day in steps of 5 minutes.
    Coarse,
}

/// The most recent complete steps of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Length of a step.
    pub resolution: Resolution,
    /// Number of steps.
    pub steps: usize,
}

/// A request for one node's statistics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatsQuery {
    /// The response has one element for each, in this order.
    pub keys: Vec<Key>,
    /// The history to include.
    pub history: Option<Window>,
}

/// The statistics of one [`Key`], on one node or summed over several. Counters run from the start of the node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stats {
    /// Open sessions.
    pub active: u64,
    /// Sessions accepted or denied; for an endpoint, connection attempts.
    pub sessions: u64,
    /// Bytes from clients, and from endpoints.
    pub bytes: [u64; 2],
    /// Sessions that ended with an error; for an endpoint, also failed connection attempts.
    pub errors: u64,
    /// Failed connection attempts.
    pub connect_failures: u64,
    /// Redispatches to another endpoint.
    pub retries: u64,
    /// Sessions with [`Outcome::Denied`].
    pub denials: u64,
    /// Sessions with [`Outcome::Timeout`].
    pub timeouts: u64,
    /// Sessions with [`Outcome::Reset`].
    pub resets: u64,
    /// Closed sessions by close reason.
    pub close_reasons: BTreeMap<String, u64>,
    /// Durations of the successful connection attempts of the last 5 to 10 minutes.
    pub connect_times: Latencies,
    /// Response times of the last 5 to 10 seconds that had any, up to ten minutes ago.
    pub response_times: Latencies,
    /// Round-trip times to clients and to endpoints, over the same time.
    pub round_trip_times: [Latencies; 2],
    /// TCP retransmissions after a loss on the clients' side, and on the endpoints'.
    pub retransmits: [u64; 2],
    /// Means of the last 10 to 20 seconds.
    pub rates: Rates,
    /// The requested window; empty if none was requested.
    pub history: History,
}

/// Counts per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    /// New sessions.
    pub sessions: f64,
    /// Errors.
    pub errors: f64,
    /// Bytes from clients, and from endpoints.
    pub bytes: [f64; 2],
}

/// One value per step, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Open sessions at the end of the step.
    pub active: Vec<u64>,
    /// New sessions in the step.
    pub sessions: Vec<u64>,
    /// Errors in the step.
    pub errors: Vec<u64>,
    /// Bytes from clients, and from endpoints, in the step.
    pub bytes: [Vec<u64>; 2],
}

impl Key {
    /// The namespace whose roles apply; [`ListenerName::SHARED`] for what belongs to no single one.
    pub fn namespace(&self) -> &str {
        match self {
            Key::Cluster => ListenerName::SHARED,
            Key::Namespace(namespace) => namespace,
            Key::Listener(listener) => &listener.namespace,
            Key::Route(route) | Key::Endpoint(route, _) => &route.namespace,
        }
    }
}

impl Resolution {
    /// Seconds in one step.
    pub const fn step_seconds(self) -> u64 {
        match self {
            Resolution::Fine => 10,
            Resolution::Coarse => 300,
        }
    }

    /// Steps that a node retains.
    pub const fn steps(self) -> usize {
        match self {
            Resolution::Fine => 360,
            Resolution::Coarse => 288,
        }
    }
}

impl Window {
    /// The window that covers `span` at the finest resolution; `None` for zero, and for more than a day.
    pub fn covering(span: Duration) -> Option<Window> {
        [Resolution::Fine, Resolution::Coarse]
            .into_iter()
            .find_map(|resolution| {
                let steps = span.as_millis().div_ceil(u128::from(resolution.step_seconds()) * 1000);
                let steps = usize::try_from(steps).ok()?;
                (1..=resolution.steps())
                    .contains(&steps)
                    .then_some(Window { resolution, steps })
            })
    }
}

impl Stats {
    /// Adds another node's statistics.
    pub fn merge(&mut self, other: &Stats) {
        self.active += other.active;
        self.sessions += other.sessions;
        self.errors += other.errors;
        self.connect_failures += other.connect_failures;
        self.retries += other.retries;
        self.denials += other.denials;
        self.timeouts += other.timeouts;
        self.resets += other.resets;
        for (reason, count) in &other.close_reasons {
            *self.close_reasons.entry(reason.clone()).or_default() += count;
        }
        self.connect_times.merge(&other.connect_times);
        self.response_times.merge(&other.response_times);
        self.rates.sessions += other.rates.sessions;
        self.rates.errors += other.rates.errors;
        add_each(&mut self.history.active, &other.history.active);
        add_each(&mut self.history.sessions, &other.history.sessions);
        add_each(&mut self.history.errors, &other.history.errors);
        for side in [0, 1] {
            self.bytes[side] += other.bytes[side];
            self.round_trip_times[side].merge(&other.round_trip_times[side]);
            self.retransmits[side] += other.retransmits[side];
            self.rates.bytes[side] += other.rates.bytes[side];
            add_each(&mut self.history.bytes[side], &other.history.bytes[side]);
        }
    }
}

fn add_each(sums: &mut Vec<u64>, values: &[u64]) {
    sums.resize(sums.len().max(values.len()), 0);
    for (sum, value) in sums.iter_mut().zip(values) {
        *sum += value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_uses_finest_covering_resolution() {
        for (seconds, expected) in [
            (0, None),
            (1, Some((Resolution::Fine, 1))),
            (3600, Some((Resolution::Fine, 360))),
            (3601, Some((Resolution::Coarse, 13))),
            (86_400, Some((Resolution::Coarse, 288))),
            (86_401, None),
        ] {
            let window = Window::covering(Duration::from_secs(seconds));
            assert_eq!(
                window.map(|window| (window.resolution, window.steps)),
                expected,
                "{seconds} s"
            );
        }
    }
}
