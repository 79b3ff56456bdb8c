//! What only the leader does about pins and drains: it goes on without nodes that do not prepare, ends what ends by time,
//! and reports what is left to drain. It also mirrors KubernetesSources, in tasks that end with it.
//!
//! One task lives here on every node, which does nothing while the node does not lead. It looks at the state each time, so
//! nothing depends on who led before; timers begin anew with each term. It ends when the stop signal fires.

mod kubernetes;
mod reports;

use std::time::{Duration, Instant};

use guideway_consensus::Consensus;
use guideway_duties::leader::{Term, expiry};
use guideway_model::meta::UnixMillis;
use guideway_model::node::Role;
use guideway_model::{Command, Outcome, State};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use self::reports::Counted;
use crate::rpc::{RpcClient, RpcRequest, RpcResponse};
use crate::telemetry::metrics::NodeMetrics;
use crate::text::node_name::node_name;

/// Shortest pause between two looks, which is kept while something is awaited.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Longest one beyond it, while the state stays as it is.
const QUIET_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between two counts of what is left to drain.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// Looks that are skipped at least after a proposal was made: it must be applied, or it has failed.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// What the task works with.
pub(crate) struct LeaderTask {
    pub(crate) consensus: Consensus,
    pub(crate) asker: RpcClient,
    pub(crate) metrics: NodeMetrics,
}

/// How much longer than [`LOOK_INTERVAL`] a look may wait for the state to change: not at all while nodes prepare tables, and
/// not beyond what ends by time.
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
        tokio::select! {
            ((), (), ()) = async { tokio::join!(self.lead(), self.count(), mirror) } => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn lead(&self) {
        let mut applied = self.consensus.watch();
        let mut term: Option<Term> = None;
        // The last term of which the cluster knows that this node leads in it.
        let mut told = None;
        loop {
            sleep(LOOK_INTERVAL).await;
            // Before the state is borrowed, which this asks, too.
            let now = self.consensus.time();
            let quiet = quiet(&applied.borrow_and_update().state, now);
            // Whoever begins to lead applies an entry of its term.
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
            if !term.lost(&state, Instant::now()).is_empty() && self.log_moves().await {
                let state = applied.borrow().state.clone();
                for command in term.lost(&state, Instant::now()) {
                    self.propose(command).await;
                }
            }
            if let Some(expire) = expiry(&state, self.consensus.time()) {
                self.propose(expire).await;
            }
            if told != Some(status.term) && state.is_initialised() {
                let (node, term) = (self.consensus.node_id(), status.term);
                told = self.propose(Command::Lead { node, term }).await.then_some(term);
            }
        }
    }

    /// Has a command committed that does nothing, so that what nodes said before it is applied here: while the log itself is
    /// stalled, by a disk for example, nobody can show progress.
    async fn log_moves(&self) -> bool {
        let nothing = Command::Expire { before: UnixMillis(0) };
        self.propose(nothing).await
    }

    /// Beside the other duties, since a node that does not answer takes its time.
    async fn count(&self) {
        let applied = self.consensus.watch();
        let mut ticks = tokio::time::interval(COUNT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let endpoints = reports::asked_about(&applied.borrow().state);
            let leads = || self.consensus.status().role == Role::Leader;
            let Some(endpoints) = endpoints.filter(|_| leads()) else {
                continue;
            };
            let question = RpcRequest::Count { endpoints };
            let answers = self.asker.ask_all(&question, |answer| match answer {
                RpcResponse::Count { all, at } => Some(Counted {
                    all,
                    at: at.into_iter().collect(),
                }),
                _ => None,
            });
            let counted = answers.await.heard.into_iter().collect();
            let state = applied.borrow().state.clone();
            for report in reports::reports(&state, &counted) {
                self.propose(report).await;
            }
        }
    }

    /// Whether it is committed.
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
                        tracing::debug!(reason = %self.consensus.named(&refusal), "leader proposal rejected");
                    }
                    _ if is_pass_over => self.metrics.passed_over.increment(1),
                    _ => {}
                }
                true
            }
            Ok(Err(error)) => {
                tracing::debug!(error = %self.consensus.named(&error), "leader proposal failed; retrying");
                false
            }
            Err(_) => {
                tracing::debug!("leader proposal timed out; retrying");
                false
            }
        }
    }
}
