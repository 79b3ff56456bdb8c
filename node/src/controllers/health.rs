//! This node's health checks: it probes endpoints, reports its votes, and avoids endpoints that are down locally. The
//! state machine derives the cluster's status from the votes.
//!
//! One level-triggered task proposes the difference between the probe results and this incarnation's recorded votes, so
//! lost reports, restarts and snapshots need no special handling. It ends, with its probes, on the stop signal.

mod closing;
mod failback;
mod leaderless;
mod nat_sources;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_dataplane::DataPlane;
use guideway_health::Prober;
use guideway_plan::Incarnation;
use guideway_plan::health::{CheckTarget, LocalHealth, Probe};
use guideway_state::{Command, State};
use tokio::sync::watch;

use self::closing::Closer;
pub(crate) use self::leaderless::{OwnVerdicts, with_own_verdicts};
use self::secrets::Secrets;
use crate::controllers::own_sockets::OwnSockets;
use crate::data_path::DataPath;
use crate::data_path::own_addresses::Restrictions;
use crate::system::routing::RouteChanges;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::overdue::Overdue;
use crate::telemetry::readiness::Readiness;

/// How often to check whether this node is isolated from all endpoints.
const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct HealthTask {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) data_path: DataPath,
    pub(crate) readiness: Readiness,
    pub(crate) prober: Prober,
    /// Signals connect failures to health-checked endpoints.
    pub(crate) suspected: watch::Receiver<u64>,
    pub(crate) metrics: NodeMetrics,
    pub(crate) own: OwnSockets,
    pub(crate) own_verdicts: watch::Sender<OwnVerdicts>,
}

impl HealthTask {
    /// Probes and reports until `stop`.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        let closer = Closer::new(
            self.consensus.watch(),
            self.own_verdicts.subscribe(),
            self.data_path.clone(),
        );
        tokio::select! {
            () = self.prober.run() => {}
            () = self.follow() => {}
            () = self.report() => {}
            () = self.avoid() => {}
            () = self.hurry() => {}
            () = self.watch_isolation(), if !self.consensus.is_witness() => {}
            () = closer.run() => {}
            () = self.fail_back() => {}
            () = nat_sources::check(self.data_path.forwarding(), &self.prober) => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    /// Keeps the probe targets in sync with the state.
    async fn follow(&self) {
        let mut applied = self.consensus.watch();
        let mut before = Arc::new(State::default());
        let (mut refused, mut restrictions) = (BTreeSet::new(), Restrictions::default());
        let (mut route_changes, mut is_outdated) = (RouteChanges::subscribe(), false);
        let mut secrets = Secrets::default();
        loop {
            let state = applied.borrow_and_update().state.clone();
            let has_same_targets = state.watches_same(&before);
            if !has_same_targets {
                secrets.follow_checks(&state);
            }
            secrets.update(&state, self.consensus.credentials().sealing(), &self.prober);
            let previous = std::mem::replace(&mut restrictions, Restrictions::of(&state));
            if !has_same_targets || is_outdated || previous != restrictions {
                refused = self.set_targets(&state, &restrictions, &refused);
            }
            if !state.has_health_of(&before) {
                let down = state.verdicts().filter(|(_, verdict)| verdict.down).count();
                self.metrics.endpoints_down(down);
            }
            before = state;
            is_outdated = tokio::select! {
                changed = applied.changed() => if changed.is_err() { return } else { false },
                () = route_changes.changed(), if !restrictions.is_empty() => true,
            };
        }
    }

    /// Gives the prober its targets. Returns the checks that are skipped, and logs those that are not in `before`.
    fn set_targets(
        &self,
        state: &State,
        restrictions: &Restrictions,
        before: &BTreeSet<CheckTarget>,
    ) -> BTreeSet<CheckTarget> {
        let (addresses, mut refused) = (restrictions.on_this_node(), BTreeSet::new());
        let mut targets = Vec::new();
        for watched in state
            .check_targets()
            .filter(|watched| watched.check.probe != Probe::Sessions)
        {
            let forbidden = || {
                (addresses.forbids_check(state, watched)).then_some("address, which an ExposurePolicy does not allow")
            };
            let Some(what) = self.own.probed_by(watched).or_else(forbidden) else {
                targets.push((watched, state.namespace_of_target(watched)));
                continue;
            };
            if !before.contains(watched) {
                let (endpoint, target) = (watched.endpoint, watched.target());
                tracing::warn!(%endpoint, %target, "health check skipped on this node: its target is this node's own {what}");
            }
            refused.insert(watched.clone());
        }
        self.prober.set_namespaced_targets(targets);
        self.metrics.checks_refused(refused.len());
        refused
    }

    /// Steers new sessions away from locally unhealthy endpoints, regardless of other nodes' votes.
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

    /// Fails readiness if only this node finds every endpoint down. That must hold for two consecutive checks, so that
    /// the other nodes have time to vote. Also reports the probes that wait for a slot, and looks for a leader.
    async fn watch_isolation(&self) {
        let applied = self.consensus.watch();
        let mut ticks = tokio::time::interval(ISOLATION_CHECK_INTERVAL);
        let (mut before, mut overdue, mut leaderless) = (false, Overdue::of_checks(), false);
        loop {
            ticks.tick().await;
            overdue.set(self.prober.overdue());
            self.update_own_verdicts(&mut leaderless);
            let state = applied.borrow().state.clone();
            let (down, checked) = (self.prober.down(), self.prober.targets());
            let now = is_isolated(&down, checked, |watched| state.is_down(watched));
            self.readiness.failing(failing(&down, checked));
            self.readiness.isolated(before && now);
            before = now;
        }
    }

    /// Probes an endpoint immediately after a connect failure.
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

    /// Filters out the many state changes that do not affect health.
    fn has_same_health(&self, state: &State, other: &State) -> bool {
        state.has_health_of(other) && self.is_known(state) == self.is_known(other)
    }

    /// Whether this incarnation is registered. Reports are refused until then.
    fn is_known(&self, state: &State) -> bool {
        let record = state.node(self.consensus.node_id());
        record.is_some_and(|record| record.incarnation == Some(self.incarnation))
    }

    fn difference(&self, state: &State) -> Vec<(CheckTarget, Option<LocalHealth>)> {
        if !self.is_known(state) {
            return Vec::new();
        }
        let is_up = |watched: &CheckTarget| self.prober.local_health(watched).is_some_and(|opinion| opinion.up);
        // A witness may have no route to an endpoint, so only the checks that pass there mean something.
        let mut votes = BTreeMap::new();
        if !self.consensus.is_witness() {
            votes = self.prober.votes();
            votes.extend(self.prober.full());
        }
        state.health_report(self.consensus.node_id(), self.incarnation, &votes, is_up)
    }
}

