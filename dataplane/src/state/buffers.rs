//! Charges buffered bytes to the node's budget and to their namespace.
//!
//! A spent budget slows sessions down and refuses long ClientHellos. That spares the namespaces that are within their
//! part of a reserve, so the stalled connections of one do not affect the others.

use std::sync::atomic::Ordering;

use guideway_accounting::ListenerCounters;

use crate::state::Shared;

/// The reserve is the budget divided by this. It comes on top of the budget, in equal parts for the namespaces.
const RESERVE_DIVISOR: usize = 4;

impl Shared {
    /// Takes `bytes`, beyond the budget if need be. A session must release them before it is routed to another listener.
    pub(crate) fn take_buffer(&self, listener: &ListenerCounters, bytes: usize) {
        if bytes > 0 {
            self.buffers.take(bytes);
            let usage = listener.namespace_usage(&self.guards.fair_share);
            usage.buffered_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn release_buffer(&self, listener: &ListenerCounters, bytes: usize) {
        if bytes > 0 {
            self.buffers.release(bytes);
            let usage = listener.namespace_usage(&self.guards.fair_share);
            usage.buffered_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Whether the listener's sessions must save buffer memory.
    #[inline]
    pub(crate) fn are_buffers_spent(&self, listener: &ListenerCounters) -> bool {
        self.buffers.is_spent() && {
            let shares = &self.guards.fair_share;
            let held = listener.namespace_usage(shares).buffered_bytes.load(Ordering::Relaxed);
            held >= self.buffers.limit() / RESERVE_DIVISOR / shares.namespaces().max(1)
        }
    }
}
