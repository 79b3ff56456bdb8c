//! A worker's metrics and access-log lines for UDP.

mod trace;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use guideway_accounting::{Batch, ClosedRecord, Closing, Line, Tracer, UdpCounters};
use guideway_plan::diagnosis::{Basis, Cause};
use guideway_plan::node::Protocol;
use guideway_plan::session::LocalSessionId;
use guideway_plan::trace::Step;
use guideway_plan::{Incarnation, NodeId};
use rustix::io::Errno;

use crate::core::close_reason::CloseReason;
use crate::core::drops::DropReason;
use crate::core::failure_patterns;
use crate::core::flow::{self, Flow, State};
use crate::core::flow_id::FlowId;
use crate::core::selection::ConnectFailure;
use crate::core::session::Side;
use crate::core::time::Micros;
use crate::io::clock::CachedClock;
use crate::io::sockets;
use crate::listener::session_ids::session_uid;
use crate::state::Shared;
use crate::telemetry::ejections::Ejections;
use crate::telemetry::ejections::flows::FlowOutcome;
use crate::telemetry::{Counters, EndpointCounters};
use crate::udp::Arrival;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::Record;

/// How often counters and log lines are flushed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);

/// One worker's UDP counters and access log buffer.
#[derive(Debug)]
pub(super) struct UdpStats {
    clock: CachedClock,
    /// The generation of the worker's plan.
    pub(super) generation: u32,
    counters: Counters,
    datagrams: UdpCounters,
    log: Option<Batch>,
    open_lines: bool,
    /// The node and its incarnation, for the IDs of sessions.
    identity: (NodeId, Incarnation),
    flushed: Micros,
    ejections: Arc<Ejections>,
    tracer: Arc<Tracer>,
}

impl UdpStats {
    pub(super) fn new(shared: &Arc<Shared>, clock: CachedClock) -> UdpStats {
        UdpStats {
            clock,
            generation: 0,
            counters: shared.accounting.counters(&shared.guards.fair_share),
            datagrams: shared.accounting.udp_counters(),
            log: shared.accounting.log_batch(),
            open_lines: shared.config.access_log.open_lines,
            identity: shared.config.identity,
            flushed: Micros(0),
            ejections: Arc::clone(&shared.ejections),
            tracer: Arc::clone(shared.accounting.tracer()),
        }
    }

    pub(super) fn now(&self) -> Micros {
        self.clock.now()
    }

    pub(super) fn attempted(&mut self, listener_state: &UdpListenerState, endpoint: &Rc<EndpointCounters>, number: u8) {
        if number > 1 {
            self.counters.redispatched(&listener_state.base.counters);
        }
        self.counters.attempted(endpoint);
        self.counters
            .count_basis(&listener_state.base.counters, Basis::Attempts);
    }

    pub(super) fn connect_failed(
        &mut self,
        listener_state: &UdpListenerState,
        (client, endpoint): (SocketAddr, &Rc<EndpointCounters>),
        failure: ConnectFailure,
    ) {
        self.counters.connect_failed(endpoint, failure);
        self.counters.attempt_failed(&listener_state.base.counters);
        if failure.is_of_endpoint() {
            self.report_outcome(endpoint, FlowOutcome::Refused(client));
        }
        if let Some(cause) = failure_patterns::of_failure(failure) {
            self.counters
                .count_cause(&listener_state.base.counters, cause, Some(endpoint.address));
        }
    }

    pub(super) fn opened(&mut self, record: &Record, id: LocalSessionId) {
        self.counters.accepted(&record.listener_state.base.counters);
        self.counters.served(&record.listener_state.base.counters, 1);
        self.counters.port_taken(&record.endpoint);
        self.counters
            .relayed_at(&record.endpoint, Side::Client, record.bytes[Side::Client.index()]);
        let first = (
            u32::try_from(record.flow.datagrams()[0]).unwrap_or(u32::MAX),
            usize::try_from(record.bytes[0]).unwrap_or(usize::MAX),
        );
        self.trace_datagrams(record, Side::Client, first, || Step::Selected {
            why: record.attempt.why,
            attempt: record.attempt.number,
            source: None,
        });
        if !record.flow.is_one_way() {
            self.report_outcome(&record.endpoint, FlowOutcome::Opened(record.id.client()));
        }
        if self.open_lines {
            self.write(record, id, None);
        }
    }

