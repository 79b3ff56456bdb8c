//! One round of a Rebalance.
//!
//! ```text
//!   Pending ─▶ SlowStart ─▶ Steering ─▶ Closing ◀─▶ Reconnecting ─▶ Balanced
//!
//!   any of them ─▶ NodeUnresponsive, and back
//!   any of them ─▶ Stopped
//! ```
//!
//! Each round plans anew from the counts. Clients that have not reconnected yet count toward the total; otherwise every close would
//! lower the shares and cause further closes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;
use guideway_plan::plan::{AffinityKind, Algorithm};
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::{Rebalance, RebalanceEndpoint, RebalanceStatus};
use guideway_state::state::RebalancedPool;
use guideway_state::{Command, State};

use super::count::{Closes, NodeCount, locate_idlest};
use super::distribution::{Share, apportion, distribute};
use super::error_monitor::ErrorMonitor;
use super::recovery::{Nodes, Recovery};
use super::verdict::Verdict;

/// The least time between the starts of two rounds' closes.
pub const ROUND: Duration = Duration::from_secs(1);

/// How long nodes may fail to count, steer or close before the Rebalance stops.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a balanced route waits for the last few reconnects.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// A tenth of a route's connections may be reconnecting at a time, or this many in a small route.
const MIN_RECONNECTING: u64 = 5;

/// The steering changes when this percentage of new connections should go elsewhere. Each change is a table generation.
const RESTEER_PERCENT: u128 = 5;

/// A Rebalance stops at twice its minimum, plus this many closes.
const SPARE_CLOSES: u64 = 10;

/// The leader's in-memory state for one Rebalance and one Raft term.
#[derive(Debug)]
pub struct Planner {
    closed: u64,
    errors: u64,
    monitor: ErrorMonitor,
    /// The last close, or the last new low of `fewest_reconnecting`.
    last_progress: Instant,
    fewest_reconnecting: u64,
    /// Since when the Rebalance has been waiting for nodes.
    blocked_since: Option<Instant>,
    recovery: Recovery,
}

/// The result of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The new status. Its `closed` includes `closes`, so that it stays an upper bound if the leader is lost.
    pub status: RebalanceStatus,
    /// What each node closes once the report is committed.
    pub closes: BTreeMap<NodeId, Closes>,
}

/// The inputs of a round.
struct Round<'a> {
    rebalance: &'a Rebalance,
    pool: &'a RebalancedPool,
    counts: &'a BTreeMap<NodeId, NodeCount>,
    now: Instant,
}

impl Step {
    /// The command that stores the status; `None` if there is nothing to store or to close.
    pub fn report(&self, rebalance: &Rebalance) -> Option<Command> {
        (self.status != rebalance.status || !self.closes.is_empty()).then(|| Command::ReportRebalance {
            key: rebalance.key(),
            expected: rebalance.metadata.resource_version,
            status: Box::new(self.status.clone()),
        })
    }
}

impl Planner {
    /// Starts or resumes a Rebalance.
    pub fn new(rebalance: &Rebalance, now: Instant) -> Planner {
        Planner {
            closed: rebalance.status.closed,
            errors: rebalance.status.errors,
            monitor: ErrorMonitor::default(),
            last_progress: now,
            fewest_reconnecting: u64::MAX,
            blocked_since: None,
            recovery: Recovery::default(),
        }
    }

