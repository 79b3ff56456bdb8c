//! Connection slots of endpoints that have a limit.
//!
//! A session gets a slot at once if one is free and no other session is waiting. Otherwise it waits, or fails with
//! [`Full`] if the wait queue is full. Freeing a slot wakes the workers to serve their queues.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use guideway_plan::plan::PoolId;

use crate::core::cluster_limits::ALL_CLIENTS;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::limits::cluster::{ClusterPermit, LimitChain};

/// The sessions of one endpoint through one route, over all workers of this node.
#[derive(Debug, Default)]
pub(crate) struct SlotCounts {
    taken: AtomicU64,
    waiting: AtomicU64,
}

/// The slot counts of each limited endpoint, kept while a worker or a session refers to them.
#[derive(Debug, Default)]
pub(crate) struct Endpoints(Mutex<BTreeMap<(PoolId, SocketAddr), Weak<SlotCounts>>>);

impl Endpoints {
    pub(super) fn slots(&self, pool: &PoolId, endpoint: SocketAddr) -> Arc<SlotCounts> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (pool.clone(), endpoint);
        known.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            known.retain(|_, slots| slots.strong_count() > 0);
            let slots = Arc::new(SlotCounts::default());
            known.insert(key, Arc::downgrade(&slots));
            slots
        })
    }
}

/// One endpoint's connection limit.
#[derive(Clone, Debug)]
pub(crate) struct EndpointLimit {
    pub(crate) slots: Arc<SlotCounts>,
    /// Maximum sessions.
    pub(crate) max: u32,
    /// Maximum waiting sessions.
    pub(crate) max_waiting: u32,
    /// With `scope: Cluster`, this counts the sessions in place of `slots`.
    pub(crate) cluster: Option<Arc<LimitChain>>,
}

impl EndpointLimit {
    /// Whether a session would have to wait. A cluster-wide limit shows that only to a session that asks for a share.
    pub(crate) fn is_reached(&self) -> bool {
        let SlotCounts { taken, waiting } = &*self.slots;
        self.cluster.is_none()
            && (taken.load(Ordering::SeqCst) >= u64::from(self.max) || waiting.load(Ordering::SeqCst) > 0)
    }
}

/// A session's slot at an endpoint, or its position in the wait queue.
#[derive(Debug)]
pub(crate) struct EndpointSlot {
    shared: Arc<Shared>,
    limit: EndpointLimit,
    is_waiting: bool,
    cluster: Option<ClusterPermit>,
}

/// The endpoint is at its limit, and its wait queue is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl EndpointSlot {
    /// Acquires a slot or joins the wait queue.
    pub(crate) fn take(shared: &Arc<Shared>, limit: &EndpointLimit) -> Result<Box<EndpointSlot>, Full> {
        if let Some(chain) = &limit.cluster {
            let permit = ClusterPermit::enter(chain, ALL_CLIENTS, limit.max_waiting, shared, shared.clock.now())
                .map_err(|_| Full)?;
            return Ok(EndpointSlot::new(shared, limit.clone(), Some(permit)));
        }
        let mut slot = EndpointSlot::new(shared, limit.clone(), None);
        let slots = &limit.slots;
        // New sessions must not overtake waiting ones.
        if slots.waiting.load(Ordering::SeqCst) == 0 && slots.enter(limit.max) {
            return Ok(slot);
        }
        // `SeqCst` here and on release: either the release sees this waiter, or this waiter sees the free slot.
        let waiting = slots.waiting.fetch_add(1, Ordering::SeqCst);
        shared.guards.waiting_for_slots.fetch_add(1, Ordering::SeqCst);
        shared.metrics.sessions_waiting.increment(1);
        slot.is_waiting = true;
        let is_full = waiting >= u64::from(limit.max_waiting);
        if (waiting == 0 || is_full) && slot.try_acquire() {
            return Ok(slot);
        }
        if is_full { Err(Full) } else { Ok(slot) }
    }

    /// Acquires a slot for a session that was admitted elsewhere, beyond the limit if need be.
    pub(crate) fn readmit(shared: &Arc<Shared>, limit: EndpointLimit) -> Option<Box<EndpointSlot>> {
        if let Some(chain) = &limit.cluster {
            let permit = ClusterPermit::readmit(chain, ALL_CLIENTS, shared);
            return Some(EndpointSlot::new(shared, limit, Some(permit)));
        }
        let unlimited = EndpointLimit {
            max: u32::MAX,
            max_waiting: 0,
            ..limit
        };
        EndpointSlot::take(shared, &unlimited).ok()
    }

    /// Whether the session has yet to wait.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Tries to acquire a slot for a waiting session, and returns whether it has one. With `scope: Cluster`, it may turn
    /// out only now that the endpoint and the queue are full.
    pub(crate) fn retry(&mut self, now: Micros) -> Result<bool, Full> {
        let Some(permit) = &mut self.cluster else {
            return Ok(self.try_acquire());
        };
        permit.advance(now).map_err(|_| Full)?;
        if self.is_waiting && !permit.is_waiting() {
            self.leave_queue();
        }
        Ok(!self.is_waiting)
    }

    /// Whether the slot belongs to this limit.
    pub(crate) fn is_for(&self, limit: Option<&EndpointLimit>) -> bool {
        limit.is_some_and(|limit| Arc::ptr_eq(&self.limit.slots, &limit.slots))
    }

    fn new(shared: &Arc<Shared>, limit: EndpointLimit, cluster: Option<ClusterPermit>) -> Box<EndpointSlot> {
        let is_waiting = cluster.as_ref().is_some_and(ClusterPermit::is_waiting);
        if is_waiting {
            shared.metrics.sessions_waiting.increment(1);
        }
        Box::new(EndpointSlot {
            shared: Arc::clone(shared),
            limit,
            is_waiting,
            cluster,
        })
    }

    fn try_acquire(&mut self) -> bool {
        if self.is_waiting && self.limit.slots.enter(self.limit.max) {
            self.leave_queue();
        }
        !self.is_waiting
    }

    fn leave_queue(&mut self) {
        self.is_waiting = false;
        if self.cluster.is_none() {
            self.limit.slots.waiting.fetch_sub(1, Ordering::SeqCst);
            self.shared.guards.waiting_for_slots.fetch_sub(1, Ordering::SeqCst);
        }
        self.shared.metrics.sessions_waiting.decrement(1);
    }
}

impl Drop for EndpointSlot {
    fn drop(&mut self) {
        if self.is_waiting {
            return self.leave_queue();
        }
        if self.cluster.is_some() {
            return;
        }
        self.limit.slots.taken.fetch_sub(1, Ordering::SeqCst);
        // A session that waits at another endpoint may move here.
        if self.shared.guards.waiting_for_slots.load(Ordering::SeqCst) > 0 {
            for worker in &self.shared.workers {
                worker.wake();
            }
        }
    }
}

impl SlotCounts {
    fn enter(&self, max: u32) -> bool {
        let free = |taken| (taken < u64::from(max)).then_some(taken + 1);
        self.taken.try_update(Ordering::SeqCst, Ordering::SeqCst, free).is_ok()
    }
}
