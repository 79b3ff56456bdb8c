//! Without a leader no verdict can change, so the node follows its own probes.

use std::collections::BTreeMap;
use std::time::Duration;

use guideway_model::health::CheckTarget;
use tokio::time::Instant;

use super::HealthTask;

/// An election takes less than this.
const PATIENCE: Duration = Duration::from_secs(3);

/// Whether each target is down by this node's probes; `None` while there is a leader.
pub(crate) type OwnVerdicts = Option<BTreeMap<CheckTarget, bool>>;

impl HealthTask {
    /// Publishes this node's verdicts to the planner. `since` is when it was first seen without a leader.
    pub(super) fn update_own_verdicts(&self, since: &mut Option<Instant>) {
        let quorum = self.consensus.quorum();
        // A follower remembers its last leader until it hears of another.
        let has_leader = 2 * quorum.reachable > quorum.voters && self.consensus.status().leader.is_some();
        *since = (!has_leader).then(|| since.unwrap_or_else(Instant::now));
        let verdicts = since.filter(|since| since.elapsed() >= PATIENCE).map(|_| {
            let state = self.consensus.watch().borrow().state.clone();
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
