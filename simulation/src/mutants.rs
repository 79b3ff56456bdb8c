//! Negative controls: nodes with one faulty part, put together through the same ports as the product. An oracle that finds
//! nothing in any of them would find nothing ever.

use std::net::SocketAddr;

use guideway_duties::pins::View;
use guideway_maglev::Seed;
use guideway_model::meta::UnixMillis;
use guideway_model::pin::PinKey;
use guideway_model::{Command, Incarnation, NodeId, Plan, Proposal, State};

use crate::parts::Parts;

/// A faulty composition, and the oracles that must find it out.
pub struct Mutant {
    /// Its name.
    pub name: &'static str,
    /// The faulty part.
    pub parts: &'static dyn Parts,
    /// Each of these finds it out, with one seed or another.
    pub found_by: &'static [&'static str],
}

/// Every mutant.
pub static MUTANTS: [Mutant; 10] = [
    Mutant {
        name: "pins-off",
        parts: &PinsOff,
        found_by: &["activation"],
    },
    Mutant {
        name: "grace-off",
        parts: &GraceOff,
        found_by: &["activation"],
    },
    Mutant {
        name: "stale-flows",
        parts: &StaleFlows,
        found_by: &["flows"],
    },
    Mutant {
        name: "seeds-differ",
        parts: &SeedsDiffer,
        found_by: &["equality"],
    },
    Mutant {
        name: "quorum-of-one",
        parts: &QuorumOfOne,
        found_by: &["verdicts"],
    },
    Mutant {
        name: "prepared-early",
        parts: &PreparedEarly,
        found_by: &["activation"],
    },
    Mutant {
        name: "own-clock",
        parts: &OwnClock,
        found_by: &["equality"],
    },
    Mutant {
        name: "pins-kept",
        parts: &PinsKept,
        found_by: &["bounds"],
    },
    Mutant {
        name: "never-expires",
        parts: &NeverExpires,
        found_by: &["rest"],
    },
    Mutant {
        name: "entry-lost",
        parts: &EntryLost,
        found_by: &["generations"],
    },
];

/// No flow ever needs a pin.
struct PinsOff;

impl Parts for PinsOff {
    fn needs(&self, _changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        Vec::new()
    }
}

/// What is needed no more is not told.
struct PinsKept;

impl Parts for PinsKept {
    fn needs(&self, mut changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        changes.retain(|(_, endpoint)| endpoint.is_some());
        changes
    }
}

/// Nothing of what lost nodes had counts.
struct GraceOff;

impl Parts for GraceOff {
    fn serve(&self, _node: NodeId, plan: Plan) -> Plan {
        plan.without_past()
    }
}

/// A flow entry is used again although its flow has changed its endpoint on another node.
struct StaleFlows;

impl Parts for StaleFlows {
    fn detects_stale_flows(&self) -> bool {
        false
    }
}

/// Each node hashes with a seed of its own.
struct SeedsDiffer;

impl Parts for SeedsDiffer {
    fn serve(&self, node: NodeId, mut plan: Plan) -> Plan {
        plan.seed = Seed([u8::try_from(node.0).unwrap_or(u8::MAX); 16]);
        plan
    }
}

/// What one node finds of an endpoint counts for all.
struct QuorumOfOne;

impl Parts for QuorumOfOne {
    fn health(&self, found: Command, agreed: &State) -> Vec<Command> {
        let Command::ReportHealth { changes, .. } = found else {
            return vec![found];
        };
        let starts = agreed
            .nodes()
            .filter_map(|(node, record)| Some((node, record.incarnation?)));
        let reports = starts.map(|(node, incarnation)| Command::ReportHealth {
            node,
            incarnation,
            changes: changes.clone(),
        });
        reports.collect()
    }
}

/// A node says that it has prepared as soon as it is asked, before its pins are committed.
struct PreparedEarly;

impl Parts for PreparedEarly {
    fn pins(&self, start: (NodeId, Incarnation), view: &View, said: Option<Command>) -> Option<Command> {
        let (node, incarnation) = start;
        let generation = view.prepared.filter(|_| view.awaited);
        let early = generation.map(|generation| Command::Prepared {
            node,
            incarnation,
            generation,
        });
        early.or(said)
    }
}

/// Nodes apply entries with their own clocks, not with the leader's.
struct OwnClock;

impl Parts for OwnClock {
    fn entry(&self, node: NodeId, entry: &Proposal) -> Proposal {
        Proposal {
            time: UnixMillis(entry.time.0 + node.0),
            command: entry.command.clone(),
        }
    }
}

/// Nobody ends what ends by time.
struct NeverExpires;

impl Parts for NeverExpires {
    fn expiry(&self, _ended: Option<Command>) -> Option<Command> {
        None
    }
}

/// One node does not apply what others have prepared.
struct EntryLost;

impl Parts for EntryLost {
    fn entry(&self, node: NodeId, entry: &Proposal) -> Proposal {
        let is_lost = node == NodeId(2) && matches!(entry.command, Command::Prepared { .. });
        let command = if is_lost {
            Command::Expire { before: UnixMillis(0) }
        } else {
            entry.command.clone()
        };
        Proposal {
            time: entry.time,
            command,
        }
    }
}