    /// Plans a round from the counts of the nodes that responded.
    pub fn step(
        &mut self,
        state: &State,
        rebalance: &Rebalance,
        counts: &BTreeMap<NodeId, NodeCount>,
        now: Instant,
    ) -> Step {
        let mut step = Step {
            status: rebalance.status.clone(),
            closes: BTreeMap::new(),
        };
        self.errors += self.monitor.observe(counts);
        (step.status.closed, step.status.errors) = (self.closed, self.errors);
        let started = rebalance.status.started_at.map(UnixMillis::from);
        let nodes = self.recovery.observe(state.events(), started, now);
        let silent = state
            .serving_nodes()
            .filter(|(node, record)| record.live && !counts.contains_key(node));
        let silent: Vec<&str> = silent.map(|(_, record)| record.facts.name.as_str()).collect();
        let verdict = match state.rebalanced_pool(&rebalance.route()) {
            None => Verdict::RouteNotFound,
            Some(pool) if pool.weights.is_empty() => Verdict::NoEndpoints,
            Some(pool) if pool.weights.len() > Rebalance::MAX_ENDPOINTS => Verdict::TooManyEndpoints,
            Some(pool) if pool.is_stateless => Verdict::Flooded,
            Some(_) if let Nodes::Flapping(name) = &nodes => Verdict::Flapping(name.clone()),
            Some(_) if !silent.is_empty() => {
                let verdict = self.risen_errors(rebalance, &step.status);
                verdict.unwrap_or_else(|| self.wait_for_nodes(Verdict::Unresponsive(silent.join(", ")), now))
            }
            Some(_) if nodes == Nodes::Recovering => {
                self.blocked_since = None;
                self.record_progress(u64::MAX, now);
                (self.risen_errors(rebalance, &step.status)).unwrap_or(Verdict::Recovering)
            }
            Some(pool) => {
                let round = Round {
                    rebalance,
                    pool: &pool,
                    counts,
                    now,
                };
                self.plan(&round, &mut step)
            }
        };
        verdict.apply(rebalance, &mut step.status);
        step
    }

    /// Counts the connections that the nodes closed for the last step. For a node that did not respond, pass what it was asked for.
    pub fn record_closed(&mut self, closed: u64, now: Instant) {
        self.closed += closed;
        self.monitor.record_closed(closed);
        if closed > 0 {
            self.blocked_since = None;
            self.record_progress(u64::MAX, now);
        }
    }

    fn plan(&mut self, round: &Round<'_>, step: &mut Step) -> Verdict {
        let (spec, status) = (&round.rebalance.spec, &mut step.status);
        let has_begun = self.has_begun(round.rebalance);
        let loads = round.loads();
        let mut reconnecting = if has_begun { round.reconnecting(&loads) } else { [0; 2] };
        status.reconnecting = reconnecting.iter().sum();
        if status.reconnecting == 0 || status.reconnecting < self.fewest_reconnecting {
            self.record_progress(status.reconnecting, round.now);
        }
        let stalled_for = round.now.saturating_duration_since(self.last_progress);
        let are_clients_lost = 4 * status.reconnecting > self.closed;
        let has_timed_out = stalled_for >= spec.reconnect_timeout();
        if has_timed_out && !are_clients_lost {
            // A few clients have left for good.
            (status.reconnecting, reconnecting) = (0, [0; 2]);
            self.record_progress(0, round.now);
        }
        let shares = round.distribute(&loads, reconnecting);
        status.remaining = shares.iter().map(Share::excess).sum();
        status.endpoints = round.endpoints(&shares, has_begun);
        if !has_begun {
            status.minimum = status.remaining;
            status.baseline_errors_per_minute = round.counts.values().map(|count| count.errors_per_minute).sum();
        } else if let Some(verdict) = self.risen_errors(round.rebalance, status) {
            return verdict;
        }
        let has_settled = stalled_for >= SETTLE_TIME;
        let counted = round.distribute(&loads, [0; 2]);
        let is_final = status.reconnecting == 0 || has_timed_out || (has_settled && !are_clients_lost);
        if is_final && counted.iter().all(|share| share.excess() == 0) {
            return Verdict::Balanced;
        }
        if matches!(round.pool.affinity.kind, AffinityKind::ClientIp { .. }) {
            return Verdict::Affinity;
        }
        if round.pool.is_in_slow_start {
            status
                .endpoints
                .iter_mut()
                .for_each(|endpoint| endpoint.steering_weight = 0);
            self.blocked_since = None;
            self.record_progress(status.reconnecting, round.now);
            return Verdict::SlowStart;
        }
        if has_timed_out && are_clients_lost {
            return Verdict::NotReconnecting;
        }
        steer(&mut status.endpoints, &shares, round.steering_weights(&shares));
        self.close(round, &shares, step)
    }

