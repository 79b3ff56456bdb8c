//! Hands the QUIC flows of NAT routes over to kernel forwarding, so that their endpoints see no change at a failover (`docs/tasks/quic.md`).
//!
//! The flow keeps its record and its socket. Its timer adds the kernel's counters to the session, and gives the kernel the connection IDs
//! that the flow has learned. Datagrams that the kernel does not recognize arrive as before.

use std::cell::Cell;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;
use std::time::Duration;

use guideway_accounting::handover::quic::{KernelFlow, KernelFlowState, QuicPath, Traffic};
use guideway_accounting::handover::{HandoverError, Source};
use guideway_plan::session::{Handover, HandoverFailure};

use crate::core::close_reason::CloseReason;
use crate::core::flow::{Event, State, Step};
use crate::core::flow_id::FlowId;
use crate::core::handover_schedule::DELAY;
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::flows::ports::Lease;
use crate::udp::Flows;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::Record;
use crate::udp::replication::flow_key;
use crate::udp::stats::UdpStats;

/// How often the kernel's counters are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time until the next try while the forwarder is locked.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Source ports that a flow tries to bind.
const BIND_TRIES: usize = 8;

/// A QUIC flow's part in a handover.
#[derive(Debug)]
pub(in crate::udp) struct QuicHandover {
    pub(in crate::udp) status: Handover,
    /// `None` if the flow stays in the proxy for good.
    pub(in crate::udp) due: Option<Micros>,
    /// The kernel's counters as of the last poll.
    pub(in crate::udp) counted: Option<Traffic>,
    kernel_flow: Option<Box<dyn KernelFlow>>,
    /// Whether the client has used an ID of the endpoint since the last failure. A spoofed client knows none.
    is_confirmed: Cell<bool>,
    /// Whether another node or process has handed the flow over, so that it needs no further proof.
    is_resumed: bool,
    /// The flow's datagrams from the client as of the last poll.
    requests: u64,
}

/// The result of [`QuicHandover::connect`]: a socket unless the caller is to open one as usual, and the flow's state if it has one.
pub(in crate::udp) type NatSocket = (Option<(OwnedFd, Lease)>, Option<Box<QuicHandover>>);

impl QuicHandover {
    fn new(status: Handover, due: Option<Micros>) -> Box<QuicHandover> {
        Box::new(QuicHandover {
            status,
            due,
            counted: None,
            kernel_flow: None,
            is_confirmed: Cell::new(false),
            is_resumed: false,
            requests: 0,
        })
    }

    /// Continues with what the previous process has `counted`, which is `None` if it had not handed the flow over yet.
    pub(in crate::udp) fn imported(counted: Option<Traffic>, now: Micros) -> Box<QuicHandover> {
        let mut handover = QuicHandover::new(Handover::Pending, Some(now));
        (handover.counted, handover.is_resumed) = (counted, counted.is_some());
        handover
    }

    /// Connects a new flow from the source that it has had on another node, or else from a NAT source if its route is handed over.
    /// `is_transparent` says that it will have the client's address instead.
    pub(in crate::udp) fn connect(
        shared: &Shared,
        route: &UdpListenerState,
        (id, endpoint): (FlowId, SocketAddr),
        is_transparent: bool,
        now: Micros,
    ) -> NatSocket {
        let (Some(kernel), Some(path)) = (shared.kernel_forwarding(), path(route, id, endpoint)) else {
            return (None, None);
        };
        let connect = |source| shared.udp.ports.connect_nat(endpoint, source).ok();
        let has_moved = !shared.replicas.of_flow(flow_key(id)).is_empty();
        if has_moved && let Some(connected) = kernel.quic_source(&path).and_then(connect) {
            let mut handover = QuicHandover::new(Handover::Pending, Some(now));
            handover.is_resumed = true;
            return (Some(connected), Some(handover));
        }
        let listener = route.base.counters.names.listener_socket();
        let pending = || QuicHandover::new(Handover::Pending, Some(now.after(DELAY)));
        if is_transparent {
            return (None, kernel.takes_route(listener, path.pool).then(pending));
        }
        for _ in 0..BIND_TRIES {
            match kernel.source(listener, path.pool, path.client.ip(), endpoint) {
                Source::NotWanted => return (None, None),
                Source::Unavailable => break,
                Source::Address(source) => {
                    if let Some(connected) = connect(source) {
                        return (Some(connected), Some(pending()));
                    }
                }
            }
        }
        let failure = HandoverFailure::NoSourceAddress;
        shared.metrics.handover_failed(failure);
        (None, Some(QuicHandover::new(Handover::Failed(failure), None)))
    }

