//! What happens in a run, and how a seed draws it.

use std::time::Duration;

use guideway_dataplane::core::flow::ERRORS_LIMIT;
use guideway_health::core::random::Random;
use serde::{Deserialize, Serialize};

/// Nodes of a cluster.
pub const NODES: usize = 3;
/// Clients, each with one address and so one flow key.
pub const CLIENTS: usize = 16;
/// Endpoints that may be in the set; the first [`AT_FIRST`] are at the beginning.
pub const ENDPOINTS: usize = 6;
/// Endpoints at the beginning.
pub const AT_FIRST: usize = 3;

/// One thing that happens. Numbers of nodes, clients and endpoints begin at 0; what cannot be done then does nothing, so that
/// any part of a list is a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A client sends a datagram, which reaches this node.
    Send {
        /// Who sends.
        client: usize,
        /// Who receives.
        node: usize,
    },
    /// Every client sends one, each to the node that had its last if that serves, else to the next that does.
    SendAll,
    /// The network rehashes, as ECMP does: every client sends one through another node, though the last may live.
    Reroute {
        /// How many nodes further.
        shift: usize,
    },
    /// An endpoint comes into the set, or gets another weight.
    Add {
        /// Which.
        endpoint: usize,
        /// From 1.
        weight: u32,
    },
    /// An endpoint leaves the set.
    Remove {
        /// Which.
        endpoint: usize,
    },
    /// A drain of an endpoint begins, or is cancelled.
    Drain {
        /// Which.
        endpoint: usize,
        /// Whether it begins.
        begins: bool,
    },
    /// A drain of an endpoint begins that closes its flows after a second.
    DrainAndClose {
        /// Which.
        endpoint: usize,
    },
    /// An endpoint dies, or answers again.
    Answer {
        /// Which.
        endpoint: usize,
        /// Whether it answers from here on.
        answers: bool,
    },
    /// A node loses its way to an endpoint, or finds it again; others have theirs.
    Reach {
        /// Which node.
        node: usize,
        /// Which endpoint.
        endpoint: usize,
        /// Whether there is a way.
        reaches: bool,
    },
    /// The process of a node ends.
    Kill {
        /// Which.
        node: usize,
    },
    /// It starts again.
    Start {
        /// Which.
        node: usize,
        /// From a snapshot of the others rather than from where it was.
        from_snapshot: bool,
    },
    /// Nothing passes between a node and the others, or all does again. Clients and endpoints reach it.
    Connect {
        /// Which.
        node: usize,
        /// Whether all passes.
        connected: bool,
    },
    /// The control side of a node stands still; what it serves goes on.
    Stall {
        /// Which.
        node: usize,
        /// For so long.
        millis: u64,
    },
    /// Another node leads, if it can.
    Lead {
        /// Which.
        node: usize,
    },
    /// Time passes.
    Wait {
        /// So much.
        millis: u64,
    },
}

/// Draws one sort of action.
type Draw = fn(&mut Dice) -> Action;

/// How often each sort of action is drawn.
const GRAMMAR: [(u64, Draw); 17] = [
    (10, |dice| Action::Send {
        client: dice.below(CLIENTS),
        node: dice.below(NODES),
    }),
    (14, |_| Action::SendAll),
    (10, |dice| Action::Reroute { shift: dice.of([1, 2]) }),
    (3, |dice| Action::DrainAndClose {
        endpoint: dice.below(ENDPOINTS),
    }),
    (14, |dice| Action::Add {
        endpoint: dice.below(ENDPOINTS),
        weight: dice.of([1, 1, 3]),
    }),
    (7, |dice| Action::Remove {
        endpoint: dice.below(ENDPOINTS),
    }),
    (3, |dice| Action::Drain {
        endpoint: dice.below(ENDPOINTS),
        begins: true,
    }),
    (3, |dice| Action::Drain {
        endpoint: dice.below(ENDPOINTS),
        begins: false,
    }),
    (2, |dice| Action::Answer {
        endpoint: dice.below(ENDPOINTS),
        answers: false,
    }),
    (5, |dice| Action::Answer {
        endpoint: dice.below(ENDPOINTS),
        answers: true,
    }),
    (3, |dice| Action::Reach {
        node: dice.below(NODES),
        endpoint: dice.below(ENDPOINTS),
        reaches: dice.of([true, false]),
    }),
    (7, |dice| Action::Kill {
        node: dice.below(NODES),
    }),
    (9, |dice| Action::Start {
        node: dice.below(NODES),
        from_snapshot: dice.of([true, false]),
    }),
    (6, |dice| Action::Connect {
        node: dice.below(NODES),
        connected: dice.of([true, true, false]),
    }),
    (4, |dice| Action::Stall {
        node: dice.below(NODES),
        millis: dice.of([60, 400, 2_000]),
    }),
    (3, |dice| Action::Lead {
        node: dice.below(NODES),
    }),
    (24, |dice| Action::Wait {
        millis: dice.of([20, 60, 200, 1_000, 7_000, 7_000, 15_000]),
    }),
];

/// The actions of a seed: every client has a flow that has lasted, and then `length` things happen. Half of the seeds also have a
/// detour among them, which single draws would hardly ever put together.
pub fn draw(seed: u64, length: usize) -> Vec<Action> {
    let mut dice = Dice(Random::new(seed));
    let mut drawn: Vec<Action> = std::iter::repeat_with(|| dice.action()).take(length).collect();
    if dice.of([true, false]) {
        let place = dice.below(length / 4 + 1);
        drawn.splice(place..place, dice.detour());
    }
    [vec![Action::SendAll, SETTLE], drawn].concat()
}

/// Long enough for a flow to have the pin that it needs.
const SETTLE: Action = Action::Wait { millis: 7_000 };

struct Dice(Random);

impl Dice {
    fn action(&mut self) -> Action {
        let all: u64 = GRAMMAR.iter().map(|(weight, _)| weight).sum();
        let mut left = self.number(all);
        for (weight, make) in GRAMMAR {
            if left < weight {
                return make(self);
            }
            left -= weight;
        }
        Action::SendAll
    }

    /// Flows go to other nodes, lose an endpoint there by a deadline or by errors, and come back after one more thing has happened.
    fn detour(&mut self) -> Vec<Action> {
        let (shift, endpoint) = (self.of([1, 2]), self.below(AT_FIRST));
        let answers = |answers| Action::Answer { endpoint, answers };
        let loss = if self.of([true, false]) {
            vec![Action::DrainAndClose { endpoint }, SETTLE, Action::SendAll]
        } else {
            let errors = vec![Action::SendAll; usize::from(ERRORS_LIMIT) + 1];
            let again = vec![answers(true), Action::Wait { millis: 2_000 }, Action::SendAll];
            [vec![answers(false)], errors, again].concat()
        };
        let back = Action::Reroute { shift: NODES - shift };
        [vec![Action::Reroute { shift }], loss, vec![SETTLE, self.action(), back]].concat()
    }

    fn number(&mut self, end: u64) -> u64 {
        let part = self.0.part_of(Duration::from_nanos(end));
        u64::try_from(part.as_nanos()).unwrap_or(0)
    }

    fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.number(end as u64)).unwrap_or(0)
    }

    fn of<T: Copy, const COUNT: usize>(&mut self, all: [T; COUNT]) -> T {
        all[self.below(COUNT)]
    }
}
