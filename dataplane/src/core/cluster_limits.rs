//! Limits with `scope: Cluster`: each limit is divided into shares, which the nodes move to where the demand is.
//!
//! A node admits sessions within its share, without communication. It publishes a *claim*, which is at least its
//! share and its usage. It may lower its share at any time, and raises it in three steps:
//!
//! 1. It raises its claim, and sends a [`Report`] to every peer.
//! 2. Each peer lowers its own share by what it sees of the demand, and responds with its claims.
//! 3. Once all have responded, the share grows up to the limit minus their claims.
//!
//! As in Dekker's algorithm, each node writes before it reads, so of two that raise at once at least one sees the
//! other. The shares therefore never add up to more than the limit, whatever the delay or loss of messages. Time
//! matters only for the lease: the claims of a peer expire after [`LEASE`] of silence.
//!
//! A node that does not mention a limit or client claims its *base share*, the limit divided by the members. So
//! clients that stay within that cost no communication.

mod counts;
mod definitions;
mod division;
mod limit;
mod peers;
mod report;
mod share;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::plan::PoolId;

pub(crate) use self::definitions::has_definitions;
pub use self::definitions::{Definition, definitions};
pub use self::limit::{Admission, Limit, Wait};
pub use self::peers::LEASE;
use self::peers::Peers;
pub use self::report::{ALL_CLIENTS, LimitKey, Loads, Report, Usage};
use crate::core::time::Micros;

/// The time between two rounds of requests.
pub const INTERVAL: Duration = Duration::from_millis(200);
/// The same while a session waits for a share.
const URGENT_INTERVAL: Duration = Duration::from_millis(10);
/// The clients for which a node negotiates shares, divided among the namespaces and then among their per-client limits.
/// Further clients are limited on each node separately.
const MAX_NEGOTIATED_CLIENTS: usize = 2048;
/// The least of those that one limit gets.
const MIN_NEGOTIATED_CLIENTS: usize = 16;

/// One node's side of the protocol.
#[derive(Debug)]
pub struct Coordinator {
    peers: Peers,
    process: u64,
    /// Of the last report.
    sequence: u64,
    /// When the last round began.
    requested: Option<Micros>,
    limits: BTreeMap<LimitKey, SharedLimit>,
    /// The limits that have left the plan. They stay while a session or a worker refers to them.
    retired: Vec<LimitKey>,
}

/// A [`Limit`] as the workers and the coordinator share it.
#[derive(Clone, Debug)]
pub struct SharedLimit(Arc<Mutex<Limit>>);

/// One round of requests.
#[derive(Clone, Debug)]
pub struct Round {
    /// The request. Its `sequence` numbers the round.
    pub report: Report,
    /// The peers to send it to: those without a request in flight. Each needs one [`Coordinator::handle_response`].
    pub peers: Vec<NodeId>,
}

/// The coordinator's state, for monitoring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Members whose lease has expired.
    pub lost_peers: usize,
    /// Whether this node and the peers that it hears are no majority.
    pub is_cut_off: bool,
    /// Clients with a negotiated share.
    pub negotiated_clients: usize,
    /// Sessions that wait for a share.
    pub waiting: u64,
    /// Sessions that only this node's own count has limited, since the last call.
    pub overflows: u64,
}

impl SharedLimit {
    /// Locks it for one operation.
    pub fn lock(&self) -> MutexGuard<'_, Limit> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Coordinator {
    /// `process` must differ between the processes of one node.
    pub fn new(node: NodeId, process: u64) -> Coordinator {
        Coordinator {
            peers: Peers::new(node),
            process,
            sequence: 0,
            requested: None,
            limits: BTreeMap::new(),
            retired: Vec::new(),
        }
    }

    /// Replaces the members of the cluster, live or not.
    pub fn set_members(&mut self, members: &[NodeId], now: Micros) {
        self.peers.set_members(members, now);
    }

