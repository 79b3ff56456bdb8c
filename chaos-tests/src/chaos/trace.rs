//! The oracles' inputs as data, so that a negative control can be recorded once and replayed without a cluster.
//!
//! A trace has one JSON observation per line: those that the control's oracle got in the last step of the run.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Control;
use super::oracle::agreement::Reached;
use super::oracle::bounds::NodeUsage;
use super::oracle::objects::{self, Segment};
use super::oracle::owners::Owners;
use super::scenario::Results;
use crate::cluster::FaultyPart;
use crate::workload::flow_group::Round;

/// A probe's result, before an oracle has checked it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Observation {
    Flows {
        round: Round,
        pool: BTreeSet<String>,
    },
    Arrival {
        node: usize,
        result: Result<(), String>,
        was_available: bool,
    },
    Affinity(Reached),
    Owners(Owners),
    Objects(Vec<Segment>),
    Usage(NodeUsage),
}

impl Observation {
    fn belongs_to(&self, control: Control) -> bool {
        let parts: &[FaultyPart] = match self {
            Observation::Flows { .. } => &[FaultyPart::PinsOff, FaultyPart::GraceOff, FaultyPart::SeedsDiffer],
            Observation::Arrival { .. } => &[FaultyPart::ClosedForChanges],
            Observation::Affinity(_) => &[FaultyPart::PinsOff],
            Observation::Owners(_) => &[FaultyPart::EveryNodeOwns, FaultyPart::NoNodeOwns],
            Observation::Objects(_) => &[FaultyPart::StaleReads],
            Observation::Usage(_) => &[FaultyPart::DescriptorsKept],
        };
        control.part().is_some_and(|part| parts.contains(&part))
    }
}

impl Results {
    /// Passes an observation to its oracle, in a live run and in a replay alike. `when` is for messages.
    pub(super) fn observe(&mut self, observation: Observation, when: &str) {
        if self.control.is_some_and(|control| observation.belongs_to(control)) {
            self.trace += &serde_json::to_string(&observation).expect("all map keys are strings");
            self.trace.push('\n');
        }
        let describe = |problem| format!("{when}: {problem}");
        match observation {
            Observation::Flows { round, pool } => self.flows.check(&round, &pool, when),
            Observation::Arrival {
                node,
                result,
                was_available,
            } => self.arrivals.check(node, result, was_available),
            Observation::Affinity(reached) => self.violations.extend(reached.check().err().map(describe)),
            Observation::Owners(owners) => self.violations.extend(owners.check().err().map(describe)),
            Observation::Objects(segments) => self.violations.extend(objects::check(&segments).err().map(describe)),
            Observation::Usage(usage) => self.violations.extend(usage.violations().map(describe)),
        }
    }
}
