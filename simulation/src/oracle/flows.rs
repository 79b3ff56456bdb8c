//! A flow key reaches one living endpoint, through whichever node it comes, unless that endpoint died, left the set, or was
//! drained past a deadline.
//!
//! Source: the promise, and docs/sessions.md. What its honest limits name is an exception, which is counted by its name:
//!
//! | exception | limit |
//! |---|---|
//! | `hurried` | the flow came to its node, or its endpoint began or ended to be drained, in the last moments before; or it went past an endpoint that did not answer, and had a single question |
//! | `silent` | it was silent for longer than flows, orphans and graces last |
//! | `cut off` | its node had not been heard for that long |
//! | `behind` | the node that it came to had no word from the others, or had just come back |
//! | `unreached` | the node that it came to does not reach the endpoint, or the one that it was at did not ("Local trouble is local", section 4) |
//! | `divided` | it has moved under one of these exceptions within the idle timeout, and the node that it came from may still have an entry or a pin; or a node that was behind had an entry to another endpoint |
//! | `overlapping` | more losses overlapped than are kept |

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use guideway_model::Incarnation;
use guideway_model::resource::DrainPhase;

use super::{Broken, holds};
use crate::action::ENDPOINTS;
use crate::cluster::Cluster;
use crate::manifests;
use crate::node::Process;

/// A flow is settled after so long at its node, in milliseconds: a redispatched one is pinned only when it has lived for five
/// seconds.
const SETTLING_MS: u64 = 7_000;

/// Question and answer are over within this time, in milliseconds.
const ONE_QUESTION_MS: u64 = 1_000;

/// What is known of a flow is kept for a little longer than this, in milliseconds.
const KEPT_MS: u64 = 55_000;

/// A node forgets a flow, and the cluster its pin, after so long without a datagram, in milliseconds.
const FORGOTTEN_MS: u64 = 65_000;

/// A node has the word of the others when it has been up, connected and moving for so long, in milliseconds.
const CALM_MS: u64 = 1_500;

/// Where every client was last, and what moved.
#[derive(Default)]
pub(super) struct Flows {
    pub(super) stays: BTreeMap<usize, Stay>,
    /// When each endpoint was last not to be had.
    away: BTreeMap<SocketAddr, u64>,
    drained: BTreeSet<usize>,
    pub(super) exceptions: BTreeMap<&'static str, u64>,
}

/// One client's flow at one node.
#[derive(Clone, Debug)]
pub(super) struct Stay {
    pub(super) endpoint: SocketAddr,
    node: usize,
    incarnation: Incarnation,
    since: u64,
    last: u64,
    settled: bool,
    /// When it was first used for more than a question; 0 for one that needs no such proof.
    proven: Option<u64>,
    /// Whether its last datagram did not reach the endpoint.
    unreached: bool,
    /// When its node could last tell the others.
    told: u64,
    /// Until when another node may have a flow of the same client to another endpoint.
    divided: u64,
    /// Graces that had been dropped when it began.
    dropped: u64,
}

impl Flows {
    pub(super) fn reached(
        &mut self,
        cluster: &Cluster<'_>,
        client: usize,
        node: usize,
        endpoint: SocketAddr,
    ) -> Result<(), Broken> {
        self.committed(cluster);
        let now = cluster.now.millis;
        let away = self.away.get(&endpoint).copied();
        let unreached = cluster.silent_to(node).contains(&endpoint);
        let Some(process) = &cluster.seats[node].process else {
            return Ok(());
        };
        let incarnation = process.holder.incarnation;
        if let Some(stay) = self.stays.get_mut(&client).filter(|stay| stay.endpoint == endpoint)
            && (stay.node, stay.incarnation) == (node, incarnation)
        {
            if away >= Some(stay.last) || now >= stay.last + KEPT_MS {
                (stay.since, stay.settled) = (now, false);
            }
            if now > stay.since + ONE_QUESTION_MS {
                stay.proven.get_or_insert(now);
            }
            (stay.last, stay.unreached) = (now, unreached);
            return Ok(());
        }
        let next = Stay {
            endpoint,
            node,
            incarnation,
            since: now,
            last: now,
            settled: false,
            proven: (!process.flows.is_unproven(client)).then_some(0),
            unreached,
            told: now,
            divided: if differing(cluster, client, endpoint).any(|other| other.planned() != Some(cluster.agreed.index))
            {
                now + FORGOTTEN_MS
            } else {
                self.stays.get(&client).map_or(0, |before| before.divided)
            },
            dropped: cluster.agreed.state.graces_dropped(),
        };
        let Some(before) = self
            .stays
            .insert(client, next)
            .filter(|before| before.endpoint != endpoint)
        else {
            return Ok(());
        };
        if self.left(&before) {
            return Ok(());
        }
        let excuse = self
            .excuse(cluster, &before)
            .or_else(|| excuse_of_node(cluster, node, before.endpoint));
        if let Some(excuse) = excuse {
            *self.exceptions.entry(excuse).or_default() += 1;
            // The pin of the node that it comes from is the older one, also when that node is lost.
            if let Some(stay) = self.stays.get_mut(&client) {
                stay.divided = now + FORGOTTEN_MS;
            }
            return Ok(());
        }
        let found = format!("client {client} came to {endpoint} through node {node}; it was {before:?}");
        holds(cluster, "flows", Some(found))
    }

