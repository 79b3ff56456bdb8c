//! Keeps one listener from taking all of a node's sessions, by a dynamic threshold as switches use it for shared
//! buffers: a listener may grow while it holds at most [`FACTOR`] times what is still free.
//!
//! So one listener gets 16/17 of the capacity, a second one 16/17 of the rest, and one with few sessions is admitted
//! until the node is full. No capacity is set aside for listeners that do not use it.
//!
//! With several namespaces, a listener is charged the mean of what it holds and what its namespace holds. So any number
//! of listeners gives a namespace at most 32/33, and a quiet listener still gets in beside the flooded ones of its own
//! namespace. This covers connections that wait for their first bytes, which the flow quota may not count.

use std::sync::atomic::{AtomicI64, Ordering};

use guideway_accounting::ListenerCounters;
use guideway_plan::node::Protocol;

use crate::state::Shared;
use crate::state::descriptors::{PER_FLOW, PER_SESSION};

const FACTOR: u64 = 16;
/// More than the flows that the workers open in one round.
const MAX_MARGIN: u64 = 256;

/// Whether a listener's share allows a new session; counts it if not.
pub(crate) fn admits(listener: &ListenerCounters, shared: &Shared) -> bool {
    let admits = needed(listener, shared) <= shared.free_descriptors();
    if !admits {
        shared.metrics.fair_share_refusals.increment(1);
    }
    admits
}

/// Whether few more sessions would exhaust the listener's share, or the node. A UDP flow must give way before that, because io_uring
/// closes its socket later.
pub(crate) fn is_nearly_used(listener: &ListenerCounters, shared: &Shared) -> bool {
    let margin = (shared.capacity.load(Ordering::Relaxed) / 32).min(MAX_MARGIN);
    needed(listener, shared) + margin >= shared.free_descriptors()
}

/// The descriptors that must be free for the listener to grow.
fn needed(listener: &ListenerCounters, shared: &Shared) -> u64 {
    let shares = &shared.guards.fair_share;
    if !shares.is_enforced.load(Ordering::Relaxed) {
        return 0;
    }
    let each = match listener.names.socket.protocol {
        Protocol::Tcp => PER_SESSION,
        Protocol::Udp => PER_FLOW,
    };
    let count = |active: &AtomicI64| u64::try_from(active.load(Ordering::Relaxed)).unwrap_or(0);
    let mut held = count(listener.active_on_node(shares)) * each;
    if shares.namespaces() > 1 {
        let usage = listener.namespace_usage(shares);
        held = held.midpoint(count(&usage.connections) * PER_SESSION + count(&usage.flows) * PER_FLOW);
    }
    held / FACTOR
}
