//! The [`Scheduler`] of each pool that has one, shared by the workers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use guideway_plan::plan::PoolId;

use crate::core::scheduler::Scheduler;

/// A scheduler lives while a listener or a counted session has it.
#[derive(Debug, Default)]
pub(crate) struct Schedulers(Mutex<BTreeMap<PoolId, Weak<SharedScheduler>>>);

/// The scheduler of one pool, locked once to select an endpoint and once for each change of a count.
#[derive(Debug, Default)]
pub(crate) struct SharedScheduler(Mutex<Scheduler>);

/// Counts a session at its endpoint until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    scheduler: Arc<SharedScheduler>,
    endpoint: SocketAddr,
}

impl Schedulers {
    pub(crate) fn of(&self, pool: &PoolId) -> Arc<SharedScheduler> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(scheduler) = known.get(pool).and_then(Weak::upgrade) {
            return scheduler;
        }
        known.retain(|_, scheduler| scheduler.strong_count() > 0);
        let scheduler = Arc::new(SharedScheduler::default());
        known.insert(pool.clone(), Arc::downgrade(&scheduler));
        scheduler
    }
}

impl SharedScheduler {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Scheduler> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Counted {
    pub(crate) fn new(scheduler: &Arc<SharedScheduler>, endpoint: SocketAddr) -> Counted {
        scheduler.lock().opened(endpoint);
        Counted {
            scheduler: Arc::clone(scheduler),
            endpoint,
        }
    }

    /// The session has connected, after a redispatch perhaps to another endpoint.
    pub(crate) fn confirm(&mut self, endpoint: SocketAddr) {
        if endpoint != self.endpoint {
            *self = Counted::new(&self.scheduler, endpoint);
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.scheduler.lock().closed(self.endpoint);
    }
}
