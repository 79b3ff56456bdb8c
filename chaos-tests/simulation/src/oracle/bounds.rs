//! State is bounded: a node needs at most one pin per flow and releases surplus pins once it can, and grace periods
//! stay within their limit.
//!
//! Source: docs/concepts/sessions.md.

use std::collections::BTreeMap;

use guideway_plan::pin::Holder;
use guideway_state::State;

use super::{Violation, fail_if};
use crate::action::CLIENTS;
use crate::cluster::Cluster;

/// The time within which a connected node must release surplus pins.
const REPORT_DELAY_MS: u64 = 3_000;

/// Each incarnation's desired pin count, and when it last changed.
#[derive(Default)]
pub(super) struct Bounds(BTreeMap<Holder, (usize, u64)>);

impl Bounds {
    pub(super) fn check(&mut self, cluster: &Cluster<'_>) -> Result<(), Violation> {
        let now = cluster.now.millis;
        let state = &cluster.committed.state;
        let graces = state.graces().count();
        let found = (graces > State::GRACES).then(|| format!("{graces} graces"));
        fail_if(cluster, "bounds", found)?;
        for member in &cluster.members {
            let Some(process) = &member.process else { continue };
            let [flows, needed] = process.flows.counts();
            let found = (flows > CLIENTS || needed > flows).then(|| {
                format!(
                    "{} needs {needed} pins for {flows} flows of {CLIENTS} clients",
                    member.id
                )
            });
            fail_if(cluster, "bounds", found)?;
            let noted = self.0.entry(process.holder).or_insert((needed, now));
            let stable = member
                .stable_since
                .zip(cluster.leader_since())
                .map(|(stable, led)| stable.max(led));
            match stable {
                Some(stable) if noted.0 == needed => {
                    let held = state.pins().holds_by(process.holder);
                    let is_overdue = now >= noted.1.max(stable) + REPORT_DELAY_MS;
                    let found = (is_overdue && held > needed)
                        .then(|| format!("{} holds {held} pins and needs {needed}", member.id));
                    fail_if(cluster, "bounds", found)?;
                }
                Some(_) | None => *noted = (needed, now),
            }
        }
        Ok(())
    }
}
