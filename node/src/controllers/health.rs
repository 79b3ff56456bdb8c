//! The health of endpoints, as far as it is this node's: it sends probes, reports what it finds, and keeps its own new
//! sessions away from what it does not reach. What the cluster makes of the reports is in the state.
//!
//! One task lives here. It is level-triggered: it compares what the prober finds with the votes that are recorded of this
//! start of the node and proposes the difference, until there is none; so a lost report, a restart or a snapshot needs no
//! case of its own. It ends when the stop signal fires, and with it the probes that are under way.

mod closing;
mod failback;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_dataplane::DataPlane;
use guideway_health::Prober;
use guideway_model::health::{Opinion, Probe, Watched};
use guideway_model::{Command, Incarnation, State};
use tokio::sync::watch;

use self::closing::Closer;
use crate::controllers::own_sockets::OwnSockets;
use crate::data_path::DataPath;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::readiness::Readiness;

/// From one look at whether this node reaches anything to the next.
const REACH_INTERVAL: Duration = Duration::from_secs(1);

/// What the task works with.
pub(crate) struct HealthTask {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) data_path: DataPath,
    pub(crate) readiness: Readiness,
    pub(crate) prober: Prober,
    /// Sessions could not connect to endpoints that are checked.
    pub(crate) suspected: watch::Receiver<u64>,
    pub(crate) metrics: NodeMetrics,
    pub(crate) own: OwnSockets,
}