    /// Replaces the limits. A new one has no share until a round has completed.
    pub fn set_limits(&mut self, definitions: BTreeMap<LimitKey, Definition>) {
        let retired = self.limits.keys().filter(|key| !definitions.contains_key(key));
        self.retired = retired.cloned().collect();
        let mut per_client: BTreeMap<String, usize> = BTreeMap::new();
        for namespace in definitions.keys().filter_map(LimitKey::per_client_namespace) {
            *per_client.entry(namespace.to_owned()).or_default() += 1;
        }
        let next_round = self.sequence + 1;
        for (key, definition) in definitions {
            let siblings = key
                .per_client_namespace()
                .and_then(|namespace| per_client.get(namespace));
            let max_clients = siblings.map(|limits| MAX_NEGOTIATED_CLIENTS / per_client.len() / limits);
            let max_clients = max_clients.map(|clients| clients.max(MIN_NEGOTIATED_CLIENTS));
            let new = || SharedLimit(Arc::new(Mutex::new(Limit::new(definition, next_round))));
            let limit = self.limits.entry(key).or_insert_with(new);
            limit.lock().redefine(definition, max_clients);
        }
    }

    /// A limit of the plan.
    pub fn limit(&self, key: &LimitKey) -> Option<SharedLimit> {
        self.limits.get(key).cloned()
    }

    /// Whether there is a limit to exchange reports for.
    pub(crate) fn has_limits(&self) -> bool {
        !self.limits.is_empty()
    }

    /// When the next round is due. A session that begins to wait, and any message, may bring it forward.
    pub fn next_round(&self) -> Micros {
        let is_urgent = self.limits.values().any(|limit| limit.lock().is_urgent());
        let interval = if is_urgent { URGENT_INTERVAL } else { INTERVAL };
        self.requested.map_or(Micros(0), |last| last.after(interval))
    }

    /// Begins a round.
    pub fn begin_round(&mut self, now: Micros) -> Round {
        let limits = &mut self.limits;
        self.retired.retain(|key| {
            let is_used = limits.get(key).is_some_and(|limit| Arc::strong_count(&limit.0) > 1);
            if !is_used {
                limits.remove(key);
            }
            is_used
        });
        self.requested = Some(now);
        self.sequence += 1;
        self.peers.advance(now);
        let peers = self.peers.begin_round(self.sequence);
        self.update(Some(self.sequence), now);
        Round {
            report: self.report(now),
            peers,
        }
    }

    /// Takes a peer's request, and returns the response.
    pub fn handle_request(&mut self, report: Report, now: Micros) -> Report {
        self.peers.advance(now);
        self.peers.store(report, now);
        self.sequence += 1;
        self.update(None, now);
        self.report(now)
    }

    /// Takes the response to the request of a round; `None` if that has failed.
    pub fn handle_response(&mut self, peer: NodeId, round: u64, report: Option<Report>, now: Micros) {
        self.peers.advance(now);
        self.peers.finish_request(peer, round, report, now);
        self.update(None, now);
    }

    /// The sessions that the peers have at each endpoint of a pool.
    pub(crate) fn remote_load(&self, pool: &PoolId) -> BTreeMap<SocketAddr, u64> {
        let mut sum: BTreeMap<SocketAddr, u64> = BTreeMap::new();
        let loads = self.peers.reports().filter_map(|report| report.loads.get(pool));
        for (endpoint, sessions) in loads.flatten() {
            let total = sum.entry(*endpoint).or_default();
            *total = total.saturating_add(*sessions);
        }
        sum
    }

    /// The current state.
    pub(crate) fn take_status(&mut self) -> Status {
        let view = self.peers.view();
        let mut status = Status {
            lost_peers: view.lost(),
            is_cut_off: view.is_cut_off(),
            ..Status::default()
        };
        for limit in self.limits.values() {
            limit.lock().add_to(&mut status);
        }
        status
    }

    /// With `round`, claims may be raised.
    fn update(&mut self, round: Option<u64>, now: Micros) {
        let view = self.peers.view();
        for (key, limit) in &self.limits {
            limit.lock().update(key, &view, (round, self.sequence + 1), now);
        }
    }

    fn report(&self, now: Micros) -> Report {
        let limits = self.limits.iter().filter_map(|(key, limit)| {
            let usages = limit.lock().usages(now);
            (!usages.is_empty()).then(|| (key.clone(), usages))
        });
        Report {
            node: self.peers.own(),
            process: self.process,
            sequence: self.sequence,
            heard: self.peers.recently_heard(),
            limits: limits.collect(),
            loads: Loads::new(),
        }
    }
}

#[cfg(test)]
mod tests;
