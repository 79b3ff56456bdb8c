//! The peers' latest reports and their leases.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use guideway_plan::NodeId;

use super::{LimitKey, Report, Usage};
use crate::core::time::Micros;

/// A peer's claims expire after this much silence. With one more round that is within three seconds of its death.
pub const LEASE: Duration = Duration::from_millis(2400);
/// Connections that outlive their node count for this long, by when another node has taken them over and reports them.
const TAKEOVER: Duration = Duration::from_secs(6);
/// A peer counts as heard lately for this long. It is well below [`LEASE`], so that nobody vouches for a dead node.
const RECENT: Duration = Duration::from_secs(1);
/// A longer time without an event is a stall of this process, which says nothing about the peers.
const STALL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Peers {
    own: NodeId,
    peers: BTreeMap<NodeId, Peer>,
    last_round: u64,
    /// The time of the last event.
    now: Micros,
}

#[derive(Debug, Default)]
struct Peer {
    report: Option<Report>,
    /// When its last request or response arrived.
    heard: Micros,
    /// When its last response arrived, or when it came back.
    responded: Micros,
    /// The last round that it has responded to.
    acknowledged: u64,
    has_request: bool,
}

/// The cluster as one update of the limits sees it.
#[derive(Debug)]
pub(super) struct View<'a> {
    /// This node and the peers with a lease, in the order of their IDs.
    pub(super) nodes: Vec<Member<'a>>,
    /// This node's index in `nodes`.
    pub(super) own: usize,
    /// The last round that all of them have responded to.
    pub(super) confirmed: u64,
    /// The last reports of the peers that were lost within [`TAKEOVER`].
    departed: Vec<&'a Report>,
    members: usize,
    /// Lost peers that another peer still hears.
    unreachable: usize,
}

#[derive(Debug)]
pub(super) struct Member<'a> {
    /// Its position among all members.
    rank: usize,
    report: Option<&'a Report>,
}

impl Peers {
    pub(super) fn new(own: NodeId) -> Peers {
        Peers {
            own,
            peers: BTreeMap::new(),
            last_round: 0,
            now: Micros(0),
        }
    }

    pub(super) fn own(&self) -> NodeId {
        self.own
    }

    /// A new member starts with a lease, because it may have claims.
    pub(super) fn set_members(&mut self, members: &[NodeId], now: Micros) {
        self.advance(now);
        self.peers.retain(|node, _| members.contains(node));
        for node in members.iter().filter(|node| **node != self.own) {
            self.peers.entry(*node).or_insert_with(|| Peer {
                heard: now,
                responded: now,
                ..Peer::default()
            });
        }
    }

    pub(super) fn advance(&mut self, now: Micros) {
        let stall = now.since(self.now).saturating_sub(STALL);
        for peer in self.peers.values_mut() {
            (peer.heard, peer.responded) = (peer.heard.after(stall), peer.responded.after(stall));
        }
        self.now = self.now.max(now);
    }

    /// Returns the peers that get the round's request.
    pub(super) fn begin_round(&mut self, round: u64) -> Vec<NodeId> {
        self.last_round = round;
        let peers = self.peers.iter_mut();
        let idle = peers.filter_map(|(node, peer)| (!std::mem::replace(&mut peer.has_request, true)).then_some(*node));
        idle.collect()
    }

    pub(super) fn finish_request(&mut self, node: NodeId, round: u64, report: Option<Report>, now: Micros) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.has_request = false;
        if let Some(report) = report.filter(|report| report.node == node) {
            (peer.acknowledged, peer.responded) = (peer.acknowledged.max(round), now);
            self.store(report, now);
        }
    }

    /// Renews the sender's lease. Requests and responses may overtake each other, so only a newer report is kept.
    pub(super) fn store(&mut self, report: Report, now: Micros) {
        let Some(peer) = self.peers.get_mut(&report.node) else {
            return;
        };
        if now.since(peer.heard) >= LEASE {
            peer.responded = now;
        }
        peer.heard = now;
        let is_older = |known: &Report| known.process != report.process || known.sequence < report.sequence;
        if peer.report.as_ref().is_none_or(is_older) {
            peer.report = Some(report);
        }
    }

    pub(super) fn recently_heard(&self) -> Vec<NodeId> {
        let heard = self.peers.iter();
        let heard = heard.filter(|(_, peer)| peer.report.is_some() && self.now.since(peer.heard) < RECENT);
        heard.map(|(node, _)| *node).collect()
    }

    /// The reports of the peers with a lease.
    pub(super) fn reports(&self) -> impl Iterator<Item = &Report> {
        let leased = self.peers.values().filter(|peer| self.now.since(peer.heard) < LEASE);
        leased.filter_map(|peer| peer.report.as_ref())
    }

    pub(super) fn view(&self) -> View<'_> {
        let own_rank = self.peers.range(..self.own).count();
        let mut view = View {
            nodes: Vec::new(),
            own: 0,
            confirmed: self.last_round,
            departed: Vec::new(),
            members: self.peers.len() + 1,
            unreachable: 0,
        };
        for (index, (node, peer)) in self.peers.iter().enumerate() {
            let (silence, report) = (self.now.since(peer.heard), peer.report.as_ref());
            if silence >= LEASE {
                view.departed.extend(report.filter(|_| silence < TAKEOVER));
                view.unreachable += usize::from(self.reports().any(|other| other.heard.contains(node)));
                continue;
            }
            // A peer whose own requests arrive needs no acknowledgement: its raises pass through this node.
            if self.now.since(peer.responded) < LEASE || silence >= RECENT {
                view.confirmed = view.confirmed.min(peer.acknowledged);
            }
            let rank = index + usize::from(index >= own_rank);
            view.nodes.push(Member { rank, report });
        }
        view.own = view.nodes.partition_point(|member| member.rank < own_rank);
        let own = Member {
            rank: own_rank,
            report: None,
        };
        view.nodes.insert(view.own, own);
        view
    }
}

impl<'a> Member<'a> {
    /// Its reported usage of a limit, by client.
    pub(super) fn usages(&self, key: &LimitKey) -> Option<&'a BTreeMap<IpAddr, Usage>> {
        self.report?.limits.get(key)
    }
}

impl View<'_> {
    pub(super) fn lost(&self) -> usize {
        self.members - self.nodes.len()
    }

    pub(super) fn is_cut_off(&self) -> bool {
        2 * self.nodes.len() <= self.members
    }

    /// The part of a limit that `nodes` divide among themselves.
    pub(super) fn capacity(&self, limit: u32) -> u32 {
        if self.is_cut_off() {
            let each = limit.div_ceil(narrow(self.members));
            limit.min(each.saturating_mul(narrow(self.nodes.len())))
        } else {
            limit - limit / narrow(self.members) * narrow(self.unreachable)
        }
    }

    /// A member's implicit share, which needs no report.
    pub(super) fn base_share(&self, limit: u32, member: &Member<'_>) -> u32 {
        let members = narrow(self.members);
        limit / members + u32::from(narrow(member.rank) < limit % members)
    }

    /// The connections that recently lost peers had.
    pub(super) fn departed_usage(&self, key: &LimitKey, client: IpAddr) -> u32 {
        let usages = self
            .departed
            .iter()
            .filter_map(|report| report.limits.get(key)?.get(&client));
        usages.fold(0, |sum, usage| sum.saturating_add(usage.used))
    }
}

fn narrow(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
