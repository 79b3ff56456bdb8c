//! Reports a flow's steps to packet traces.

use std::net::SocketAddr;

use guideway_plan::node::Protocol;
use guideway_plan::trace::{Packet, PacketKind, Step, TraceEvent};

use super::UdpStats;
use crate::core::drops::DropReason;
use crate::core::flow_id::FlowId;
use crate::core::session::Side;
use crate::telemetry::trace;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::Record;

impl UdpStats {
    /// [`UdpStats::dropped`], for datagrams whose flow is known.
    pub(in crate::udp) fn dropped_in(
        &mut self,
        listener_state: &UdpListenerState,
        id: FlowId,
        reason: DropReason,
        datagrams: usize,
    ) {
        self.dropped(listener_state, reason, datagrams);
        self.trace(listener_state, id, None, || Step::Dropped(reason.as_str().to_owned()));
    }

    /// Calls `step` only if the flow is traced.
    #[inline]
    pub(in crate::udp) fn trace(
        &self,
        listener_state: &UdpListenerState,
        id: FlowId,
        endpoint: Option<SocketAddr>,
        step: impl FnOnce() -> Step,
    ) {
        if self.tracer.is_active() {
            self.trace_flow(listener_state, id, endpoint, None, step);
        }
    }

    /// Traces datagrams that a flow passes on.
    #[inline]
    pub(in crate::udp) fn trace_datagrams(
        &self,
        record: &Record,
        from: Side,
        (datagrams, bytes): (u32, usize),
        step: impl FnOnce() -> Step,
    ) {
        if self.tracer.is_active() {
            let packet = Packet {
                from: trace::peer(from),
                kind: PacketKind::Datagrams(datagrams),
                bytes: bytes as u64,
            };
            let endpoint = Some(record.endpoint.target());
            self.trace_flow(&record.listener_state, record.id, endpoint, Some(packet), step);
        }
    }

    #[cold]
    fn trace_flow(
        &self,
        listener_state: &UdpListenerState,
        id: FlowId,
        endpoint: Option<SocketAddr>,
        packet: Option<Packet>,
        step: impl FnOnce() -> Step,
    ) {
        let (client, to) = (id.client(), id.dialled());
        if self.tracer.covers(Protocol::Udp, client.ip(), to.port()) {
            self.tracer.record(&TraceEvent {
                packet,
                endpoint,
                ..trace::event(&listener_state.base.counters.names, (client, to), step())
            });
        }
    }
}
