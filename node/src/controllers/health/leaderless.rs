//! Without a leader no verdict can change, so the node follows its own probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_consensus::LeaderContact;
use guideway_plan::health::CheckTarget;
use guideway_state::State;

use super::HealthTask;

/// Whether each target is down by this node's probes; `None` while there is a leader.
pub(crate) type OwnVerdicts = Option<BTreeMap<CheckTarget, bool>>;

/// The state that this node serves.
pub(crate) fn with_own_verdicts(state: &Arc<State>, verdicts: OwnVerdicts) -> Arc<State> {
    let differing = verdicts
        .into_iter()
        .flatten()
        .filter(|(target, is_down)| state.is_down(target) != *is_down);
    match BTreeSet::from_iter(differing.map(|(target, _)| target)) {
        none if none.is_empty() => Arc::clone(state),
        targets => Arc::new(state.with_opposite_health(&targets)),
    }
}

impl HealthTask {
    /// Publishes this node's verdicts. The leader must have been lost in the last round too, because a process that resumes after a
    /// freeze has not heard from it yet.
    pub(super) fn update_own_verdicts(&self, was_lost: &mut bool) {
        let is_lost_now = matches!(self.consensus.leader_contact(), LeaderContact::Lost(_));
        let is_lost = std::mem::replace(was_lost, is_lost_now) && is_lost_now;
        self.readiness.leader_lost(is_lost);
        let verdicts = is_lost.then(|| {
            let state = self.consensus.state();
            let verdict = |target: &CheckTarget| Some((target.clone(), !self.prober.local_health(target)?.up));
            state.check_targets().filter_map(verdict).collect()
        });
        self.own_verdicts.send_if_modified(|known| {
            match (known.is_some(), verdicts.is_some()) {
                (false, true) => tracing::warn!("no leader; this node now follows its own health checks"),
                (true, false) => {
                    tracing::info!("there is a leader; this node follows the cluster's health status again")
                }
                _ => {}
            }
            let has_changed = *known != verdicts;
            *known = verdicts;
            has_changed
        });
    }
}
