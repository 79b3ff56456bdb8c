//! Nodes that have applied the same index have the same state, to the byte of a snapshot, and serve by the same plan, whatever
//! each of them compiled before.
//!
//! Source: ARCHITECTURE.md.

use super::{Broken, holds};
use crate::cluster::Cluster;
use crate::node::Process;

/// Entries of the log from one comparison to the next: it costs more than all else in a run.
const APART: u64 = 12;

/// Up to which index nodes were compared.
#[derive(Default)]
pub(super) struct Equality(u64);

impl Equality {
    /// Compares, if there is enough to compare.
    pub(super) fn look(&mut self, cluster: &Cluster<'_>) -> Result<(), Broken> {
        if cluster.agreed.index < self.0 + APART {
            return Ok(());
        }
        self.0 = cluster.agreed.index;
        check(cluster)
    }
}

pub(super) fn check(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let processes: Vec<&Process> = cluster.seats.iter().filter_map(|seat| seat.process.as_ref()).collect();
    for (place, one) in processes.iter().enumerate() {
        let same = processes[place + 1..]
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
        holds(cluster, "equality", found)?;
        let plans = one.plan_now().zip(other.plan_now());
        let found = plans
            .filter(|(one, other)| one != other)
            .map(|_| format!("the plans of {names:?} differ at index {index}"));
        holds(cluster, "equality", found)?;
    }
    Ok(())
}
