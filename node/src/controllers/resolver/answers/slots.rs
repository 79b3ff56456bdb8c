//! Divides the lookup slots between namespaces, and within each between zones.
//!
//! Any name may use a free slot. When none is free, a due lookup preempts the newest one of a namespace, or of a zone of its own
//! namespace, that has at least two more in flight. So nobody waits for the timeouts of another's name server.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_plan::fair;

use super::{Answers, NameState, failed};

/// Maximum lookups in flight.
pub(super) const SLOTS: usize = 64;

/// A lookup that has waited this long is late.
const LATE: Duration = Duration::from_secs(1);

/// A name whose lookup has waited this long counts as failing, so that the status of its Backend shows it.
pub(super) const STARVED: Duration = Duration::from_secs(10);

/// A name with its namespace and zone.
#[derive(Clone, Copy)]
struct Lookup<'a> {
    name: &'a str,
    namespace: &'a str,
    /// The parent domain. All failing names of a namespace count as one zone.
    zone: Option<&'a str>,
}

impl Answers {
    /// Returns the names to look up now. Each is in flight until its result is recorded, or it is preempted or removed.
    pub(in crate::controllers::resolver) fn start_due(&mut self, now: Instant) -> Vec<String> {
        self.tracked
            .values_mut()
            .for_each(|state| state.due = state.due.or(Some(now)));
        let mut in_flight = self.sorted_by(|state| state.started);
        let due = self.sorted_by(|state| state.waiting_since().filter(|due| *due <= now));
        let due = fair::interleave(due, |lookup| (lookup.namespace, lookup.zone));
        let mut changes = BTreeMap::new();
        for lookup in fair::interleave(due, |lookup| lookup.namespace)
            .into_iter()
            .take(2 * SLOTS)
        {
            if in_flight.len() >= SLOTS {
                let Some(index) = victim(&in_flight, lookup) else {
                    continue;
                };
                changes.insert(in_flight.remove(index).name.to_owned(), None);
            }
            in_flight.push(lookup);
            changes.insert(lookup.name.to_owned(), Some(now));
        }
        for (name, started) in &changes {
            if let Some(state) = self.tracked.get_mut(name) {
                state.started = *started;
            }
        }
        changes
            .into_iter()
            .filter_map(|(name, started)| started.map(|_| name))
            .collect()
    }

    pub(in crate::controllers::resolver) fn is_in_flight(&self, name: &str) -> bool {
        self.tracked.get(name).is_some_and(|state| state.started.is_some())
    }

    /// When a lookup next becomes due, or one that waits for a slot must be looked at again.
    pub(in crate::controllers::resolver) fn next(&self, now: Instant) -> Option<Instant> {
        let waiting = self.tracked.values().filter_map(NameState::waiting_since);
        waiting.map(|due| if due > now { due } else { now + LATE }).min()
    }

    /// Marks the starved names as failing, and returns the number of late lookups of each namespace.
    pub(in crate::controllers::resolver) fn overdue(&mut self, now: Instant) -> BTreeMap<String, usize> {
        let mut overdue = BTreeMap::new();
        for (name, state) in &self.tracked {
            let waited = state.waiting_since().map(|due| now.saturating_duration_since(due));
            if waited > Some(LATE) {
                *overdue.entry(state.namespace.clone()).or_default() += 1;
            }
            if waited > Some(STARVED) && self.answers.get(name).is_none_or(|answer| answer.problem.is_none()) {
                let problem = "the lookup is late: other names of the namespace that get no answer hold its slots";
                self.answers.insert(name.clone(), failed(problem.to_owned()));
            }
        }
        overdue
    }

    /// The names that have this time, earliest first.
    fn sorted_by(&self, time_of: impl Fn(&NameState) -> Option<Instant>) -> Vec<Lookup<'_>> {
        let mut names = Vec::from_iter(self.tracked.iter().filter(|(_, state)| time_of(state).is_some()));
        names.sort_by_key(|(_, state)| time_of(state));
        let lookups = names.into_iter().map(|(name, state)| Lookup {
            name,
            namespace: &state.namespace,
            zone: (state.failures == 0).then(|| name.split_once('.').map_or("", |(_, parent)| parent)),
        });
        lookups.collect()
    }
}

impl NameState {
    fn waiting_since(&self) -> Option<Instant> {
        self.due.filter(|_| self.started.is_none())
    }
}

/// The index of the lookup that must make room for `due`.
fn victim(in_flight: &[Lookup<'_>], due: Lookup<'_>) -> Option<usize> {
    let (mut namespaces, mut zones) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new());
    for lookup in in_flight {
        *namespaces.entry(lookup.namespace).or_default() += 1;
        *zones.entry((lookup.namespace, lookup.zone)).or_default() += 1;
    }
    let load = |lookup: &Lookup<'_>| {
        let of_zone = zones.get(&(lookup.namespace, lookup.zone));
        [namespaces.get(lookup.namespace), of_zone].map(|count| count.copied().unwrap_or(0))
    };
    let own = load(&due);
    let candidates = in_flight.iter().enumerate().filter(|(_, other)| {
        let level = usize::from(other.namespace == due.namespace);
        load(other)[level] > own[level] + 1
    });
    candidates.max_by_key(|(_, other)| load(other)).map(|(index, _)| index)
}