    /// Orders this round's closes, once every node steers.
    fn close(&mut self, round: &Round<'_>, shares: &[Share], step: &mut Step) -> Verdict {
        let status = &mut step.status;
        // The reconnects from a lost node are steered too, and may all have to move again.
        let displaced = shares
            .iter()
            .map(|share| share.after)
            .filter(|_| self.recovery.has_lost_node());
        let budget = (2 * status.minimum + SPARE_CLOSES + displaced.sum::<u64>()).saturating_sub(self.closed);
        if budget == 0 && status.remaining > 0 {
            return Verdict::NotConverging;
        }
        if !round.is_steered() {
            return self.wait_for_nodes(Verdict::Steering, round.now);
        }
        let pace = u64::from(round.rebalance.spec.pace.sessions_per_second);
        let room = max_reconnecting(shares).saturating_sub(status.reconnecting);
        let batch = status.remaining.min(pace).min(room).min(budget);
        if batch == 0 {
            self.blocked_since = None;
            return Verdict::Reconnecting;
        }
        let verdict = self.wait_for_nodes(Verdict::Closing, round.now);
        if verdict == Verdict::Closing {
            let excess: Vec<u64> = shares.iter().map(Share::excess).collect();
            for ((endpoint, _), wanted) in round.pool.weights.iter().zip(apportion(batch, &excess)) {
                for (node, closes) in locate_idlest(round.counts, *endpoint, wanted) {
                    step.closes.entry(node).or_default().insert(*endpoint, closes);
                }
            }
            status.closed += batch;
            status.remaining -= batch;
        }
        verdict
    }

    /// Whether it has steered or closed anything. Until then, each round starts afresh.
    fn has_begun(&self, rebalance: &Rebalance) -> bool {
        self.closed > 0 || rebalance.steering().next().is_some()
    }

    fn risen_errors(&self, rebalance: &Rebalance, status: &RebalanceStatus) -> Option<Verdict> {
        let verdict = self.monitor.check(status, rebalance.spec.max_error_percent);
        verdict.filter(|_| self.has_begun(rebalance))
    }

    /// `verdict`, until the nodes have blocked the Rebalance for too long.
    fn wait_for_nodes(&mut self, verdict: Verdict, now: Instant) -> Verdict {
        let since = *self.blocked_since.get_or_insert(now);
        if now.saturating_duration_since(since) < NODE_TIMEOUT {
            verdict
        } else {
            Verdict::TimedOut
        }
    }

    fn record_progress(&mut self, reconnecting: u64, now: Instant) {
        (self.last_progress, self.fewest_reconnecting) = (now, reconnecting);
    }
}

