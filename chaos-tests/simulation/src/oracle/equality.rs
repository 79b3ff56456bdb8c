//! Nodes at the same applied index have byte-identical snapshots and equal plans, whatever they compiled before.
//!
//! Source: ARCHITECTURE.md.

use super::{Violation, fail_if};
use crate::cluster::Cluster;
use crate::node::Process;

/// Log entries between comparisons, which are the most expensive part of a run.
const COMPARE_INTERVAL: u64 = 12;

/// The log index of the last comparison.
#[derive(Default)]
pub(super) struct Equality(u64);

impl Equality {
    /// Compares the nodes if enough entries have been committed.
    pub(super) fn check_if_due(&mut self, cluster: &Cluster<'_>) -> Result<(), Violation> {
        if cluster.committed.index < self.0 + COMPARE_INTERVAL {
            return Ok(());
        }
        self.0 = cluster.committed.index;
        check(cluster)
    }
}

pub(super) fn check(cluster: &Cluster<'_>) -> Result<(), Violation> {
    let processes: Vec<&Process> = cluster
        .members
        .iter()
        .filter_map(|member| member.process.as_ref())
        .collect();
    for (position, one) in processes.iter().enumerate() {
        let same = processes[position + 1..]
            .iter()
            .find(|other| other.applied.index == one.applied.index);
        let Some(other) = same else { continue };
        let (names, index) = ([one, other].map(|process| process.holder.node), one.applied.index);
        let differ = !one
            .applied
            .state
            .snapshot_records()
            .eq(other.applied.state.snapshot_records());
        let found = differ.then(|| format!("the states of {names:?} differ at index {index}"));
        fail_if(cluster, "equality", found)?;
        let plans = one.plan_now().zip(other.plan_now());
        let found = plans
            .filter(|(one, other)| one != other)
            .map(|_| format!("the plans of {names:?} differ at index {index}"));
        fail_if(cluster, "equality", found)?;
    }
    Ok(())
}