    /// Call for a client's datagram that has a short header with one of the flow's IDs.
    #[inline]
    pub(super) fn confirm(&self) {
        self.is_confirmed.set(true);
    }
}

fn path(route: &UdpListenerState, id: FlowId, endpoint: SocketAddr) -> Option<QuicPath> {
    Some(QuicPath {
        client: id.client(),
        listener: id.dialled(),
        pool: route.base.pool()?.number,
        endpoint,
    })
}

impl Flows {
    /// Tries the handover of a flow, or brings both sides up to date after it. Returns why the flow must close, if it must.
    pub(in crate::udp) fn poll_handover(&mut self, key: Key) -> Option<CloseReason> {
        let record = self.state.records.get(key)?;
        record.handover()?.due?;
        // The kernel knows nothing of the other flows' IDs, and one GRO batch may have datagrams for several flows.
        let is_only_flow = self.flows_of(record.id.unsplit()).len() == 1;
        let (shared, now) = (&self.state.shared, self.state.clock.now());
        let record = self.state.records.get_mut(key)?;
        let interval = record.try_handover(shared, now);
        let step = record.count_forwarded(shared, &mut self.state.stats, now);
        record.offer_connection_ids(is_only_flow, now);
        record.handover_mut()?.due = Some(now.after(interval));
        (step == Step::DeliverLast).then_some(CloseReason::RepliesDone)
    }

    /// Adds what the kernel has forwarded for a flow to its session.
    pub(in crate::udp) fn count_forwarded(&mut self, key: Key) {
        if let Some(record) = self.state.records.get_mut(key) {
            record.count_forwarded(&self.state.shared, &mut self.state.stats, self.state.clock.now());
        }
    }
}

impl Record {
    #[inline]
    pub(in crate::udp) fn handover(&self) -> Option<&QuicHandover> {
        self.quic.as_ref()?.handover.as_deref()
    }

    #[inline]
    fn handover_mut(&mut self) -> Option<&mut QuicHandover> {
        self.quic.as_mut()?.handover.as_deref_mut()
    }

    /// Ends its flow in the kernel, if it has one.
    pub(in crate::udp) fn close_kernel_flow(&mut self) {
        if let Some(kernel_flow) = self.handover_mut().and_then(|handover| handover.kernel_flow.take()) {
            kernel_flow.close();
        }
    }

    /// Hands an established flow over. Returns the time until the next poll.
    fn try_handover(&mut self, shared: &Shared, now: Micros) -> Duration {
        let interval = now.since(self.opened).clamp(DELAY, POLL_INTERVAL);
        let (is_answered, idle_timeout) = (self.flow.datagrams()[1] > 0, self.flow.idle_timeout());
        let source = SocketAddr::new(self.lease.source, self.lease.port);
        let path = path(&self.listener_state, self.id, self.endpoint.target());
        let (Some(handover), Some(path)) = (self.handover_mut(), path) else {
            return interval;
        };
        let is_ready = handover.is_resumed || (is_answered && handover.is_confirmed.get());
        let Some(kernel) = shared
            .kernel_forwarding()
            .filter(|_| is_ready && handover.kernel_flow.is_none())
        else {
            return interval;
        };
        match kernel.hand_over_quic(&path, source, idle_timeout) {
            Ok((kernel_flow, traffic)) => {
                shared.metrics.handovers.increment(u64::from(!handover.is_resumed));
                (handover.status, handover.kernel_flow) = (Handover::Done, Some(kernel_flow));
                handover.counted.get_or_insert(traffic);
            }
            Err(HandoverError::Busy | HandoverError::SegmentMissing) => return RETRY_INTERVAL,
            Err(HandoverError::Failed(failure)) => {
                if std::mem::replace(&mut handover.status, Handover::Failed(failure)) != Handover::Failed(failure) {
                    shared.metrics.handover_failed(failure);
                }
                handover.is_confirmed.set(failure == HandoverFailure::FlowTableFull);
            }
        }
        handover.is_resumed = false;
        interval
    }

