//! A flow keeps its endpoint through any node, unless the endpoint died, was removed, or passed a drain deadline.
//!
//! Source: docs/concepts/sessions.md. The limits documented there are exceptions, which are counted by name:
//!
//! | exception | limit |
//! |---|---|
//! | `hurried` | the flow had just reached its node, or its endpoint's drain had just started or ended; or it was redispatched and had sent only one request |
//! | `silent` | it was idle for longer than flows, orphans and grace periods last |
//! | `cut off` | its node was partitioned for that long |
//! | `behind` | its new node was partitioned, or had just recovered |
//! | `unreached` | its old or new node could not reach the endpoint |
//! | `divided` | it has moved under one of these exceptions within the idle timeout, and the node that it came from may still have an entry or a pin; or a node that was behind had an entry to another endpoint |
//! | `overlapping` | more node losses overlapped than there are grace periods |

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use guideway_plan::Incarnation;
use guideway_resources::resource::DrainPhase;

use super::{Violation, fail_if};
use crate::action::ENDPOINTS;
use crate::cluster::Cluster;
use crate::manifests;
use crate::node::Process;

/// A flow has its pin after this long on a node. A redispatched flow is pinned only after five seconds.
const SETTLING_MS: u64 = 7_000;

/// The maximum duration of a single request and response.
const SINGLE_REQUEST_MS: u64 = 1_000;

/// Slightly less than the time for which a flow's state is retained.
const RETAINED_MS: u64 = 55_000;

/// After this idle time, a flow and its pin are certainly gone.
const EXPIRED_MS: u64 = 65_000;

/// A node is caught up after running connected and unstalled for this long.
const STABLE_MS: u64 = 1_500;

/// Tracks each client's last endpoint, and counts moves.
#[derive(Default)]
pub(super) struct Flows {
    pub(super) placements: BTreeMap<usize, Placement>,
    /// When each endpoint was last unavailable.
    last_unavailable: BTreeMap<SocketAddr, u64>,
    drained: BTreeSet<usize>,
    pub(super) exceptions: BTreeMap<&'static str, u64>,
}

/// One client's flow at one node.
#[derive(Clone, Debug)]
pub(super) struct Placement {
    pub(super) endpoint: SocketAddr,
    node: usize,
    incarnation: Incarnation,
    since: u64,
    last: u64,
    settled: bool,
    /// When it first outlasted a single request; 0 if it was not redispatched.
    proven: Option<u64>,
    /// Whether its last datagram did not reach the endpoint.
    unreached: bool,
    /// When its node could last commit pins.
    last_reported: u64,
    /// Until when another node may have a flow of the same client to another endpoint.
    divided: u64,
    /// The count of evicted grace periods when the flow began.
    dropped: u64,
}

impl Flows {
    pub(super) fn reached(
        &mut self,
        cluster: &Cluster<'_>,
        client: usize,
        node: usize,
        endpoint: SocketAddr,
    ) -> Result<(), Violation> {
        self.on_commit(cluster);
        let now = cluster.now.millis;
        let last_unavailable = self.last_unavailable.get(&endpoint).copied();
        let unreached = cluster.unreachable_from(node).contains(&endpoint);
        let Some(process) = &cluster.members[node].process else {
            return Ok(());
        };
        let incarnation = process.holder.incarnation;
        if let Some(placement) = self
            .placements
            .get_mut(&client)
            .filter(|placement| placement.endpoint == endpoint)
            && (placement.node, placement.incarnation) == (node, incarnation)
        {
            if last_unavailable >= Some(placement.last) || now >= placement.last + RETAINED_MS {
                (placement.since, placement.settled) = (now, false);
            }
            if now > placement.since + SINGLE_REQUEST_MS {
                placement.proven.get_or_insert(now);
            }
            (placement.last, placement.unreached) = (now, unreached);
            return Ok(());
        }
        let next = Placement {
            endpoint,
            node,
            incarnation,
            since: now,
            last: now,
            settled: false,
            proven: (!process.flows.is_unproven(client)).then_some(0),
            unreached,
            last_reported: now,
            divided: if differing(cluster, client, endpoint)
                .any(|other| other.planned() != Some(cluster.committed.index))
            {
                now + EXPIRED_MS
            } else {
                self.placements.get(&client).map_or(0, |before| before.divided)
            },
            dropped: cluster.committed.state.graces_dropped(),
        };
        let Some(before) = self
            .placements
            .insert(client, next)
            .filter(|before| before.endpoint != endpoint)
        else {
            return Ok(());
        };
        if self.endpoint_was_unavailable(&before) {
            return Ok(());
        }
        let exception = self
            .exception(cluster, &before)
            .or_else(|| node_exception(cluster, node, before.endpoint));
        if let Some(exception) = exception {
            *self.exceptions.entry(exception).or_default() += 1;
            // The previous node's pin is the older one, even if that node is lost.
            if let Some(placement) = self.placements.get_mut(&client) {
                placement.divided = now + EXPIRED_MS;
            }
            return Ok(());
        }
        let found = format!("client {client} moved to {endpoint} through node {node}; it was {before:?}");
        fail_if(cluster, "flows", Some(found))
    }

