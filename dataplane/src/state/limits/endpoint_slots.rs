//! Connection slots of endpoints that have a limit.
//!
//! ```text
//!   take ── a place is free, and nobody waits ───▶ Has ── dropped ─▶ free; the threads look who waits
//!     ├──── else, if few wait ─────▶ Waits ── seat ──▲
//!     │                                └── dropped ─▶ waits no more
//!     └──── many wait ─▶ Full
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use guideway_model::plan::{BackendSettings, PoolId};

use crate::state::Shared;

/// The sessions of one endpoint through one route, over all threads of this node.
#[derive(Debug, Default)]
pub(crate) struct Places {
    taken: AtomicU64,
    waiting: AtomicU64,
}

/// The places of each endpoint that gets only so many sessions; kept while a thread or a session has them.
#[derive(Debug, Default)]
pub(crate) struct Endpoints(Mutex<BTreeMap<(PoolId, SocketAddr), Weak<Places>>>);

impl Endpoints {
    /// What an endpoint of a pool gets, if its settings say; the same for all threads.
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

/// What one endpoint gets.
#[derive(Clone, Debug)]
pub(crate) struct EndpointLimit {
    pub(crate) places: Arc<Places>,
    /// Sessions at most.
    pub(crate) most: u32,
    /// Sessions that may wait, at most.
    pub(crate) most_waiting: u32,
}

/// A session's place at an endpoint, or among those that wait for one.
#[derive(Debug)]
pub(crate) struct EndpointSlot {
    shared: Arc<Shared>,
    limit: EndpointLimit,
    waits: bool,
}

/// The endpoint has as many sessions as it may, and as many wait for it as may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl EndpointSlot {
    /// A place at an endpoint, or one among those that wait.
    pub(crate) fn take(shared: &Arc<Shared>, limit: &EndpointLimit) -> Result<Box<EndpointSlot>, Full> {
        let mut place = Box::new(EndpointSlot {
            shared: Arc::clone(shared),
            limit: limit.clone(),
            waits: false,
        });
        let places = &limit.places;
        // Who comes now does not overtake those that wait.
        if places.waiting.load(Ordering::SeqCst) == 0 && places.enter(limit.most) {
            return Ok(place);
        }
        // Sequentially consistent, here and where a place is given back: either that sees who waits, or this sees the place.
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

    /// Gives a session that waits a place, if one is free.
    pub(crate) fn seat(&mut self) -> bool {
        if self.waits && self.limit.places.enter(self.limit.most) {
            self.wait_no_more();
        }
        !self.waits
    }

    /// Whether it is a place at the endpoint that has this limit.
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
