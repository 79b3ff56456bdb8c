//! Whether this node's state is current: when it last heard from a leader that has a quorum.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use guideway_resources::meta::UnixMillis;
use openraft::Instant as _;

use crate::raft::context::Context;
use crate::raft::quorum::{self, Quorum};
use crate::runtime::clock;

/// An election takes less than this.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// Fewer than an election waits for, so that a node doubts its leader before it takes a silent peer's addresses.
const OVERDUE_HEARTBEATS: u32 = 4;

/// A node's contact with the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderContact {
    /// The node has just started or is being upgraded, and has not heard from one yet.
    Awaited,
    /// It leads a quorum, or follows a leader.
    Current,
    /// It has had none for longer than an election takes.
    Lost(Staleness),
}

/// How old the state of a node without a leader is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Staleness {
    /// When the state was last known to be current. If that was before this start, the time of its last log entry.
    pub since: UnixMillis,
    /// The voters that the node reaches.
    pub quorum: Quorum,
    /// Whether one of them has a leader.
    pub peer_has_leader: bool,
}

/// The times from which [`LeaderContact`] is derived.
#[derive(Debug, Default)]
pub(crate) struct ContactTimes(Mutex<Times>);

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    /// `None` until a leader can reach this process, and while an upgrade has the store.
    started: Option<Instant>,
    /// The last append or heartbeat that matched this node's log.
    appended: Option<Instant>,
    /// The last contact while a majority was reachable, also by the wall clock.
    confirmed: Option<(Instant, UnixMillis)>,
}

impl ContactTimes {
    /// Begins the wait for a leader. The new process of an upgrade hears none before it accepts peers, so that time does not count.
    pub(crate) fn start(&self) {
        *self.times() = Times {
            started: Some(Instant::now()),
            ..Times::default()
        };
    }

    /// An upgrade must move no address, however long it takes.
    pub(crate) fn suspend(&self) {
        *self.times() = Times::default();
    }

    pub(crate) fn record_append(&self) {
        self.times().appended = Some(Instant::now());
    }

    pub(crate) fn since_append(&self) -> Option<Duration> {
        self.times().appended.map(|at| at.elapsed())
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Call it after each ping. A leader that has lost its quorum still sends heartbeats, so they count only beside a reachable majority.
pub(crate) fn confirm(context: &Context) {
    let Some(running) = context.raft.running() else { return };
    let metrics = running.metrics();
    let voters = Vec::from_iter(metrics.membership_config.membership().voter_ids());
    let reachable = {
        let peers = context.timeouts.peers();
        let is_reachable = |node: &&u64| **node == context.id() || peers.keys().any(|peer| peer.0 == **node);
        voters.iter().filter(is_reachable).count()
    };
    let mut times = context.contact.times();
    let age = match metrics.current_leader == Some(context.id()) {
        true if voters.len() == 1 => Some(Duration::ZERO),
        true => metrics.last_quorum_acked.map(|acked| acked.elapsed()),
        false => (times.appended.map(|at| at.elapsed())).filter(|_| 2 * reachable > voters.len()),
    };
    // Only a recent contact moves the time, so that the time of a lost leader stays the same.
    if let Some(age) = age.filter(|age| *age < timeout(context) / 2) {
        let wall = UnixMillis(
            clock::now()
                .0
                .saturating_sub(u64::try_from(age.as_millis()).unwrap_or(0)),
        );
        times.confirmed = Instant::now().checked_sub(age).map(|at| (at, wall));
    }
}

pub(crate) fn leader_contact(context: &Context) -> LeaderContact {
    let (times, timeout) = (*context.contact.times(), timeout(context));
    let since = match times.confirmed {
        Some((at, _)) if at.elapsed() < timeout => return LeaderContact::Current,
        None if times.started.is_none_or(|at| at.elapsed() < timeout) => return LeaderContact::Awaited,
        Some((_, wall)) => wall,
        None => context.applied.current().state.time(),
    };
    let peer_has_leader = context.timeouts.peers().values().any(|peer| peer.pong.has_leader);
    LeaderContact::Lost(Staleness {
        since,
        quorum: quorum::quorum(context),
        peer_has_leader,
    })
}

/// The leader flag in heartbeats. When all nodes lose the leader, it clears before any of them counts the leader as lost.
pub(crate) fn has_recent_contact(context: &Context) -> bool {
    let confirmed = context.contact.times().confirmed;
    confirmed.is_some_and(|(at, _)| at.elapsed() < timeout(context) / 2)
}

/// Whether several of the leader's heartbeats are missing, or on the leader a quorum's acknowledgements.
pub(crate) fn is_overdue(context: &Context) -> bool {
    let Some(running) = context.raft.running() else {
        return true;
    };
    let silence = if context.raft.leader() == Some(context.id()) {
        let metrics = running.metrics();
        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        (is_alone.then_some(Duration::ZERO)).or(metrics.last_quorum_acked.map(|acked| acked.elapsed()))
    } else {
        context.contact.since_append()
    };
    let limit = (context.timeouts).for_log(OVERDUE_HEARTBEATS * context.config.tuning.heartbeat_interval);
    silence.is_none_or(|silence| silence >= limit)
}

fn timeout(context: &Context) -> Duration {
    context.timeouts.for_log(CONTACT_TIMEOUT)
}
