//! Decides whether to leave one address to another node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{AddressFacts, Condition, Fault, Findings};

/// How long another node must be better. Nodes notice a dead endpoint up to a probe apart, which must move nothing.
const CONFIRMATION: Duration = Duration::from_millis(1_200);
/// The same for a leader, whose return nodes notice up to a second apart.
const LEADER_CONFIRMATION: Duration = Duration::from_secs(2);
/// How long the links must be free of faults, or no peer be known as better, before the node competes for the address again.
const HOLD_DOWN: Duration = Duration::from_millis(4_500);

/// The peers that could serve the address.
pub(super) struct Rivals<'a> {
    pub(super) offers: Vec<Rival<'a>>,
    /// Faults that some peer is known not to have, although it has made no offer.
    pub(super) lacked: BTreeSet<Fault>,
    /// Whether no peer answers, so that a link fault may have cut off the peer transport too.
    pub(super) are_silent: bool,
}

/// A peer's offer for the address.
pub(super) struct Rival<'a> {
    /// The faults that it cannot rule out.
    pub(super) faults: &'a BTreeSet<Fault>,
    pub(super) is_heard: bool,
}

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The fault for which the node gives the address up, if it does.
    pub(super) cause: Option<Fault>,
    /// Whether a better peer is known, and not just assumed.
    pub(super) is_proven: bool,
    /// Whether the node keeps off the address even if it hears no standby.
    pub(super) is_firm: bool,
}

#[derive(Debug, Default)]
pub(super) struct Decision {
    /// During the hold-down, the last findings that had a fault.
    findings: Findings,
    /// When the links last had a fault.
    faulty: Option<Instant>,
    /// The faults that a better peer lacks.
    handicaps: BTreeMap<Fault, Handicap>,
}

#[derive(Clone, Copy, Debug)]
struct Handicap {
    since: Instant,
    /// Stays set while the fault is merely doubtful again, so that the address does not flap.
    is_confirmed: bool,
    /// Since when no peer is known or assumed to be better.
    unsupported_since: Option<Instant>,
}

impl Decision {
    /// `of_node` has the faults that do not depend on a link.
    pub(super) fn step(
        &mut self,
        own: &AddressFacts,
        of_node: &BTreeMap<Fault, Condition>,
        rivals: &Rivals<'_>,
        now: Instant,
    ) -> Outcome {
        self.observe(&own.findings, now);
        let is_possible = |fault: &Fault| self.findings.possible.contains(fault) || of_node.contains_key(fault);
        // A node that is behind serves neither single writers nor new routes, so a current peer is no worse for losing one of those.
        let is_unserved =
            |fault: &Fault| !of_node.is_empty() && fault.route().is_some_and(|route| !own.plain_routes.contains(route));
        let no_worse = Vec::from_iter(rivals.offers.iter().filter(|rival| {
            let is_current = !rival.faults.iter().any(Fault::is_of_consensus);
            (rival.faults.iter()).all(|fault| is_possible(fault) || (is_current && is_unserved(fault)))
        }));
        // The heartbeats then decide for an address with an owner, which is handed only to a standby.
        let yields_unasked = rivals.are_silent
            && (own.has_owner || self.findings.serves_nothing || self.findings.faults.contains(&Fault::NoSource));
        let of_links = self.findings.faults.iter().map(|fault| (fault, &Condition::Failed));
        let (before, mut outcome) = (std::mem::take(&mut self.handicaps), Outcome::default());
        for (fault, condition) in of_node.iter().chain(of_links) {
            let lacks = |rival: &&&Rival<'_>| !rival.faults.contains(fault);
            let better = Vec::from_iter(no_worse.iter().filter(lacks));
            let is_proven = !better.is_empty() || rivals.lacked.contains(fault);
            let mut handicap = before.get(fault).copied().unwrap_or(Handicap {
                since: now,
                is_confirmed: false,
                unsupported_since: None,
            });
            if is_proven || (yields_unasked && !fault.is_of_consensus()) {
                handicap.unsupported_since = None;
            } else {
                let since = *handicap.unsupported_since.get_or_insert(now);
                if !(handicap.is_confirmed && outlasts_doubt(fault, own, rivals) && now < since + HOLD_DOWN) {
                    continue;
                }
            }
            let wait = if *fault == Fault::NoLeader {
                LEADER_CONFIRMATION
            } else {
                CONFIRMATION
            };
            handicap.is_confirmed |= *condition == Condition::Failed && now >= handicap.since + wait;
            self.handicaps.insert(fault.clone(), handicap);
            if handicap.is_confirmed {
                outcome.cause.get_or_insert_with(|| fault.clone());
                outcome.is_proven |= is_proven;
            }
            // Its probes cannot tell a node that has lost the link to its peer from one whose peer is dead. It would take the address
            // from the peer before the fault is confirmed.
            let would_take = own.has_owner && !own.is_held && better.iter().all(|rival| !rival.is_heard);
            outcome.is_firm |= fault.is_of_consensus() && !better.is_empty() && (handicap.is_confirmed || would_take);
        }
        outcome
    }

    pub(super) fn has_fault(&self, of_node: &BTreeMap<Fault, Condition>) -> bool {
        !(self.findings.faults.is_empty() && of_node.is_empty())
    }

    fn observe(&mut self, findings: &Findings, now: Instant) {
        if !findings.faults.is_empty() {
            self.faulty = Some(now);
        }
        let mut handicaps = self.handicaps.iter();
        let is_held_down = findings.faults.is_empty()
            && handicaps.any(|(fault, handicap)| handicap.is_confirmed && !fault.is_of_consensus())
            && self.faulty.is_some_and(|faulty| now < faulty + HOLD_DOWN);
        if !is_held_down {
            self.findings.clone_from(findings);
        }
    }
}

/// A late offer or a peer's passing doubt must not bring an address back to a broken link. Waiting is safe for an address with an owner,
/// which the node still takes if it hears no standby.
fn outlasts_doubt(fault: &Fault, own: &AddressFacts, rivals: &Rivals<'_>) -> bool {
    let is_shared = !rivals.offers.is_empty() && rivals.offers.iter().all(|rival| rival.faults.contains(fault));
    own.has_owner && !fault.is_of_consensus() && !is_shared
}
