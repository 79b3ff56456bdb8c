//! Endpoint selection in pools that have another algorithm than Maglev, standby endpoints or an affinity group.

use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::flow::FlowKey;
use guideway_plan::pin::PinKey;
use guideway_plan::plan::{Algorithm, Choice, KeyKind, Pool, Why};

use super::{ListenerState, Selection, avoided, skip_unhealthy};
use crate::core::close_reason::CloseReason;
use crate::core::scheduler::Rotation;
use crate::core::selection::{self, Attempt};
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::affinity::{self, AffinityRef};
use crate::state::schedulers::{Counted, SharedScheduler};

#[derive(Debug, Default)]
pub(super) struct Balancer {
    /// Looked up for the first session.
    scheduler: OnceCell<Arc<SharedScheduler>>,
    rotation: RefCell<Rotation>,
}

impl ListenerState {
    /// Whether each datagram is balanced by itself.
    pub(crate) fn is_per_datagram(&self) -> bool {
        self.pool().is_some_and(|pool| pool.balancing.per_datagram)
    }

    /// Where the next datagram goes under per-datagram balancing.
    pub(crate) fn choose_for_datagram(&self, shared: &Shared, now: Micros) -> Result<Attempt, CloseReason> {
        let pool = self.pool().ok_or(CloseReason::NoRoute)?;
        let avoided = avoided(pool, shared, now);
        let is_avoided = |entry: u16| avoided.as_ref().is_some_and(|avoided| avoided(entry));
        let attempt = self.balancer.rotation.borrow_mut().select(pool, now, is_avoided);
        attempt.map_err(selection::refusal)
    }

    /// Leaves an entry out of per-datagram balancing for a while.
    pub(crate) fn suspend(&self, entry: u16, now: Micros) {
        self.balancer.rotation.borrow_mut().suspend(entry, now);
    }

    /// The first attempt of a session with this key and hash: by its pin, else by its affinity entry, else by the
    /// algorithm.
    #[inline(never)]
    pub(super) fn choose_balanced(
        &self,
        pool: &Pool,
        (key, hash): (FlowKey, u64),
        shared: &Arc<Shared>,
        now: Micros,
        pinned: impl FnOnce(&PinKey) -> Option<SocketAddr>,
    ) -> Result<Selection, CloseReason> {
        let kind = pool.key_kind(self.socket.protocol);
        let select = |choice: Choice| pool.naming_standby(self.by_algorithm(pool, choice, shared, now));
        let taken = if kind == KeyKind::Client {
            affinity::acquire(shared, pool, (key, hash), now, select)
        } else {
            let pinned = if kind.is_pinned() {
                pinned(&pool.pin_key(key))
            } else {
                None
            };
            let choice = pool.choose(kind, hash, pinned);
            choice.map(|choice| (Attempt::first(select(choice)), None))
        };
        let (attempt, affinity_ref) = taken.map_err(selection::refusal)?;
        let first = Selection {
            affinity_ref,
            ..Selection::new(attempt)
        };
        let mut first = self.keep_family(pool, hash, skip_unhealthy(pool, hash, first, shared, now), shared, now);
        if pool.balancing.algorithm == Algorithm::LeastConnections
            && let Some(endpoint) = pool.address(first.attempt.entry)
        {
            let counted = Counted::new(self.scheduler(pool, shared), endpoint);
            first.affinity_ref = Some(AffinityRef::counting(first.affinity_ref.take(), shared, counted));
        }
        Ok(first)
    }

    /// Overrides the Maglev choice with the pool's algorithm, unless the flow is pinned.
    fn by_algorithm(&self, pool: &Pool, choice: Choice, shared: &Shared, now: Micros) -> Choice {
        let Some(why) = pool.balancing.why().filter(|_| choice.why != Why::Pin) else {
            return choice;
        };
        let avoided = avoided(pool, shared, now);
        let is_avoided = |entry: u16| avoided.as_ref().is_some_and(|avoided| avoided(entry));
        let is_skipped = |entry: u16| is_avoided(entry) || self.is_other_family(pool, entry, shared);
        let selected = self.scheduler(pool, shared).lock().select(pool, is_skipped);
        Choice {
            entry: selected.unwrap_or(choice.entry),
            why,
        }
    }

    fn scheduler(&self, pool: &Pool, shared: &Shared) -> &Arc<SharedScheduler> {
        self.balancer.scheduler.get_or_init(|| shared.schedulers.of(&pool.id))
    }
}
