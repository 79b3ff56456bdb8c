//! Failure counters per listener and route, for diagnosis.
//!
//! Each worker counts locally and flushes together with its other counters. Nothing here is touched per packet.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_plan::diagnosis::{Basis, Cause, Counts, Subject};
use guideway_plan::node::Protocol;
use metrics::Counter;

use crate::counters::Names;
use crate::metrics as list;
use crate::shares::{Shares, charged};
use crate::side::Side;
use crate::traffic::lock;

/// The sums of all workers.
#[derive(Debug)]
pub(crate) struct FailureRegistry {
    subjects: Mutex<BTreeMap<Subject, (Port, Arc<Sum>)>>,
    /// Locked after `subjects`.
    shares: Mutex<Shares>,
    unwatched: Counter,
}

type Port = (Protocol, u16);

/// The sums of one listener and route.
#[derive(Debug, Default)]
struct Sum(Mutex<Counts>);

/// One worker's failure counts for a listener and route since the last flush.
#[derive(Debug)]
pub(crate) struct FailureCounts {
    /// The change per cause; negative after a retraction.
    seen: [Cell<i64>; Cause::COUNT],
    endpoints: [Cell<Option<SocketAddr>>; Cause::COUNT],
    of: [Cell<u64>; Basis::COUNT],
    /// The change in the number of connected sessions.
    served: Cell<i64>,
    /// Why the last handshake failed: with a client, with an endpoint.
    tls_errors: [Cell<Option<&'static str>>; 2],
    one_way_refused: Cell<u64>,
    dirty: Cell<bool>,
    /// Unset while the table is full.
    sum: OnceCell<Arc<Sum>>,
    /// Whether the table was found full, which is counted only once.
    unwatched: Cell<bool>,
}

impl FailureRegistry {
    /// Maximum listener and route pairs of one namespace. Further pairs are counted but not diagnosed. Unused pairs are
    /// evicted at the next read.
    pub(crate) const SUBJECTS: usize = 4096;

    pub(crate) fn new() -> FailureRegistry {
        FailureRegistry {
            subjects: Mutex::default(),
            shares: Mutex::new(Shares::new("diagnosis", FailureRegistry::SUBJECTS)),
            unwatched: metrics::counter!(list::SUBJECTS_UNWATCHED.name),
        }
    }

    /// The totals of each listener and route pair in use. A pair without a route stands for its port, so its `served`
    /// is the sum over the port's listeners.
    pub(crate) fn counts(&self) -> BTreeMap<Subject, Counts> {
        let mut subjects = self.subjects();
        subjects.retain(|subject, (_, sum)| {
            let is_used = Arc::strong_count(sum) > 1;
            if !is_used {
                lock(&self.shares).release(charged(&subject.listener, &subject.route));
            }
            is_used
        });
        let mut served: BTreeMap<Port, u64> = BTreeMap::new();
        for (port, sum) in subjects.values() {
            *served.entry(*port).or_default() += sum.counts().served;
        }
        let counts = subjects.iter().map(|(subject, (port, sum))| {
            let mut counts = *sum.counts();
            if subject.route.is_empty() {
                counts.served = served.get(port).copied().unwrap_or_default();
            }
            (subject.clone(), counts)
        });
        counts.collect()
    }

    /// `None` if the namespace's share is used up.
    fn sum(&self, names: &Names) -> Option<Arc<Sum>> {
        let subject = Subject {
            listener: (*names.listener).clone(),
            route: names.route.to_string(),
        };
        let mut subjects = self.subjects();
        if !subjects.contains_key(&subject) && !lock(&self.shares).take(names.namespace()) {
            return None;
        }
        let port = (names.socket.protocol, names.socket.port);
        let (last_port, sum) = subjects.entry(subject).or_insert_with(|| (port, Arc::default()));
        *last_port = port;
        Some(Arc::clone(sum))
    }

