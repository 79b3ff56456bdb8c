//! Limits with `scope: Cluster`. Pure.
//!
//! Every node has every flow, so the program counts replicas like its own flows and needs no further message. What is
//! left for user space is to say which limits do that, and to lower them on a node that is cut off.

use guideway_plan::node::Protocol;
use guideway_plan::plan::{BackendSettings, GuardSettings, LimitScope, Pool, Rate};

/// The part of each cluster-wide limit that a node may fill: all of it, unless it hears no majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterShare {
    nodes: u32,
    members: u32,
}

impl ClusterShare {
    pub(crate) const WHOLE: ClusterShare = ClusterShare { nodes: 1, members: 1 };

    /// Both numbers include this node.
    pub(crate) fn new(connected: usize, members: usize) -> ClusterShare {
        match (u32::try_from(connected), u32::try_from(members)) {
            (Ok(nodes), Ok(members)) if 2 * nodes <= members => ClusterShare { nodes, members },
            _ => ClusterShare::WHOLE,
        }
    }

    /// Rounds up, because the program reads 0 as unlimited.
    pub(crate) fn of_limit(self, limit: u32) -> u32 {
        limit.min(limit.div_ceil(self.members).saturating_mul(self.nodes))
    }

    fn of_rate(self, rate: Rate) -> Rate {
        Rate {
            amount: rate.amount * u64::from(self.nodes),
            period: rate.period * self.members,
            burst: self.of_limit(u32::try_from(rate.burst).unwrap_or(u32::MAX)).into(),
        }
    }

    /// A listener's limits as this node enforces them.
    pub(crate) fn of_guard(self, guard: &GuardSettings) -> GuardSettings {
        // A flow quota may have lowered the node's limit.
        let limit = |node: Option<u32>, cluster: Option<u32>| {
            let share = cluster.map(|limit| self.of_limit(limit));
            node.into_iter().chain(share).min()
        };
        let rate = |node: Option<Rate>, cluster: Option<Rate>| cluster.map(|rate| self.of_rate(rate)).or(node);
        let cluster = &guard.cluster;
        GuardSettings {
            connections: limit(guard.connections, cluster.connections),
            connections_per_client: limit(guard.connections_per_client, cluster.connections_per_client),
            connections_per_route: limit(guard.connections_per_route, cluster.connections_per_route),
            rate: rate(guard.rate, cluster.rate),
            rate_per_client: rate(guard.rate_per_client, cluster.rate_per_client),
            ..guard.clone()
        }
    }
}

/// `cluster_limits` and `cluster_rates` of a listener, whose bits are the listener, the route and the client.
pub(crate) fn listener_kinds(guard: &GuardSettings, protocol: Protocol) -> (u32, u32) {
    let bits = |kinds: [bool; 3]| (0..).zip(kinds).map(|(bit, is_set)| u32::from(is_set) << bit).sum();
    let cluster = &guard.cluster;
    let limits = [
        cluster.connections,
        cluster.connections_per_route,
        cluster.connections_per_client,
    ];
    (
        bits(limits.map(|limit| limit.is_some() && protocol == Protocol::Tcp)),
        bits([cluster.rate.is_some(), false, cluster.rate_per_client.is_some()]),
    )
}

/// Whether other nodes' flows count at an endpoint with these settings.
pub(crate) fn counts_replicas(pool: &Pool, settings: &BackendSettings) -> bool {
    [pool.balancing.scope, settings.max_connections_scope].contains(&LimitScope::Cluster)
}
