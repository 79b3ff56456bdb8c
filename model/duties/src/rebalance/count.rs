//! The nodes' counts of a route's connections, and the selection of the idlest ones across nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::session::SessionRow;
use serde::{Deserialize, Serialize};

use super::distribution::apportion;

/// How many connections one node closes, by endpoint.
pub type Closes = BTreeMap<SocketAddr, u64>;

/// The order in which Drains and Rebalances close sessions, the greatest first: answered ones, and among equals the idlest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CloseOrder {
    /// Whether no request waits for its answer.
    pub is_answered: bool,
    /// The time since the last data.
    pub idle: Duration,
}

impl CloseOrder {
    /// The place of a session.
    pub fn of(row: &SessionRow) -> CloseOrder {
        CloseOrder {
            is_answered: row.is_answered,
            idle: row.idle,
        }
    }

    /// The same order, with similar idle times as equal.
    pub fn rank(self) -> u32 {
        bucket(self.idle) + u32::from(self.is_answered) * BUCKETS
    }
}

/// Every [`bucket`] is lower.
const BUCKETS: u32 = 128;

/// One node's view of a route. It is also the peer wire format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCount {
    /// The table generation that the node serves.
    pub generation: u64,
    /// Failed sessions and redispatches since the node started.
    pub errors: u64,
    /// The recent rate of failed sessions.
    pub errors_per_minute: u64,
    /// Connections that endpoints have closed gracefully since the node started.
    pub closed_by_endpoints: u64,
    /// The recent rate of those.
    pub closed_by_endpoints_per_minute: u64,
    /// For each endpoint, a histogram of its connections' [`CloseOrder::rank`].
    pub idle: BTreeMap<SocketAddr, BTreeMap<u32, u64>>,
}

impl NodeCount {
    /// Counts an established connection that may wait for an answer.
    pub fn add(&mut self, endpoint: SocketAddr, idle: Duration) {
        let is_answered = false;
        self.add_ordered(endpoint, CloseOrder { is_answered, idle });
    }

    /// Counts an established connection.
    pub fn add_ordered(&mut self, endpoint: SocketAddr, order: CloseOrder) {
        *self.idle.entry(endpoint).or_default().entry(order.rank()).or_default() += 1;
    }

    pub(super) fn connections(&self, endpoint: SocketAddr) -> u64 {
        self.idle.get(&endpoint).map_or(0, |buckets| buckets.values().sum())
    }
}

/// Selects the connections that `closes` asks of one node, idlest first.
pub fn idlest<T>(connections: Vec<(SocketAddr, Duration, T)>, closes: Closes) -> Vec<T> {
    first_to_close(connections, closes)
}

/// Selects the connections that `closes` asks of one node, those with the greatest order first.
pub fn first_to_close<Order: Ord + Copy, T>(
    mut connections: Vec<(SocketAddr, Order, T)>,
    mut closes: Closes,
) -> Vec<T> {
    connections.sort_by_key(|(_, order, _)| Reverse(*order));
    let selected = connections.into_iter().filter_map(|(endpoint, _, connection)| {
        let left = closes.get_mut(&endpoint)?;
        *left = left.checked_sub(1)?;
        Some(connection)
    });
    selected.collect()
}

/// How many of an endpoint's `wanted` idlest connections each node has. Nodes share the last bucket in proportion.
pub(super) fn locate_idlest(
    counts: &BTreeMap<NodeId, NodeCount>,
    endpoint: SocketAddr,
    mut wanted: u64,
) -> BTreeMap<NodeId, u64> {
    let mut buckets: BTreeMap<u32, (Vec<NodeId>, Vec<u64>)> = BTreeMap::new();
    for (node, count) in counts {
        for (bucket, connections) in count.idle.get(&endpoint).into_iter().flatten() {
            let (nodes, sizes) = buckets.entry(*bucket).or_default();
            nodes.push(*node);
            sizes.push(*connections);
        }
    }
    let mut located = BTreeMap::new();
    for (nodes, sizes) in buckets.values().rev() {
        let taken = wanted.min(sizes.iter().sum());
        wanted -= taken;
        for (node, share) in nodes.iter().zip(apportion(taken, sizes)) {
            if share > 0 {
                *located.entry(*node).or_default() += share;
            }
        }
    }
    located
}

/// Four buckets per doubling of the idle time, so the times in a bucket differ by less than a quarter.
fn bucket(idle: Duration) -> u32 {
    let millis = u32::try_from(idle.as_millis()).unwrap_or(u32::MAX);
    let shift = (millis | 4).ilog2() - 2;
    4 * shift + (millis >> shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_grow_with_the_idle_time() {
        let buckets: Vec<u32> = (0..5000).map(|millis| bucket(Duration::from_millis(millis))).collect();
        assert!(
            buckets
                .windows(2)
                .all(|pair| pair[1] == pair[0] || pair[1] == pair[0] + 1)
        );
        assert!(buckets[4000] < buckets[4999] && bucket(Duration::MAX) < BUCKETS);
    }

    #[test]
    fn idlest_connections_are_found_across_nodes() {
        let endpoint = SocketAddr::from(([10, 0, 0, 1], 80));
        let mut counts: BTreeMap<NodeId, NodeCount> = BTreeMap::new();
        for (node, connections, idle) in [(1, 100, 0), (1, 30, 60), (2, 5, 600), (3, 10, 60)] {
            let count = counts.entry(NodeId(node)).or_default();
            (0..connections).for_each(|_| count.add(endpoint, Duration::from_secs(idle)));
        }
        let located = |wanted| Vec::from_iter(locate_idlest(&counts, endpoint, wanted));
        assert_eq!(located(4), [(NodeId(2), 4)]);
        assert_eq!(located(25), [(NodeId(1), 15), (NodeId(2), 5), (NodeId(3), 5)]);
    }

    #[test]
    fn answered_connections_close_before_idler_ones_that_wait() {
        let endpoint = SocketAddr::from(([10, 0, 0, 1], 80));
        let mut counts: BTreeMap<NodeId, NodeCount> = BTreeMap::new();
        let all = [(1, false, 600), (2, true, 0), (3, true, 5)].map(|(node, is_answered, idle)| {
            let idle = Duration::from_secs(idle);
            let order = CloseOrder { is_answered, idle };
            counts.entry(NodeId(node)).or_default().add_ordered(endpoint, order);
            (endpoint, order, node)
        });
        assert_eq!(first_to_close(all.to_vec(), [(endpoint, 3)].into()), [3, 2, 1]);
        assert!(locate_idlest(&counts, endpoint, 2).into_keys().eq([2, 3].map(NodeId)));
    }

    #[test]
    fn node_closes_its_idlest_per_endpoint() {
        let [a, b, c] = [1, 2, 3].map(|last| SocketAddr::from(([10, 0, 0, last], 80)));
        let all = [(a, 1), (a, 9), (a, 5), (b, 7), (b, 2), (c, 99)];
        let all = all.map(|(endpoint, idle)| (endpoint, Duration::from_secs(idle), idle));
        assert_eq!(idlest(all.to_vec(), [(a, 2), (b, 1)].into()), [9, 7, 5]);
    }
}
