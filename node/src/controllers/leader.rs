//! The leader's controller: it skips nodes that do not prepare a generation, proposes expiries, and reports drain
//! progress. It also places floating addresses, runs Rebalances, and mirrors KubernetesSources in tasks that end with it.
//!
//! One task runs on every node and idles unless the node is the leader. It acts on the current state only, and restarts
//! its timers with each term. It ends on the stop signal.

mod kubernetes;
mod placement;
mod reports;

use std::time::{Duration, Instant};

use guideway_consensus::Consensus;
use guideway_duties::leader::{Term, expiry};
use guideway_plan::node::Role;
use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, Outcome, State};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use self::reports::Counted;
use super::rebalances::RebalanceTask;
use crate::controllers::node_name::node_name;
use crate::rpc::{RpcClient, RpcRequest, RpcResponse};
use crate::telemetry::metrics::NodeMetrics;

/// Minimum pause between passes, used while a generation is being prepared.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum additional pause while the state is unchanged.
const QUIET_INTERVAL: Duration = Duration::from_secs(1);

/// Interval for counting the sessions that remain to drain.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for a proposal before the next pass retries it.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct LeaderTask {
    pub(crate) consensus: Consensus,
    pub(crate) rpc: RpcClient,
    pub(crate) metrics: NodeMetrics,
}

/// How long to wait for a state change beyond [`POLL_INTERVAL`]: zero while a generation is being prepared, and at most
/// until the next expiry.
fn quiet(state: &State, now: UnixMillis) -> Duration {
    if state.prepared_generation().is_some() {
        return Duration::ZERO;
    }
    let next = state
        .next_expiry()
        .map(|next| Duration::from_millis(next.0.saturating_sub(now.0)));
    next.map_or(QUIET_INTERVAL, |next| next.min(QUIET_INTERVAL))
}

impl LeaderTask {
    /// Does the leader's work while this node leads, until `stop`.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        let mirror = Box::pin(kubernetes::run(self.consensus.clone()));
        let rebalances = RebalanceTask {
            consensus: self.consensus.clone(),
            rpc: self.rpc.clone(),
            metrics: self.metrics.clone(),
        };
        tokio::select! {
            ((), (), ()) = async { tokio::join!(self.lead(), self.count(), mirror) } => {}
            () = Box::pin(rebalances.run()) => {}
            () = Box::pin(self.place_addresses()) => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn lead(&self) {
        let mut applied = self.consensus.watch();
        let mut term: Option<Term> = None;
        // The last term for which `Command::Lead` was committed.
        let mut announced_term = None;
        loop {
            sleep(POLL_INTERVAL).await;
            // Read the time first, because that borrows the state too.
            let now = self.consensus.time();
            let quiet = quiet(&applied.borrow_and_update().state, now);
            // A new leader applies an entry of its term, which ends this wait.
            drop(timeout(quiet, applied.changed()).await);
            let status = self.consensus.status();
            if status.role != Role::Leader {
                term = None;
                continue;
            }
            let term = match &mut term {
                Some(term) if term.number() == status.term => term,
                other => other.insert(Term::new(status.term)),
            };
            let state = applied.borrow().state.clone();
            if !term.lost(&state, Instant::now()).is_empty() && self.commit_barrier().await {
                let state = applied.borrow().state.clone();
                for command in term.lost(&state, Instant::now()) {
                    self.propose(command).await;
                }
            }
            if let Some(expire) = expiry(&state, self.consensus.time()) {
                self.propose(expire).await;
            }
            if announced_term != Some(status.term) && state.is_initialised() {
                let (node, term) = (self.consensus.node_id(), status.term);
                announced_term = self.propose(Command::Lead { node, term }).await.then_some(term);
            }
        }
    }

    /// Commits a no-op as a barrier, so that earlier node reports are applied. Nodes must not be skipped while the log
    /// itself is stalled, for example by a disk.
    async fn commit_barrier(&self) -> bool {
        let nothing = Command::Expire { before: UnixMillis(0) };
        self.propose(nothing).await
    }

    /// Reports drain progress. A separate loop, because an unresponsive node delays it.
    async fn count(&self) {
        let applied = self.consensus.watch();
        let mut ticks = tokio::time::interval(COUNT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let requested = applied.borrow().state.clone();
            let endpoints = reports::endpoints_to_count(&requested);
            let leads = || self.consensus.status().role == Role::Leader;
            let Some(endpoints) = endpoints.filter(|_| leads()) else {
                continue;
            };
            let shared = reports::shared_endpoints(&requested);
            let request = RpcRequest::Count {
                endpoints,
                within: shared.clone(),
            };
            let results = self.rpc.call_all(&request, |response| match response {
                RpcResponse::Count {
                    all,
                    at,
                    idle_at,
                    idle,
                    within,
                } => Some(Counted {
                    within: shared.iter().cloned().zip(within).collect(),
                    idle: idle.unwrap_or(0),
                    idle_at: idle_at.into_iter().collect(),
                    all,
                    at: at.into_iter().collect(),
                }),
                _ => None,
            });
            let counted = results.await.responses.into_iter().collect();
            let state = applied.borrow().state.clone();
            if reports::has_lost_node(&requested, &state) {
                continue;
            }
            for report in reports::reports(&state, &counted, self.consensus.time()) {
                self.propose(report).await;
            }
        }
    }

    /// Returns whether the command was committed.
    async fn propose(&self, command: Command) -> bool {
        if let Command::PassOver { node, generation } = &command {
            let node = node_name(&self.consensus, *node);
            tracing::warn!(%node, generation, "node did not prepare the new generation in time; skipping the node");
        }
        let is_pass_over = matches!(command, Command::PassOver { .. });
        match timeout(self.consensus.timeout(PROPOSE_TIMEOUT), self.consensus.propose(command)).await {
            Ok(Ok(committed)) => {
                match committed.outcome {
                    Outcome::Refused(refusal) => {
                        tracing::debug!(reason = %refusal, "leader proposal rejected");
                    }
                    _ if is_pass_over => self.metrics.passed_over.increment(1),
                    _ => {}
                }
                true
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, "leader proposal failed; retrying");
                false
            }
            Err(_) => {
                tracing::debug!("leader proposal timed out; retrying");
                false
            }
        }
    }
}
