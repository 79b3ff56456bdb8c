//! Finds the routes whose connections mostly fail to be handed over to the kernel.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_accounting::Names;
use guideway_plan::diagnosis::Subject;
use guideway_plan::plan::ListenerName;
use guideway_plan::session::HandoverFailure;

use crate::core::time::Micros;

/// A route is reported once its failures exceed its successes by this many, and until the successes have caught up.
const THRESHOLD: u8 = 3;
const MAX_EXCESS: u8 = 8;
/// A route is forgotten this long after its last failure.
const MEMORY: Duration = Duration::from_secs(600);

/// It has an entry for each listener and route with recent failures.
#[derive(Debug, Default)]
pub(crate) struct HandoverResults(Mutex<Routes>);

type Routes = BTreeMap<(Arc<ListenerName>, Arc<str>), Failures>;

#[derive(Debug)]
struct Failures {
    excess: u8,
    is_reported: bool,
    last: (HandoverFailure, Micros),
}

impl HandoverResults {
    /// Counts a failure, or with `None` a success.
    pub(crate) fn note(&self, names: &Names, failure: Option<HandoverFailure>, now: Micros) {
        let (mut routes, key) = (self.lock(), (Arc::clone(&names.listener), Arc::clone(&names.route)));
        if let Some(last) = failure.map(|failure| (failure, now)) {
            let failures = routes.entry(key).or_insert(Failures {
                excess: 0,
                is_reported: false,
                last,
            });
            (failures.excess, failures.last) = ((failures.excess + 1).min(MAX_EXCESS), last);
            failures.is_reported |= failures.excess >= THRESHOLD;
        } else if let Some(failures) = routes.get_mut(&key) {
            failures.excess -= 1;
            if failures.excess == 0 {
                routes.remove(&key);
            }
        }
    }

    /// The reported routes, each with its last failure.
    pub(crate) fn failing(&self, now: Micros) -> BTreeMap<Subject, HandoverFailure> {
        let mut routes = self.lock();
        routes.retain(|_, failures| now.since(failures.last.1) < MEMORY);
        let reported = routes.iter().filter(|(_, failures)| failures.is_reported);
        let entry = |((listener, route), failures): (&(Arc<ListenerName>, Arc<str>), &Failures)| {
            let (listener, route) = (ListenerName::clone(listener), route.to_string());
            (Subject { listener, route }, failures.last.0)
        };
        reported.map(entry).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Routes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
