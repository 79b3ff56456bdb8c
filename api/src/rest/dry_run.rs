//! Dry runs: applies a write to a copy of the state and reports its effect on traffic.

use std::sync::Arc;

use guideway_resources::Object;
use guideway_resources::meta::UnixMillis;
use guideway_state::history::Action;
use guideway_state::impact::{Deadlines, EffectCounts, Impact, impact};
use guideway_state::plan;
use guideway_state::serving::ChangeEffect;
use guideway_state::{Command, Outcome, Proposal, State};

use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::errors::object_of;
use crate::http::names::node_name;
use crate::http::status::Status;
use crate::ports::{SessionImpact, TriedChange};
use crate::request::caller::Caller;

/// Maximum commands for which nodes estimate the session impact. Larger changes only compare tables.
const MAX_COMMANDS: usize = 256;
/// Maximum nodes named in warnings. The rest are summed.
const MAX_NAMED_NODES: usize = 6;
/// Maximum routes named in warnings. The rest are counted.
const MAX_NAMED_ROUTES: usize = 6;

/// A private copy of the state.
pub(crate) struct DryRun {
    before: Arc<State>,
    /// Boxed, because the future of every write holds one.
    after: Box<State>,
    commands: Vec<Command>,
    now: UnixMillis,
}

impl DryRun {
    /// Starts from the given state, whose time may be long before `now`.
    pub(crate) fn begin(before: Arc<State>, now: UnixMillis) -> DryRun {
        DryRun {
            now,
            after: Box::new(State::clone(&before)),
            before,
            commands: Vec::new(),
        }
    }

    /// Applies a command to the copy and returns the resulting object.
    pub(crate) fn apply(&mut self, command: Command) -> Result<Object, Status> {
        object_of(self.outcome(command))
    }

    /// Applies a command to the copy.
    pub(crate) fn outcome(&mut self, command: Command) -> Outcome {
        let proposal = Proposal {
            time: self.now,
            command: command.clone(),
        };
        let outcome = self.after.apply(proposal);
        if !matches!(outcome, Outcome::Refused(_)) {
            self.commands.push(command);
        }
        outcome
    }

    /// The effect of the commands on the routes.
    pub(crate) fn effect(&self) -> ChangeEffect {
        ChangeEffect::between(&self.before, &self.after)
    }

    /// The states before and after the commands.
    pub(super) fn states(&self) -> (Arc<State>, Arc<State>) {
        (Arc::clone(&self.before), Arc::new(State::clone(&self.after)))
    }

    /// Whether the commands can end sessions without changing the plan, as the Drain of a node does.
    pub(super) fn ends_sessions(&self) -> bool {
        ends_sessions(&self.before, &self.after)
    }

    /// A warning for each pending revision that would then be rolled back only in part, or not at all.
    pub(super) fn overridden_revisions(&self) -> Vec<String> {
        let pending = self.before.history().unconfirmed().pending();
        let overridden = pending.filter_map(|pending| {
            let change = pending.revision.changes.iter().find(|change| {
                let after = self.after.get(&change.key);
                let is_restored = Action::between(change.before.as_ref(), after).is_none();
                Action::between(self.before.get(&change.key), after).is_some() && !is_restored
            });
            let key = &change?.key;
            let number = pending.revision.number;
            Some(format!("revision {number} awaits confirmation, but no longer rolls back the objects of this write, such as {key}"))
        });
        overridden.collect()
    }

    /// Warnings about the commands' effect on traffic; empty if there is none.
    pub(crate) async fn warnings(self, server: &Server, caller: &Caller) -> Result<Vec<String>, Status> {
        let (state, count) = (Arc::clone(&self.before), self.commands.len());
        let (effect, run) = blocking(move || (self.effect(), self)).await?;
        let mut warnings = [shortened(effect.losses), run.overridden_revisions(), effect.notes].concat();
        let Some((tables, sessions)) = run.impact(server, caller).await? else {
            return Ok(warnings);
        };
        match sessions {
            Some(sessions) => warnings.extend(session_warnings(&state, &sessions)),
            None => warnings.push(format!(
                "{count} objects would change, which is too many to estimate the impact on active sessions"
            )),
        }
        warnings.extend(table_warnings(&tables));
        Ok(warnings)
    }

    /// Warnings about the active sessions that the commands end.
    pub(super) async fn closed_sessions(self, server: &Server, caller: &Caller) -> Result<Vec<String>, Status> {
        let mut sum = EffectCounts::default();
        if let Some((_, Some(sessions))) = self.impact(server, caller).await? {
            sessions.nodes.into_iter().for_each(|(_, counts)| sum += counts);
        }
        let effects = [
            (sum.closed, "closed"),
            (sum.reset, "reset because their floating address leaves the node"),
            (sum.closed_at_deadline, "closed if they are still open at the deadline"),
        ];
        let effects = effects.into_iter().filter(|(count, _)| *count > 0);
        Ok(effects
            .map(|(count, how)| format!("{count} active sessions are {how}"))
            .collect())
    }

