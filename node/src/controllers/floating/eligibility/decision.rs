//! Decides whether to leave an address to another node. Pure.

use std::collections::BTreeSet;

use crate::data_path::Fault;

/// Consecutive rounds in which another node must be better. Nodes notice a dead endpoint up to a round apart, which must move nothing.
const CONFIRMATIONS: u32 = 4;
/// Rounds without a fault before the node competes for the address again.
const HOLD_DOWN: u32 = 12;

/// One round's findings for one address.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    pub(super) faults: BTreeSet<Fault>,
    /// The faults, and those that cannot be ruled out.
    pub(super) possible: BTreeSet<Fault>,
    /// Whether the node has lost the endpoints of all of the address's routes.
    pub(super) serves_nothing: bool,
}

#[derive(Debug, Default)]
pub(super) struct Decision {
    findings: Findings,
    worse_rounds: u32,
    good_rounds: u32,
}

impl Decision {
    pub(super) fn observe(&mut self, findings: Findings) {
        self.good_rounds = if findings.faults.is_empty() {
            self.good_rounds.saturating_add(1)
        } else {
            0
        };
        if self.cause().is_none() || !(1..HOLD_DOWN).contains(&self.good_rounds) {
            self.findings = findings;
        }
    }

    pub(super) fn has_fault(&self) -> bool {
        !self.findings.faults.is_empty()
    }

    /// Whether withdrawing is right without the peers' findings: it loses nothing, or a peer is known to have taken over.
    pub(super) fn yields_unasked(&self) -> bool {
        self.findings.serves_nothing || self.findings.faults.contains(&Fault::NoSource)
    }

    /// Whether a peer with these possible faults lacks one of this node's, and has no other.
    pub(super) fn is_better(&self, peer: &BTreeSet<Fault>) -> bool {
        peer.is_subset(&self.findings.possible) && !self.findings.faults.is_subset(peer)
    }

    pub(super) fn conclude(&mut self, has_better_peer: bool) {
        self.worse_rounds = if has_better_peer && self.has_fault() {
            self.worse_rounds.saturating_add(1)
        } else {
            0
        };
    }

    /// The fault for which the node gives the address up, if it does.
    pub(super) fn cause(&self) -> Option<&Fault> {
        self.findings
            .faults
            .first()
            .filter(|_| self.worse_rounds >= CONFIRMATIONS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs rounds in which this node and a peer cannot reach the routes with these letters. Returns whether the node then yields.
    fn yields(decision: &mut Decision, own: &str, peer: &str, rounds: u32) -> bool {
        let faults = |routes: &str| routes.chars().map(|route| Fault::Unreachable(route.into())).collect();
        for _ in 0..rounds {
            decision.observe(Findings {
                faults: faults(own),
                possible: faults(own),
                serves_nothing: false,
            });
            decision.conclude(decision.is_better(&faults(peer)));
        }
        decision.cause().is_some()
    }

    #[test]
    fn yields_only_to_a_better_peer() {
        for (own, peer, expected) in [
            ("a", "", true),
            ("ab", "b", true),
            ("a", "a", false),
            ("a", "b", false),
            ("", "", false),
        ] {
            assert_eq!(
                yields(&mut Decision::default(), own, peer, 20),
                expected,
                "{own:?} against {peer:?}"
            );
        }
    }

    #[test]
    fn moves_are_damped_in_both_directions() {
        let decision = &mut Decision::default();
        assert!(!yields(decision, "a", "", CONFIRMATIONS - 1));
        assert!(yields(decision, "a", "", 1));
        assert!(yields(decision, "", "", HOLD_DOWN - 1));
        assert!(!yields(decision, "", "", 1));
        assert!(yields(decision, "a", "", CONFIRMATIONS));
        assert!(!yields(decision, "a", "a", 1), "the peer is no longer better");
    }
}
