//! Decides which addresses a node serves. The Layer 2 election, BGP, hooks and `/readyz` all follow its [`Verdict`].
//!
//! A node yields an address only to a peer that can serve it better, so a fault that all nodes share moves nothing. While it has a fault,
//! it asks its peers for theirs. It asks a silent peer through the other members too, which is how a witness helps two nodes that have
//! lost their link. Without any answer, the heartbeats still tell whether a peer has a leader and leases.

mod decision;
mod fault;
mod offers;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

use guideway_plan::NodeId;
use guideway_plan::floating::{MoveReason, Yield};

use self::decision::{Decision, Rivals};
pub use self::fault::{Fault, Findings};
use self::offers::Offers;
pub use self::offers::{Offer, QUERY_INTERVAL, Query};
pub use self::writer::passes_writer_check;

/// Stands for the node as a whole, which an upstream load balancer may reach at the node's own address.
const NODE: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The state of something that a node needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// It works.
    #[default]
    Good,
    /// It is overdue, or has not worked yet.
    Doubtful,
    /// It has been overdue for too long.
    Failed,
}

/// The state of a node and of its peers.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The floating addresses.
    pub addresses: BTreeMap<IpAddr, AddressFacts>,
    /// Its contact with the leader.
    pub leader: Condition,
    /// The renewals of its leases on single writers.
    pub leases: Condition,
    /// Whether it has stopped applying the log while a peer that takes addresses goes on.
    pub is_stalled: bool,
    /// Whether it is drained or shutting down.
    pub is_leaving: bool,
    /// The other members.
    pub peers: BTreeMap<NodeId, Peer>,
    /// Whether any member, which may be a witness, says in its pings that it has a leader.
    pub peer_has_leader: bool,
}

/// The state of one address on a node.
#[derive(Clone, Debug, Default)]
pub struct AddressFacts {
    /// The faults of its links and its BPF program.
    pub findings: Findings,
    /// Whether a route on the address has a single writer.
    pub needs_lease: bool,
    /// The names of its other routes, which a node serves even while it is behind.
    pub plain_routes: Arc<BTreeSet<String>>,
    /// Whether it has one owner at a time, unlike a BGP address.
    pub has_owner: bool,
    /// Whether this node holds it.
    pub is_held: bool,
    /// Whether this node could take it: it listens on it, and some host answers on its link.
    pub is_available: bool,
}

/// The state of another member, from the log and the heartbeats.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peer {
    /// Whether it is neither a witness nor drained.
    pub serves: bool,
    /// Whether the replicated state has it live.
    pub is_live: bool,
    /// Whether heartbeats pass in both directions.
    pub is_heard: bool,
    /// Whether they carry its [`Verdict::is_current`].
    pub is_current: bool,
}

/// The result of a step.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The addresses that the node leaves to others.
    pub yields: BTreeMap<IpAddr, Yield>,
    /// Why an upstream load balancer should prefer another node.
    pub unready: Option<Fault>,
    /// The response to the peers' queries.
    pub offer: Offer,
    /// Whether the node has a leader and its leases, for its heartbeats.
    pub is_current: bool,
    /// The queries to send now. Their results go to [`Eligibility::receive`].
    pub queries: Vec<Query>,
}

/// One node's decisions.
#[derive(Debug, Default)]
pub struct Eligibility {
    decisions: BTreeMap<IpAddr, Decision>,
    offers: Offers,
}

impl Eligibility {
    /// Takes the response to a query, or `None` if there was none in time.
    pub fn receive(&mut self, query: Query, response: Option<Offer>, now: Instant) {
        self.offers.receive(query, response, now);
    }

    /// Decides. Call it after every response, and a few times a second.
    pub fn step(&mut self, facts: &Facts, now: Instant) -> Verdict {
        let node = AddressFacts {
            needs_lease: true,
            is_available: true,
            ..AddressFacts::default()
        };
        let mut verdict = Verdict {
            is_current: facts.leader.max(facts.leases) == Condition::Good,
            ..Verdict::default()
        };
        self.offers.expire(facts, now);
        (self.decisions).retain(|address, _| *address == NODE || facts.addresses.contains_key(address));
        let (mut has_fault, mut proven) = (false, BTreeMap::new());
        for (address, own) in facts.addresses.iter().chain([(&NODE, &node)]) {
            let of_node = node_faults(facts, own.needs_lease);
            if own.is_available && !facts.is_leaving {
                let possible = own.findings.possible.iter().chain(of_node.keys());
                verdict.offer.insert(*address, possible.cloned().collect());
            }
            let decision = self.decisions.entry(*address).or_default();
            let outcome = decision.step(own, &of_node, &rivals(&self.offers, facts, *address), now);
            has_fault |= decision.has_fault(&of_node);
            proven.extend(
                outcome
                    .cause
                    .clone()
                    .filter(|_| outcome.is_proven)
                    .map(|cause| (*address, cause)),
            );
            if *address != NODE && (outcome.cause.is_some() || outcome.is_firm) {
                let yielded = Yield {
                    reason: outcome
                        .cause
                        .as_ref()
                        .map_or(MoveReason::OwnerBehind, Fault::move_reason),
                    is_firm: outcome.is_firm,
                    message: (outcome.cause)
                        .map(|cause| format!("the node leaves the address to others, because {cause}")),
                };
                verdict.yields.insert(*address, yielded);
            }
        }
        let has_no_address = proven.len() == facts.addresses.len();
        verdict.unready = (proven.remove(&NODE)).or_else(|| proven.into_values().next().filter(|_| has_no_address));
        if has_fault {
            verdict.queries = self.offers.due_queries(facts, now);
        }
        verdict
    }
}

/// The faults that a node has, or may have, on every link.
fn node_faults(facts: &Facts, needs_lease: bool) -> BTreeMap<Fault, Condition> {
    let log = if facts.is_stalled {
        Condition::Failed
    } else {
        Condition::Good
    };
    let leases = if needs_lease { facts.leases } else { Condition::Good };
    let all = [
        (Fault::NoLeader, facts.leader),
        (Fault::NoLease, leases),
        (Fault::Stalled, log),
    ];
    all.into_iter()
        .filter(|(_, condition)| *condition != Condition::Good)
        .collect()
}

fn rivals<'a>(offers: &'a Offers, facts: &Facts, address: IpAddr) -> Rivals<'a> {
    let mut rivals = Rivals {
        are_silent: offers.are_all_silent(facts),
        // A peer that is ahead in the log is part of that fault's definition.
        lacked: BTreeSet::from_iter(facts.is_stalled.then_some(Fault::Stalled)),
        offers: Vec::new(),
    };
    if address == NODE && facts.peer_has_leader {
        rivals.lacked.insert(Fault::NoLeader);
    }
    for (node, peer) in facts.peers.iter().filter(|(_, peer)| peer.serves) {
        let offer = offers.of(*node);
        if let Some(faults) = offer.and_then(|offer| offer.get(&address)) {
            let is_heard = peer.is_heard;
            rivals.offers.push(decision::Rival { faults, is_heard });
        }
        // A peer that is starting offers nothing yet.
        if peer.is_current && !offer.is_some_and(|offer| offer.contains_key(&NODE)) {
            rivals.lacked.extend([Fault::NoLeader, Fault::NoLease]);
        }
    }
    rivals
}

#[cfg(test)]
mod tests;
