//! This node's negotiated share of one limit, for one client.

use super::{Usage, division};
use crate::core::time::Micros;

#[derive(Debug, Default)]
pub(super) struct Share {
    /// Sessions are admitted while fewer than this are counted.
    pub(super) granted: u32,
    raise: Option<Raise>,
    pub(super) waiting: u32,
    /// The round that the last waiting session needs for its verdict.
    pub(super) awaited_round: u64,
    pub(super) attempts: u32,
    pub(super) refusals: u32,
    /// The other nodes' usage, as of the last update.
    pub(super) used_elsewhere: u32,
    /// Whether sessions wait or are refused on another node.
    pub(super) is_contended: bool,
    /// Until then, sessions beyond the limit are refused without asking the peers again.
    pub(super) overloaded_until: Micros,
}

/// A claim above the share that not all peers have seen.
#[derive(Clone, Copy, Debug)]
struct Raise {
    claim: u32,
    round: u64,
}

/// The inputs of one update of a share.
pub(super) struct Situation<'a> {
    /// Every node with a lease.
    pub(super) nodes: &'a [Usage],
    pub(super) own: usize,
    /// The combined budget of those nodes.
    pub(super) capacity: u32,
    /// The base share, if that is enough for every node.
    pub(super) resting_share: Option<u32>,
    /// The last round that every peer has responded to.
    pub(super) confirmed: u64,
    /// The round that is beginning, if any.
    pub(super) round: Option<u64>,
}

impl Share {
    pub(super) fn new(granted: u32) -> Share {
        Share {
            granted,
            ..Share::default()
        }
    }

    /// Up to `unreported` connections need no negotiation by themselves.
    pub(super) fn usage(&self, used: u32, base: u32, unreported: u32) -> Usage {
        let claim = self.raise.map_or(0, |raise| raise.claim).max(self.granted).max(used);
        Usage {
            used,
            claim,
            waiting: self.waiting,
            attempts: self.attempts,
            refusals: self.refusals,
            is_active: claim > base || used > unreported || self.waiting > 0 || self.attempts > 0,
        }
    }

    /// Completes a raise, and moves toward the target. Returns whether a waiting session needs another round.
    pub(super) fn update(&mut self, situation: &Situation<'_>) -> bool {
        let Situation { nodes, own, .. } = *situation;
        let others = || nodes.iter().enumerate().filter(|(index, _)| *index != own);
        let sum = |value: fn(&Usage) -> u32| others().fold(0_u32, |sum, (_, node)| sum.saturating_add(value(node)));
        self.used_elsewhere = sum(|node| node.used);
        self.is_contended = sum(|node| node.waiting) > 0 || sum(|node| node.refusals) > 0;
        if let Some(raise) = self.raise.take_if(|raise| raise.round <= situation.confirmed) {
            let unclaimed = situation.capacity.saturating_sub(sum(|node| node.claim));
            self.granted = self.granted.max(raise.claim.min(unclaimed));
        }
        let target = (situation.resting_share).unwrap_or_else(|| division::target(situation.capacity, nodes, own));
        self.granted = self.granted.min(target);
        let new = situation.round.map(|round| Raise { claim: target, round });
        self.raise = self.raise.or(new).filter(|_| target > self.granted);
        if let Some(raise) = &mut self.raise {
            raise.claim = raise.claim.min(target);
        }
        let can_grow = target > self.granted.max(nodes[own].used);
        self.waiting > 0 && (can_grow || self.awaited_round > situation.confirmed)
    }
}
