//! An endpoint goes down only when a strict majority of the live nodes finds it down.
//!
//! Source: docs/health.md.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_model::State;

use super::{Broken, holds};
use crate::action::ENDPOINTS;
use crate::cluster::Cluster;
use crate::manifests;

/// A vote stands for so long after its node has come to think otherwise, in milliseconds: that must be told.
const TOLD_MS: u64 = 2_500;

/// When each node last found each endpoint down.
#[derive(Default)]
pub(super) struct Verdicts(BTreeMap<(usize, SocketAddr), u64>);

impl Verdicts {
    pub(super) fn turn(&mut self, cluster: &Cluster<'_>) {
        for (node, seat) in cluster.seats.iter().enumerate() {
            let Some(process) = &seat.process else { continue };
            for endpoint in (0..ENDPOINTS).map(manifests::endpoint) {
                if process.finds_down(endpoint) {
                    self.0.insert((node, endpoint), cluster.now.millis);
                }
            }
        }
    }

    pub(super) fn committed(&mut self, cluster: &Cluster<'_>, before: &State) -> Result<(), Broken> {
        let state = &cluster.agreed.state;
        if state.has_health_of(before) {
            return Ok(());
        }
        // What was found in this turn counts, too.
        self.turn(cluster);
        let fallen = state
            .verdicts()
            .filter(|(watched, verdict)| verdict.down && !before.is_down(watched));
        for (watched, _) in fallen {
            let live: Vec<usize> = (0..cluster.seats.len())
                .filter(|node| state.node(cluster.seats[*node].id).is_some_and(|record| record.live))
                .collect();
            let found = live.iter().filter(|node| {
                let last = self.0.get(&(**node, watched.endpoint));
                last.is_some_and(|last| last + TOLD_MS >= cluster.now.millis || has_ended_unseen(cluster, **node))
            });
            let (found, live) = (found.count(), live.len());
            let broken = (2 * found <= live).then(|| {
                format!(
                    "{} is down, and {found} of {live} live nodes find it so",
                    watched.endpoint
                )
            });
            holds(cluster, "verdicts", broken)?;
        }
        Ok(())
    }
}

/// Whether a node has ended, or started again, and the cluster has not been able to agree on it: its vote stands as it was.
fn has_ended_unseen(cluster: &Cluster<'_>, node: usize) -> bool {
    let seat = &cluster.seats[node];
    let known = cluster.agreed.state.node(seat.id).and_then(|record| record.incarnation);
    known != seat.process.as_ref().map(|process| process.holder.incarnation)
}
