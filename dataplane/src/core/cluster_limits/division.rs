//! Divides a limit among the nodes by their demand. Nodes that have the same reports get shares that add up to at most
//! the limit, and to all of it unless a node uses more than its part.

use super::Usage;

/// Refusals count as demand while at most this fraction of the limit is free. With more they are out of date.
const NEARLY_FULL: u64 = 8;

/// The share that the node at index `own` should have.
pub(super) fn target(capacity: u32, nodes: &[Usage], own: usize) -> u32 {
    let capacity = u64::from(capacity);
    let sum = |value: &dyn Fn(&Usage) -> u64| nodes.iter().map(value).sum::<u64>();
    let used = |node: &Usage| u64::from(node.used);
    let needed = |node: &Usage| used(node) + u64::from(node.waiting);
    let free = capacity.saturating_sub(sum(&used));
    let counts_refusals = free <= capacity / NEARLY_FULL;
    let demand = |node: &Usage| needed(node) + if counts_refusals { node.refusals.into() } else { 0 };
    let total = sum(&demand);
    let share = if total > capacity {
        // A node above its proportion stops replacing the connections that close, so that the others get their turn.
        let fair = |node: &Usage| narrow((u128::from(capacity) * u128::from(demand(node))).div_ceil(total.into()));
        let deficit = |node: &Usage| fair(node).saturating_sub(used(node));
        fair(&nodes[own]).min(used(&nodes[own]) + part(free, nodes, own, deficit))
    } else {
        let is_idle = nodes.iter().all(|node| node.attempts == 0);
        let weight = |node: &Usage| if is_idle { 1 } else { node.attempts.into() };
        needed(&nodes[own]) + part(capacity - sum(&needed), nodes, own, weight)
    };
    u32::try_from(share).unwrap_or(u32::MAX)
}

/// One node's part of `amount`, by weight. Rounding the running sum makes the parts add up exactly.
fn part(amount: u64, nodes: &[Usage], own: usize, weight: impl Fn(&Usage) -> u64) -> u64 {
    let weight_before = |end: usize| u128::from(nodes[..end].iter().map(&weight).sum::<u64>());
    let total = weight_before(nodes.len()).max(1);
    let amount_before = |end: usize| u128::from(amount) * weight_before(end) / total;
    narrow(amount_before(own + 1) - amount_before(own))
}

fn narrow(value: u128) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};

    use super::*;

    /// Each node as used, waiting, attempts and refusals.
    fn targets(capacity: u32, nodes: &[[u32; 4]]) -> Vec<u32> {
        let usage = |&[used, waiting, attempts, refusals]: &[u32; 4]| Usage {
            used,
            waiting,
            attempts,
            refusals,
            ..Usage::default()
        };
        let nodes: Vec<Usage> = nodes.iter().map(usage).collect();
        (0..nodes.len()).map(|own| target(capacity, &nodes, own)).collect()
    }

    #[test]
    fn spare_capacity_follows_attempts() {
        assert_eq!(targets(100, &[[40, 0, 0, 0], [0; 4], [0; 4]]), [60, 20, 20]);
        assert_eq!(targets(100, &[[34, 1, 16, 0], [10, 0, 0, 0], [0; 4]]), [90, 10, 0]);
    }

    #[test]
    fn full_node_yields_to_refused_peer() {
        assert_eq!(targets(100, &[[100, 0, 9, 50], [0, 0, 9, 50]]), [75, 0]);
        assert_eq!(targets(100, &[[95, 0, 9, 55], [0, 0, 9, 50]]), [75, 5]);
    }

    #[test]
    fn old_refusals_hold_nothing_back() {
        assert_eq!(targets(100, &[[0, 0, 0, 500], [0, 10, 16, 0]]), [0, 100]);
    }

    proptest! {
        #[test]
        fn targets_fit_the_limit(capacity in 1..200_u32, nodes in prop::collection::vec([0..60_u32, 0..60, 0..60, 0..60], 1..6)) {
            let used: u32 = nodes.iter().map(|node| node[0]).sum();
            let claims = targets(capacity, &nodes).into_iter().zip(&nodes).map(|(target, node)| target.max(node[0]));
            assert_eq!(claims.sum::<u32>(), capacity.max(used));
        }
    }
}
