//! Divides the probe slots between namespaces.
//!
//! Any namespace may use the free slots. When none is free, a due probe preempts the newest one of the namespace with the most in flight,
//! unless that would only swap their counts. So the slots end up max-min fair, and nobody waits for another namespace's timeouts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use guideway_plan::health::CheckTarget;

/// The probes that wait, and those in flight.
#[derive(Debug)]
pub(super) struct Slots {
    capacity: usize,
    in_flight: usize,
    namespaces: BTreeMap<Arc<str>, Probes>,
    /// The earliest due time of each namespace.
    by_due: BTreeSet<(Instant, Arc<str>)>,
    /// The number of probes that each namespace has in flight.
    by_load: BTreeSet<(usize, Arc<str>)>,
}

/// The probes of one namespace.
#[derive(Debug, Default)]
struct Probes {
    waiting: BTreeSet<(Instant, CheckTarget)>,
    /// By probe ID, which rises.
    in_flight: BTreeMap<u64, (Instant, CheckTarget)>,
}

/// The result of [`Slots::start`]. Each target comes with the time at which it was due.
pub(super) struct Started {
    pub(super) probe: (Instant, CheckTarget),
    /// It is waiting again.
    pub(super) preempted: Option<(Instant, CheckTarget)>,
}

impl Slots {
    pub(super) fn new(capacity: usize) -> Slots {
        Slots {
            capacity,
            in_flight: 0,
            namespaces: BTreeMap::new(),
            by_due: BTreeSet::new(),
            by_load: BTreeSet::new(),
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(super) fn enqueue(&mut self, namespace: &Arc<str>, due: Instant, watched: &CheckTarget) {
        self.update(namespace, |probes| probes.waiting.insert((due, watched.clone())));
    }

    pub(super) fn dequeue(&mut self, namespace: &Arc<str>, due: Instant, watched: &CheckTarget) {
        self.update(namespace, |probes| probes.waiting.remove(&(due, watched.clone())));
    }

    /// Frees the slot of a probe.
    pub(super) fn release(&mut self, namespace: &Arc<str>, id: u64) {
        self.update(namespace, |probes| probes.in_flight.remove(&id));
    }

    /// The due time and the namespace of the earliest probe that can get a slot.
    pub(super) fn next(&self) -> Option<&(Instant, Arc<str>)> {
        if self.in_flight < self.capacity {
            return self.by_due.first();
        }
        let (most, _) = self.by_load.last()?;
        let may_preempt = |probes: &Probes| probes.in_flight.len() + 1 < *most;
        (self.by_due.iter()).find(|(_, namespace)| self.namespaces.get(namespace).is_some_and(may_preempt))
    }

    /// Gives the next probe a slot under this ID, if it is due.
    pub(super) fn start(&mut self, id: u64, now: Instant) -> Option<Started> {
        let (_, namespace) = self.next().filter(|(due, _)| *due <= now)?.clone();
        let busiest = self.by_load.last().filter(|_| self.in_flight >= self.capacity).cloned();
        let preempted = busiest.and_then(|(_, busiest)| {
            self.update(&busiest, |probes| {
                let (_, newest) = probes.in_flight.pop_last()?;
                probes.waiting.insert(newest.clone());
                Some(newest)
            })
        });
        self.update(&namespace, |probes| {
            let probe = probes.waiting.pop_first()?;
            probes.in_flight.insert(id, probe.clone());
            Some(Started { probe, preempted })
        })
    }

    /// The namespace and the due time of each waiting probe that was due before `time`.
    pub(super) fn due_before(&self, time: Instant) -> impl Iterator<Item = (&Arc<str>, Instant)> {
        let late = self.by_due.iter().take_while(move |(due, _)| *due < time);
        late.flat_map(move |(_, namespace)| {
            let waiting = self
                .namespaces
                .get(namespace)
                .into_iter()
                .flat_map(|probes| &probes.waiting);
            (waiting.take_while(move |(due, _)| *due < time)).map(move |(due, _)| (namespace, *due))
        })
    }

    /// Changes a namespace's probes, and keeps the indexes in step.
    fn update<T>(&mut self, namespace: &Arc<str>, change: impl FnOnce(&mut Probes) -> T) -> T {
        let probes = self.namespaces.entry(Arc::clone(namespace)).or_default();
        let due_key = |probes: &Probes| probes.waiting.first().map(|(due, _)| (*due, Arc::clone(namespace)));
        if let Some(key) = due_key(probes) {
            self.by_due.remove(&key);
        }
        self.by_load.remove(&(probes.in_flight.len(), Arc::clone(namespace)));
        self.in_flight -= probes.in_flight.len();
        let result = change(probes);
        self.in_flight += probes.in_flight.len();
        self.by_due.extend(due_key(probes));
        if !probes.in_flight.is_empty() {
            self.by_load.insert((probes.in_flight.len(), Arc::clone(namespace)));
        } else if probes.waiting.is_empty() {
            self.namespaces.remove(namespace);
        }
        result
    }
}
