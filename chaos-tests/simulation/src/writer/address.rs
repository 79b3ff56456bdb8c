//! The database's floating address: each node's real eligibility and election, and the network that takes clients to a node.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use guideway_duties::eligibility::{
    AddressFacts, Eligibility, Facts, Fault, Findings, Peer, QUERY_INTERVAL, Query, Verdict, passes_writer_check,
};
use guideway_plan::floating::Assignment;
use guideway_plan::{Incarnation, NodeId};
use guideway_resources::resource::Announce;
use guideway_vip::core::{LEASE, Mac, Membership, Segment};

use super::Mechanism;
use super::log::Log;
use super::node::Node;
use crate::action::NODES;

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100));
const STEP_INTERVAL_MS: u64 = 200;
/// The round trip of each hop of a query.
const HOP_MS: u64 = 60;

/// One node's part.
pub(super) struct Floating {
    pub(super) is_bgp: bool,
    segment: Segment,
    eligibility: Eligibility,
    verdict: Verdict,
    /// Until then its kernel has the address.
    held_until: u64,
    /// Queries in flight, with their ends and whether they get through.
    queries: Vec<(u64, Query, bool)>,
}

/// The clients' neighbour cache, which only an announcement changes.
#[derive(Default)]
pub(super) struct Clients(Option<usize>);

impl Floating {
    pub(super) fn new(identity: (NodeId, Incarnation), is_bgp: bool, log: &Log) -> Floating {
        let interval = Duration::from_millis(if is_bgp { 500 } else { 100 });
        let mut segment = Segment::new(identity, mac(identity.0), interval, Duration::from_millis(log.millis));
        let assignment = Assignment {
            address: ADDRESS,
            announce: Announce::Layer2,
            interface: None,
            // The first leader comes last, so that followers own the address too.
            order: (0..log.serving()).rev().map(id).collect(),
            impaired: Vec::new(),
            owner: None,
            epoch: 0,
            move_to: None,
            placement: Vec::new(),
            hook: None,
        };
        segment.set_addresses((!is_bgp).then_some((assignment, true)));
        Floating {
            is_bgp,
            segment,
            eligibility: Eligibility::default(),
            verdict: Verdict::default(),
            held_until: 0,
            queries: Vec::new(),
        }
    }

    fn holds(&self, log: &Log) -> bool {
        log.millis < self.held_until
    }
}

impl Clients {
    /// The nodes that get new connections. With BGP that is all that hold the address.
    pub(super) fn entries<'a>(&self, nodes: &'a [Node], log: &Log) -> Vec<&'a Node> {
        let is_entry = |node: &&Node| node.floating.holds(log) && (node.floating.is_bgp || self.0 == Some(node.number));
        nodes.iter().filter(is_entry).collect()
    }
}

/// One tick of every node's decisions and heartbeats. Frames arrive at once.
pub(super) fn exchange(nodes: &mut [Node], clients: &mut Clients, log: &Log) {
    for number in (0..log.serving()).filter(|number| log.is_running(*number)) {
        decide(nodes, number, log);
        announce(nodes, number, clients, log);
    }
}

fn decide(nodes: &mut [Node], number: usize, log: &Log) {
    let (millis, now) = (log.millis, nodes[number].clock(log.millis));
    let ended = Vec::from_iter(
        nodes[number]
            .floating
            .queries
            .extract_if(.., |(end, ..)| *end <= millis),
    );
    if ended.is_empty() && !millis.is_multiple_of(STEP_INTERVAL_MS) {
        return;
    }
    for (_, query, is_answered) in ended {
        let offer = is_answered.then(|| nodes[index(query.peer)].floating.verdict.offer.clone());
        nodes[number].floating.eligibility.receive(query, offer, now);
    }
    let (facts, relays) = (
        facts(&nodes[number], log),
        nodes[number].settings.without != Some(Mechanism::Relay),
    );
    let floating = &mut nodes[number].floating;
    floating.verdict = floating.eligibility.step(&facts, now);
    floating.segment.set_yields(&floating.verdict.yields);
    for query in floating.verdict.queries.drain(..) {
        let (peer, timeout_ms) = (
            index(query.peer),
            u64::try_from(QUERY_INTERVAL.as_millis()).unwrap_or(0),
        );
        let (hops, is_answered) = match query.via.map(index) {
            None => (1, log.reaches(number, peer)),
            Some(via) => (2, relays && log.reaches(number, via) && log.reaches(via, peer)),
        };
        let end = millis + hops * if is_answered { HOP_MS } else { timeout_ms };
        floating.queries.push((end, query, is_answered));
    }
}