    /// A flow that a drain has closed is chosen anew. An entry that its client has left is not that flow.
    pub(super) fn closed(&mut self, client: usize, node: usize) {
        if self.stays.get(&client).is_some_and(|stay| stay.node == node) {
            self.stays.remove(&client);
        }
    }

    /// What flows to an endpoint need is another thing from now on.
    pub(super) fn unsettle(&mut self, endpoint: SocketAddr, now: u64) {
        for stay in self.stays.values_mut().filter(|stay| stay.endpoint == endpoint) {
            (stay.since, stay.settled) = (now, false);
        }
    }

    /// Whether an endpoint was being drained in the last turn.
    pub(super) fn drains(&self, endpoint: SocketAddr) -> bool {
        self.drained
            .iter()
            .any(|drained| manifests::endpoint(*drained) == endpoint)
    }

    /// Whether the endpoint of a flow was not to be had at some time since the flow's last datagram.
    pub(super) fn left(&self, stay: &Stay) -> bool {
        self.away.get(&stay.endpoint).is_some_and(|away| *away >= stay.last)
    }

    /// The limit that allows a flow to move, whichever node it comes to.
    pub(super) fn excuse(&self, cluster: &Cluster<'_>, stay: &Stay) -> Option<&'static str> {
        let now = cluster.now.millis;
        if now >= stay.last + KEPT_MS {
            Some("silent")
        } else if !stay.settled {
            Some("hurried")
        } else if now >= stay.told + KEPT_MS {
            Some("cut off")
        } else if stay.unreached {
            Some("unreached")
        } else if now < stay.divided {
            Some("divided")
        } else if cluster.agreed.state.graces_dropped() > stay.dropped {
            Some("overlapping")
        } else {
            None
        }
    }

    /// Notes which endpoints are not to be had.
    pub(super) fn committed(&mut self, cluster: &Cluster<'_>) {
        for endpoint in (0..ENDPOINTS).filter(|endpoint| !cluster.has(*endpoint)) {
            self.away.insert(manifests::endpoint(endpoint), cluster.now.millis);
        }
        for (endpoint, drain) in cluster.agreed.state.drained_endpoints() {
            if drain.status.phase == DrainPhase::Closing {
                self.away.insert(endpoint, cluster.now.millis);
            }
        }
    }

    pub(super) fn turn(&mut self, cluster: &Cluster<'_>) {
        self.committed(cluster);
        let now = cluster.now.millis;
        self.drained.clone_from(&cluster.drained);
        for (client, stay) in &mut self.stays {
            if now < stay.divided && differing(cluster, *client, stay.endpoint).next().is_some() {
                stay.divided = now + FORGOTTEN_MS;
            }
            let seat = &cluster.seats[stay.node];
            let is_there = seat
                .process
                .as_ref()
                .is_some_and(|process| process.holder.incarnation == stay.incarnation);
            let Some((calm, led)) = seat.calm_since.filter(|_| is_there).zip(cluster.led_since()) else {
                continue;
            };
            if now >= stay.told + KEPT_MS {
                (stay.since, stay.settled) = (now, false);
            }
            stay.told = now;
            let is_proven = stay.proven.is_some_and(|proven| now >= proven + CALM_MS);
            stay.settled |= is_proven && now >= stay.since.max(calm).max(led) + SETTLING_MS;
        }
    }
}

/// The nodes that have a flow of a client to another endpoint.
fn differing<'a>(cluster: &'a Cluster<'_>, client: usize, endpoint: SocketAddr) -> impl Iterator<Item = &'a Process> {
    let processes = cluster.seats.iter().filter_map(|seat| seat.process.as_ref());
    processes.filter(move |process| process.flows.endpoint_of(client).is_some_and(|other| other != endpoint))
}

/// The limit of one node that allows flows to move that come to it.
fn excuse_of_node(cluster: &Cluster<'_>, node: usize, endpoint: SocketAddr) -> Option<&'static str> {
    let seat = &cluster.seats[node];
    let is_calm = seat
        .calm_since
        .is_some_and(|since| since + CALM_MS <= cluster.now.millis);
    let process = seat.process.as_ref()?;
    if !is_calm || cluster.led_since().is_none() || process.applied.index < cluster.agreed.index {
        Some("behind")
    } else if process.finds_down(endpoint) || cluster.silent_to(node).contains(&endpoint) {
        Some("unreached")
    } else {
        None
    }
}
