//! Predicts what a write stops, before it is committed. Unlike a dry run it builds no tables unless sessions are at stake.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::traffic::{Key, Stats, StatsQuery};
use guideway_resources::meta::UnixMillis;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::command::Part;
use guideway_state::history::{Frontend, Unconfirmed};
use guideway_state::serving::{ChangeEffect, removed_frontends, route_name};
use guideway_state::{Command, Outcome, State};
use tokio::time::timeout;

use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::query::Freshness;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::rest::dry_run::{DryRun, shortened};
use crate::rest::shares;

/// How long a write waits for other nodes at each step of its prediction. It must not be held up by a node that has just failed.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The prediction for one write.
#[derive(Default)]
pub(crate) struct Prediction {
    /// Its `removed` has only the frontends of routes with traffic.
    pub(crate) effect: ChangeEffect,
    /// The losses, the sessions that are closed, and the pending revisions that the write overrides.
    pub(crate) warnings: Vec<String>,
    /// The states before and after the write; `None` if it would be refused, or cannot stop a route.
    pub(crate) states: Option<(Arc<State>, Arc<State>)>,
}

/// Applies a command to a copy of the state. The result is empty if the copy refuses it. An error if the caller's share of the history
/// is used up.
pub(crate) async fn predict(server: &Server, caller: &Caller, command: &Command) -> Result<Prediction, Status> {
    if !can_stop_routes(command) {
        return Ok(Prediction::default());
    }
    let local = server.state(Freshness::Local).await?;
    shares::check_history(server, &local, caller, command)?;
    let now = server.cluster.time();
    let mut simulated = simulate(Arc::clone(&local), command.clone(), now).await?;
    if simulated.is_none()
        && let Ok(Ok(current)) = timeout(PEER_TIMEOUT, server.state(Freshness::Linearizable)).await
        && current.revision() != local.revision()
    {
        simulated = simulate(current, command.clone(), now).await?;
    }
    let Some((run, mut effect)) = simulated else {
        return Ok(Prediction::default());
    };
    let states = Some(run.states());
    let mut warnings = shortened(effect.losses.clone());
    warnings.extend(run.overridden_revisions());
    warnings.append(&mut effect.notes);
    effect.removed = with_traffic(server, effect.removed).await;
    if caller.tenant().is_some() {
        // A full list drops its oldest entries, which may be another tenant's.
        let free = Unconfirmed::MAX_REMOVED.saturating_sub(removed_frontends(&local, now).count());
        effect.removed.truncate(free.div_ceil(2));
    }
    if !effect.losses.is_empty() || run.ends_sessions() {
        match timeout(PEER_TIMEOUT, run.closed_sessions(server, caller)).await {
            Ok(closed) => warnings.extend(closed?),
            Err(_) => warnings.push("the impact on active sessions could not be estimated in time".to_owned()),
        }
    }
    Ok(Prediction {
        effect,
        warnings,
        states,
    })
}

async fn simulate(
    state: Arc<State>,
    command: Command,
    now: UnixMillis,
) -> Result<Option<(DryRun, ChangeEffect)>, Status> {
    blocking(move || {
        let mut run = DryRun::begin(state, now);
        let effect = (!matches!(run.outcome(command), Outcome::Refused(_))).then(|| run.effect())?;
        Some((run, effect))
    })
    .await
}

/// Programs write status and Bans often, and neither changes a route.
fn can_stop_routes(command: &Command) -> bool {
    match command {
        Command::Replace { part: Part::Status, .. } => false,
        Command::Create { object, .. } | Command::Replace { object, .. } => object.kind() != Kind::Ban,
        Command::Delete { key, .. } => key.kind != Kind::Ban,
        Command::Together(commands) => commands.iter().any(can_stop_routes),
        _ => false,
    }
}

/// Keeps the frontends of routes with open or recent sessions, and all of them if the nodes do not respond.
async fn with_traffic(server: &Server, mut removed: Vec<(ObjectKey, Frontend)>) -> Vec<(ObjectKey, Frontend)> {
    removed.truncate(Unconfirmed::MAX_REMOVED);
    if removed.is_empty() {
        return removed;
    }
    let keys: Vec<Key> = removed.iter().map(|(route, _)| Key::Route(route_name(route))).collect();
    let query = StatsQuery {
        keys: keys.clone(),
        history: None,
    };
    if let Ok(found) = timeout(PEER_TIMEOUT, server.cluster.traffic_stats(query)).await {
        let is_busy = |stats: &Stats| stats.active > 0 || stats.rates.sessions > 0.0;
        let reports = found.nodes.iter().flat_map(|(_, all)| keys.iter().zip(all));
        let busy = reports.filter(|(_, stats)| stats.as_ref().is_some_and(is_busy));
        let busy: BTreeSet<&Key> = busy.map(|(key, _)| key).collect();
        removed.retain(|(route, _)| busy.contains(&Key::Route(route_name(route))));
    }
    removed
}
