//! The data that a worker's UDP components share.

use std::rc::Rc;
use std::sync::Arc;

use crate::core::slab::Slab;
use crate::io::clock::CachedClock;
use crate::state::Shared;
use crate::udp::listener_socket::ListenerSocket;
use crate::udp::record::Record;
use crate::udp::retry::Retries;
use crate::udp::stats::UdpStats;
use crate::udp::store::FlowStore;

/// Lent to the sender, the driver and the stale sweep for each call.
#[derive(Debug)]
pub(super) struct UdpState {
    pub(super) shared: Arc<Shared>,
    pub(super) worker_index: usize,
    pub(super) clock: CachedClock,
    pub(super) listeners: Slab<ListenerSocket>,
    pub(super) records: FlowStore,
    pub(super) stats: UdpStats,
    pub(super) retries: Retries,
}

impl UdpState {
    pub(super) fn new(shared: &Arc<Shared>, worker_index: usize, clock: CachedClock) -> UdpState {
        UdpState {
            shared: Arc::clone(shared),
            worker_index,
            listeners: Slab::default(),
            records: FlowStore::new(shared.udp.seed, clock.now()),
            stats: UdpStats::new(shared, clock.clone()),
            retries: Retries::default(),
            clock,
        }
    }

    /// Whether a flow has its listener's current state.
    pub(super) fn is_current(&self, record: &Record) -> bool {
        let listener = self.listeners.get(record.listener);
        listener.is_some_and(|listener| match &listener.quic_port {
            None => Rc::ptr_eq(&listener.listener_state, &record.listener_state),
            Some(port) => record.quic_port().is_some_and(|own| Rc::ptr_eq(own, port)),
        })
    }
}
