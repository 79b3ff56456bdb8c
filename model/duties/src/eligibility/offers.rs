//! The peers' offers, and the queries that fetch them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;

use super::{Condition, Facts, Fault};

/// The time between two queries of one peer, and the timeout of each hop.
pub const QUERY_INTERVAL: Duration = Duration::from_millis(400);

/// How long a response counts. It outlasts one query that fails.
const VALIDITY: Duration = Duration::from_secs(1);

/// For each address that a node could hold, the faults that it cannot rule out.
pub type Offer = BTreeMap<IpAddr, BTreeSet<Fault>>;

/// A request for a peer's offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    /// The peer.
    pub peer: NodeId,
    /// The member that relays it, if any.
    pub via: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct Offers {
    latest: BTreeMap<NodeId, (Offer, Instant)>,
    /// When each query was last sent.
    sent: BTreeMap<Query, Instant>,
    /// Whether each peer has answered the last direct query, and when that ended.
    direct: BTreeMap<NodeId, (bool, Instant)>,
}

impl Offers {
    pub(super) fn receive(&mut self, query: Query, response: Option<Offer>, now: Instant) {
        if query.via.is_none() {
            self.direct.insert(query.peer, (response.is_some(), now));
        }
        self.latest.extend(response.map(|offer| (query.peer, (offer, now))));
    }

    pub(super) fn expire(&mut self, facts: &Facts, now: Instant) {
        (self.latest).retain(|peer, (_, received)| now < *received + VALIDITY && facts.peers.contains_key(peer));
        self.direct.retain(|_, (_, ended)| now < *ended + VALIDITY);
        self.sent.retain(|_, sent| now < *sent + QUERY_INTERVAL);
    }

    pub(super) fn of(&self, peer: NodeId) -> Option<&Offer> {
        self.latest.get(&peer).map(|(offer, _)| offer)
    }

    /// Whether there are live peers that serve, and none has answered.
    pub(super) fn are_all_silent(&self, facts: &Facts) -> bool {
        let mut peers = (facts.peers.iter().filter(|(_, peer)| peer.serves && peer.is_live)).peekable();
        let is_silent = |node: NodeId| self.of(node).is_none() && matches!(self.direct.get(&node), Some((false, _)));
        peers.peek().is_some() && peers.all(|(node, _)| is_silent(*node))
    }

    pub(super) fn due_queries(&mut self, facts: &Facts, now: Instant) -> Vec<Query> {
        // The state of a node without a leader may not show that a peer has returned.
        let may_be_stale = facts.leader.max(facts.leases) != Condition::Good;
        let mut queries = Vec::new();
        for (&node, peer) in (facts.peers.iter()).filter(|(_, peer)| peer.serves && (peer.is_live || may_be_stale)) {
            let needs_relay = self
                .direct
                .get(&node)
                .map_or(!peer.is_heard, |(has_answered, _)| !has_answered);
            let relays = facts.peers.keys().filter(|via| needs_relay && **via != node);
            let vias = std::iter::once(None).chain(relays.copied().map(Some));
            queries.extend(vias.map(|via| Query { peer: node, via }));
        }
        queries.retain(|query| !self.sent.contains_key(query));
        self.sent.extend(queries.iter().map(|query| (*query, now)));
        queries
    }
}