    /// Treats the datagrams that the kernel has forwarded since the last poll as if they had arrived now.
    fn count_forwarded(&mut self, shared: &Shared, stats: &mut UdpStats, now: Micros) -> Step {
        let Some(Traffic { bytes, datagrams }) = self.take_forwarded() else {
            return Step::Nothing;
        };
        let [requests, replies] = datagrams.map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        let [request_bytes, reply_bytes] = bytes.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        if requests > 0 {
            self.flow.count_forwarded(requests, now);
            self.pin_serial = shared.pin_serial.load(Ordering::Acquire);
        }
        self.count_bytes(Side::Client, request_bytes, now);
        stats.relayed_at(&self.endpoint, Side::Client, request_bytes);
        stats.received(&self.listener_state, Side::Client, requests, request_bytes);
        let step = match replies {
            0 => Step::Nothing,
            _ => self.flow.on(Event::Replies(replies), now),
        };
        self.count_replies(replies, reply_bytes, stats);
        step
    }

    /// What the kernel has forwarded since the last call; `None` if that is nothing, or another node counts it.
    fn take_forwarded(&mut self) -> Option<Traffic> {
        let [requests, _] = self.flow.datagrams();
        let handover = self.handover_mut()?;
        let kernel_flow = handover.kernel_flow.as_ref()?;
        if std::mem::replace(&mut handover.requests, requests) != requests {
            kernel_flow.keep_alive();
        }
        let (total, is_local) = match kernel_flow.state() {
            KernelFlowState::Local(total) => (total, true),
            KernelFlowState::Remote(total) => (total, false),
            KernelFlowState::Ended => {
                (handover.status, handover.kernel_flow, handover.counted) = (Handover::Pending, None, None);
                handover.is_confirmed.set(false);
                return None;
            }
        };
        let before = handover
            .counted
            .replace(total)
            .filter(|before| is_local && *before != total)?;
        let since = |total: [u64; 2], before: [u64; 2]| [0, 1].map(|side| total[side].saturating_sub(before[side]));
        let (bytes, datagrams) = (
            since(total.bytes, before.bytes),
            since(total.datagrams, before.datagrams),
        );
        handover.requests += datagrams[Side::Client.index()];
        Some(Traffic { bytes, datagrams })
    }

    /// A flow that has lost its endpoint offers none, because its client's next datagram must select another. Neither does one whose
    /// replies must pass its reset filter.
    pub(super) fn offer_connection_ids(&mut self, is_only_flow: bool, now: Micros) {
        let is_answering = matches!(self.flow.state(), State::Answering { .. });
        let Some(quic) = self.quic.as_deref_mut() else { return };
        let is_offered = is_only_flow && is_answering && !quic.reset_filter.is_active(now);
        if let Some(kernel_flow) = quic
            .handover
            .as_mut()
            .and_then(|handover| handover.kernel_flow.as_mut())
        {
            let ids: Vec<&[u8]> = quic.state.ids.of_short_headers().filter(|_| is_offered).collect();
            kernel_flow.set_connection_ids(&ids);
        }
    }
}
