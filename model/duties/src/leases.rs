//! A node's leases on the writers of Backends with `singleWriter`.
//!
//! A lease needs no record in the log. The node notes the time, makes a linearizable read, and holds a lease for `leaseDuration` from that
//! time if the result shows the epoch open and the node live. So every lease began before the commit that ended the epoch or marked its
//! node down, and whoever has seen that commit knows that the lease is over one `leaseDuration` later. Terms play no part in this.
//!
//! The same holds for orphaned leases, which began before the edit that took a server from their Backend.
//!
//! Nodes compare only durations, never times. The wait is a tenth longer than the lease, which covers clocks whose rates differ by less.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;
use guideway_plan::lease::{WriterLease, WriterLeases};
use guideway_resources::ObjectKey;
use guideway_resources::meta::{Timestamp, Uid, UnixMillis};
use guideway_resources::resource::{Backend, SingleWriter, SwitchoverStatus, WriterPhase, WriterStatus};
use guideway_state::state::Applied;
use guideway_state::{Command, State};

use crate::eligibility::Condition;

/// Renewals count as failed after this long, or after the shortest lease. That leaves time to move an address within five seconds.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The leases of one process. Every `now` must be read after the state that comes with it.
#[derive(Debug)]
pub struct Leases {
    node: NodeId,
    /// Another process of this node may have got a lease until then.
    shared: Instant,
    applied: Applied,
    backends: BTreeMap<ObjectKey, Lease>,
    /// For each namespace with orphaned leases, the version of their record and when this process first saw it.
    orphaned: BTreeMap<String, (u64, Instant)>,
    /// The holders that are down or removed.
    absent: BTreeMap<NodeId, Absence>,
    /// When the last read began that could grant leases.
    renewed: Option<Instant>,
    /// Since when some Backend has had `singleWriter`.
    used_since: Instant,
}

#[derive(Debug)]
struct Lease {
    period: Period,
    /// When this process first saw that period.
    seen: Instant,
    until: Instant,
    /// The switchover after its last step, and when this process first saw that.
    switchover: Option<(SwitchoverStatus, Instant)>,
}

/// An open epoch, or the vacancy after it.
#[derive(Debug, PartialEq, Eq)]
struct Period {
    backend: Uid,
    epoch: u64,
    /// Epochs begin again at 0 if `singleWriter` is removed and set again.
    since: Timestamp,
    writer: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug)]
struct Absence {
    /// When the cluster marked the node down, which tells one absence from the next; `None` if it was removed.
    marked: Option<UnixMillis>,
    seen: Instant,
}

impl Leases {
    /// No leases. No other process of the node may ask for one after `now`.
    pub fn new(node: NodeId, now: Instant) -> Leases {
        Leases {
            node,
            shared: now,
            applied: Applied::default(),
            backends: BTreeMap::new(),
            orphaned: BTreeMap::new(),
            absent: BTreeMap::new(),
            renewed: None,
            used_since: now,
        }
    }

    /// The latest state that it has followed.
    pub fn state(&self) -> &Arc<State> {
        &self.applied.state
    }

    /// Gives up the leases of epochs that have ended. An older state than the last is ignored. Returns whether [`Leases::by_pool`] may
    /// have changed.
    pub fn follow(&mut self, applied: &Applied, now: Instant) -> bool {
        if applied.index < self.applied.index {
            return false;
        }
        let before = std::mem::replace(&mut self.applied, applied.clone());
        let (state, mut backends) = (&applied.state, std::mem::take(&mut self.backends));
        let had_backends = !backends.is_empty();
        if !had_backends {
            (self.renewed, self.used_since) = (None, now);
        }
        for (key, backend, writer) in state.single_writers() {
            let (period, known) = (Period::of(backend, writer), backends.remove(key));
            let mut lease = known.filter(|lease| lease.period == period).unwrap_or(Lease {
                period,
                seen: now,
                until: now,
                switchover: None,
            });
            if lease.switchover.as_ref().map(|(seen, _)| seen) != writer.switchover.as_ref() {
                lease.switchover = writer.switchover.clone().map(|switchover| (switchover, now));
            }
            self.backends.insert(key.clone(), lease);
        }
        let orphaned = state.orphaned_leases().map(|(namespace, leases)| {
            let known = self
                .orphaned
                .get(namespace)
                .filter(|(serial, _)| *serial == leases.serial);
            (namespace.to_owned(), known.copied().unwrap_or((leases.serial, now)))
        });
        self.orphaned = orphaned.collect();
        self.follow_absences(state, now);
        (had_backends || !self.backends.is_empty()) && before.state.revision() != state.revision()
    }

