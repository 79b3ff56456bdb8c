//! Leader tasks: failure detection, and reconciling the Raft group with the replicated state.
//!
//! [`watch_members`] and [`follow_members`] run on every node, and idle unless it is the leader. They act on the
//! current state only, so they need nothing from an earlier leader. They end when the node stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use guideway_plan::NodeId;
use guideway_plan::node::Incarnation;
use guideway_state::{Command, State};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use crate::membership;
use crate::membership::liveness::{self, Watchdog};
use crate::membership::log_throttle::LogThrottle;
use crate::raft::context::Context;
use crate::raft::group::{Group, TransferReason};
use crate::raft::instance::Running;
use crate::raft::leadership;
use crate::raft::propose::Proposer;
use crate::runtime::raft_clock;
use crate::runtime::raft_types::RaftMetrics;

/// Pings per liveness timeout; a member may miss all but one.
const PINGS_PER_TIMEOUT: u32 = 5;

/// Pause between membership changes.
const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum pause while the group is reconciled and the state is unchanged.
const SETTLED_INTERVAL: Duration = Duration::from_secs(1);

/// Marks unreachable members down, until the node stops.
pub(crate) async fn watch_members(context: Arc<Context>, proposer: Arc<Proposer>) {
    let timeout = context.config.tuning.liveness_timeout;
    let mut watchdog: Option<(u64, Watchdog)> = None;
    let (mut throttle, mut reported) = (LogThrottle::default(), BTreeSet::new());
    let mut applied = context.applied.subscribe();
    while !context.shutdown.pause(timeout / PINGS_PER_TIMEOUT).await {
        let Some(metrics) = leading(&context).map(|(_, metrics)| metrics) else {
            watchdog = None;
            throttle = LogThrottle::default();
            // A new leader applies an entry of its term, which ends this wait.
            tokio::select! {
                _ = context.shutdown.pause(SETTLED_INTERVAL) => {}
                Ok(()) = applied.changed() => {}
            }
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
            && let Ok(to) = leadership::transfer_leadership(&context, TransferReason::Voluntary).await
        {
            tracing::warn!(to = context.applied.name_of(to), path = ?context.config.data_dir, "transferred leadership: this node's disk is full");
            continue;
        }
        if context.identity.witness
            && let Ok(to) = leadership::transfer_leadership(&context, TransferReason::Voluntary).await
        {
            tracing::info!(
                to = context.applied.name_of(to),
                "transferred leadership: this node is a witness"
            );
            continue;
        }
        readmit_reverted(&context, &metrics, &mut reported);
        let state = context.applied.current().state;
        let (unreachable, may_mark_down) = ping_members(&context, &state, watchdog, timeout / PINGS_PER_TIMEOUT).await;
        let down: Vec<NodeId> = unreachable
            .iter()
            .copied()
            .filter(|node| !is_live(&state, *node))
            .collect();
        for notice in throttle.check(&unreachable, &down, Instant::now()) {
            notice.log(|node| context.applied.name_of(node));
        }
        for node in unreachable.into_iter().filter(|_| may_mark_down) {
            mark_down(&context, &proposer, &state, node, timeout / PINGS_PER_TIMEOUT).await;
        }
    }
}

/// Lets followers whose log has gone back catch up, once that is safe. `reported` has those whose wait has been logged.
fn readmit_reverted(context: &Context, metrics: &RaftMetrics, reported: &mut BTreeSet<u64>) {
    let voters = metrics.membership_config.membership().voter_ids().collect();
    let election_timeout = context.config.tuning.election_timeout_max * raft_clock::scale();
    for node in context.reversions.readmit(&voters, election_timeout) {
        tracing::warn!(
            node = context.applied.name_of(NodeId(node)),
            "follower has lost log entries, as after the restore of a disk snapshot; replicating them again"
        );
    }
    let mut waiting = context.reversions.excluded();
    waiting.retain(|_, since| since.elapsed() >= 3 * election_timeout);
    for node in waiting.keys().filter(|node| !reported.contains(node)) {
        tracing::error!(
            node = context.applied.name_of(NodeId(*node)),
            "follower has lost log entries, and may catch up only when more voters are reachable; start them, \
             or run `guideway recover` on this node if they are lost"
        );
    }
    *reported = waiting.into_keys().collect();
}

/// Reconciles the Raft group with the state, until the node stops.
pub(crate) async fn follow_members(context: Arc<Context>) {
    let mut applied = context.applied.subscribe();
    while !context.shutdown.pause(STEP_INTERVAL).await {
        let state = applied.borrow_and_update().state.clone();
        let settled = match leading(&context) {
            Some((running, metrics)) => follow(&context, &running, &Group::new(&metrics), &state).await,
            None => true,
        };
        if settled {
            // A new leader applies an entry of its term, which ends this wait.
            tokio::select! {
                _ = context.shutdown.pause(SETTLED_INTERVAL) => {}
                Ok(()) = applied.changed() => {}
            }
        }
    }
}

/// Makes the next change, if any. Returns `true` when the group matches the state.
async fn follow(context: &Context, running: &Running, group: &Group, state: &State) -> bool {
    let Some(step) = group.next_step(state) else {
        // Learners become voters once they have caught up, which changes no state.
        return group.learners.is_empty();
    };
    let change = membership::describe_step(context, &step);
    tracing::info!(change, "changing Raft membership");
    if let Err(error) = membership::apply_step(context, running, &step).await {
        tracing::warn!(change, %error, "Raft membership change failed; retrying");
    }
    false
}

fn leading(context: &Context) -> Option<(Running, RaftMetrics)> {
    let running = context.raft.running()?;
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == ServerState::Leader).then(|| (running.clone(), metrics.clone()))
}

/// Pings every member. Returns those past the liveness timeout, and whether they may be marked down.
async fn ping_members(
    context: &Context,
    state: &State,
    watchdog: &mut Watchdog,
    timeout: Duration,
) -> (Vec<NodeId>, bool) {
    let others: Vec<NodeId> = state
        .nodes()
        .map(|(node, _)| node)
        .filter(|node| *node != context.node_id())
        .collect();
    let answers = join_all(others.iter().map(|node| ping(context, *node, timeout))).await;
    let reachable: Vec<NodeId> = others
        .iter()
        .zip(&answers)
        // A link that has just become slow fails these pings before their timeout has adapted.
        .filter(|(node, reachable)| **reachable || context.timeouts.has_answered_since(**node, watchdog.last_check()))
        .map(|(node, _)| *node)
        .collect();
    let unreachable = watchdog.check(&others, &reachable, Instant::now());
    (unreachable, liveness::may_mark_down(others.len(), reachable.len()))
}

/// Proposes that a member is down, unless the state says so already.
async fn mark_down(context: &Context, proposer: &Proposer, state: &State, node: NodeId, timeout: Duration) {
    let Some(incarnation) = live_incarnation(state, node) else {
        return;
    };
    let down = Command::NodeDown { node, incarnation };
    // Bound the wait: without quorum the proposal cannot commit, and pings must continue.
    match tokio::time::timeout(context.timeouts.for_log(timeout), proposer.propose(&down)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => {
            tracing::debug!(node = context.applied.name_of(node), %error, "failed to mark node DOWN")
        }
        Err(_) => tracing::debug!(node = context.applied.name_of(node), "timeout while marking node DOWN"),
    }
}

async fn ping(context: &Context, node: NodeId, timeout: Duration) -> bool {
    let pong = context.ping(node, timeout).await;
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
