//! Keeps one listener from taking all of a node's sessions, by a dynamic threshold as switches use it for shared buffers: a listener
//! may grow while it holds at most [`FACTOR`] times what is still free.
//!
//! So one listener gets 16/17 of the capacity, a second one 16/17 of the rest, and one with few sessions is admitted until the node is
//! full. No capacity is set aside for listeners that do not use it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use guideway_model::Plan;
use guideway_model::node::{Protocol, SocketKey};
use guideway_model::plan::{ListenerName, ListenerService};

use crate::descriptors::{OF_FLOW, OF_SESSION};
use crate::metrics::tally::{ListenerTally, Names};
use crate::shared::Shared;

const FACTOR: u64 = 16;

type Counters = BTreeMap<(SocketKey, Arc<ListenerName>), Weak<AtomicI64>>;

/// The active sessions of each listener, over all threads.
#[derive(Debug, Default)]
pub(crate) struct FairShare {
    counters: Mutex<Counters>,
    /// The plan has more than one listener. A single one may have everything.
    is_enforced: AtomicBool,
}

impl FairShare {
    /// The counter of a listener, the same for all threads and plans.
    pub(crate) fn counter(&self, names: &Names) -> Arc<AtomicI64> {
        let mut counters = self.counters();
        let known = counters.entry((names.socket, Arc::clone(&names.listener))).or_default();
        let counter = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&counter);
        counter
    }

    /// Takes note of a new plan, and forgets the counters that nothing uses any more.
    pub(crate) fn adopt(&self, plan: &Plan) {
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

/// Whether a listener's share allows a new session; counts it if not.
pub(crate) fn admits(listener: &ListenerTally, shared: &Shared) -> bool {
    let shares = &shared.guards.fair_share;
    if !shares.is_enforced.load(Ordering::Relaxed) {
        return true;
    }
    let each = match listener.names.socket.protocol {
        Protocol::Tcp => OF_SESSION,
        Protocol::Udp => OF_FLOW,
    };
    let sessions = u64::try_from(listener.active_on_node(shares).load(Ordering::Relaxed)).unwrap_or(0);
    let admits = sessions * each / FACTOR <= shared.free_descriptors();
    if !admits {
        shared.metrics.fair_share_refusals.increment(1);
    }
    admits
}