    /// An inherited flow is active, but was not accepted by this process.
    pub(super) fn imported(&mut self, record: &Record) {
        self.counters.awaited(&record.listener_state.base.counters);
        self.counters.served(&record.listener_state.base.counters, 1);
        self.counters.port_taken(&record.endpoint);
    }

    /// A flow was admitted, but no endpoint could be connected to.
    pub(super) fn failed(
        &mut self,
        listener_state: &UdpListenerState,
        arrival: &Arrival,
        tries: u8,
        reason: CloseReason,
    ) {
        let id = arrival.id;
        self.counters.unopened(&listener_state.base.counters, reason);
        self.counters
            .count_basis(&listener_state.base.counters, Basis::Sessions);
        if let Some(log) = &mut self.log {
            log.push(Line {
                time: SystemTime::now(),
                id: None,
                protocol: Protocol::Udp,
                names: Arc::clone(&listener_state.base.counters.names),
                client: id.client(),
                peer: None,
                local: id.dialled(),
                source: None,
                endpoint: None,
                tries,
                connect_errno: None,
                hello: arrival.quic.as_ref().and_then(|opening| opening.flow.hello()),
                identity: None,
                closing: Some(Closing {
                    to_endpoint: 0,
                    to_client: Some(0),
                    datagrams: Some([0; 2]),
                    duration: Duration::ZERO,
                    performance: Default::default(),
                    reason,
                }),
            });
        }
    }

    /// A datagram opened no flow, whether it was denied or found no endpoint.
    pub(super) fn rejected(
        &mut self,
        listener_state: &UdpListenerState,
        id: FlowId,
        sni: Option<Arc<str>>,
        reason: CloseReason,
    ) {
        let record = ClosedRecord {
            port: id.dialled().port(),
            sni,
            ..ClosedRecord::new(Protocol::Udp, id.client(), reason)
        };
        self.counters.rejected(&listener_state.base.counters, record);
    }

    /// Times a flow's first reply.
    pub(super) fn first_reply(&mut self, record: &mut Record) {
        let took = self.clock.now().since(record.opened);
        record.response_us = std::num::NonZeroU32::new(u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(1));
        let measurement = guideway_accounting::measurement::Measurement::ResponseTime(took);
        self.counters
            .measured(&record.listener_state.base.counters, &record.endpoint, measurement);
    }

    /// Counts bytes of an open flow for its endpoint.
    pub(super) fn relayed_at(&mut self, endpoint: &Rc<EndpointCounters>, from: Side, bytes: usize) {
        self.counters.relayed_at(endpoint, from, bytes as u64);
    }

    /// Counts and logs a closed flow. Its socket must still be open.
    pub(super) fn closed(&mut self, record: &Record, id: LocalSessionId, reason: CloseReason) {
        self.trace(
            &record.listener_state,
            record.id,
            Some(record.endpoint.target()),
            || Step::Closed(reason.as_str().to_owned()),
        );
        let duration = self.clock.now().since(record.opened);
        self.counters
            .closed(&record.listener_state.base.counters, reason, duration);
        self.counters
            .count_basis(&record.listener_state.base.counters, Basis::Sessions);
        self.counters.served(&record.listener_state.base.counters, -1);
        self.counters.port_freed(&record.endpoint);
        // The only success that a one-way flow can show is that it ended without an error.
        if record.flow.is_one_way() && record.flow.state() == (State::Answering { errors: 0 }) {
            self.report_outcome(&record.endpoint, FlowOutcome::Succeeded);
        }
        let [to_endpoint, to_client] = record.bytes;
        let closed = ClosedRecord {
            session: Some((id, session_uid(self.identity, id))),
            port: record.id.dialled().port(),
            source: Some(sockets::local_address(&record.socket)),
            endpoint: Some(record.endpoint.address),
            connected: true,
            tries: record.attempt.number,
            bytes_from_client: to_endpoint,
            bytes_from_endpoint: Some(to_client),
            duration,
            sni: record.server_name(),
            performance: record.performance(),
            ..ClosedRecord::new(Protocol::Udp, record.id.client(), reason)
        };
        self.counters
            .record(&record.listener_state.base.counters, Some(&record.endpoint), closed);
        self.write(
            record,
            id,
            Some(Closing {
                to_endpoint,
                to_client: Some(to_client),
                datagrams: Some(record.flow.datagrams()),
                performance: record.performance(),
                duration,
                reason,
            }),
        );
    }

