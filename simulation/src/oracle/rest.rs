//! Nothing is left when nothing is left to do: without flows there are no pins, no graces and nothing prepared.
//!
//! Source: docs/sessions.md.

use super::{Broken, holds};
use crate::cluster::Cluster;

pub(super) fn check(cluster: &Cluster<'_>) -> Result<(), Broken> {
    let state = &cluster.agreed.state;
    let flows = cluster.seats.iter().filter_map(|seat| seat.process.as_ref());
    let flows: usize = flows.map(|process| process.flows.figures().iter().sum::<usize>()).sum();
    let figures = [
        ("flows or needs", flows),
        ("holds", state.pins().holds()),
        ("graces", state.graces().count()),
        (
            "prepared generations",
            usize::from(state.prepared_generation().is_some()),
        ),
        (
            "nodes that are down",
            state.nodes().filter(|(_, record)| !record.live).count(),
        ),
    ];
    let left: Vec<String> = figures
        .iter()
        .filter(|(_, count)| *count > 0)
        .map(|(what, count)| format!("{count} {what}"))
        .collect();
    holds(
        cluster,
        "rest",
        (!left.is_empty()).then(|| format!("left at rest: {}", left.join(", "))),
    )
}
