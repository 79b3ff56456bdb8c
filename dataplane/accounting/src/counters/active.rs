//! Active sessions per listener, summed over all workers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use guideway_plan::Plan;
use guideway_plan::node::SocketKey;
use guideway_plan::plan::{ListenerName, ListenerService};

use crate::counters::Names;

type Counters = BTreeMap<(SocketKey, Arc<ListenerName>), Weak<AtomicI64>>;

/// The active sessions of each listener, over all workers.
#[derive(Debug, Default)]
pub struct FairShare {
    counters: Mutex<Counters>,
    /// The plan has more than one listener. A single one may have everything.
    pub is_enforced: AtomicBool,
}

impl FairShare {
    /// The counter of a listener, the same for all workers and plans.
    pub(crate) fn counter(&self, names: &Names) -> Arc<AtomicI64> {
        let mut counters = self.counters();
        let key = (names.listener_socket(), Arc::clone(&names.listener));
        let known = counters.entry(key).or_default();
        let counter = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&counter);
        counter
    }

    /// Takes note of a new plan, and forgets the counters that nothing uses any more.
    pub fn adopt(&self, plan: &Plan) {
        let has_several = match plan.listeners.as_slice() {
            [only] => matches!(&only.service, ListenerService::Tls(port) if port.listeners.len() > 1),
            all => !all.is_empty(),
        };
        self.is_enforced.store(has_several, Ordering::Relaxed);
        self.counters().retain(|_, counter| counter.strong_count() > 0);
    }

    fn counters(&self) -> MutexGuard<'_, Counters> {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
