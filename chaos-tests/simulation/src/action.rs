//! Simulation actions, and their generation from a seed.

use std::time::Duration;

use guideway_dataplane::core::flow::ERRORS_LIMIT;
use guideway_health::core::random::Random;
use serde::{Deserialize, Serialize};

/// The number of nodes.
pub const NODES: usize = 3;
/// The number of clients. Each has one address, and so one flow key.
pub const CLIENTS: usize = 16;
/// The number of possible endpoints. The pool starts with the first [`INITIAL_ENDPOINTS`].
pub const ENDPOINTS: usize = 6;
/// The initial number of endpoints.
pub const INITIAL_ENDPOINTS: usize = 3;

/// One step of a run. Nodes, clients and endpoints are indexed from 0. An inapplicable action does nothing, so every
/// subsequence of a run is a valid run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A client sends a datagram, which reaches this node.
    Send {
        /// The sending client.
        client: usize,
        /// The receiving node.
        node: usize,
    },
    /// Every client sends a datagram to its previous node, or to the next one that serves.
    SendAll,
    /// An ECMP rehash: every client sends a datagram through another node, even if its previous one is up.
    Reroute {
        /// The offset from the previous node's index.
        shift: usize,
    },
    /// Adds an endpoint, or changes its weight.
    Add {
        /// The endpoint's index.
        endpoint: usize,
        /// The weight; at least 1.
        weight: u32,
    },
    /// Removes an endpoint.
    Remove {
        /// The endpoint's index.
        endpoint: usize,
    },
    /// A drain of an endpoint begins, or is cancelled.
    Drain {
        /// The endpoint's index.
        endpoint: usize,
        /// True to start the drain, false to cancel it.
        begins: bool,
    },
    /// Drains an endpoint, and closes its flows after one second.
    DrainAndClose {
        /// The endpoint's index.
        endpoint: usize,
    },
    /// An endpoint fails or recovers.
    Answer {
        /// The endpoint's index.
        endpoint: usize,
        /// Whether it responds from now on.
        answers: bool,
    },
    /// Breaks or restores the path from one node to one endpoint.
    Reach {
        /// The node's index.
        node: usize,
        /// The endpoint's index.
        endpoint: usize,
        /// Whether the path works.
        reaches: bool,
    },
    /// Kills a node's process.
    Kill {
        /// The node's index.
        node: usize,
    },
    /// Restarts a killed node.
    Start {
        /// The node's index.
        node: usize,
        /// Whether it starts from a peer's snapshot instead of its own disk.
        from_snapshot: bool,
    },
    /// Partitions a node from its peers, or heals the partition. Clients and endpoints still reach it.
    Connect {
        /// The node's index.
        node: usize,
        /// False to partition, true to heal.
        connected: bool,
    },
    /// Stalls a node's control plane. Its data plane keeps serving.
    Stall {
        /// The node's index.
        node: usize,
        /// The duration of the stall.
        millis: u64,
    },
    /// Transfers leadership to a node, if it is eligible.
    Lead {
        /// The node's index.
        node: usize,
    },
    /// Advances the clock.
    Wait {
        /// The duration.
        millis: u64,
    },
}

/// Generates one kind of action.
type Draw = fn(&mut Rng) -> Action;

/// The relative frequency of each kind of action.
const ACTION_WEIGHTS: [(u64, Draw); 17] = [
    (10, |rng| Action::Send {
        client: rng.below(CLIENTS),
        node: rng.below(NODES),
    }),
    (14, |_| Action::SendAll),
    (10, |rng| Action::Reroute { shift: rng.of([1, 2]) }),
    (3, |rng| Action::DrainAndClose {
        endpoint: rng.below(ENDPOINTS),
    }),
    (14, |rng| Action::Add {
        endpoint: rng.below(ENDPOINTS),
        weight: rng.of([1, 1, 3]),
    }),
    (7, |rng| Action::Remove {
        endpoint: rng.below(ENDPOINTS),
    }),
    (3, |rng| Action::Drain {
        endpoint: rng.below(ENDPOINTS),
        begins: true,
    }),
    (3, |rng| Action::Drain {
        endpoint: rng.below(ENDPOINTS),
        begins: false,
    }),
    (2, |rng| Action::Answer {
        endpoint: rng.below(ENDPOINTS),
        answers: false,
    }),
    (5, |rng| Action::Answer {
        endpoint: rng.below(ENDPOINTS),
        answers: true,
    }),
    (3, |rng| Action::Reach {
        node: rng.below(NODES),
        endpoint: rng.below(ENDPOINTS),
        reaches: rng.of([true, false]),
    }),
    (7, |rng| Action::Kill { node: rng.below(NODES) }),
    (9, |rng| Action::Start {
        node: rng.below(NODES),
        from_snapshot: rng.of([true, false]),
    }),
    (6, |rng| Action::Connect {
        node: rng.below(NODES),
        connected: rng.of([true, true, false]),
    }),
    (4, |rng| Action::Stall {
        node: rng.below(NODES),
        millis: rng.of([60, 400, 2_000]),
    }),
    (3, |rng| Action::Lead { node: rng.below(NODES) }),
    (24, |rng| Action::Wait {
        millis: rng.of([20, 60, 200, 1_000, 7_000, 7_000, 15_000]),
    }),
];

/// Generates a seed's actions: a prefix that establishes a flow for every client, then `length` random actions. Half of
/// the seeds also get a scripted detour, which independent draws would rarely produce.
pub fn draw(seed: u64, length: usize) -> Vec<Action> {
    let mut rng = Rng(Random::new(seed));
    let mut drawn: Vec<Action> = std::iter::repeat_with(|| rng.action()).take(length).collect();
    if rng.of([true, false]) {
        let index = rng.below(length / 4 + 1);
        drawn.splice(index..index, rng.detour());
    }
    [vec![Action::SendAll, SETTLE], drawn].concat()
}

/// Long enough for a flow to have the pin that it needs.
const SETTLE: Action = Action::Wait { millis: 7_000 };

struct Rng(Random);

impl Rng {
    fn action(&mut self) -> Action {
        let all: u64 = ACTION_WEIGHTS.iter().map(|(weight, _)| weight).sum();
        let mut left = self.number(all);
        for (weight, make) in ACTION_WEIGHTS {
            if left < weight {
                return make(self);
            }
            left -= weight;
        }
        Action::SendAll
    }

    /// Reroutes flows to other nodes, where a drain deadline or errors move them off an endpoint, and routes them back
    /// after one random action.
    fn detour(&mut self) -> Vec<Action> {
        let (shift, endpoint) = (self.of([1, 2]), self.below(INITIAL_ENDPOINTS));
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
