//! Diagnoses traffic problems from failure counters and forwarding loops, and reports them to the cluster.
//!
//! Once a second, one level-triggered task runs the detector and proposes the difference from this node's record, for
//! up to [`State::FINDINGS_AT_ONCE`] listener-route pairs. Lost reports, restarts and snapshots need no special
//! handling, and a healthy node writes nothing. The task ends on the stop signal.
//!
//! The task also marks a plan as served once its findings and bind results are in the record, so that a rollout reads no stale status.

mod blocked_clients;
mod detector;
mod ejected;
mod kernel;
mod proxied;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_consensus::Consensus;
use guideway_dataplane::DataPlane;
use guideway_plan::Incarnation;
use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::member::NodeRecord;
use guideway_state::state::Applied;
use guideway_state::{Command, State};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use self::detector::Detector;
use self::proxied::ProxiedCounts;
use crate::controllers::planner::Loops;
use crate::controllers::port_probes::BlockedPorts;
use crate::controllers::reserved::Binds;
use crate::data_path::DataPath;
use crate::telemetry::metrics::NodeMetrics;

/// The sampling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Diagnosis {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) data_path: DataPath,
    pub(crate) binds: Binds,
    pub(crate) loops: watch::Receiver<Arc<Loops>>,
    pub(crate) blocked: watch::Receiver<BlockedPorts>,
    pub(crate) metrics: NodeMetrics,
}

impl Diagnosis {
    /// Samples and reports until `stop`.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.sample() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    /// The findings of all sources.
    async fn findings(&self, detector: &Detector, proxied: &mut ProxiedCounts) -> BTreeMap<Subject, Vec<Finding>> {
        let forwarding = Arc::clone(self.data_path.forwarding());
        let ask = move || {
            (
                forwarding.forwarder.findings(),
                forwarding.forwarder.blocked_listeners(),
            )
        };
        let (mut forwarded, dropped) = tokio::task::spawn_blocking(ask).await.unwrap_or_default();
        proxied.damp(&mut forwarded);
        let dropped = (self.data_path.plan()).map(|plan| blocked_clients::findings(&plan, &dropped));
        let mut found = detector.findings();
        for (subject, findings) in forwarded {
            found.entry(subject).or_default().extend(findings);
        }
        let handovers = self
            .data_plane
            .failing_handovers()
            .into_iter()
            .map(|(subject, failure)| {
                let detail = format!(
                    "most connections are not handed over to the kernel: {}",
                    failure.explanation()
                );
                (subject, finding(Cause::ProxyFallback, detail))
            });
        let blocked = self.blocked.borrow().clone().into_iter().map(|(listener, detail)| {
            (
                Subject {
                    listener,
                    route: String::new(),
                },
                finding(Cause::PortBlocked, detail),
            )
        });
        let ejected = self
            .data_path
            .plan()
            .map(|plan| ejected::findings(&plan, &self.data_plane.ejections()));
        let loops = self.loops.borrow().findings();
        for (subject, finding) in loops
            .into_iter()
            .chain(handovers)
            .chain(dropped.into_iter().flatten())
            .chain(ejected.into_iter().flatten())
            .chain(blocked)
        {
            let known = found.entry(subject).or_default();
            known.retain(|other| other.cause != finding.cause || other.seen >= other.of);
            if known.iter().all(|other| other.cause != finding.cause) {
                known.push(finding);
            }
        }
        // As the state keeps them. Any other form would differ from the record for good, and be reported every second.
        for findings in found.values_mut() {
            findings.sort_by_key(|finding| finding.cause);
            findings.dedup_by_key(|finding| finding.cause);
        }
        self.metrics.findings(
            found
                .values()
                .flatten()
                .filter(|finding| finding.cause.is_failure())
                .count(),
        );
        found
    }

    async fn sample(&self) {
        let mut reporter = self.metrics.finding_reports(&self.consensus);
        let started = Instant::now();
        let applied = self.consensus.watch();
        let (mut detector, mut pending) = (Detector::default(), PendingRoutes::default());
        let mut proxied = ProxiedCounts::default();
        let mut followed = Arc::clone(&applied.borrow().state);
        let mut samples = tokio::time::interval(POLL_INTERVAL);
        samples.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            samples.tick().await;
            let planned = self.data_path.planned();
            let is_active = self.data_plane.is_plan_active();
            let mut symptoms = self.data_plane.failure_counts();
            self.data_path.forwarding().add_failure_counts(&mut symptoms);
            detector.sample(
                started.elapsed().as_secs(),
                symptoms,
                kernel::datagrams_without_socket(),
            );
            if is_active {
                let before = std::mem::replace(&mut followed, Arc::clone(&applied.borrow().state));
                detector.follow_changes(started.elapsed().as_secs(), |subject| {
                    service_generation(&followed, subject) > service_generation(&before, subject)
                });
            }
            let mut found = self.findings(&detector, &mut proxied).await;
            let (Applied { index, state, .. }, own) = (applied.borrow().clone(), self.consensus.node_id());
            pending.keep_unplanned(state.node(own), (index, planned), &mut found);
            let mut difference = state.findings_report(own, self.incarnation, &found);
            difference.truncate(State::FINDINGS_AT_ONCE);
            if difference.is_empty() {
                reporter.settled();
            } else {
                let command = Command::ReportFindings {
                    node: own,
                    incarnation: self.incarnation,
                    findings: difference,
                };
                reporter.report(command).await;
            }
            // After the report: while other routes' findings keep changing, no sample is without a difference.
            let state = applied.borrow().state.clone();
            if is_active
                && planned > self.data_path.served()
                && state.findings_report(own, self.incarnation, &found).is_empty()
                && state.bind_report(own, &self.binds.all()).is_empty()
            {
                self.data_path.set_served(planned);
            }
        }
    }
}

/// The first generation if the listener belongs to no service, since a new service corrects nothing.
fn service_generation(state: &State, subject: &Subject) -> i64 {
    let service = state
        .get(&subject.listener.owner())
        .and_then(|gateway| state.service_of(gateway));
    service.map_or(1, |service| service.meta().generation)
}

fn finding(cause: Cause, detail: String) -> Finding {
    Finding {
        cause,
        seen: 1,
        of: 1,
        seconds: 0,
        endpoint: None,
        detail: Some(detail),
    }
}

/// The pairs that the state had as [`Cause::ProbePending`] for this node at the last sample, and that state's log index.
#[derive(Default)]
struct PendingRoutes(u64, BTreeSet<Subject>);

impl PendingRoutes {
    /// The state records a new route in mode Auto as pending. That must stay until `found` comes from a plan with the route.
    fn keep_unplanned(
        &mut self,
        record: Option<&NodeRecord>,
        (index, planned): (u64, u64),
        found: &mut BTreeMap<Subject, Vec<Finding>>,
    ) {
        let (earlier, before) = (std::mem::replace(&mut self.0, index), std::mem::take(&mut self.1));
        for (subject, findings) in record.iter().flat_map(|record| &record.findings) {
            if findings.iter().any(|finding| finding.cause == Cause::ProbePending) {
                if planned < if before.contains(subject) { earlier } else { index } {
                    found.entry(subject.clone()).or_insert_with(|| findings.clone());
                }
                self.1.insert(subject.clone());
            }
        }
    }
}