/// It has no pings, which would find a lost writer sooner than its health check.
fn facts(node: &Node, log: &Log) -> Facts {
    let (state, segment) = (&node.applied().state, &node.floating.segment);
    let routes = state.single_writers().flat_map(|(key, ..)| state.routes_of_writer(key));
    let lost = routes.filter(|(route, _)| passes_writer_check(state, node.id, route) == Some(false));
    let faults = BTreeSet::from_iter(lost.map(|(route, _)| Fault::Unreachable(route.name.clone())));
    let address = AddressFacts {
        findings: Findings {
            possible: faults.clone(),
            faults,
            serves_nothing: false,
        },
        needs_lease: true,
        plain_routes: Default::default(),
        has_owner: !node.floating.is_bgp,
        is_held: node.floating.holds(log),
        // A node that yields reports that as a problem.
        is_available: (node.floating.verdict.yields.values()).all(|yielded| yielded.message.is_none())
            && (node.floating.is_bgp || !segment.is_isolated()),
    };
    let peers = state
        .nodes()
        .filter(|(peer, _)| *peer != node.id)
        .map(|(peer, record)| {
            let facts = Peer {
                serves: !record.facts.witness,
                is_live: record.live,
                is_heard: segment.heard_peers().any(|heard| heard == peer),
                is_current: segment.current_peers().any(|current| current == peer),
            };
            (peer, facts)
        });
    let (leader, leases) = node.conditions(log.millis);
    Facts {
        addresses: [(ADDRESS, address)].into(),
        leader,
        leases,
        is_stalled: segment.is_stalled(),
        peers: peers.collect(),
        ..Facts::default()
    }
}

fn announce(nodes: &mut [Node], number: usize, clients: &mut Clients, log: &Log) {
    let (now, members) = (
        Duration::from_millis(log.millis),
        BTreeSet::from_iter((0..log.serving()).map(id)),
    );
    let applied = nodes[number].applied().index;
    let floating = &mut nodes[number].floating;
    floating.segment.set_membership(&Membership {
        voters: members.clone(),
        members,
        applied,
        caught_up: true,
        leaving: None,
    });
    let holds = floating.holds(log);
    floating.segment.set_installed(|_| holds);
    let (actions, has_leader) = (floating.segment.step(now), floating.verdict.is_current);
    let is_wanted = match floating.is_bgp {
        true => floating.verdict.yields.is_empty(),
        false => floating.segment.leases().next().is_some(),
    };
    floating.held_until = log.millis
        + if is_wanted {
            u64::try_from(LEASE.as_millis()).unwrap_or(0)
        } else {
            0
        };
    if actions.probe_witness {
        floating.segment.witnessed(now);
    }
    if !actions.announcements.is_empty() {
        clients.0 = Some(number);
    }
    for other in
        (0..log.serving()).filter(|other| *other != number && log.millis >= log.hosts[number].apart_until[*other])
    {
        if !actions.probes.is_empty() && nodes[other].floating.holds(log) {
            let segment = &mut nodes[number].floating.segment;
            segment.heard(ADDRESS, mac(id(other)), now);
            segment.witnessed(now);
        }
        let segment = &mut nodes[other].floating.segment;
        if log.is_running(other) {
            (actions.heartbeat.iter()).for_each(|heartbeat| segment.receive_with_leader(heartbeat, has_leader, now));
            (actions.announcements.iter()).for_each(|address| segment.heard(*address, mac(id(number)), now));
        }
    }
}

fn id(number: usize) -> NodeId {
    NodeId(number as u64 + 1)
}

fn index(node: NodeId) -> usize {
    (0..NODES).find(|number| id(*number) == node).unwrap_or_default()
}

fn mac(node: NodeId) -> Mac {
    [2, 0, 0, 0, 0, u8::try_from(node.0).unwrap_or(0)]
}