    /// The impact on the tables and, up to [`MAX_COMMANDS`], on the sessions; `None` if there is none.
    async fn impact(self, server: &Server, caller: &Caller) -> Result<Option<(Impact, Option<SessionImpact>)>, Status> {
        if self.commands.is_empty() {
            return Ok(None);
        }
        let _guard = server.lock_dry_run(caller).await;
        let running = server.cluster.plan();
        let DryRun {
            before: state,
            after,
            commands,
            ..
        } = self;
        let within_limit = commands.len() <= MAX_COMMANDS;
        let predicted = blocking(move || {
            let after = within_limit
                .then(|| foresee(&state, commands.clone()))
                .flatten()
                .unwrap_or(*after);
            let ends_sessions = ends_sessions(&state, &after);
            let before = Arc::new(plan::compile(&state, running.as_deref()));
            let after = Arc::new(plan::compile(&after, Some(&before)));
            (before.listeners != after.listeners || ends_sessions).then(|| {
                (
                    impact(&before, &after),
                    TriedChange {
                        commands,
                        before,
                        after,
                    },
                )
            })
        });
        Ok(match predicted.await? {
            Some((tables, change)) if within_limit => {
                Some((tables, Some(server.cluster.impact(Arc::new(change)).await)))
            }
            other => other.map(|(tables, _)| (tables, None)),
        })
    }
}

fn ends_sessions(before: &State, after: &State) -> bool {
    let mut nodes = before.nodes();
    !Deadlines::new(before, after).is_empty()
        || nodes.any(|(node, _)| !before.addresses_leaving(after, node).is_empty())
}

/// The first losses, and the number of the others.
pub(crate) fn shortened(mut losses: Vec<String>) -> Vec<String> {
    // The routes of one service may stop for the same reason.
    losses.dedup();
    let more = losses.len().saturating_sub(MAX_NAMED_ROUTES);
    if more > 0 {
        losses.truncate(MAX_NAMED_ROUTES);
        losses.push(format!("and {more} more routes stop serving"));
    }
    losses
}

/// The state after the commands, once every node has prepared it; `None` if the simulation fails.
fn foresee(state: &State, commands: Vec<Command>) -> Option<State> {
    let mut after = State::clone(state);
    for command in commands {
        after = after.foresee(command).ok()?;
    }
    Some(after)
}

/// Per-node warnings about active sessions.
fn session_warnings(state: &State, impact: &SessionImpact) -> Vec<String> {
    let affected = impact.nodes.iter().filter(|(_, counts)| {
        counts.pinned + counts.moved + counts.closed + counts.closed_at_deadline + counts.reset > 0
    });
    let affected: Vec<_> = affected.collect();
    let named = affected.iter().take(MAX_NAMED_NODES);
    let named =
        named.map(|(node, counts)| format!("on node {}: {}", node_name(state, *node), describe_effects(*counts)));
    let mut warnings: Vec<String> = named.collect();
    let mut rest = EffectCounts::default();
    for (_, counts) in affected.iter().skip(MAX_NAMED_NODES) {
        rest += *counts;
    }
    if affected.len() > MAX_NAMED_NODES {
        warnings.push(format!(
            "on {} more nodes: {}",
            affected.len() - MAX_NAMED_NODES,
            describe_effects(rest)
        ));
    }
    if !impact.silent.is_empty() {
        let names: Vec<String> = impact.silent.iter().map(|node| node_name(state, *node)).collect();
        warnings.push(format!(
            "no response from {}: the impact on their active sessions is unknown",
            names.join(", ")
        ));
    }
    warnings
}

fn describe_effects(counts: EffectCounts) -> String {
    let mut text = format!(
        "{} active sessions would move to another endpoint, {} be pinned, {} be closed",
        counts.moved, counts.pinned, counts.closed
    );
    if counts.reset > 0 {
        text.push_str(&format!(
            ", {} be reset because their floating address leaves the node",
            counts.reset
        ));
    }
    if counts.closed_at_deadline > 0 {
        text.push_str(&format!(", {} be closed at the deadline", counts.closed_at_deadline));
    }
    text
}

/// Per-route warnings about table changes.
fn table_warnings(impact: &Impact) -> Vec<String> {
    let gone = impact.routes_gone.iter();
    let gone = gone.map(|route| format!("{route}: would no longer receive traffic"));
    let listeners = impact.listeners_gone.iter();
    let listeners = listeners.map(|name| {
        let (namespace, gateway) = (&name.namespace, &name.gateway);
        format!(
            "listener {} of {namespace}/{gateway}: would no longer be served",
            name.listener
        )
    });
    let changed = impact.pools.iter().map(|pool| {
        let mut text = format!(
            "{}: {} of new connections would move to another endpoint",
            pool.route,
            share(pool.moved_rows, pool.rows)
        );
        for (what, endpoints) in [("leave", &pool.endpoints_gone), ("drain", &pool.endpoints_draining)] {
            match endpoints.as_slice() {
                [] => {}
                [one] => text.push_str(&format!("; {one} would {what}")),
                [one, more @ ..] => text.push_str(&format!("; {one} and {} more would {what}", more.len())),
            }
        }
        text
    });
    let mut texts: Vec<String> = listeners.chain(gone).chain(changed).collect();
    let more = texts.len().saturating_sub(MAX_NAMED_ROUTES);
    if more > 0 {
        texts.truncate(MAX_NAMED_ROUTES);
        texts.push(format!("and {more} more listeners and routes would change"));
    }
    texts
}

/// Formats a percentage with one decimal place.
fn share(part: u64, whole: u64) -> String {
    match part.saturating_mul(1000) / whole.max(1) {
        0 if part > 0 => "less than 0.1 %".to_owned(),
        thousandths => format!("{}.{} %", thousandths / 10, thousandths % 10),
    }
}