    /// The totals are always consistent, so a poisoned lock is still usable.
    fn subjects(&self) -> MutexGuard<'_, BTreeMap<Subject, (Port, Arc<Sum>)>> {
        self.subjects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sum {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for FailureCounts {
    fn default() -> FailureCounts {
        FailureCounts {
            seen: std::array::from_fn(|_| Cell::default()),
            endpoints: std::array::from_fn(|_| Cell::default()),
            of: Default::default(),
            served: Cell::default(),
            tls_errors: Default::default(),
            one_way_refused: Cell::default(),
            dirty: Cell::default(),
            sum: OnceCell::new(),
            unwatched: Cell::default(),
        }
    }
}

impl FailureCounts {
    /// Records the error of a failed handshake for the next flush.
    pub(crate) fn tls_failed(&self, side: Side, error: &'static str) {
        self.tls_errors[side.index()].set(Some(error));
    }

    /// Counts a failure cause, with the endpoint if it concerns one.
    pub(crate) fn count_cause(&self, cause: Cause, endpoint: Option<SocketAddr>) {
        self.add_cause(cause, 1);
        if endpoint.is_some() {
            self.endpoints[cause.index()].set(endpoint);
        }
    }

    /// Counts a failure cause several times.
    pub(crate) fn add_cause(&self, cause: Cause, times: u64) {
        let seen = &self.seen[cause.index()];
        seen.set(seen.get().saturating_add_unsigned(times));
        self.dirty.set(true);
    }

    /// A refused datagram belonged to a one-way flow.
    pub(crate) fn one_way_refused(&self) {
        self.one_way_refused.set(self.one_way_refused.get() + 1);
        self.dirty.set(true);
    }

    /// Retracts one count that turned out to be a false alarm.
    pub(crate) fn retract_cause(&self, cause: Cause) {
        let seen = &self.seen[cause.index()];
        seen.set(seen.get() - 1);
        self.dirty.set(true);
    }

    /// Adjusts the number of connected sessions.
    #[inline]
    pub(crate) fn served(&self, change: i64) {
        self.served.set(self.served.get() + change);
        self.dirty.set(true);
    }

    /// Adds to a denominator of the failure rates.
    #[inline]
    pub(crate) fn count_basis(&self, basis: Basis, more: u64) {
        let of = &self.of[basis as usize];
        of.set(of.get() + more);
        self.dirty.set(true);
    }

    /// Adds the local counts to the node's totals.
    pub(crate) fn flush(&self, names: &Names, registry: &FailureRegistry) {
        if !self.dirty.replace(false) {
            return;
        }
        let sum = match self.sum.get() {
            Some(sum) => sum,
            None => match registry.sum(names) {
                Some(sum) => self.sum.get_or_init(|| sum),
                None => {
                    if !self.unwatched.replace(true) {
                        registry.unwatched.increment(1);
                    }
                    return;
                }
            },
        };
        let mut counts = sum.counts();
        for (total, cell) in counts.seen.iter_mut().zip(&self.seen) {
            *total = total.saturating_add_signed(cell.take());
        }
        for (last, cell) in counts.endpoints.iter_mut().zip(&self.endpoints) {
            *last = cell.take().or(*last);
        }
        counts.client_tls_error = self.tls_errors[Side::Client.index()].take().or(counts.client_tls_error);
        counts.endpoint_tls_error = self.tls_errors[Side::Endpoint.index()]
            .take()
            .or(counts.endpoint_tls_error);
        for (total, cell) in counts.of.iter_mut().zip(&self.of) {
            *total += cell.take();
        }
        counts.served = counts.served.saturating_add_signed(self.served.take());
        counts.one_way_refused += self.one_way_refused.take();
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::node::{BindAddress, SocketKey};
    use guideway_plan::plan::ListenerName;

    use super::*;

    fn names((protocol, port): Port, listener: &str, route: &str) -> Names {
        Names {
            first_port: None,
            is_quic: false,
            socket: SocketKey {
                protocol,
                address: BindAddress::NodeDefault,
                port,
            },
            listener: Arc::new(ListenerName {
                namespace: "default".into(),
                gateway: "edge".into(),
                listener: listener.into(),
            }),
            route: route.into(),
        }
    }

    #[test]
    fn retraction_reverses_failure_count() {
        let registry = FailureRegistry::new();
        let (failure_counts, names) = (FailureCounts::default(), names((Protocol::Tcp, 80), "a", "default/a"));
        let seen = || {
            registry
                .counts()
                .into_values()
                .next()
                .expect("the listener is tracked")
                .seen
        };
        for (change, expected) in [(2, 2), (-1, 1), (-1, 0)] {
            (0..change).for_each(|_| failure_counts.count_cause(Cause::EndpointSilent, None));
            (change..0).for_each(|_| failure_counts.retract_cause(Cause::EndpointSilent));
            failure_counts.flush(&names, &registry);
            assert_eq!(seen()[Cause::EndpointSilent.index()], expected);
        }
    }

    #[test]
    fn port_sums_sessions_of_its_listeners() {
        let registry = FailureRegistry::new();
        let tls = (Protocol::Tcp, 443);
        let each = [
            (names(tls, "*:443", ""), 0),
            (names(tls, "a", "default/a"), 2),
            (names(tls, "b", "default/b"), 5),
            (names((Protocol::Tcp, 5432), "c", "default/c"), 11),
            (names((Protocol::Udp, 443), "d", "default/a"), 13),
        ]
        .map(|(names, served)| {
            let failure_counts = FailureCounts::default();
            failure_counts.served(served);
            failure_counts.flush(&names, &registry);
            failure_counts
        });
        let served: Vec<u64> = registry.counts().values().map(|counts| counts.served).collect();
        assert_eq!(served, [7, 2, 5, 11, 13]);
        drop(each);
        assert!(registry.counts().is_empty());
    }

    #[test]
    fn namespace_with_too_many_pairs_leaves_room_for_another() {
        let registry = FailureRegistry::new();
        let sum = |route: &str| registry.sum(&names((Protocol::Tcp, 443), "a", route));
        for _ in 0..2 {
            let held: Vec<_> = (0..).map_while(|number| sum(&format!("greedy/{number}"))).collect();
            assert_eq!(held.len(), FailureRegistry::SUBJECTS);
            assert!(sum("calm/a").is_some());
            drop(held);
            assert!(registry.counts().is_empty());
        }
    }
}
