//! What only the leader does: it listens for every member and brings the Raft group in line with the replicated state.
//!
//! Who lives here: one task for each of [`watch_members`] and [`follow_members`] on every node, which do nothing while
//! the node does not lead. They look at the state each time, so nothing depends on who led before. They end when the
//! node stops.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use guideway_model::command::Command;
use guideway_model::node::Incarnation;
use guideway_model::{NodeId, State};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use crate::membership;
use crate::membership::liveness::{self, Watchdog};
use crate::membership::log_throttle::LogThrottle;
use crate::raft::context::Context;
use crate::raft::group::{Group, Handover};
use crate::raft::instance::Running;
use crate::raft::leadership;
use crate::raft::propose::Proposer;
use crate::runtime::raft_types::RaftMetrics;

/// Looks in one liveness timeout; a member may miss all but one of them.
const LOOKS: u32 = 5;

/// Pause between steps by which the Raft group follows the state.
const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// Longest pause while the group has followed and the state stays as it is.
const SETTLED_INTERVAL: Duration = Duration::from_secs(1);

/// Says of members that are silent that they are down; runs until the node stops.
pub(crate) async fn watch_members(context: Arc<Context>, proposer: Arc<Proposer>) {
    let timeout = context.config.tuning.liveness_timeout;
    let mut watchdog: Option<(u64, Watchdog)> = None;
    let mut silence = LogThrottle::default();
    while !context.shutdown.pause(timeout / LOOKS).await {
        let Some(metrics) = leading(&context).map(|(_, metrics)| metrics) else {
            watchdog = None;
            silence = LogThrottle::default();
            continue;
        };
        let term = metrics.current_term;
        let (since, watchdog) = watchdog.get_or_insert_with(|| (term, Watchdog::new(timeout, Instant::now())));
        if *since != term {
            *since = term;
            *watchdog = Watchdog::new(timeout, Instant::now());
        }
        if context
            .space
            .should_resign(context.id(), context.applied.current().state.nodes().count())
            && let Ok(to) = leadership::transfer_leadership(&context, Handover::Wanted).await
        {
            tracing::warn!(to = context.applied.name_of(to), path = ?context.config.data_dir, "transferred leadership: this node's disk is full");
            continue;
        }
        let state = context.applied.current().state;
        let (silent, may_judge) = listen(&context, &state, watchdog, timeout / LOOKS).await;
        let down: Vec<NodeId> = silent.iter().copied().filter(|node| !is_live(&state, *node)).collect();
        for notice in silence.look(&silent, &down, Instant::now()) {
            notice.log(|node| context.applied.name_of(node));
        }
        for node in silent.into_iter().filter(|_| may_judge) {
            say_down(&context, &proposer, &state, node, timeout / LOOKS).await;
        }
    }
}

/// Takes the steps by which the Raft group follows the state; runs until the node stops.
pub(crate) async fn follow_members(context: Arc<Context>) {
    let mut applied = context.applied.subscribe();
    while !context.shutdown.pause(STEP_INTERVAL).await {
        let state = applied.borrow_and_update().state.clone();
        let settled = match leading(&context) {
            Some((running, metrics)) => follow(&context, &running, &Group::new(&metrics), &state).await,
            None => true,
        };
        if settled {
            // Whoever begins to lead applies an entry of its term.
            drop(tokio::time::timeout(SETTLED_INTERVAL, applied.changed()).await);
        }
    }
}

/// Takes the next step, if there is one; `true` when the group has followed as far as this state goes.
async fn follow(context: &Context, running: &Running, group: &Group, state: &State) -> bool {
    let Some(step) = group.next_step(state) else {
        // Learners become voters once they have caught up, which changes no state.
        return group.learners.is_empty();
    };
    let change = membership::describe_step(context, &step);
    tracing::info!(change, "changing Raft membership");
    if let Err(error) = membership::take_step(context, running, &step).await {
        tracing::warn!(change, error = %context.applied.named(&error), "Raft membership change failed; retrying");
    }
    false
}

fn leading(context: &Context) -> Option<(Running, RaftMetrics)> {
    let running = context.raft.running()?;
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == ServerState::Leader).then(|| (running.clone(), metrics.clone()))
}

/// Asks every member for a sign of life; returns those that have been silent for too long, and whether the cluster may be told so.
async fn listen(context: &Context, state: &State, watchdog: &mut Watchdog, patience: Duration) -> (Vec<NodeId>, bool) {
    let others: Vec<NodeId> = state
        .nodes()
        .map(|(node, _)| node)
        .filter(|node| *node != context.node_id())
        .collect();
    let answers = join_all(others.iter().map(|node| ping(context, *node, patience))).await;
    let heard: Vec<NodeId> = others
        .iter()
        .zip(&answers)
        // A link that has just become slow fails these pings before their timeout has adapted.
        .filter(|(node, heard)| **heard || context.timeouts.has_answered_since(**node, watchdog.looked()))
        .map(|(node, _)| *node)
        .collect();
    let silent = watchdog.look(&others, &heard, Instant::now());
    (silent, liveness::may_judge(others.len(), heard.len()))
}

/// Proposes that a member is down, unless the state says so already.
async fn say_down(context: &Context, proposer: &Proposer, state: &State, node: NodeId, patience: Duration) {
    let Some(incarnation) = live_incarnation(state, node) else {
        return;
    };
    let down = Command::NodeDown { node, incarnation };
    // Without a majority it cannot be agreed; the others must be listened to meanwhile.
    match tokio::time::timeout(context.timeouts.for_log(patience), proposer.propose(&down)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => {
            tracing::debug!(node = context.applied.name_of(node), error = %context.applied.named(&error), "failed to mark node DOWN")
        }
        Err(_) => tracing::debug!(node = context.applied.name_of(node), "timeout while marking node DOWN"),
    }
}

async fn ping(context: &Context, node: NodeId, patience: Duration) -> bool {
    let pong = context.ping(node, patience).await;
    if let Some(pong) = &pong {
        context.space.note(node.0, pong.space.clone());
    }
    pong.is_some()
}

fn is_live(state: &State, node: NodeId) -> bool {
    live_incarnation(state, node).is_some()
}

fn live_incarnation(state: &State, node: NodeId) -> Option<Incarnation> {
    let record = state.node(node).filter(|record| record.live)?;
    record.incarnation
}
