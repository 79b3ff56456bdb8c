//! Negative controls: nodes with one injected bug each. They prove that every oracle can fail.

use std::net::SocketAddr;

use guideway_duties::pins::View;
use guideway_maglev::Seed;
use guideway_plan::pin::PinKey;
use guideway_plan::{Incarnation, NodeId, Plan};
use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, Proposal, State};

use crate::hooks::Hooks;

/// An injected bug, and the oracles that must detect it.
pub struct Mutant {
    /// Its name.
    pub name: &'static str,
    /// The hooks that inject the bug.
    pub hooks: &'static dyn Hooks,
    /// The oracles that must each detect it with some seed.
    pub detected_by: &'static [&'static str],
}

/// Every mutant.
pub static MUTANTS: [Mutant; 10] = [
    Mutant {
        name: "pins-off",
        hooks: &PinsOff,
        detected_by: &["activation"],
    },
    Mutant {
        name: "grace-off",
        hooks: &GraceOff,
        detected_by: &["activation"],
    },
    Mutant {
        name: "stale-flows",
        hooks: &StaleFlows,
        detected_by: &["flows"],
    },
    Mutant {
        name: "seeds-differ",
        hooks: &SeedsDiffer,
        detected_by: &["equality"],
    },
    Mutant {
        name: "quorum-of-one",
        hooks: &QuorumOfOne,
        detected_by: &["verdicts"],
    },
    Mutant {
        name: "prepared-early",
        hooks: &PreparedEarly,
        detected_by: &["activation"],
    },
    Mutant {
        name: "own-clock",
        hooks: &OwnClock,
        detected_by: &["equality"],
    },
    Mutant {
        name: "pins-kept",
        hooks: &PinsKept,
        detected_by: &["bounds"],
    },
    Mutant {
        name: "never-expires",
        hooks: &NeverExpires,
        detected_by: &["rest"],
    },
    Mutant {
        name: "entry-lost",
        hooks: &EntryLost,
        detected_by: &["generations"],
    },
];

/// No flow ever needs a pin.
struct PinsOff;

impl Hooks for PinsOff {
    fn needs(&self, _changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        Vec::new()
    }
}

/// Pins are never released.
struct PinsKept;

impl Hooks for PinsKept {
    fn needs(&self, mut changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        changes.retain(|(_, endpoint)| endpoint.is_some());
        changes
    }
}

/// Failover grace tables are ignored.
struct GraceOff;

impl Hooks for GraceOff {
    fn serve(&self, _node: NodeId, plan: Plan) -> Plan {
        plan.without_past()
    }
}

/// A flow entry is used again although its flow has changed its endpoint on another node.
struct StaleFlows;

impl Hooks for StaleFlows {
    fn detects_stale_flows(&self) -> bool {
        false
    }
}

/// Each node hashes with a seed of its own.
struct SeedsDiffer;

impl Hooks for SeedsDiffer {
    fn serve(&self, node: NodeId, mut plan: Plan) -> Plan {
        plan.seed = Seed([u8::try_from(node.0).unwrap_or(u8::MAX); 16]);
        plan
    }
}

/// One node's health vote counts for all nodes.
struct QuorumOfOne;

impl Hooks for QuorumOfOne {
    fn health(&self, report: Command, committed: &State) -> Vec<Command> {
        let Command::ReportHealth { changes, .. } = report else {
            return vec![report];
        };
        let starts = committed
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

/// A node acknowledges a generation before its pins are committed.
struct PreparedEarly;

impl Hooks for PreparedEarly {
    fn pins(&self, start: (NodeId, Incarnation), view: &View, pin_command: Option<Command>) -> Option<Command> {
        let (node, incarnation) = start;
        let generation = view.prepared.filter(|_| view.awaited);
        let early = generation.map(|generation| Command::Prepared {
            node,
            incarnation,
            generation,
        });
        early.or(pin_command)
    }
}

/// Nodes apply entries with their own clocks, not with the leader's.
struct OwnClock;

impl Hooks for OwnClock {
    fn entry(&self, node: NodeId, entry: &Proposal) -> Proposal {
        Proposal {
            time: UnixMillis(entry.time.0 + node.0),
            command: entry.command.clone(),
        }
    }
}

/// The leader never proposes `Expire`.
struct NeverExpires;

impl Hooks for NeverExpires {
    fn expiry(&self, _ended: Option<Command>) -> Option<Command> {
        None
    }
}

/// One node skips `Prepared` entries.
struct EntryLost;

impl Hooks for EntryLost {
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
