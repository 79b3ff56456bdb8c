//! Adapts Raft's timeouts to the measured latency of disks and links, and warns when they are close.
//!
//! Two tasks run on every node, own nothing and end when it stops: [`adapt`] and [`send_heartbeats`]. Each node decides
//! for itself, from its own disk and from pings of its peers, which report theirs. The nodes need not agree, because
//! heartbeats keep their interval.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_plan::NodeId;
use guideway_resources::meta::UnixMillis;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::config::latency::{Headroom, Latency, Window};
use crate::raft::context::Context;
use crate::raft::leader_contact;
use crate::raft::messages::Pong;
use crate::raft::pings::Pings;
use crate::runtime::agreed_clock::after;
use crate::runtime::metrics;
use crate::runtime::raft_clock::ScaleRequest;
use crate::transport::CallError;

const PING_INTERVAL: Duration = Duration::from_millis(500);

/// A peer that takes longer is unreachable.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// An idle log is synced this often while its disk counts as slow, so that a recovery is noticed without writes.
const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The same for a fast disk, so that it is noticed without writes when it hangs or turns read-only.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The shortest time between two log lines about latency, and the time after which an unchanged warning is repeated.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);

/// Rounds that a request may take beyond its timeout on slow hardware: those ahead of it in the log, and its own.
const EXTRA_ROUNDS: u32 = 4;

/// The most that is added to a timeout.
const MAX_EXTRA: Duration = Duration::from_secs(15);

/// An entry of up to this size is applied within the usual timeout. Beyond it, a slow node applies at least so many bytes a second.
const ORDINARY_ENTRY_BYTES: usize = 2 << 20;
const APPLIED_BYTES_PER_SECOND: usize = 400 << 10;

/// Measured peer latencies, and the timeouts derived from them.
#[derive(Debug, Default)]
pub(crate) struct Timeouts {
    /// The members that answered their last ping.
    peers: Mutex<BTreeMap<NodeId, PeerLatency>>,
    /// The members whose last ping failed because a certificate has expired, by one of the two clocks.
    expired: Mutex<BTreeSet<NodeId>>,
    pings: Mutex<Pings>,
    /// Added to request timeouts; zero unless Raft's timeouts are stretched.
    extra: watch::Sender<Duration>,
    /// Until then the state machine may be busy with a large entry.
    busy_until: Mutex<Option<Instant>>,
}

/// A reachable peer.
#[derive(Clone, Debug)]
pub(crate) struct PeerLatency {
    round_trips: Window,
    answered: Instant,
    pub(crate) pong: Pong,
}

impl PeerLatency {
    /// The estimate of the peer's current time.
    pub(crate) fn time(&self) -> UnixMillis {
        after(self.pong.time, self.answered.elapsed() + self.round_trips.median() / 2)
    }
}

impl Timeouts {
    /// A timeout for something that waits for the log.
    pub(crate) fn for_log(&self, base: Duration) -> Duration {
        base + *self.extra.borrow()
    }

    /// The additional time that applying so many bytes may take. Later requests wait behind them, and get it too.
    pub(crate) fn allow_for(&self, bytes: usize) -> Duration {
        let seconds = bytes
            .saturating_sub(ORDINARY_ENTRY_BYTES)
            .div_ceil(APPLIED_BYTES_PER_SECOND);
        let allowance = Duration::from_secs(seconds as u64);
        if !allowance.is_zero() {
            let mut until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
            *until = (*until).max(Some(Instant::now() + allowance));
        }
        allowance
    }

