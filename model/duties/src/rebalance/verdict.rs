//! The outcome of a round, and how the status words it.

use guideway_resources::resource::{Rebalance, RebalancePhase, RebalanceStatus};

use super::recovery::MAX_LOSSES;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    SlowStart,
    /// The names of the nodes.
    Unresponsive(String),
    Steering,
    Closing,
    Reconnecting,
    /// A node was just lost.
    Recovering,
    Balanced,
    Affinity,
    /// The errors of the last rounds.
    ErrorsRose(u64),
    /// The connections that endpoints closed in the last rounds.
    ClosedByEndpoints(u64),
    NotReconnecting,
    NotConverging,
    TimedOut,
    /// The name of the node.
    Flapping(String),
    Flooded,
    RouteNotFound,
    NoEndpoints,
    TooManyEndpoints,
}

impl Verdict {
    /// Sets phase, reason and message. An end also lifts the steering.
    pub(super) fn apply(&self, rebalance: &Rebalance, status: &mut RebalanceStatus) {
        let (phase, reason) = self.phase_and_reason();
        status.message = self.message(rebalance, status);
        (status.phase, status.reason) = (phase, reason.to_owned());
        if phase != RebalancePhase::Running {
            status.remaining = 0;
            for endpoint in &mut status.endpoints {
                (endpoint.after, endpoint.steering_weight) = (endpoint.current, 0);
            }
        }
    }

    fn phase_and_reason(&self) -> (RebalancePhase, &'static str) {
        use RebalancePhase::{Balanced, Running, Stopped};
        match self {
            Verdict::SlowStart => (Running, "SlowStart"),
            Verdict::Unresponsive(_) => (Running, "NodeUnresponsive"),
            Verdict::Steering => (Running, "Steering"),
            Verdict::Closing => (Running, "Closing"),
            Verdict::Reconnecting | Verdict::Recovering => (Running, "Reconnecting"),
            Verdict::Balanced => (Balanced, "Balanced"),
            Verdict::Affinity => (Stopped, "Affinity"),
            Verdict::ErrorsRose(_) | Verdict::ClosedByEndpoints(_) => (Stopped, "ErrorsRose"),
            Verdict::NotReconnecting => (Stopped, "NotReconnecting"),
            Verdict::NotConverging => (Stopped, "NotConverging"),
            Verdict::TimedOut => (Stopped, "TimedOut"),
            Verdict::Flapping(_) => (Stopped, "NodeFlapping"),
            Verdict::Flooded => (Stopped, "Flooded"),
            Verdict::RouteNotFound => (Stopped, "RouteNotFound"),
            Verdict::NoEndpoints => (Stopped, "NoEndpoints"),
            Verdict::TooManyEndpoints => (Stopped, "TooManyEndpoints"),
        }
    }

    fn message(&self, rebalance: &Rebalance, status: &RebalanceStatus) -> String {
        let (route, tolerance) = (rebalance.route(), rebalance.spec.tolerance_percent);
        let (closed, remaining, reconnecting) = (status.closed, status.remaining, status.reconnecting);
        let stats = "`guideway stats` and `guideway get closedsessions` show the errors";
        match self {
            Verdict::SlowStart => "waiting for the slow start of an endpoint to end".to_owned(),
            Verdict::Unresponsive(nodes) => format!("waiting for the connection counts of {nodes}"),
            Verdict::Recovering => "waiting for the connections of a lost node to resume".to_owned(),
            Verdict::Steering => format!(
                "steering new connections to the endpoints that lack them; {remaining} connections to close, at most {} a second",
                rebalance.spec.pace.sessions_per_second
            ),
            Verdict::Closing => format!("{closed} connections closed, {remaining} to go"),
            Verdict::Reconnecting => {
                format!("{closed} connections closed, {remaining} to go; waiting for {reconnecting} to reconnect")
            }
            Verdict::Balanced if reconnecting > 0 => format!(
                "every endpoint is within {tolerance} % of its share; {closed} connections closed, {reconnecting} not reconnected"
            ),
            Verdict::Balanced => {
                format!("every endpoint is within {tolerance} % of its share; {closed} connections closed")
            }
            Verdict::Affinity => format!(
                "client-IP affinity prevents balance: {remaining} connections would have to move, but their clients would return to \
                 the same endpoints; remove the affinity from the route's BackendTrafficPolicy or Service, and rebalance again"
            ),
            Verdict::ErrorsRose(errors) => format!(
                "errors rose after {closed} connections were closed: {errors} sessions failed or were redispatched in the last \
                 seconds; {stats}"
            ),
            Verdict::ClosedByEndpoints(connections) => format!(
                "errors rose after {closed} connections were closed: endpoints closed {connections} connections in the last \
                 seconds; check their connection limits and authentication"
            ),
            Verdict::NotReconnecting => format!(
                "{closed} connections were closed, and the route still has {reconnecting} fewer than before; check that the clients \
                 reconnect, or raise spec.reconnectTimeout"
            ),
            Verdict::NotConverging => format!(
                "{closed} connections were closed where {} should have been enough, and {remaining} more would be needed; if \
                 endpoints or weights changed meanwhile, rebalance again",
                status.minimum
            ),
            Verdict::TimedOut => format!(
                "timed out after {closed} connections were closed, because a node does not count, steer or close connections; \
                 check `guideway status`"
            ),
            Verdict::Flapping(node) => format!(
                "node {node} was lost or restarted {MAX_LOSSES} times, and {closed} connections were closed; repair or stop that \
                 node, and rebalance again"
            ),
            Verdict::Flooded => format!(
                "a listener of {route} is flooded, and steering would break the connections that DirectReturn forwards without \
                 state; rebalance after the flood"
            ),
            Verdict::RouteNotFound => format!("{route} was deleted"),
            Verdict::NoEndpoints => format!("{route} has no endpoint that takes new connections"),
            Verdict::TooManyEndpoints => {
                format!("{route} has more than {} endpoints", Rebalance::MAX_ENDPOINTS)
            }
        }
    }
}
