//! Resolves endpoint hostnames and SRV names, and reports differences from the cluster's agreed addresses.
//!
//! One level-triggered task resolves each name when its TTL expires and proposes the difference from the state, so lost
//! reports, restarts and snapshots need no special handling. It ends on the stop signal, and discards lookups in
//! flight.

mod answers;
mod client;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use guideway_config::Dns;
use guideway_consensus::Consensus;
use guideway_plan::Incarnation;
use guideway_resources::srv::{self, SrvGroup};
use guideway_state::{Command, State};
use tokio::sync::watch;

use self::answers::{Answers, Resolved, ResolvedSrv};
use self::client::Client;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::overdue::Overdue;

/// Maximum pause between checks for due lookups.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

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
        let (mut lookups, mut overdue) = (FuturesUnordered::new(), Overdue::of_lookups());
        let mut in_flight: BTreeMap<String, AbortHandle> = BTreeMap::new();
        let mut followed = None;
        loop {
            let (state, now) = (applied.borrow_and_update().state.clone(), Instant::now());
            if followed
                .replace(state.clone())
                .is_none_or(|before| !state.has_names_of(&before))
            {
                answers.follow(state.namespaced_hostnames());
            }
            client.set_has_peers(state.nodes().nth(1).is_some());
            for key in answers.start_due(now) {
                let (lookup, handle) = abortable(look_up(&client, key.clone()));
                lookups.push(lookup);
                in_flight.insert(key, handle);
            }
            in_flight.retain(|key, handle| {
                if !answers.is_in_flight(key) {
                    handle.abort();
                }
                !handle.is_aborted()
            });
            overdue.set(answers.overdue(now));
            self.metrics.names(answers.counts());
            if let Some(command) = self.difference(&state, &answers) {
                reporter.report(command).await;
                // A stream of reports must not keep the lookups from advancing.
                while let Some(Some(done)) = lookups.next().now_or_never() {
                    self.record(&mut answers, &state, done.ok());
                }
                continue;
            }
            reporter.settled();
            let pause = answers
                .next(now)
                .map_or(POLL_INTERVAL, |next| next.saturating_duration_since(Instant::now()));
            tokio::select! {
                Some(done) = lookups.next() => {
                    let more = std::iter::from_fn(|| lookups.next().now_or_never().flatten());
                    for done in std::iter::once(done).chain(more) {
                        self.record(&mut answers, &state, done.ok());
                    }
                }
                changed = applied.wait_for(|applied| !applied.state.has_names_of(&state)) => if changed.is_err() { return },
                () = tokio::time::sleep(pause.min(POLL_INTERVAL)) => {}
            }
        }
    }

    /// Records the result of a lookup that was not cancelled.
    fn record(&self, answers: &mut Answers, state: &State, done: Option<(String, Lookup)>) {
        let Some((name, answer)) = done else { return };
        if let Lookup::Hostname(Err(problem)) | Lookup::Srv(Err(problem)) = &answer {
            self.metrics.resolve_failures.increment(1);
            tracing::warn!(
                name,
                problem,
                "failed to resolve endpoint hostname; keeping its last addresses"
            );
        }
        record(answers, state, &name, answer);
    }

    /// The next report, if the results differ from the state.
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

/// The result of a lookup.
enum Lookup {
    Hostname(Result<Resolved, String>),
    Srv(Result<ResolvedSrv, String>),
}

async fn look_up(client: &Client, key: String) -> (String, Lookup) {
    if let Some(name) = srv::name_of(&key) {
        let result = Box::pin(client.look_up_srv(name)).await;
        return (key, Lookup::Srv(result));
    }
    let (key, result) = client.look_up(key).await;
    (key, Lookup::Hostname(result))
}

fn record(answers: &mut Answers, state: &State, key: &str, lookup: Lookup) {
    match lookup {
        Lookup::Hostname(result) => {
            let known = state.resolved(key).map_or(&[][..], |known| known);
            answers.take(key, result, known, Instant::now());
        }
        Lookup::Srv(result) => {
            let groups = state.srv_groups(key);
            let known = groups.filter_map(|(key, addresses)| Some((SrvGroup::of(key)?, &**addresses)));
            answers.take_srv(key, result, &known.collect(), Instant::now());
        }
    }
}
