//! Connection slots of endpoints that have a limit.
//!
//! A session gets a slot at once if one is free and no other session is waiting. Otherwise it waits, or fails with
//! [`Full`] if the wait queue is full. Freeing a slot wakes the workers to serve their queues.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use guideway_model::plan::{BackendSettings, PoolId};

use crate::state::Shared;

/// The sessions of one endpoint through one route, over all workers of this node.
#[derive(Debug, Default)]
pub(crate) struct Places {
    taken: AtomicU64,
    waiting: AtomicU64,
}

/// The slot counts of each limited endpoint, kept while a worker or a session refers to them.
#[derive(Debug, Default)]
pub(crate) struct Endpoints(Mutex<BTreeMap<(PoolId, SocketAddr), Weak<Places>>>);

impl Endpoints {
    /// An endpoint's connection limit, if it has one. Its counts are shared by all workers.
    pub(crate) fn limit(
        &self,
        pool: &PoolId,
        endpoint: SocketAddr,
        settings: &BackendSettings,
    ) -> Option<EndpointLimit> {
        let most = settings.max_connections?;
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (pool.clone(), endpoint);
        let places = known.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            known.retain(|_, places| places.strong_count() > 0);
            let places = Arc::new(Places::default());
            known.insert(key, Arc::downgrade(&places));
            places
        });
        Some(EndpointLimit {
            places,
            most,
            most_waiting: settings.max_waiting,
        })
    }
}

/// One endpoint's connection limit.
#[derive(Clone, Debug)]
pub(crate) struct EndpointLimit {
    pub(crate) places: Arc<Places>,
    /// Maximum sessions.
    pub(crate) most: u32,
    /// Maximum waiting sessions.
    pub(crate) most_waiting: u32,
}

/// A session's slot at an endpoint, or its position in the wait queue.
#[derive(Debug)]
pub(crate) struct EndpointSlot {
    shared: Arc<Shared>,
    limit: EndpointLimit,
    waits: bool,
}

/// The endpoint is at its limit, and its wait queue is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl EndpointSlot {
    /// Acquires a slot or joins the wait queue.
    pub(crate) fn take(shared: &Arc<Shared>, limit: &EndpointLimit) -> Result<Box<EndpointSlot>, Full> {
        let mut place = Box::new(EndpointSlot {
            shared: Arc::clone(shared),
            limit: limit.clone(),
            waits: false,
        });
        let places = &limit.places;
        // New sessions must not overtake waiting ones.
        if places.waiting.load(Ordering::SeqCst) == 0 && places.enter(limit.most) {
            return Ok(place);
        }
        // `SeqCst` here and on release: either the release sees this waiter, or this waiter sees the free slot.
        let waiting = places.waiting.fetch_add(1, Ordering::SeqCst);
        shared.metrics.sessions_waiting.increment(1);
        place.waits = true;
        let is_full = waiting >= u64::from(limit.most_waiting);
        if (waiting == 0 || is_full) && place.seat() {
            return Ok(place);
        }
        if is_full { Err(Full) } else { Ok(place) }
    }

    /// Whether the session has yet to wait.
    pub(crate) fn waits(&self) -> bool {
        self.waits
    }

    /// Tries to acquire a slot for a waiting session.
    pub(crate) fn seat(&mut self) -> bool {
        if self.waits && self.limit.places.enter(self.limit.most) {
            self.wait_no_more();
        }
        !self.waits
    }

    /// Whether the slot belongs to this limit.
    pub(crate) fn is_for(&self, limit: Option<&EndpointLimit>) -> bool {
        limit.is_some_and(|limit| Arc::ptr_eq(&self.limit.places, &limit.places))
    }

    fn wait_no_more(&mut self) {
        self.waits = false;
        self.limit.places.waiting.fetch_sub(1, Ordering::SeqCst);
        self.shared.metrics.sessions_waiting.decrement(1);
    }
}

impl Drop for EndpointSlot {
    fn drop(&mut self) {
        if self.waits {
            return self.wait_no_more();
        }
        let places = &self.limit.places;
        places.taken.fetch_sub(1, Ordering::SeqCst);
        if places.waiting.load(Ordering::SeqCst) > 0 {
            for seat in &self.shared.seats {
                seat.rouse();
            }
        }
    }
}

impl Places {
    fn enter(&self, most: u32) -> bool {
        let free = |taken| (taken < u64::from(most)).then_some(taken + 1);
        self.taken
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, free)
            .is_ok()
    }
}
