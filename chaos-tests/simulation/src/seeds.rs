//! Runs a range of seeds.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use crate::action::{Action, draw};
use crate::cluster::{Summary, run};
use crate::hooks::Hooks;
use crate::oracle::Violation;
use crate::shrink::shrink;
use crate::sticky::{self, AffinityStats};

/// The number of random actions per run.
pub const LENGTH: usize = 60;

/// Statistics summed over runs.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Total {
    /// The number of runs.
    pub seeds: u64,
    /// Statistics of the UDP flow simulation.
    #[serde(flatten)]
    pub all: Summary,
    /// Statistics of the ClientIP affinity simulation.
    pub visits: AffinityStats,
}

/// A seed that breaks an invariant.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The violation in the shrunk run.
    pub violation: Violation,
    /// The shrunk actions.
    pub actions: Vec<Action>,
}

/// Runs the actions in both the UDP flow and the ClientIP affinity simulation.
///
/// # Errors
/// If either violates an invariant.
pub fn run_both(actions: &[Action], hooks: &dyn Hooks) -> Result<(Summary, AffinityStats), Violation> {
    Ok((run(actions, hooks)?, sticky::run(actions, hooks)?))
}

/// Runs seeds until one violates an invariant, and shrinks that run.
pub fn run_all(seeds: Range<u64>, hooks: &dyn Hooks) -> (Total, Option<Failure>) {
    let mut total = Total::default();
    for seed in seeds {
        let actions = draw(seed, LENGTH);
        total.seeds += 1;
        match run_both(&actions, hooks) {
            Ok((summary, visits)) => {
                total.all.add(&summary);
                total.visits.add(&visits);
            }
            Err(violation) => {
                let actions = shrink(&actions, |actions| {
                    run_both(actions, hooks).is_err_and(|found| found.oracle == violation.oracle)
                });
                let violation = run_both(&actions, hooks).err().unwrap_or(violation);
                return (
                    total,
                    Some(Failure {
                        seed,
                        violation,
                        actions,
                    }),
                );
            }
        }
    }
    (total, None)
}

/// The first seed that each oracle rejects. Stops once all `wanted` oracles have one.
pub fn detected_by(seeds: Range<u64>, hooks: &dyn Hooks, wanted: &[&'static str]) -> BTreeMap<&'static str, u64> {
    let mut found = BTreeMap::new();
    for seed in seeds {
        if let Err(violation) = run(&draw(seed, LENGTH), hooks) {
            found.entry(violation.oracle).or_insert(seed);
        }
        if wanted.iter().all(|oracle| found.contains_key(oracle)) {
            break;
        }
    }
    found
}

impl Summary {
    fn add(&mut self, other: &Summary) {
        self.datagrams += other.datagrams;
        self.generations += other.generations;
        self.entries += other.entries;
        add_each(&mut self.exceptions, &other.exceptions);
    }
}

impl AffinityStats {
    fn add(&mut self, other: &AffinityStats) {
        self.served += other.served;
        self.pinned += other.pinned;
        add_each(&mut self.exceptions, &other.exceptions);
    }
}

fn add_each(exceptions: &mut BTreeMap<&'static str, u64>, others: &BTreeMap<&'static str, u64>) {
    for (exception, count) in others {
        *exceptions.entry(exception).or_default() += count;
    }
}