    /// The remaining time of the extension that [`Timeouts::allow_for`] granted.
    pub(crate) fn backlog(&self) -> Duration {
        let until = *self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
        until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()))
    }

    /// Watches the extra time that [`Timeouts::for_log`] adds.
    pub(crate) fn extra(&self) -> watch::Receiver<Duration> {
        self.extra.subscribe()
    }

    /// A timeout for a call that needs no disk.
    pub(crate) fn for_call(&self, node: NodeId, base: Duration) -> Duration {
        base + self
            .peers()
            .get(&node)
            .map_or(Duration::ZERO, |peer| 2 * peer.round_trips.median())
    }

    pub(crate) fn has_answered_since(&self, node: NodeId, since: Instant) -> bool {
        self.peers().get(&node).is_some_and(|peer| peer.answered > since)
    }

    pub(crate) fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerLatency>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_expired_certificate(&self, node: NodeId) -> bool {
        self.expired().contains(&node)
    }

    /// Notes a ping from a member.
    pub(crate) fn pinged_by(&self, node: NodeId) {
        let answers = self.peers().contains_key(&node);
        self.pings().receive(node, answers, Instant::now());
    }

    pub(super) fn pings(&self) -> MutexGuard<'_, Pings> {
        self.pings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn expired(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.expired.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, node: NodeId, result: Option<Result<Pong, CallError>>, took: Duration) {
        match &result {
            Some(Err(error)) if error.is_expired_certificate() => self.expired().insert(node),
            _ => self.expired().remove(&node),
        };
        let pong = result.and_then(Result::ok);
        if pong.is_some() {
            self.pings().note_answer(node, crate::runtime::clock::now());
        }
        let mut peers = self.peers();
        let before = peers.remove(&node);
        if let Some(pong) = pong {
            // The first ping may have waited for a connection. Counting it as zero also keeps one slow sample from
            // deciding alone.
            let took = before.as_ref().map_or(Duration::ZERO, |_| took);
            let mut round_trips = before.map(|peer| peer.round_trips).unwrap_or_default();
            round_trips.push(took);
            peers.insert(
                node,
                PeerLatency {
                    round_trips,
                    answered: Instant::now(),
                    pong,
                },
            );
        }
        self.pings().set_answered(!peers.is_empty(), Instant::now());
    }
}

pub(crate) fn latency(context: &Context) -> Latency {
    let mut latency = Latency {
        sync: context.raft.disk_latency().median,
        sync_node: context.config.facts.name.clone(),
        ..Latency::default()
    };
    let peers = context.timeouts.peers().clone();
    for (node, peer) in peers {
        if peer.pong.disk.median > latency.sync {
            (latency.sync, latency.sync_node) = (peer.pong.disk.median, context.applied.name_of(node));
        }
        if peer.round_trips.median() > latency.round_trip {
            (latency.round_trip, latency.round_trip_node) = (peer.round_trips.median(), context.applied.name_of(node));
        }
    }
    latency
}

/// Pings every member, and keeps the timeouts and the leader contact in step with the results.
pub(crate) async fn adapt(context: Arc<Context>) {
    let mut stopping = context.shutdown.subscribe();
    let mut ticks = tokio::time::interval(PING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut pings, mut in_flight) = (FuturesUnordered::new(), BTreeSet::new());
    let mut request = ScaleRequest::new(1);
    let mut warnings = Warnings::default();
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            Some(node) = pings.next() => drop(in_flight.remove(&node)),
            _ = ticks.tick() => {
                let state = context.applied.current().state;
                context.timeouts.peers().retain(|node, _| state.node(*node).is_some());
                context.timeouts.expired().retain(|node| state.node(*node).is_some());
                let others = state.nodes().map(|(node, _)| node).filter(|node| *node != context.node_id());
                pings.extend(others.filter(|node| in_flight.insert(*node)).map(|node| measure(&context, node)));
                probe_disk(&context);
            }
        }
        leader_contact::confirm(&context);
        let (latency, tuning) = (latency(&context), &context.config.tuning);
        let scale = latency.scale(tuning);
        if scale != request.scale() {
            request = ScaleRequest::new(scale);
        }
        let extra = if scale > 1 {
            (EXTRA_ROUNDS * latency.round()).min(MAX_EXTRA)
        } else {
            Duration::ZERO
        };
        context
            .timeouts
            .extra
            .send_if_modified(|known| std::mem::replace(known, extra) != extra);
        metrics::timeouts(scale, latency.usage(tuning), latency.round_trip);
        warnings.log(latency.headroom(tuning), &latency, scale);
    }
}