    fn follow_absences(&mut self, state: &State, now: Instant) {
        let before = std::mem::take(&mut self.absent);
        let orphans = state
            .orphaned_leases()
            .flat_map(|(_, leases)| leases.holders.iter().copied());
        for node in (state.single_writers().flat_map(|(.., writer)| holders(writer))).chain(orphans) {
            let record = state.node(node);
            if record.is_none_or(|record| !record.live) {
                let marked = record.map(|record| record.since);
                let known = before.get(&node).copied().filter(|known| known.marked == marked);
                self.absent.insert(node, known.unwrap_or(Absence { marked, seen: now }));
            }
        }
    }

    /// Takes the leases that a linearizable read grants. `asked` is a time before that read began.
    pub fn renew(&mut self, asked: Instant, read: &Applied, now: Instant) {
        self.follow(read, now);
        if !read.state.node(self.node).is_some_and(|record| record.live) {
            return;
        }
        self.renewed = self.renewed.max(Some(asked));
        for (key, backend, writer) in read.state.single_writers() {
            let period = Period::of(backend, writer);
            if let (Some(lease), Some(spec)) = (self.backends.get_mut(key), &backend.spec.single_writer)
                && lease.period == period
            {
                lease.until = lease.until.max(asked + spec.lease_duration());
            }
        }
    }

    /// Whether any Backend has `singleWriter`.
    pub fn is_used(&self) -> bool {
        !self.backends.is_empty()
    }

    /// Whether renewals succeed. They go on between epochs, so this does not depend on there being a writer.
    pub fn condition(&self, now: Instant) -> Condition {
        let specs = (self.state().single_writers()).filter_map(|(_, backend, _)| backend.spec.single_writer.as_ref());
        let Some(shortest) = specs.map(SingleWriter::lease_duration).min() else {
            return Condition::Good;
        };
        let timeout = shortest.min(RENEWAL_TIMEOUT);
        match now.saturating_duration_since(self.renewed.unwrap_or(self.used_since)) {
            age if age >= timeout => Condition::Failed,
            age if age >= timeout / 2 || self.renewed.is_none() => Condition::Doubtful,
            _ => Condition::Good,
        }
    }

    /// Whether [`Leases::releases`] or [`Leases::expiries`] may return more as time passes.
    pub fn has_timers(&self) -> bool {
        let is_changing = |writer: &WriterStatus| writer.phase == WriterPhase::Fencing || writer.switchover.is_some();
        !self.orphaned.is_empty() || self.state().single_writers().any(|(.., writer)| is_changing(writer))
    }

    /// Whether an epoch is open for which this process has had no lease yet.
    pub fn lacks_first_lease(&self) -> bool {
        (self.backends.values()).any(|lease| lease.period.writer.is_some() && lease.until == lease.seen)
    }

    /// The leases for the data paths.
    pub fn by_pool(&self) -> WriterLeases {
        let mut all = WriterLeases::new();
        for (key, backend, writer) in self.state().single_writers() {
            let Some(lease) = self.backends.get(key) else { continue };
            let lease = WriterLease {
                writer: writer.endpoint,
                until: lease.until,
                admits: writer.switchover.is_none(),
                hold: (backend.spec.single_writer.as_ref()).map_or(Duration::ZERO, SingleWriter::hold_new_sessions),
                awaits_first_writer: writer.epoch == 0 && self.state().awaits_first_writer(key),
            };
            all.extend(self.state().routes_of_writer(key).map(|(_, pool)| (pool, lease)));
        }
        all
    }

