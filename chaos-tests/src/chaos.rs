//! A cluster under a schedule of changes and faults that a seed draws, and what it may not break.
//!
//! Three or five nodes on machines of their own (network namespaces) carry UDP flows and TCP sessions while writers change objects
//! through every node. Each step of the schedule is a change of endpoints, a fault, or both, in either order and without a pause
//! between them; then everything is asked, healed, and asked again. Some steps end with a [`Detour`]. Oracles, one file each, say what was broken:
//!
//! | oracle | promise |
//! |---|---|
//! | [`oracle::flows`] | a UDP flow stays with its endpoint while that is in the set, through any node |
//! | [`oracle::sessions`] | a proxied TCP session lives as long as its node's process |
//! | `oracle::forwarded` | no forwarded TCP connection is lost |
//! | [`oracle::writes`] | what was acknowledged is there, once, and no read that began later misses it |
//! | [`oracle::objects`] | the answers about an object are those of a single machine |
//! | [`oracle::state`] | nodes that have applied as much have the same state, to the byte |
//! | [`oracle::arrivals`] | a new connection through a node that serves is served |
//! | [`oracle::reasons`] | no session ends without a reason, and a cause that the run knows of |
//! | [`oracle::bounds`] | when all sessions have ended, memory and descriptors are what they were |
//!
//! With a [`Control`] something is wrong on purpose, and the run must find a violation: an oracle that finds none proves nothing.

mod blackout;
mod detour;
mod faults;
mod losses;
mod newcomers;
pub mod oracle;
mod report;
mod run;
mod schedule;
mod service;
mod split;
mod stage;
mod writers;

pub use blackout::blackouts;
pub use detour::close_some;
pub use oracle::writes::Writes;
pub use report::{Report, Verdict};
pub use run::run;
pub use schedule::{Change, Detour, Drain, Fault, Order, Schedule, Step, Victim};
pub use split::split;

use std::time::Duration;

use crate::cluster::FaultyPart;

/// What is to be run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Draws the schedule.
    pub seed: u64,
    /// How far it is followed.
    pub length: Length,
    /// What is wrong on purpose.
    pub control: Option<Control>,
    /// Three, or five.
    pub nodes: u8,
    /// What is drawn from.
    pub faults: &'static [Fault],
    /// What the nodes have to carry.
    pub load: Load,
    /// A node whose process is never ended or stopped, so that its memory is that of the whole run.
    pub spared: Option<usize>,
}

/// What goes through the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// UDP clients of each node, with four flows each.
    pub clients: usize,
    /// TCP sessions of each node.
    pub sessions: usize,
    /// TCP connections a second that come and go, through all nodes together.
    pub arrivals_per_s: u32,
}

impl Load {
    /// Enough to see what breaks.
    pub const USUAL: Load = Load {
        clients: 250,
        sessions: 50,
        arrivals_per_s: 30,
    };

    /// As many TCP sessions as two nodes can have for three within 20 000 descriptors each, at two a session.
    pub const SESSIONS: Load = Load {
        clients: 50,
        sessions: 5000,
        arrivals_per_s: 2000,
    };

    /// As many UDP flows as one node can have for two, at a descriptor a flow.
    pub const FLOWS: Load = Load {
        clients: 2000,
        sessions: 50,
        arrivals_per_s: 2000,
    };
}

/// How far a schedule is followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Length {
    /// So many steps.
    Steps(usize),
    /// Until the step that ends after this time.
    Time(Duration),
}

/// A part that does not do its work, or something that nobody expects, so that a promise must break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Every node has this part.
    Part(FaultyPart),
    /// Somebody closes flows and sessions, and the run is not told.
    ClosedByHand,
}

impl Control {
    /// The one that the command line names so.
    pub fn named(name: &str) -> Option<Control> {
        let parts = FaultyPart::ALL.into_iter().map(Control::Part);
        parts
            .chain([Control::ClosedByHand])
            .find(|control| control.name() == name)
    }

    /// As the command line names it.
    pub fn name(self) -> &'static str {
        match self {
            Control::Part(part) => part.name(),
            Control::ClosedByHand => "closed-by-hand",
        }
    }

    fn part(self) -> Option<FaultyPart> {
        match self {
            Control::Part(part) => Some(part),
            Control::ClosedByHand => None,
        }
    }
}
