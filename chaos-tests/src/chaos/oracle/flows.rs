//! A UDP flow stays with its endpoint while that endpoint is in the set, whichever node it comes through.
//!
//! Source: the promise of README, and docs/sessions.md. What is allowed is what the honest limits name and this run can meet: a
//! flow whose endpoint has left the set is chosen anew, more losses than the schedule has made may move others, and one that was silent
//! for about as long as a grace lasts begins anew: it is not compared. Each is counted.

use std::collections::BTreeSet;

use crate::crowd::Round;

/// What became of flows over a whole run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flows {
    /// Times that a flow was asked and met the endpoint it had met before.
    pub kept: u64,
    /// Times that one had no endpoint to meet again, for the most part since it was silent for too long.
    pub begun: u64,
    /// Times that one met another, its own having left the set.
    pub chosen_anew: u64,
    /// Times that one met another after more losses than the schedule has made.
    pub disturbed: u64,
    /// Times that one met another although its own was in the set.
    pub moved: u64,
    /// Of those, the first few, for people.
    pub examples: Vec<String>,
}

/// Examples that are kept.
const EXAMPLES: usize = 20;

impl Flows {
    /// Judges one round of questions; `set` holds the labels of the endpoints in the set, `when` says what was going on.
    pub fn judge(&mut self, round: &Round, set: &BTreeSet<String>, when: &str) {
        self.kept += count(round.kept);
        self.begun += count(round.begun);
        for (home, flows) in &round.moved {
            if set.contains(home) {
                self.moved += count(*flows);
                if self.examples.len() < EXAMPLES {
                    self.examples.push(format!("{flows} flows left {home} {when}"));
                }
            } else {
                self.chosen_anew += count(*flows);
            }
        }
    }

    /// Excuses what has moved since it was as `before`.
    pub fn excuse_since(&mut self, before: &Flows) {
        self.disturbed += self.moved - before.moved;
        self.moved = before.moved;
        self.examples.truncate(before.examples.len());
    }

    /// Violations in a million questions.
    pub fn moved_per_million(&self) -> u64 {
        let asked = self.kept + self.chosen_anew + self.disturbed + self.moved;
        (self.moved * 1_000_000).checked_div(asked).unwrap_or_default()
    }
}

fn count(count: usize) -> u64 {
    u64::try_from(count).expect("fits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_an_endpoint_of_the_set_is_a_move_and_leaving_another_is_not() {
        let mut flows = Flows::default();
        let round = Round {
            kept: 5,
            begun: 4,
            moved: [("e1".to_owned(), 2), ("e2".to_owned(), 3)].into(),
            ..Round::default()
        };
        flows.judge(&round, &BTreeSet::from(["e1".to_owned()]), "then");
        assert_eq!((flows.kept, flows.moved, flows.chosen_anew), (5, 2, 3));
        assert_eq!(flows.begun, 4);
        assert_eq!(flows.moved_per_million(), 200_000);
        assert_eq!(flows.examples, ["2 flows left e1 then"]);
        let before = Flows::default();
        flows.excuse_since(&before);
        assert_eq!((flows.moved, flows.disturbed, flows.examples.len()), (0, 2, 0));
    }
}