impl HealthTask {
    /// Probes and reports until `stop`.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        let closer = Closer::new(self.consensus.watch(), self.data_path.clone());
        tokio::select! {
            () = self.prober.run() => {}
            () = self.follow() => {}
            () = self.report() => {}
            () = self.avoid() => {}
            () = self.hurry() => {}
            () = self.watch_reach() => {}
            () = closer.run() => {}
            () = self.fail_back() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    /// What is probed follows the state.
    async fn follow(&self) {
        let mut applied = self.consensus.watch();
        let mut before = Arc::new(State::default());
        let mut refused = BTreeSet::new();
        loop {
            let state = applied.borrow_and_update().state.clone();
            if !state.watches_same(&before) {
                let asked = state.watched().filter(|watched| watched.check.probe != Probe::Sessions);
                let (own, others): (Vec<_>, Vec<_>) = asked.partition(|watched| self.own.asked_by(watched).is_some());
                self.prober.set_targets(others);
                self.say_refused(&own, &refused);
                refused = own.into_iter().cloned().collect();
            }
            if !state.has_health_of(&before) {
                let down = state.verdicts().filter(|(_, verdict)| verdict.down).count();
                self.metrics.endpoints_down(down);
            }
            before = state;
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Counts the checks that are not made here, and names those that were not among them `before`.
    fn say_refused(&self, refused: &[&Watched], before: &BTreeSet<Watched>) {
        self.metrics.checks_refused(refused.len());
        for watched in refused.iter().filter(|watched| !before.contains(**watched)) {
            let (endpoint, target) = (watched.endpoint, watched.target());
            let key = self.own.asked_by(watched).unwrap_or_default();
            tracing::warn!(%endpoint, %target, "health check skipped on this node: its target is this node's own {key}");
        }
    }

    /// New sessions of this node pass by what it does not reach, whatever the others find.
    async fn avoid(&self) {
        let mut found = self.prober.changes();
        loop {
            found.mark_unchanged();
            self.data_plane.avoid(self.prober.down().into_keys());
            if found.changed().await.is_err() {
                return;
            }
        }
    }

    /// A node that alone finds everything down had better get no traffic. What all find down is no fault of its own; so that
    /// they have time to say so, it must last from one look to the next.
    async fn watch_reach(&self) {
        let applied = self.consensus.watch();
        let mut looks = tokio::time::interval(REACH_INTERVAL);
        let mut before = false;
        loop {
            looks.tick().await;
            let state = applied.borrow().state.clone();
            let (down, checked) = (self.prober.down(), self.prober.targets());
            let now = is_cut_off(&down, checked, |watched| state.is_down(watched));
            self.readiness.failing(failing(&down, checked));
            self.readiness.cut_off(before && now);
            before = now;
        }
    }

    /// Where a session could not connect, a probe finds out at once why.
    async fn hurry(&self) {
        let mut suspected = self.suspected.clone();
        while suspected.changed().await.is_ok() {
            self.prober.hurry(&self.data_plane.take_suspects());
        }
    }

    async fn report(&self) {
        let mut applied = self.consensus.watch();
        let mut found = self.prober.changes();
        let mut reporter = self.metrics.health_reports(&self.consensus);
        loop {
            found.mark_unchanged();
            let state = applied.borrow_and_update().state.clone();
            let difference = self.difference(&state);
            if difference.is_empty() {
                reporter.settled();
                let other = applied.wait_for(|applied| !self.has_same_health(&applied.state, &state));
                tokio::select! {
                    changed = found.changed() => if changed.is_err() { return },
                    changed = other => if changed.is_err() { return },
                }
                continue;
            }
            let command = Command::ReportHealth {
                node: self.consensus.node_id(),
                incarnation: self.incarnation,
                changes: difference,
            };
            reporter.report(command).await;
        }
    }

    /// Most changes of the state say nothing of health.
    fn has_same_health(&self, state: &State, other: &State) -> bool {
        state.has_health_of(other) && self.is_known(state) == self.is_known(other)
    }

    /// Whether the cluster knows this start of the node: before, a report would be refused.
    fn is_known(&self, state: &State) -> bool {
        let record = state.node(self.consensus.node_id());
        record.is_some_and(|record| record.incarnation == Some(self.incarnation))
    }

    fn difference(&self, state: &State) -> Vec<(Watched, Option<Opinion>)> {
        if !self.is_known(state) {
            return Vec::new();
        }
        let is_up = |watched: &Watched| self.prober.opinion(watched).is_some_and(|opinion| opinion.up);
        state.health_report(self.consensus.node_id(), self.incarnation, &self.prober.down(), is_up)
    }
}

/// Whether all of the `checked` endpoints are `down` for this node, and it is not agreed that they are.
fn is_cut_off(down: &BTreeMap<Watched, Opinion>, checked: usize, is_agreed: impl Fn(&Watched) -> bool) -> bool {
    let all = !down.is_empty() && down.len() == checked;
    all && down.keys().any(|watched| !is_agreed(watched))
}

/// Which sorts of checks fail on this node, for people; empty if none does. It names no endpoint: whoever has not signed in may
/// read it.
fn failing(down: &BTreeMap<Watched, Opinion>, checked: usize) -> String {
    let mut sorts: BTreeMap<&str, usize> = BTreeMap::new();
    for watched in down.keys() {
        *sorts.entry(watched.check.probe.word()).or_default() += 1;
    }
    if sorts.is_empty() {
        return String::new();
    }
    let sorts: Vec<String> = sorts.iter().map(|(sort, count)| format!("{count} {sort}")).collect();
    format!(
        "{} of {checked} health checks are failing on this node ({}); see `kubectl get endpointhealths`",
        down.len(),
        sorts.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use guideway_model::health::{Check, DnsProbe};

    use super::*;

    fn down(ports: &[u16]) -> BTreeMap<Watched, Opinion> {
        let watched = |port: &u16| Watched {
            endpoint: ([10, 0, 0, 1], *port).into(),
            check: Arc::new(Check {
                probe: match port {
                    53 => Probe::Dns(DnsProbe { name: String::new() }),
                    _ => Probe::Tcp(Vec::new()),
                },
                ..Check::passive()
            }),
        };
        let (up, reason) = (false, String::new());
        let opinion = Opinion { up, reason };
        ports.iter().map(|port| (watched(port), opinion.clone())).collect()
    }

    #[test]
    fn a_node_is_cut_off_that_alone_finds_everything_down() {
        for (found, checked, agreed, expected) in [
            (&[][..], 0, &[][..], false),
            (&[], 2, &[], false),
            (&[1], 2, &[], false),
            (&[1, 2], 2, &[], true),
            (&[1, 2], 2, &[1], true),
            (&[1, 2], 2, &[1, 2], false),
        ] {
            let is_agreed = |watched: &Watched| agreed.contains(&watched.endpoint.port());
            assert_eq!(
                is_cut_off(&down(found), checked, is_agreed),
                expected,
                "{found:?} {agreed:?}"
            );
        }
    }

    #[test]
    fn what_fails_is_told_by_sort() {
        assert_eq!(failing(&down(&[]), 9), "");
        let told = failing(&down(&[1, 53, 2]), 9);
        assert!(
            told.starts_with("3 of 9 health checks are failing on this node (1 DNS, 2 TCP)"),
            "{told}"
        );
    }
}