async fn measure(context: &Context, node: NodeId) -> NodeId {
    let began = Instant::now();
    let result = context.try_ping(node, PING_TIMEOUT).await;
    context.timeouts.record(node, result, began.elapsed());
    node
}

/// Takes another sample of an idle disk: at once if the last one contradicts the median, and otherwise now and then.
fn probe_disk(context: &Context) {
    let Some(running) = context.raft.running() else { return };
    let disk = running.log.latency();
    let is_slow = |sync| {
        Latency {
            sync,
            ..Latency::default()
        }
        .headroom(&context.config.tuning)
            != Headroom::Ample
    };
    let interval = match (is_slow(disk.median), is_slow(disk.last)) {
        (false, false) => IDLE_PROBE_INTERVAL,
        (true, true) => DISK_PROBE_INTERVAL,
        (true, false) | (false, true) => PING_INTERVAL / 2,
    };
    if disk.running.is_zero() && disk.idle >= interval {
        running.log.probe();
    }
}

/// Keeps heartbeats at their configured interval while the Raft clock is slowed, for followers whose own clock is not.
pub(crate) async fn send_heartbeats(context: Arc<Context>) {
    let (mut extra, mut stopping) = (context.timeouts.extra.subscribe(), context.shutdown.subscribe());
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            _ = extra.wait_for(|extra| !extra.is_zero()) => {}
        }
        if context.shutdown.pause(context.config.tuning.heartbeat_interval).await {
            return;
        }
        if let Some(running) = context
            .raft
            .running()
            .filter(|_| context.raft.leader() == Some(context.id()))
        {
            // If Raft has stopped, the supervisor reports it.
            drop(running.raft.trigger().heartbeat().await);
        }
    }
}

/// The last line that was logged about latency.
#[derive(Default)]
struct Warnings(Option<(Headroom, Instant)>);

impl Warnings {
    fn log(&mut self, headroom: Headroom, latency: &Latency, scale: u32) {
        let is_due = match self.0 {
            None => headroom != Headroom::Ample,
            Some((logged, at)) if logged != headroom => at.elapsed() >= LOG_INTERVAL,
            Some((_, at)) => headroom != Headroom::Ample && at.elapsed() >= REMINDER_INTERVAL,
        };
        if !is_due {
            return;
        }
        self.0 = Some((headroom, Instant::now()));
        match headroom {
            Headroom::Ample => tracing::info!("latency is well within the Raft timeouts again: {latency}"),
            Headroom::Close => tracing::warn!("latency is close to the Raft timeouts: {latency}"),
            Headroom::Stretched => tracing::warn!(
                scale,
                "Raft timeouts are stretched, so replacing a failed leader takes longer: {latency}"
            ),
            Headroom::Exceeded => tracing::warn!(
                scale,
                "latency exceeds the Raft timeouts, so elections and writes may fail: {latency}; {REMEDY}"
            ),
        }
    }
}

/// The advice given when latency exceeds the timeouts.
pub(crate) const REMEDY: &str =
    "use faster disks or links, or raise raft.max_timeout_scale, or raft.election_timeout and raft.heartbeat_interval";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_entry_extends_its_own_timeout_and_those_of_later_requests() {
        let timeouts = Timeouts::default();
        assert_eq!([timeouts.allow_for(1 << 20), timeouts.backlog()], [Duration::ZERO; 2]);
        assert_eq!(timeouts.allow_for(16 << 20), Duration::from_secs(36));
        assert_eq!(timeouts.allow_for(100), Duration::ZERO);
        assert!(!timeouts.backlog().is_zero());
    }
}
