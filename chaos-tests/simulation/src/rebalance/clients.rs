//! Clients with one long-lived connection each, which reconnect through a random node after a delay.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_duties::rebalance::{Closes, NodeCount, idlest};
use guideway_plan::NodeId;
use guideway_plan::plan::KeyKind;

use super::cluster::Cluster;
use super::{Control, Draws, Obstacle, Violation};
use crate::action::NODES;
use crate::manifests::endpoint;

pub(super) struct Clients {
    connections: Vec<Connection>,
    /// When each disconnected client reconnects.
    reconnects: Vec<u64>,
    endpoints: Vec<SocketAddr>,
    /// The endpoints that came up first, and have all connections at the start.
    first_endpoints: usize,
    max_delay_ms: u64,
    /// Each node's redispatches, and connections that endpoints closed.
    errors: [(u64, u64); NODES],
    closed: u64,
    obstacle: Option<Obstacle>,
    control: Option<Control>,
}

#[derive(Clone, Copy)]
struct Connection {
    node: usize,
    endpoint: SocketAddr,
    /// The time of its last byte, which may be before the start.
    active_ms: i128,
}

impl Clients {
    pub(super) fn new(
        draws: &mut Draws,
        endpoints: usize,
        obstacle: Option<Obstacle>,
        control: Option<Control>,
    ) -> Clients {
        let first_endpoints = 1 + draws.index(endpoints - 1);
        let connections = (0..1000 + draws.below(2000)).map(|_| {
            let node = draws.index(NODES);
            Connection {
                node,
                endpoint: endpoint(draws.index(first_endpoints)),
                // Nodes differ, so that the idlest connections are not spread evenly.
                active_ms: -i128::from(draws.below(20_000 << (2 * node))),
            }
        });
        Clients {
            connections: connections.collect(),
            reconnects: Vec::new(),
            endpoints: (0..endpoints).map(endpoint).collect(),
            first_endpoints,
            max_delay_ms: [1, 1000, 4000][draws.index(3)],
            errors: [(0, 0); NODES],
            closed: 0,
            obstacle,
            control,
        }
    }

    /// The connections of each endpoint.
    pub(super) fn counts(&self) -> Vec<u64> {
        let count = |endpoint: &SocketAddr| {
            self.connections
                .iter()
                .filter(|open| open.endpoint == *endpoint)
                .count() as u64
        };
        self.endpoints.iter().map(count).collect()
    }

    pub(super) fn closed(&self) -> u64 {
        self.closed
    }

    pub(super) fn count(&self, node: usize, generation: u64, now: u64) -> NodeCount {
        let (errors, closed_by_endpoints) = self.errors[node];
        let mut count = NodeCount {
            generation,
            errors,
            closed_by_endpoints,
            ..NodeCount::default()
        };
        for connection in self.connections.iter().filter(|open| open.node == node) {
            count.add(connection.endpoint, connection.idle(now));
        }
        count
    }

    /// Closes what the nodes are asked to, and returns how many that were.
    pub(super) fn close(
        &mut self,
        closes: &BTreeMap<NodeId, Closes>,
        now: u64,
        draws: &mut Draws,
    ) -> Result<u64, Violation> {
        let mut selected: Vec<usize> = Vec::new();
        for node in 0..NODES {
            let Some(closes) = closes.get(&Cluster::id(node)) else {
                continue;
            };
            let own = self
                .connections
                .iter()
                .enumerate()
                .filter(|(_, open)| open.node == node);
            let own = own.map(|(index, open)| match self.control {
                Some(Control::AnyOrder) => (open.endpoint, Duration::ZERO, index),
                _ => (open.endpoint, open.idle(now), index),
            });
            selected.extend(idlest(own.collect(), closes.clone()));
        }
        selected.sort_unstable();
        let mut least_idle: BTreeMap<SocketAddr, Duration> = BTreeMap::new();
        for index in selected.iter().rev() {
            let closed = self.connections.swap_remove(*index);
            let least = least_idle.entry(closed.endpoint).or_insert(Duration::MAX);
            *least = closed.idle(now).min(*least);
            self.disconnect(now, draws);
        }
        self.closed += selected.len() as u64;
        let is_idler = |open: &Connection| {
            least_idle
                .get(&open.endpoint)
                .is_some_and(|least| open.idle(now) > *least * 5 / 4)
        };
        match self.connections.iter().any(is_idler) {
            true => Err(Violation::NotIdlest),
            false => Ok(selected.len() as u64),
        }
    }

    pub(super) fn lose_node(&mut self, node: usize, now: u64, draws: &mut Draws) {
        let before = self.connections.len();
        self.connections.retain(|open| open.node != node);
        (self.connections.len()..before).for_each(|_| self.disconnect(now, draws));
    }

    /// Connects the clients that are due, each by the table of its node.
    pub(super) fn reconnect(&mut self, cluster: &Cluster, now: u64, draws: &mut Draws) {
        let (waiting, running) = (self.reconnects.len(), cluster.running().collect::<Vec<_>>());
        self.reconnects.retain(|due| *due > now);
        for _ in self.reconnects.len()..waiting {
            let node = running[draws.index(running.len())];
            let pool = cluster.pool(node, now);
            let choice = pool.choose(KeyKind::Relayed, draws.below(u64::MAX), None).ok();
            let Some(mut endpoint) = choice.and_then(|choice| pool.address(choice.entry)) else {
                unreachable!("every endpoint is ready")
            };
            let is_first = self.endpoints[..self.first_endpoints].contains(&endpoint);
            if !is_first && self.obstacle == Some(Obstacle::ClosingAtOnce) {
                self.errors[node].1 += 1;
                self.disconnect(now, draws);
                continue;
            }
            if !is_first && self.obstacle == Some(Obstacle::Refusing) {
                self.errors[node].0 += 1;
                endpoint = self.endpoints[0];
            }
            let active_ms = now.into();
            self.connections.push(Connection {
                node,
                endpoint,
                active_ms,
            });
        }
    }

    fn disconnect(&mut self, now: u64, draws: &mut Draws) {
        let leaves = match self.obstacle {
            Some(Obstacle::NoReconnects) => true,
            Some(Obstacle::MissedCounts) => draws.below(100) == 0,
            _ => false,
        };
        if !leaves {
            self.reconnects.push(now + 1 + draws.below(self.max_delay_ms));
        }
    }
}

impl Connection {
    fn idle(&self, now: u64) -> Duration {
        Duration::from_millis(u64::try_from(i128::from(now) - self.active_ms).unwrap_or(0))
    }
}
