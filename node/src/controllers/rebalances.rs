//! Runs the Rebalances while this node leads.
//!
//! One task runs the rounds of all of them concurrently. It may be dropped at any point: connections are closed only after their
//! report is committed, and the next leader resumes from that report.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use guideway_consensus::Consensus;
use guideway_duties::rebalance::{Closes, NodeCount, Planner, ROUND};
use guideway_plan::NodeId;
use guideway_plan::node::Role;
use guideway_resources::meta::Uid;
use guideway_resources::resource::{Rebalance, RebalancePhase, RebalanceStatus};
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use crate::rpc::{RpcClient, RpcRequest, RpcResponse};
use crate::telemetry::metrics::NodeMetrics;

pub(crate) struct RebalanceTask {
    pub(crate) consensus: Consensus,
    pub(crate) rpc: RpcClient,
    pub(crate) metrics: NodeMetrics,
}

/// One Rebalance in one Raft term.
struct Run {
    planner: Planner,
    /// When the last round's closes began.
    last_close: Instant,
}

/// The status that a new Rebalance would first report.
pub(crate) async fn preview(consensus: &Consensus, rpc: &RpcClient, rebalance: &Rebalance) -> RebalanceStatus {
    let counts = count(rpc, rebalance).await;
    let (state, now) = (consensus.state(), Instant::now().into_std());
    Planner::new(rebalance, now)
        .step(&state, rebalance, &counts, now)
        .status
}

impl RebalanceTask {
    /// Never returns.
    pub(crate) async fn run(self) {
        let mut runs: BTreeMap<(u64, Uid), Run> = BTreeMap::new();
        let mut ticks = interval(ROUND);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let state = self.consensus.state();
            let mut running: Vec<Arc<Rebalance>> = state.running_rebalances().cloned().collect();
            drop(state);
            self.metrics.rebalances_running(running.len());
            let status = self.consensus.status();
            running.retain(|_| status.role == Role::Leader);
            let mut previous = std::mem::take(&mut runs);
            let rounds = running.iter().map(|rebalance| {
                let key = (status.term, rebalance.metadata.uid.clone());
                let run = previous.remove(&key);
                let round = self.round(run, rebalance);
                async move { Some((key, round.await?)) }
            });
            runs = join_all(rounds).await.into_iter().flatten().collect();
        }
    }

    /// Returns the state for the next round; `None` if a new run has not committed its first report, and may be based on a stale status.
    async fn round(&self, run: Option<Run>, rebalance: &Rebalance) -> Option<Run> {
        let is_new = run.is_none();
        let mut run = run.unwrap_or_else(|| Run {
            planner: Planner::new(rebalance, Instant::now().into_std()),
            last_close: Instant::now(),
        });
        let counts = count(&self.rpc, rebalance).await;
        let state = self.consensus.state();
        let step = run.planner.step(&state, rebalance, &counts, Instant::now().into_std());
        let Some(report) = step.report(rebalance) else {
            return Some(run);
        };
        let Some(index) = self.propose(report).await else {
            return (!is_new).then_some(run);
        };
        self.log(rebalance, &step.status);
        if !step.closes.is_empty() {
            self.wait_for_steering(rebalance, index).await;
            sleep_until(run.last_close + ROUND).await;
            run.last_close = Instant::now();
            let closed = self.close(rebalance, &step.closes).await;
            run.planner.record_closed(closed, Instant::now().into_std());
        }
        Some(run)
    }

    /// Returns the log index if the report was accepted.
    async fn propose(&self, report: Command) -> Option<u64> {
        let committed = timeout(self.consensus.timeout(ROUND), self.consensus.propose(report)).await;
        match committed {
            Ok(Ok(committed)) if committed.outcome == Outcome::Done => Some(committed.index),
            _ => {
                tracing::debug!("failed to commit the report of a Rebalance; retrying");
                None
            }
        }
    }

    /// Waits up to a round for the steering of the report at `index`. Until it is active, the previous steering is in force.
    async fn wait_for_steering(&self, rebalance: &Rebalance, index: u64) {
        let (mut applied, route) = (self.consensus.watch(), rebalance.route());
        let is_active = |applied: &Applied| {
            let pool = applied.state.rebalanced_pool(&route);
            applied.index >= index && pool.is_none_or(|pool| pool.active_since.is_some())
        };
        drop(timeout(ROUND, applied.wait_for(is_active)).await);
    }

    /// Returns how many connections were closed, assuming that an unresponsive node closed all of its share.
    async fn close(&self, rebalance: &Rebalance, closes: &BTreeMap<NodeId, Closes>) -> u64 {
        let requests = closes.iter().map(|(node, closes)| {
            let (rebalance, closes) = (rebalance.metadata.uid.clone(), closes.clone());
            (*node, RpcRequest::RebalanceClose { rebalance, closes })
        });
        let requests: Vec<(NodeId, RpcRequest)> = requests.collect();
        let results = self.rpc.call_each(requests, |response| match response {
            RpcResponse::RebalanceClosed(closed) => Some(closed),
            _ => None,
        });
        let results = results.await;
        let assumed = results.silent.iter().filter_map(|node| closes.get(node));
        let assumed: u64 = assumed.flat_map(BTreeMap::values).sum();
        assumed + results.responses.iter().map(|(_, closed)| closed).sum::<u64>()
    }

    fn log(&self, rebalance: &Rebalance, status: &RebalanceStatus) {
        let (route, details) = (rebalance.route(), &status.message);
        match status.phase {
            RebalancePhase::Balanced => {
                self.metrics.rebalances_balanced.increment(1);
                tracing::info!(%route, %details, "rebalance finished");
            }
            RebalancePhase::Stopped => {
                self.metrics.rebalances_stopped.increment(1);
                tracing::warn!(%route, %details, "rebalance stopped");
            }
            _ if rebalance.status.phase == RebalancePhase::Pending => {
                tracing::info!(%route, %details, "rebalance started")
            }
            RebalancePhase::Pending | RebalancePhase::Running => {}
        }
    }
}

/// The counts of the live nodes that respond.
async fn count(rpc: &RpcClient, rebalance: &Rebalance) -> BTreeMap<NodeId, NodeCount> {
    let request = RpcRequest::RebalanceCount(rebalance.route());
    let results = rpc.call_all(&request, |response| match response {
        RpcResponse::RebalanceCount(count) => Some(count),
        _ => None,
    });
    results.await.responses.into_iter().collect()
}