impl Round<'_> {
    /// Each endpoint's weight and connections.
    fn loads(&self) -> Vec<(u64, u64)> {
        let connections = |endpoint| self.counts.values().map(|count| count.connections(endpoint)).sum();
        let weights = self.pool.weights.iter();
        weights
            .map(|(endpoint, weight)| (*weight, connections(*endpoint)))
            .collect()
    }

    /// The stored status of each of the pool's endpoints; `None` for a new one.
    fn stored(&self) -> impl Iterator<Item = Option<&RebalanceEndpoint>> {
        let stored = &self.rebalance.status.endpoints;
        self.pool.weights.iter().map(move |(address, _)| {
            let index = stored.binary_search_by_key(address, |endpoint| endpoint.address);
            stored.get(index.ok()?)
        })
    }

    /// The ranges of endpoints between which a client can move: IPv4 and IPv6 where connections keep their family, or else all and none.
    fn groups(&self) -> [Range<usize>; 2] {
        let (weights, is_split) = (&self.pool.weights, self.pool.keeps_address_family);
        let split = weights.partition_point(|(address, _)| !is_split || address.is_ipv4());
        [0..split, split..weights.len()]
    }

    /// How far each group's connections are below their highest total. The count starts again when an endpoint leaves the pool.
    fn reconnecting(&self, loads: &[(u64, u64)]) -> [u64; 2] {
        if self.stored().flatten().count() < self.rebalance.status.endpoints.len() {
            return [0; 2];
        }
        let planned: Vec<u64> = self
            .stored()
            .map(|stored| stored.map_or(0, |stored| stored.after))
            .collect();
        self.groups().map(|group| {
            let current: u64 = loads[group.clone()].iter().map(|(_, connections)| connections).sum();
            planned[group].iter().sum::<u64>().saturating_sub(current)
        })
    }

    fn distribute(&self, loads: &[(u64, u64)], reconnecting: [u64; 2]) -> Vec<Share> {
        let (groups, tolerance) = (self.groups().into_iter(), self.rebalance.spec.tolerance_percent);
        let shares = groups
            .zip(reconnecting)
            .flat_map(|(group, reconnecting)| distribute(&loads[group], reconnecting, tolerance));
        shares.collect()
    }

    /// Weights the endpoints by the connections that they lack. Two groups that both lack some get equal totals.
    fn steering_weights(&self, shares: &[Share]) -> Vec<u64> {
        // Least connections divides an endpoint's connections by its weight, so its weights must stay in proportion.
        let weight = |share: &Share| match share.deficit() {
            1.. if self.pool.algorithm == Algorithm::LeastConnections => share.after,
            deficit => deficit,
        };
        let totals = self
            .groups()
            .map(|group| shares[group].iter().map(weight).sum::<u64>().max(1));
        let groups = self.groups().into_iter().zip([totals[1], totals[0]]);
        let weights =
            groups.flat_map(|(group, other_total)| shares[group].iter().map(move |share| weight(share) * other_total));
        weights.collect()
    }

    /// The endpoints' status, with the stored steering.
    fn endpoints(&self, shares: &[Share], has_begun: bool) -> Vec<RebalanceEndpoint> {
        let all = self.pool.weights.iter().zip(shares).zip(self.stored());
        let endpoints = all.map(|(((address, _), share), stored)| RebalanceEndpoint {
            address: *address,
            before: stored
                .filter(|_| has_begun)
                .map_or(share.current, |stored| stored.before),
            current: share.current,
            target: share.target,
            after: share.after,
            steering_weight: stored.map_or(0, |stored| stored.steering_weight),
        });
        endpoints.collect()
    }

    /// Whether every node serves the stored steering. A reconnect may reach any of them.
    fn is_steered(&self) -> bool {
        let is_served = |generation| self.counts.values().all(|count| count.generation >= generation);
        self.rebalance.steering().next().is_some() && self.pool.active_since.is_some_and(is_served)
    }
}

/// Sets the steering weights, unless the stored ones are close enough.
fn steer(endpoints: &mut [RebalanceEndpoint], shares: &[Share], weights: Vec<u64>) {
    let stored_total: u128 = endpoints
        .iter()
        .map(|endpoint| u128::from(endpoint.steering_weight))
        .sum();
    let total: u128 = weights.iter().copied().map(u128::from).sum();
    // The total variation distance, times both totals.
    let misdirected = endpoints.iter().zip(&weights).map(|(endpoint, weight)| {
        (u128::from(endpoint.steering_weight) * total).saturating_sub(u128::from(*weight) * stored_total)
    });
    let has_drifted = 100 * misdirected.sum::<u128>() >= RESTEER_PERCENT * total * stored_total;
    let mut pairs = endpoints.iter().zip(shares);
    if has_drifted || pairs.any(|(endpoint, share)| endpoint.steering_weight > 0 && share.excess() > 0) {
        for (endpoint, weight) in endpoints.iter_mut().zip(weights) {
            endpoint.steering_weight = weight;
        }
    }
}

/// How many clients may be reconnecting at a time.
///
/// Hashing spreads reconnects at random. Where three standard deviations would take an endpoint out of its tolerance, only half of the
/// outstanding reconnects are in flight, so that the next round can correct the steering instead of closing more.
fn max_reconnecting(shares: &[Share]) -> u64 {
    let limit = (shares.iter().map(|share| share.after).sum::<u64>() / 10).max(MIN_RECONNECTING);
    let lacking: Vec<&Share> = shares.iter().filter(|share| share.deficit() > 0).collect();
    let is_tight = |share: &&Share| {
        let slack = (share.after - share.lower).min(share.upper - share.after);
        slack.saturating_mul(slack) < 9 * share.deficit()
    };
    if lacking.len() > 1 && lacking.iter().any(is_tight) {
        limit.min(lacking.iter().map(|share| share.deficit()).sum::<u64>().div_ceil(2))
    } else {
        limit
    }
}
