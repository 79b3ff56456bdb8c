//! Detects that a route's errors have risen above their rate before the Rebalance.
//!
//! An endpoint that is full, or refuses a login, often accepts the connection and closes it gracefully. That is no error to a data
//! path, so such closes are watched too, against a baseline of their own.

use std::collections::{BTreeMap, VecDeque};

use guideway_plan::NodeId;
use guideway_resources::resource::RebalanceStatus;

use super::count::NodeCount;
use super::verdict::Verdict;

/// The length of the sliding window, in rounds.
const WINDOW_ROUNDS: usize = 5;

/// Errors per window that never stop a Rebalance.
const IGNORED_ERRORS: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct ErrorMonitor {
    nodes: BTreeMap<NodeId, Counters>,
    /// The last rounds, oldest first.
    window: VecDeque<Sample>,
    /// Connections that the Rebalance has closed since the last round.
    rebalanced: u64,
}

/// A node's last counters.
#[derive(Debug)]
struct Counters {
    errors: u64,
    closed_by_endpoints: u64,
    /// From its first count.
    baseline_closed_by_endpoints_per_minute: u64,
}

/// What happened in one round.
#[derive(Debug, Default)]
struct Sample {
    errors: u64,
    closed_by_endpoints: u64,
    rebalanced: u64,
}

impl ErrorMonitor {
    /// Counts connections that the Rebalance has closed.
    pub(super) fn record_closed(&mut self, closed: u64) {
        self.rebalanced += closed;
    }

    /// Ends a round, and returns its errors. A node's first counters, and those after a restart, only set its starting point.
    pub(super) fn observe(&mut self, counts: &BTreeMap<NodeId, NodeCount>) -> u64 {
        let mut sample = Sample {
            rebalanced: std::mem::take(&mut self.rebalanced),
            ..Sample::default()
        };
        for (node, count) in counts {
            let last = self.nodes.entry(*node).or_insert(Counters {
                errors: count.errors,
                closed_by_endpoints: count.closed_by_endpoints,
                baseline_closed_by_endpoints_per_minute: count.closed_by_endpoints_per_minute,
            });
            sample.errors += count.errors.saturating_sub(last.errors);
            sample.closed_by_endpoints += count.closed_by_endpoints.saturating_sub(last.closed_by_endpoints);
            (last.errors, last.closed_by_endpoints) = (count.errors, count.closed_by_endpoints);
        }
        if self.window.len() == WINDOW_ROUNDS {
            self.window.pop_front();
        }
        let errors = sample.errors;
        self.window.push_back(sample);
        errors
    }

    /// The reason to stop, if the window has more than twice the baseline plus `percent` of the connections that were closed in it
    /// or are still reconnecting.
    pub(super) fn check(&self, status: &RebalanceStatus, percent: u8) -> Option<Verdict> {
        let sum = |field: fn(&Sample) -> u64| self.window.iter().map(field).sum::<u64>();
        let affected = sum(|sample| sample.rebalanced).max(status.reconnecting);
        let allowed = (affected * u64::from(percent) / 100).max(IGNORED_ERRORS);
        let limit = |baseline_per_minute: u64| (2 * baseline_per_minute * WINDOW_ROUNDS as u64).div_ceil(60) + allowed;
        let (errors, closed) = (sum(|sample| sample.errors), sum(|sample| sample.closed_by_endpoints));
        let baselines = self
            .nodes
            .values()
            .map(|node| node.baseline_closed_by_endpoints_per_minute);
        if errors > limit(status.baseline_errors_per_minute) {
            Some(Verdict::ErrorsRose(errors))
        } else {
            (closed > limit(baselines.sum())).then_some(Verdict::ClosedByEndpoints(closed))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after five rounds that each close 100 connections, on a route that usually has 2 errors and 50 closes a second.
    fn verdict(errors_per_round: u64, closed_per_round: u64) -> Option<Verdict> {
        let mut monitor = ErrorMonitor::default();
        for round in 10..16 {
            let count = NodeCount {
                errors: round * errors_per_round,
                closed_by_endpoints: round * closed_per_round,
                closed_by_endpoints_per_minute: 3000,
                ..NodeCount::default()
            };
            monitor.observe(&[(NodeId(1), count)].into());
            monitor.record_closed(100);
        }
        let status = RebalanceStatus {
            baseline_errors_per_minute: 120,
            ..RebalanceStatus::default()
        };
        monitor.check(&status, 10)
    }

    #[test]
    fn only_a_rise_above_the_baseline_stops_it() {
        assert_eq!(verdict(14, 110), None);
        assert_eq!(verdict(15, 50), Some(Verdict::ErrorsRose(75)));
        assert_eq!(verdict(2, 111), Some(Verdict::ClosedByEndpoints(555)));
    }
}