    /// A flow that a drain closed may move. Closing a stale entry on another node does not count.
    pub(super) fn closed(&mut self, client: usize, node: usize) {
        if self
            .placements
            .get(&client)
            .is_some_and(|placement| placement.node == node)
        {
            self.placements.remove(&client);
        }
    }

    /// Restarts the settling time of an endpoint's flows, whose pin requirements have changed.
    pub(super) fn unsettle(&mut self, endpoint: SocketAddr, now: u64) {
        for placement in self
            .placements
            .values_mut()
            .filter(|placement| placement.endpoint == endpoint)
        {
            (placement.since, placement.settled) = (now, false);
        }
    }

    /// Whether an endpoint was draining in the last tick.
    pub(super) fn drains(&self, endpoint: SocketAddr) -> bool {
        self.drained
            .iter()
            .any(|drained| manifests::endpoint(*drained) == endpoint)
    }

    /// Whether a flow's endpoint has been unavailable since the flow's last datagram.
    pub(super) fn endpoint_was_unavailable(&self, placement: &Placement) -> bool {
        self.last_unavailable
            .get(&placement.endpoint)
            .is_some_and(|last_unavailable| *last_unavailable >= placement.last)
    }

    /// The exception that allows a flow to move, regardless of its new node.
    pub(super) fn exception(&self, cluster: &Cluster<'_>, placement: &Placement) -> Option<&'static str> {
        let now = cluster.now.millis;
        if now >= placement.last + RETAINED_MS {
            Some("silent")
        } else if !placement.settled {
            Some("hurried")
        } else if now >= placement.last_reported + RETAINED_MS {
            Some("cut off")
        } else if placement.unreached {
            Some("unreached")
        } else if now < placement.divided {
            Some("divided")
        } else if cluster.committed.state.graces_dropped() > placement.dropped {
            Some("overlapping")
        } else {
            None
        }
    }

    /// Records which endpoints are unavailable.
    pub(super) fn on_commit(&mut self, cluster: &Cluster<'_>) {
        for endpoint in (0..ENDPOINTS).filter(|endpoint| !cluster.is_available(*endpoint)) {
            self.last_unavailable
                .insert(manifests::endpoint(endpoint), cluster.now.millis);
        }
        for (endpoint, drain) in cluster.committed.state.drained_endpoints() {
            if drain.status.phase == DrainPhase::Closing {
                self.last_unavailable.insert(endpoint, cluster.now.millis);
            }
        }
    }

    pub(super) fn tick(&mut self, cluster: &Cluster<'_>) {
        self.on_commit(cluster);
        let now = cluster.now.millis;
        self.drained.clone_from(&cluster.drained);
        for (client, placement) in &mut self.placements {
            if now < placement.divided && differing(cluster, *client, placement.endpoint).next().is_some() {
                placement.divided = now + EXPIRED_MS;
            }
            let member = &cluster.members[placement.node];
            let is_there = member
                .process
                .as_ref()
                .is_some_and(|process| process.holder.incarnation == placement.incarnation);
            let Some((stable, led)) = member.stable_since.filter(|_| is_there).zip(cluster.leader_since()) else {
                continue;
            };
            if now >= placement.last_reported + RETAINED_MS {
                (placement.since, placement.settled) = (now, false);
            }
            placement.last_reported = now;
            let is_proven = placement.proven.is_some_and(|proven| now >= proven + STABLE_MS);
            placement.settled |= is_proven && now >= placement.since.max(stable).max(led) + SETTLING_MS;
        }
    }
}

/// The nodes that have a flow of a client to another endpoint.
fn differing<'a>(cluster: &'a Cluster<'_>, client: usize, endpoint: SocketAddr) -> impl Iterator<Item = &'a Process> {
    let processes = cluster.members.iter().filter_map(|member| member.process.as_ref());
    processes.filter(move |process| process.flows.endpoint_of(client).is_some_and(|other| other != endpoint))
}

/// The exception that allows flows to move when they arrive at this node.
fn node_exception(cluster: &Cluster<'_>, node: usize, endpoint: SocketAddr) -> Option<&'static str> {
    let member = &cluster.members[node];
    let is_stable = member
        .stable_since
        .is_some_and(|since| since + STABLE_MS <= cluster.now.millis);
    let process = member.process.as_ref()?;
    if !is_stable || cluster.leader_since().is_none() || process.applied.index < cluster.committed.index {
        Some("behind")
    } else if process.is_locally_down(endpoint) || cluster.unreachable_from(node).contains(&endpoint) {
        Some("unreached")
    } else {
        None
    }
}
