//! Polls agents, on a schedule of their own.
//!
//! [`Agents::run`] spawns one task per poll, up to the prober's concurrency limit. Each ends within the agent's interval.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use guideway_plan::health::{Check, CheckTarget, Exchange, LocalHealth, Probe};
use tokio::sync::Notify;

use super::Config;
use super::tasks::Tasks;
use crate::core::agent::AgentState;
use crate::core::schedule::{Found, Schedule, Turn};
use crate::probe::{self, Sockets};

pub(super) struct Agents {
    sockets: Arc<Sockets>,
    table: Mutex<Table>,
    /// Notified when targets change.
    wake: Notify,
}

struct Table {
    schedule: Schedule,
    /// The poll of each target that has an agent. Targets with the same agent share one.
    polls: BTreeMap<CheckTarget, CheckTarget>,
    /// The state of each poll that has been tried.
    states: BTreeMap<CheckTarget, AgentState>,
}

impl Agents {
    pub(super) fn new(config: Config) -> Agents {
        Agents {
            sockets: Arc::new(Sockets::new(config.sources)),
            table: Mutex::new(Table {
                schedule: Schedule::new(config.seed, config.at_once),
                polls: BTreeMap::new(),
                states: BTreeMap::new(),
            }),
            wake: Notify::new(),
        }
    }

    pub(super) fn set_targets(&self, targets: &[(&CheckTarget, &str)]) {
        let table = &mut *self.table();
        let polls = (targets.iter()).filter_map(|(watched, _)| Some(((*watched).clone(), poll_of(watched)?)));
        table.polls = polls.collect();
        let polls = (targets.iter()).filter_map(|(watched, namespace)| Some((table.polls.get(*watched)?, *namespace)));
        table.schedule.set_namespaced_targets(polls, Instant::now());
        table.states.retain(|poll, _| table.schedule.last(poll).is_some());
        self.wake.notify_one();
    }

    /// The targets that have an agent.
    pub(super) fn targets(&self) -> Vec<CheckTarget> {
        self.table().polls.keys().cloned().collect()
    }

    /// The number of polls of each namespace that were due before `time`, and still wait.
    pub(super) fn overdue(&self, time: Instant) -> BTreeMap<String, usize> {
        let mut overdue = BTreeMap::new();
        for (namespace, _) in self.table().schedule.overdue(time) {
            *overdue.entry(namespace.to_owned()).or_default() += 1;
        }
        overdue
    }

    /// Combines the status from probes with that of the target's agent. A target is not up before its agent has been tried.
    pub(super) fn local_health(&self, watched: &CheckTarget, probed: Option<LocalHealth>) -> Option<LocalHealth> {
        let table = self.table();
        match table.polls.get(watched).map(|poll| table.states.get(poll)) {
            None => probed,
            Some(None) => probed.filter(|opinion| !opinion.up),
            Some(Some(state)) => state.local_health(probed),
        }
    }

    /// Polls until dropped, and calls `changed` after a state has changed.
    pub(super) async fn run(&self, changed: impl Fn()) {
        let mut in_flight = Tasks::new();
        loop {
            let next = self.start_due(&mut in_flight);
            let next = next.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600));
            tokio::select! {
                Some(done) = in_flight.finished() => {
                    let mut is_changed = false;
                    for (poll, reply) in done {
                        is_changed |= self.finish(&poll, reply.as_deref());
                    }
                    if is_changed {
                        changed();
                    }
                }
                () = tokio::time::sleep_until(next.into()) => {}
                () = self.wake.notified() => {}
            }
        }
    }

    /// Starts the polls that are due. Returns the next due time.
    fn start_due(&self, in_flight: &mut Tasks<Option<Vec<u8>>>) -> Option<Instant> {
        let (mut table, now) = (self.table(), Instant::now());
        while let Some(poll) = table.schedule.start(now) {
            let (sockets, watched) = (Arc::clone(&self.sockets), poll.watched.clone());
            in_flight.spawn(poll, async move {
                probe::poll_agent(&watched, request_of(&watched), &sockets).await
            });
        }
        in_flight.abort_cancelled(&table.schedule);
        table.schedule.next_due()
    }

    /// Records a reply, and returns whether the state changed. As in HAProxy, an agent that does not reply changes nothing.
    fn finish(&self, poll: &Turn, reply: Option<&[u8]>) -> bool {
        let mut table = self.table();
        if !table.schedule.is_in_flight(poll) {
            return false;
        }
        table.schedule.finish(poll, Found::Passed, Instant::now());
        let before = table.states.get(&poll.watched).cloned();
        let state = table.states.entry(poll.watched.clone()).or_default();
        state.apply(reply.unwrap_or_default());
        before.as_ref() != Some(state)
    }

    /// Ignores poisoning, because the table is always consistent.
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The poll of a target's agent, as a target for the schedule.
fn poll_of(watched: &CheckTarget) -> Option<CheckTarget> {
    let agent = watched.check.options.agent.as_ref()?;
    let exchange = Exchange {
        send: agent.send.clone(),
        expect: Vec::new(),
    };
    Some(CheckTarget {
        endpoint: watched.agent_target()?,
        check: Arc::new(Check {
            interval_ms: agent.interval_ms,
            timeout_ms: agent.interval_ms,
            probe: Probe::Tcp(vec![exchange]),
            ..Check::passive()
        }),
    })
}

fn request_of(poll: &CheckTarget) -> &[u8] {
    match &poll.check.probe {
        Probe::Tcp(exchanges) => exchanges.first().map_or(&[], |exchange| &exchange.send),
        _ => &[],
    }
}
