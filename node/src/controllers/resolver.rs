//! Looks up the DNS names of endpoints with this node's resolvers, and tells the cluster where that differs from what is agreed.
//!
//! One task lives here. Each name is looked up again when its answer is over, and what was found is compared with the state; the
//! difference is proposed until there is none, so a lost report, a restart or a snapshot needs no case of its own. The task ends
//! when the stop signal fires; lookups that are then under way have no effect.

mod answers;
mod client;

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_consensus::Consensus;
use guideway_model::{Command, Incarnation, State};
use tokio::sync::watch;

use self::answers::Answers;
use self::client::Client;
use crate::config::Dns;
use crate::telemetry::metrics::NodeMetrics;

/// Lookups at once; further names wait for one to end.
const LOOKUPS_AT_ONCE: usize = 16;

/// Longest pause between two looks at what is due.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);

/// What the task works with.
pub(crate) struct ResolverTask {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) dns: Dns,
    pub(crate) metrics: NodeMetrics,
}

impl ResolverTask {
    /// Resolves and reports until `stop`.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.resolve() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn resolve(&self) {
        let client = Client::new(self.dns.servers.clone());
        let mut applied = self.consensus.watch();
        let mut answers = Answers::new(self.dns.keep);
        let mut reporter = self.metrics.name_reports(&self.consensus);
        let mut lookups = FuturesUnordered::new();
        loop {
            let state = applied.borrow_and_update().state.clone();
            answers.follow(state.hostnames());
            let room = LOOKUPS_AT_ONCE.saturating_sub(lookups.len());
            lookups.extend(answers.due(Instant::now()).take(room).map(|name| client.look_up(name)));
            self.metrics.names(answers.counts());
            if let Some(command) = self.difference(&state, &answers) {
                reporter.report(command).await;
                continue;
            }
            reporter.settled();
            let pause = answers
                .next()
                .map_or(LOOK_INTERVAL, |next| next.saturating_duration_since(Instant::now()));
            let pause = if lookups.len() < LOOKUPS_AT_ONCE {
                pause.min(LOOK_INTERVAL)
            } else {
                LOOK_INTERVAL
            };
            tokio::select! {
                Some((name, answer)) = lookups.next() => {
                    if let Err(problem) = &answer {
                        self.metrics.resolve_failures.increment(1);
                        tracing::warn!(name, problem, "failed to resolve endpoint hostname; keeping its last addresses");
                    }
                    let known = state.resolved(&name).map_or(&[][..], |known| known);
                    answers.take(&name, answer, known, Instant::now());
                }
                changed = applied.wait_for(|applied| !applied.state.has_names_of(&state)) => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// What the cluster is to be told.
    fn difference(&self, state: &State, answers: &Answers) -> Option<Command> {
        let node = self.consensus.node_id();
        let changes = state.names_report(node, self.incarnation, answers.all());
        (!changes.is_empty()).then_some(Command::ReportNames {
            node,
            incarnation: self.incarnation,
            changes,
        })
    }
}
