//! A node's leases on the writers of Backends with `singleWriter`.
//!
//! A lease needs no record in the log. The node notes the time, makes a linearizable read, and holds a lease for `leaseDuration` from that
//! time if the result shows the epoch open and the node live. So every lease began before the commit that ended the epoch or marked its
//! node down, and whoever has seen that commit knows that the lease is over one `leaseDuration` later. Terms play no part in this.
//!
//! Nodes compare only durations, never times. The wait is a tenth longer than the lease, which covers clocks whose rates differ by less.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_model::lease::{WriterLease, WriterLeases};
use guideway_model::meta::{Timestamp, Uid, UnixMillis};
use guideway_model::resource::{Backend, SingleWriter, WriterPhase, WriterStatus};
use guideway_model::state::Applied;
use guideway_model::{Command, NodeId, ObjectKey, State};

/// The leases of one process. Every `now` must be read after the state that comes with it.
#[derive(Debug)]
pub struct Leases {
    node: NodeId,
    /// Another process of this node may have got a lease until then.
    shared: Instant,
    applied: Applied,
    backends: BTreeMap<ObjectKey, Lease>,
    /// The holders that are down or removed.
    absent: BTreeMap<NodeId, Absence>,
}

#[derive(Debug)]
struct Lease {
    period: Period,
    /// When this process first saw that period.
    seen: Instant,
    until: Instant,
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
            absent: BTreeMap::new(),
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
        let (mut backends, absent) = (std::mem::take(&mut self.backends), std::mem::take(&mut self.absent));
        let had_backends = !backends.is_empty();
        for (key, backend, writer) in applied.state.single_writers() {
            let period = Period::of(backend, writer);
            let lease = backends.remove(key).filter(|lease| lease.period == period);
            let (seen, until) = (now, now);
            self.backends
                .insert(key.clone(), lease.unwrap_or(Lease { period, seen, until }));
            for node in holders(writer) {
                let record = applied.state.node(node);
                if record.is_none_or(|record| !record.live) {
                    let marked = record.map(|record| record.since);
                    let known = absent.get(&node).copied().filter(|known| known.marked == marked);
                    self.absent.insert(node, known.unwrap_or(Absence { marked, seen }));
                }
            }
        }
        (had_backends || !self.backends.is_empty()) && before.state.revision() != applied.state.revision()
    }

    /// Takes the leases that a linearizable read grants. `asked` is a time before that read began.
    pub fn renew(&mut self, asked: Instant, read: &Applied, now: Instant) {
        self.follow(read, now);
        if !read.state.node(self.node).is_some_and(|record| record.live) {
            return;
        }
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

    /// Releases of the leases that have expired by now.
    pub fn expiries(&self, now: Instant) -> Vec<Command> {
        self.release_where(|node, lease, wait| {
            let absent = self.absent.get(&node);
            now >= absent.map_or(lease.seen, |absence| absence.seen.min(lease.seen)) + wait
        })
    }

    /// `is_over` gets each holder of an epoch that has ended, and the time after which a lease of that epoch is over on any clock.
    fn release_where(&self, is_over: impl Fn(NodeId, &Lease, Duration) -> bool) -> Vec<Command> {
        let fencing = (self.state().single_writers()).filter(|(_, _, writer)| writer.phase == WriterPhase::Fencing);
        let commands = fencing.filter_map(|(key, backend, writer)| {
            let (lease, longest) = (
                self.backends.get(key)?,
                Duration::from_millis(writer.longest_lease_milliseconds),
            );
            let nodes: Vec<NodeId> =
                (holders(writer).filter(|node| is_over(*node, lease, longest + longest / 10))).collect();
            (!nodes.is_empty()).then(|| Command::ReleaseLeases {
                backend: key.clone(),
                uid: backend.metadata.uid.clone(),
                epoch: writer.epoch,
                nodes,
            })
        });
        commands.collect()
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
