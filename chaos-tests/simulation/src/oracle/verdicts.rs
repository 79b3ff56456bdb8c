//! An endpoint goes down only when a strict majority of the live nodes finds it down.
//!
//! Source: docs/concepts/health.md.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_state::State;

use super::{Violation, fail_if};
use crate::action::ENDPOINTS;
use crate::cluster::Cluster;
use crate::manifests;

/// How long a vote may lag behind the node's local status.
const REPORT_DELAY_MS: u64 = 2_500;

/// When each node last found each endpoint down.
#[derive(Default)]
pub(super) struct Verdicts(BTreeMap<(usize, SocketAddr), u64>);

impl Verdicts {
    pub(super) fn tick(&mut self, cluster: &Cluster<'_>) {
        for (node, member) in cluster.members.iter().enumerate() {
            let Some(process) = &member.process else { continue };
            for endpoint in (0..ENDPOINTS).map(manifests::endpoint) {
                if process.is_locally_down(endpoint) {
                    self.0.insert((node, endpoint), cluster.now.millis);
                }
            }
        }
    }

    pub(super) fn on_commit(&mut self, cluster: &Cluster<'_>, before: &State) -> Result<(), Violation> {
        let state = &cluster.committed.state;
        if state.has_health_of(before) {
            return Ok(());
        }
        // Include this tick's probe results.
        self.tick(cluster);
        let fallen = state
            .verdicts()
            .filter(|(watched, verdict)| verdict.down && !before.is_down(watched));
        for (watched, _) in fallen {
            let live: Vec<usize> = (0..cluster.members.len())
                .filter(|node| state.node(cluster.members[*node].id).is_some_and(|record| record.live))
                .collect();
            let found = live.iter().filter(|node| {
                let last = self.0.get(&(**node, watched.endpoint));
                last.is_some_and(|last| {
                    last + REPORT_DELAY_MS >= cluster.now.millis || has_ended_unseen(cluster, **node)
                })
            });
            let (found, live) = (found.count(), live.len());
            let violation = (2 * found <= live).then(|| {
                format!(
                    "{} is down, and {found} of {live} live nodes see it down",
                    watched.endpoint
                )
            });
            fail_if(cluster, "verdicts", violation)?;
        }
        Ok(())
    }
}

/// Whether a node has died or restarted without the cluster having recorded it, so that its old vote still counts.
fn has_ended_unseen(cluster: &Cluster<'_>, node: usize) -> bool {
    let member = &cluster.members[node];
    let known = cluster
        .committed
        .state
        .node(member.id)
        .and_then(|record| record.incarnation);
    known != member.process.as_ref().map(|process| process.holder.incarnation)
}
