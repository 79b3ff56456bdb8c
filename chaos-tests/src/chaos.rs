//! Chaos runs: a seeded schedule of changes and faults, checked by oracles.
//!
//! Three or five nodes in network namespaces carry UDP flows and TCP sessions while writers change objects through
//! every node. Each step is an endpoint change, a fault, or both back to back in either order. Then every session is
//! probed, the fault is healed, and every session is probed again. Some steps end with a [`Detour`].
//!
//! | oracle | invariant |
//! |---|---|
//! | [`oracle::flows`] | a UDP flow keeps its endpoint while that is in the pool, through any node |
//! | [`oracle::sessions`] | a proxied TCP session lives as long as its node's process |
//! | `oracle::forwarded` | no forwarded TCP connection is lost |
//! | [`oracle::agreement`] | a client with affinity reaches one endpoint through every node |
//! | [`oracle::writes`] | an acknowledged write is applied exactly once, and no later read misses it |
//! | [`oracle::objects`] | each object's history is linearizable |
//! | [`oracle::state`] | nodes at one log index have byte-identical state |
//! | [`oracle::arrivals`] | a new connection through an available node succeeds |
//! | [`oracle::reasons`] | the schedule explains every close reason |
//! | [`oracle::bounds`] | no memory or file descriptor leaks |
//!
//! A [`Control`] injects a bug that the run must report, which proves that the oracle can fail.

mod blackout;
mod detour;
mod faults;
pub mod hosts;
mod losses;
pub mod oracle;
mod report;
mod run;
mod scenario;
mod schedule;
mod service;
mod short_connections;
mod split;
mod trace;
mod writers;

pub use blackout::blackouts;
pub use oracle::writes::Writes;
pub use report::{Report, Verdict};
pub use run::{record, replay, run};
pub use schedule::{Change, Detour, Drain, Fault, Order, Schedule, Step, Victim};
pub use split::split;

use std::time::Duration;

use crate::cluster::FaultyPart;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunConfig {
    /// Seeds the schedule.
    pub seed: u64,
    /// When the run ends.
    pub length: Length,
    /// The injected bug, if any.
    pub control: Option<Control>,
    /// The cluster size: three or five.
    pub nodes: u8,
    /// The faults that the schedule picks from.
    pub faults: &'static [Fault],
    /// The traffic.
    pub load: Load,
    /// A node that is never killed or frozen, so that its memory use covers the whole run.
    pub spared: Option<usize>,
}

/// The traffic of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// UDP clients of each node, with four flows each.
    pub clients: usize,
    /// TCP sessions of each node.
    pub sessions: usize,
    /// New TCP connections per second, over all nodes.
    pub arrivals_per_s: u32,
}

impl Load {
    /// A light load that is enough for the oracles.
    pub const USUAL: Load = Load {
        clients: 250,
        sessions: 50,
        arrivals_per_s: 30,
    };

    /// The most TCP sessions that survive a node loss within 20 000 file descriptors per node, at two per session.
    pub const SESSIONS: Load = Load {
        clients: 50,
        sessions: 5000,
        arrivals_per_s: 2000,
    };

    /// The most UDP flows for which one node can take over another's, at one file descriptor per flow.
    pub const FLOWS: Load = Load {
        clients: 2000,
        sessions: 50,
        arrivals_per_s: 2000,
    };
}

/// The length of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Length {
    /// A number of steps.
    Steps(usize),
    /// A duration; the last step runs to completion.
    Time(Duration),
}

/// A negative control: an injected bug that an oracle must catch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Every node runs the mutant binary with this bug.
    Part(FaultyPart),
    /// Sessions are deleted through the API without the oracles' knowledge.
    DeletedSessions,
}

impl Control {
    /// Parses a command-line name.
    pub fn named(name: &str) -> Option<Control> {
        let parts = FaultyPart::ALL.into_iter().map(Control::Part);
        parts
            .chain([Control::DeletedSessions])
            .find(|control| control.name() == name)
    }

    /// The command-line name.
    pub fn name(self) -> &'static str {
        match self {
            Control::Part(part) => part.name(),
            Control::DeletedSessions => "closed-by-hand",
        }
    }

    fn part(self) -> Option<FaultyPart> {
        match self {
            Control::Part(part) => Some(part),
            Control::DeletedSessions => None,
        }
    }
}
