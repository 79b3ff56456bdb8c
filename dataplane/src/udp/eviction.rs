//! Makes room for a new flow at a limit that no policy has set. A client that sends each request from a new port would otherwise fill
//! the limit with flows that it never uses again. The BPF program does the same (`dataplane/forwarding/bpf/eviction.h`).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Flows;
use super::listener_socket::UdpListenerState;
use super::record::Record;
use crate::admission::fair_share;
use crate::core::close_reason::CloseReason;
use crate::io::uring::reactor::Reactor;
use crate::state::Admission;
use crate::state::limits::masked;

/// How long a flow must be idle before it gives way.
const MIN_IDLE: Duration = Duration::from_secs(1);
/// The slots that are compared. They are spread over the worker's table, so the flow is the oldest only of a sample.
const SAMPLES: u32 = 128;

/// The limit that a new flow has met.
#[derive(Clone, Copy, Debug)]
enum Shortage {
    /// The listener's flows, or the process's file descriptors.
    Flows,
    FlowsOfClient(IpAddr),
    PortsToward(SocketAddr),
}

impl Flows {
    /// Counts a new flow toward the file descriptors and its listener's limits.
    pub(super) fn count_flow(
        &mut self,
        ring: &mut Option<Reactor>,
        listener: &UdpListenerState,
        client: IpAddr,
        hash: u64,
    ) -> Result<(), CloseReason> {
        if self.state.shared.reserve_flow() != Admission::Granted {
            return Err(CloseReason::Overload);
        }
        let (counts, limits) = (&listener.flow_counts, listener.limits);
        if counts.admit(client, limits) {
            return Ok(());
        }
        let (may_evict, shortage) = match counts.is_client_full(client, limits) {
            true => (listener.evicts_at_client_limit, Shortage::FlowsOfClient(client)),
            false => (listener.evicts_at_limit, Shortage::Flows),
        };
        if may_evict && self.evict(ring, listener, shortage, hash) && counts.admit(client, limits) {
            return Ok(());
        }
        self.state.shared.release_flow();
        Err(CloseReason::FlowLimit)
    }

    /// Evicts a flow if the listener has nearly used up its share of the file descriptors.
    pub(super) fn keep_descriptors_free(&mut self, ring: &mut Option<Reactor>, listener: &UdpListenerState, hash: u64) {
        if fair_share::is_nearly_used(&listener.base.counters, &self.state.shared) {
            self.evict(ring, listener, Shortage::Flows, hash);
        }
    }

    /// Evicts a flow to an endpoint if the ports from a source address toward it are nearly used up.
    pub(super) fn keep_ports_free(
        &mut self,
        ring: &mut Option<Reactor>,
        listener: &UdpListenerState,
        (endpoint, source): (SocketAddr, Option<IpAddr>),
        hash: u64,
    ) {
        let udp = &self.state.shared.udp;
        if udp
            .ports
            .are_scarce(endpoint, source, udp.flows.load(Ordering::Relaxed))
        {
            self.evict(ring, listener, Shortage::PortsToward(endpoint), hash);
        }
    }

    /// Closes the listener's oldest idle flow that has had its answer and eases the shortage. Returns whether there was one.
    fn evict(
        &mut self,
        ring: &mut Option<Reactor>,
        listener: &UdpListenerState,
        shortage: Shortage,
        hash: u64,
    ) -> bool {
        let (records, now, prefix) = (&self.state.records, self.state.clock.now(), listener.limits.client);
        let helps = |record: &Record| match shortage {
            Shortage::Flows => true,
            Shortage::FlowsOfClient(client) => masked(record.id.client().ip(), prefix) == masked(client, prefix),
            Shortage::PortsToward(endpoint) => record.endpoint.target() == endpoint,
        };
        let stride = records.slots() / SAMPLES + 1;
        let first = (hash >> 32) as u32 % stride;
        let mut oldest = None;
        for index in (first..records.slots()).step_by(stride as usize) {
            let Some(record) = records.tenant(index) else { continue };
            let Some(idle) = record
                .flow
                .evictable_for(self.state.shared.config.udp_idle_timeout, now)
            else {
                continue;
            };
            let is_own = Arc::ptr_eq(&record.listener_state.flow_counts, &listener.flow_counts);
            if idle >= MIN_IDLE && is_own && record.quic.is_none() && helps(record) {
                oldest = oldest.max(Some((idle, index)));
            }
        }
        let Some(key) = oldest.and_then(|(_, index)| records.key(index)) else {
            return false;
        };
        self.close(ring, key, CloseReason::IdleTimeout);
        true
    }
}
