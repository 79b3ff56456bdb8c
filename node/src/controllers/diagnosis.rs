//! Names likely causes of trouble from what the data plane counts and from the loops in the plan, and tells the cluster which it sees.
//!
//! One task lives here. Once a second it looks at the sums, judges them, and compares what it has found with what is recorded
//! under this node; it proposes the difference, at most once a second and [`State::FINDINGS_AT_ONCE`] subjects at a time, until there
//! is none. So a lost report, a restart or a snapshot needs no case of its own, and a node that finds nothing writes nothing.
//! It ends when the stop signal fires.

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
use crate::data_path::forwarding::Forwarding;
use crate::telemetry::metrics::NodeMetrics;

/// Pause between two looks.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// What the task works with.
pub(crate) struct Diagnosis {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) forwarding: Arc<Forwarding>,
    pub(crate) loops: watch::Receiver<Arc<Loops>>,
    pub(crate) metrics: NodeMetrics,
}

impl Diagnosis {
    /// Looks and reports until `stop`.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.look() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn look(&self) {
        let mut reporter = self.metrics.finding_reports(&self.consensus);
        let started = Instant::now();
        let applied = self.consensus.watch();
        let mut judge = Detector::default();
        let mut looks = tokio::time::interval(LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            let mut symptoms = self.data_plane.symptoms();
            self.forwarding.add_symptoms(&mut symptoms);
            judge.look(
                started.elapsed().as_secs(),
                symptoms,
                kernel::datagrams_without_socket(),
            );
            let loops = self.loops.borrow().findings();
            let forwarding = Arc::clone(&self.forwarding);
            let forwarded = tokio::task::spawn_blocking(move || forwarding.forwarder.findings())
                .await
                .unwrap_or_default();
            self.metrics
                .findings(judge.count() + loops.len() + forwarded.values().map(Vec::len).sum::<usize>());
            let state = applied.borrow().state.clone();
            let mut found = judge.findings();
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
