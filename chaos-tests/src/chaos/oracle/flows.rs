//! A UDP flow keeps its endpoint while that endpoint is in the pool, through any node.
//!
//! The documented limits (docs/concepts/sessions.md) are counted separately: the endpoint left the pool, nodes were lost outside
//! the schedule, or the flow was idle for about a grace period.

use std::collections::BTreeSet;

use crate::workload::flow_group::Round;

/// Flow probe results of a whole run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flows {
    /// Probes that reached the flow's previous endpoint.
    pub kept: u64,
    /// Probes without a previous endpoint to compare with, mostly after a long idle time.
    pub begun: u64,
    /// Moves after the flow's endpoint left the pool.
    pub reselected: u64,
    /// Moves after an unscheduled node loss.
    pub disturbed: u64,
    /// Violations: moves although the flow's endpoint was in the pool.
    pub moved: u64,
    /// Descriptions of the first few violations.
    pub examples: Vec<String>,
}

const MAX_EXAMPLES: usize = 20;

impl Flows {
    /// Checks one round of probes. `set` has the labels of the pool's endpoints, and `when` is for messages.
    pub fn check(&mut self, round: &Round, set: &BTreeSet<String>, when: &str) {
        self.kept += count(round.kept);
        self.begun += count(round.begun);
        for (home, flows) in &round.moved {
            if set.contains(home) {
                self.moved += count(*flows);
                if self.examples.len() < MAX_EXAMPLES {
                    self.examples.push(format!("{flows} flows left {home} {when}"));
                }
            } else {
                self.reselected += count(*flows);
            }
        }
    }

    /// Reclassifies the violations since `before` as disturbed.
    pub fn excuse_since(&mut self, before: &Flows) {
        self.disturbed += self.moved - before.moved;
        self.moved = before.moved;
        self.examples.truncate(before.examples.len());
    }

    /// Violations per million probes.
    pub fn moved_per_million(&self) -> u64 {
        let asked = self.kept + self.reselected + self.disturbed + self.moved;
        (self.moved * 1_000_000).checked_div(asked).unwrap_or_default()
    }
}

fn count(count: usize) -> u64 {
    u64::try_from(count).expect("the number fits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leaving_a_pool_endpoint_violates() {
        let mut flows = Flows::default();
        let round = Round {
            kept: 5,
            begun: 4,
            moved: [("e1".to_owned(), 2), ("e2".to_owned(), 3)].into(),
            ..Round::default()
        };
        flows.check(&round, &BTreeSet::from(["e1".to_owned()]), "then");
        assert_eq!((flows.kept, flows.moved, flows.reselected), (5, 2, 3));
        assert_eq!(flows.begun, 4);
        assert_eq!(flows.moved_per_million(), 200_000);
        assert_eq!(flows.examples, ["2 flows left e1 then"]);
        let before = Flows::default();
        flows.excuse_since(&before);
        assert_eq!((flows.moved, flows.disturbed, flows.examples.len()), (0, 2, 0));
    }
}