    /// Counts client datagrams; `is_answered` says whether the flow has had a reply.
    pub(super) fn count_requests(&mut self, listener_state: &UdpListenerState, is_answered: bool, arrival: &Arrival) {
        self.received(listener_state, Side::Client, arrival.datagrams(), arrival.range.len());
        if !is_answered {
            self.datagrams
                .unanswered(&listener_state.datagrams, u64::from(arrival.datagrams()));
        }
    }

    /// Counts datagrams received from one side.
    pub(super) fn received(&mut self, listener_state: &UdpListenerState, from: Side, datagrams: u32, bytes: usize) {
        self.datagrams
            .received(&listener_state.datagrams, from, u64::from(datagrams));
        self.counters.relayed(&listener_state.base.counters, from, bytes as u64);
    }

    pub(super) fn handed_over(&mut self, listener_state: &UdpListenerState, datagrams: u32) {
        self.datagrams
            .handed_over(&listener_state.datagrams, u64::from(datagrams));
    }

    pub(super) fn dropped(&mut self, listener_state: &UdpListenerState, reason: DropReason, datagrams: usize) {
        self.datagrams
            .dropped(&listener_state.datagrams, reason, datagrams as u64);
    }

    /// An ICMP error came back for a datagram to an endpoint.
    pub(super) fn icmp_error(&mut self, endpoint: &Rc<EndpointCounters>) {
        self.counters.icmp(endpoint);
    }

    /// The endpoint, or a router before it, refused a datagram of a flow.
    pub(super) fn refused(
        &mut self,
        listener_state: &UdpListenerState,
        (client, endpoint): (SocketAddr, &Rc<EndpointCounters>),
        flow: &mut Flow,
    ) {
        flow.on(flow::Event::Error, self.clock.now());
        self.report_outcome(endpoint, FlowOutcome::Refused(client));
        let counters = &listener_state.base.counters;
        self.counters
            .count_cause(counters, Cause::DatagramsRefused, Some(endpoint.address));
        if flow.is_one_way() {
            self.counters.one_way_refused(counters);
        }
    }

    /// Reports a flow's outcome to the passive health check.
    pub(super) fn report_outcome(&self, endpoint: &EndpointCounters, outcome: FlowOutcome) {
        if let Some(passive_check) = &endpoint.passive_check {
            self.ejections.record_flow(passive_check, outcome, self.clock.now());
        }
    }

    /// When [`UdpStats::flush`] is due; `None` if there is nothing to flush.
    pub(super) fn flush_deadline(&self) -> Option<Micros> {
        let waiting = self.counters.is_dirty()
            || self.datagrams.is_dirty()
            || self.log.as_ref().is_some_and(|log| !log.is_empty());
        waiting.then(|| self.flushed.after(FLUSH_INTERVAL))
    }

    /// Flushes counters and log lines.
    pub(super) fn flush(&mut self) {
        self.flushed = self.clock.now();
        self.counters.flush();
        self.datagrams.flush();
        if let Some(log) = &mut self.log {
            log.flush();
        }
    }

    fn write(&mut self, record: &Record, id: LocalSessionId, closing: Option<Closing>) {
        let Some(log) = &mut self.log else { return };
        log.push(Line {
            time: SystemTime::now(),
            id: Some(session_uid(self.identity, id)),
            protocol: Protocol::Udp,
            names: Arc::clone(&record.listener_state.base.counters.names),
            client: record.id.client(),
            peer: None,
            local: record.id.dialled(),
            source: Some(sockets::local_address(&record.socket)),
            endpoint: Some(record.endpoint.address),
            tries: record.attempt.number,
            connect_errno: None,
            hello: record.quic.as_ref().and_then(|quic| quic.hello()),
            identity: None,
            closing,
        });
    }
}

/// Maps a send error to a drop reason.
pub(super) fn drop_reason(errno: Errno) -> DropReason {
    match errno {
        Errno::AGAIN | Errno::NOBUFS | Errno::NOMEM => DropReason::NoRoom,
        Errno::MSGSIZE => DropReason::TooLong,
        _ => DropReason::Unsendable,
    }
}
