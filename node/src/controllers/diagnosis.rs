//! Diagnoses traffic problems from failure counters and forwarding loops, and reports them to the cluster.
//!
//! Once a second, one level-triggered task runs the detector and proposes the difference from this node's record, for
//! up to [`State::FINDINGS_AT_ONCE`] listener-route pairs. Lost reports, restarts and snapshots need no special
//! handling, and a healthy node writes nothing. The task ends on the stop signal.
//!
//! The task also marks a plan as served once its findings and bind results are in the record, so that a rollout reads no stale status.

mod detector;
mod kernel;

use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_consensus::Consensus;
use guideway_dataplane::DataPlane;
use guideway_model::{Command, Incarnation, State};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use self::detector::Detector;
use crate::controllers::planner::Loops;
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

    async fn sample(&self) {
        let mut reporter = self.metrics.finding_reports(&self.consensus);
        let started = Instant::now();
        let applied = self.consensus.watch();
        let mut detector = Detector::default();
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
            let loops = self.loops.borrow().findings();
            let forwarding = Arc::clone(self.data_path.forwarding());
            let forwarded = tokio::task::spawn_blocking(move || forwarding.forwarder.findings())
                .await
                .unwrap_or_default();
            self.metrics.findings(
                detector.count()
                    + loops.len()
                    + forwarded
                        .values()
                        .flatten()
                        .filter(|finding| finding.cause.is_failure())
                        .count(),
            );
            let state = applied.borrow().state.clone();
            let mut found = detector.findings();
            for (subject, finding) in loops {
                found.entry(subject).or_default().push(finding);
            }
            for (subject, findings) in forwarded {
                found.entry(subject).or_default().extend(findings);
            }
            let own = self.consensus.node_id();
            let mut difference = state.findings_report(own, self.incarnation, &found);
            difference.truncate(State::FINDINGS_AT_ONCE);
            if difference.is_empty() {
                reporter.settled();
                if is_active
                    && planned > self.data_path.served()
                    && state.bind_report(own, &self.binds.all()).is_empty()
                {
                    self.data_path.set_served(planned);
                }
            } else {
                let command = Command::ReportFindings {
                    node: own,
                    incarnation: self.incarnation,
                    findings: difference,
                };
                reporter.report(command).await;
            }
        }
    }
}