/// Whether every check fails locally although the cluster considers some endpoint up.
fn is_isolated(
    down: &BTreeMap<CheckTarget, LocalHealth>,
    checked: usize,
    is_agreed: impl Fn(&CheckTarget) -> bool,
) -> bool {
    let all = !down.is_empty() && down.len() == checked;
    all && down.keys().any(|watched| !is_agreed(watched))
}

/// Summarizes failing checks by type; empty if none fails. Omits addresses, because anonymous clients can read it.
fn failing(down: &BTreeMap<CheckTarget, LocalHealth>, checked: usize) -> String {
    let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
    for watched in down.keys() {
        *kinds.entry(watched.check.type_name()).or_default() += 1;
    }
    if kinds.is_empty() {
        return String::new();
    }
    let kinds: Vec<String> = kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    format!(
        "{} of {checked} health checks are failing on this node ({}); see `kubectl get endpointhealths`",
        down.len(),
        kinds.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use guideway_plan::health::{Check, DnsProbe};

    use super::*;

    fn down(ports: &[u16]) -> BTreeMap<CheckTarget, LocalHealth> {
        let watched = |port: &u16| CheckTarget {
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
        let opinion = LocalHealth::new(up, reason);
        ports.iter().map(|port| (watched(port), opinion.clone())).collect()
    }

    #[test]
    fn isolation_requires_cluster_to_disagree() {
        for (found, checked, agreed, expected) in [
            (&[][..], 0, &[][..], false),
            (&[], 2, &[], false),
            (&[1], 2, &[], false),
            (&[1, 2], 2, &[], true),
            (&[1, 2], 2, &[1], true),
            (&[1, 2], 2, &[1, 2], false),
        ] {
            let is_agreed = |watched: &CheckTarget| agreed.contains(&watched.endpoint.port());
            assert_eq!(
                is_isolated(&down(found), checked, is_agreed),
                expected,
                "{found:?} {agreed:?}"
            );
        }
    }

    #[test]
    fn failing_checks_are_summarized_by_type() {
        assert_eq!(failing(&down(&[]), 9), "");
        let summary = failing(&down(&[1, 53, 2]), 9);
        assert!(
            summary.starts_with("3 of 9 health checks are failing on this node (1 DNS, 2 TCP)"),
            "{summary}"
        );
    }
}