    /// The leases of these routes, for an earlier process that still has sessions of theirs. That process does not report when it has
    /// closed them, so the node then waits for its own leases to expire.
    pub fn delegate(&mut self, is_wanted: impl Fn(&ObjectKey) -> bool, now: Instant) -> WriterLeases {
        let (state, all) = (Arc::clone(self.state()), self.by_pool());
        let routes = state.single_writers().flat_map(|(key, ..)| state.routes_of_writer(key));
        let wanted = routes.filter(|(route, _)| is_wanted(route));
        let leases: WriterLeases = wanted.filter_map(|(_, pool)| Some((pool, *all.get(&pool)?))).collect();
        if leases.values().any(|lease| lease.writer.is_some()) {
            self.shared = now;
        }
        leases
    }

    /// Releases of this node's leases. Propose them once the data paths have [`Leases::by_pool`], and have closed the sessions.
    pub fn releases(&self, now: Instant) -> Vec<Command> {
        self.release_where(|node, _, wait| node == self.node && now >= self.shared + wait)
    }

    /// The leader's commands: releases of the leases that have expired by now, and the ends of abandoned switchovers.
    pub fn expiries(&self, now: Instant) -> Vec<Command> {
        let mut commands = self.release_where(|node, seen, wait| {
            let absent = self.absent.get(&node);
            now >= absent.map_or(seen, |absence| absence.seen.min(seen)) + wait
        });
        let abandoned = self.backends.iter().filter_map(|(key, lease)| {
            let (switchover, seen) = lease.switchover.as_ref()?;
            (now >= *seen + State::SWITCHOVER_TIMEOUT).then(|| Command::ExpireSwitchover {
                backend: key.clone(),
                seen: switchover.clone(),
            })
        });
        commands.extend(abandoned);
        commands
    }

    /// `is_over` gets each holder of a lease that must end, the time at which this process learnt so, and the time after which such a
    /// lease is over on any clock.
    fn release_where(&self, is_over: impl Fn(NodeId, Instant, Duration) -> bool) -> Vec<Command> {
        let released = |mut nodes: Vec<NodeId>, seen: Instant, longest_ms: u64| {
            let longest = Duration::from_millis(longest_ms);
            nodes.retain(|node| is_over(*node, seen, longest + longest / 10));
            Some(nodes).filter(|nodes| !nodes.is_empty())
        };
        let fencing = (self.state().single_writers()).filter(|(_, _, writer)| writer.phase == WriterPhase::Fencing);
        let of_epochs = fencing.filter_map(|(key, backend, writer)| {
            let seen = self.backends.get(key)?.seen;
            Some(Command::ReleaseLeases {
                nodes: released(holders(writer).collect(), seen, writer.longest_lease_milliseconds)?,
                backend: key.clone(),
                uid: backend.metadata.uid.clone(),
                epoch: writer.epoch,
            })
        });
        let orphaned = self.state().orphaned_leases().filter_map(|(namespace, leases)| {
            let (serial, seen) = *self.orphaned.get(namespace)?;
            Some(Command::ReleaseOrphanedLeases {
                nodes: released(leases.holders.iter().copied().collect(), seen, leases.longest_lease_ms)?,
                namespace: namespace.to_owned(),
                serial,
            })
        });
        of_epochs.chain(orphaned).collect()
    }
}

impl Period {
    fn of(backend: &Backend, writer: &WriterStatus) -> Period {
        Period {
            backend: backend.metadata.uid.clone(),
            epoch: writer.epoch,
            since: writer.since,
            writer: writer.endpoint,
        }
    }
}

fn holders(writer: &WriterStatus) -> impl Iterator<Item = NodeId> {
    writer.lease_holders.iter().copied().map(NodeId)
}
