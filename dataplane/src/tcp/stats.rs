//! Per-session statistics, and the worker's metrics and access-log lines for TCP.

mod performance;
mod trace;
mod upgrade;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroI32, NonZeroU16, NonZeroU32};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use guideway_accounting::{Batch, ClosedRecord, Closing, HeaderKind, Line, ListenerCounters, Outcome, TlsInfo, Tracer};
use guideway_plan::diagnosis::{Basis, Cause};
use guideway_plan::node::Protocol;
use guideway_plan::plan::Why;
use guideway_plan::session::{LocalSessionId, Performance, RateMeter, TablePosition};
use guideway_plan::trace::Step;
use guideway_plan::values::ClientIdentity;
use guideway_plan::{Incarnation, NodeId};
use rustix::io::Errno;

use crate::core::client_hello::Hello;
use crate::core::close_reason::CloseReason;
use crate::core::ejection::Event;
use crate::core::exchange::Exchange;
use crate::core::expiry::Moments;
use crate::core::failure_patterns::{self, Course, TrafficFlags};
use crate::core::selection::{Attempt, ConnectFailure};
use crate::core::session::Side;
use crate::core::time::Micros;
use crate::io::clock::CachedClock;
use crate::io::sockets;
use crate::listener::session_ids::session_uid;
use crate::state::Shared;
use crate::telemetry::ejections::Ejections;
use crate::telemetry::trace::peer;
use crate::telemetry::{Counters, EndpointCounters};

/// How often counters and log lines are flushed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);
/// An endpoint that closes within this time of a PROXY header probably does not expect one.
const REJECTION_WINDOW: Duration = Duration::from_millis(10);

/// The statistics of one session.
#[derive(Debug)]
pub(crate) struct SessionStats {
    pub(crate) listener: Rc<ListenerCounters>,
    pub(crate) endpoint: Option<Rc<EndpointCounters>>,
    pub(crate) client: SocketAddr,
    /// The client socket, once the session has a record. A trace asks it for the local address, which is not kept.
    /// File descriptor 0 is standard input.
    pub(super) socket: Option<NonZeroI32>,
    pub(super) opened: Micros,
    /// When the current attempt began.
    pub(super) dialed: Micros,
    /// When the first byte was sent to the endpoint; meaningless before that.
    pub(super) asked: Micros,
    /// When a byte last moved.
    pub(super) touched: Micros,
    /// Bytes received from the client and from the endpoint.
    pub(super) bytes: [u64; 2],
    pub(super) meter: RateMeter,
    pub(super) tries: u8,
    /// Why the session goes to its endpoint.
    pub(super) why: Option<Why>,
    /// The table row and generation of the first endpoint selection; meaningless before that.
    pub(super) table_position: TablePosition,
    pub(super) connect_errno: Option<NonZeroU16>,
    /// Observations for diagnosis.
    pub(super) marks: TrafficFlags,
    /// The time from the last byte to the first FIN, in tenths of a second; at most 109 minutes.
    quiet_ds: Option<NonZeroU16>,
    /// The time from `opened` until the endpoint got a PROXY header, in microseconds; at most 71 minutes.
    header_delay_us: Option<NonZeroU32>,
    exchange: Exchange,
    /// The low halves of the sockets' retransmission counts when they were last sampled.
    counted_retransmits: [u16; 2],
}

impl SessionStats {
    /// The local address of the client connection. Only a wildcard listener needs a system call for it.
    pub(crate) fn local_address(&self, data_address: Option<IpAddr>, client: &OwnedFd) -> SocketAddr {
        let socket = self.listener.names.socket;
        match socket.address.resolve(data_address) {
            Some(address) if !address.is_unspecified() => SocketAddr::new(address, socket.port),
            Some(_) | None => sockets::local_address(client),
        }
    }

    /// Inspects received bytes for diagnosis. Call before counting them.
    pub(super) fn inspect(&mut self, from: Side, bytes: &[u8]) {
        let is_first = self.bytes[from.index()] == 0;
        self.marks.inspect(from, is_first, bytes);
    }

    /// When the endpoint got a PROXY header.
    pub(super) fn header_sent(&self) -> Option<Micros> {
        let delay = self.header_delay_us?;
        Some(Micros(self.opened.0 + u64::from(delay.get())))
    }

    pub(super) fn set_header_sent(&mut self, time: Micros) {
        let delay = u32::try_from(time.0.saturating_sub(self.opened.0)).unwrap_or(u32::MAX);
        self.header_delay_us = NonZeroU32::new(delay.max(1));
    }

    /// Whether a close at `now` suggests that the endpoint rejected the PROXY header: it is immediate, and no data
    /// came.
    fn rejected_header(&self, now: Micros) -> bool {
        let at_once = self
            .header_sent()
            .is_some_and(|header_sent| now.since(header_sent) <= REJECTION_WINDOW);
        at_once && self.bytes[Side::Endpoint.index()] == 0
    }

    /// A summary of the session for failure classification.
    fn course(&self, reason: Option<CloseReason>, now: Micros) -> Course {
        // A client often answers the endpoint's close with a reset, or with a FIN that TLS takes for a truncation.
        let reason = match (reason, self.exchange.closed_by()) {
            (Some(CloseReason::ClientRst), Some(Side::Endpoint)) => Some(CloseReason::BackendFin),
            _ => reason,
        };
        let mut marks = self.marks;
        if reason == Some(CloseReason::BackendRst) && self.rejected_header(now) {
            marks.set(TrafficFlags::HEADER_REFUSED);
        }
        let quiet = self
            .quiet_ds
            .map(|quiet| Duration::from_millis(100 * u64::from(quiet.get())));
        Course {
            reason,
            marks,
            bytes: self.bytes,
            asked: now.since(self.asked),
            silence: quiet.unwrap_or_else(|| now.since(self.touched)),
        }
    }

    /// The timestamps for the session's timer.
    pub(super) fn moments(&self) -> Moments {
        let [from_client, from_endpoint] = self.bytes;
        Moments {
            opened: self.opened,
            dialed: self.dialed,
            asked: (from_client > 0).then_some(self.asked),
            answered: from_endpoint > 0,
            touched: self.touched,
        }
    }
}

/// A session's sockets and TLS details, for its log lines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sockets<'a> {
    pub(crate) client: &'a OwnedFd,
    pub(crate) endpoint: Option<&'a OwnedFd>,
    /// The ClientHello, on a TLS port.
    pub(super) hello: Option<&'a Arc<Hello>>,
    /// The TCP peer, if a PROXY header supplied the client's address.
    pub(super) peer: Option<SocketAddr>,
    /// The identity in the client's certificate.
    pub(super) identity: Option<&'a Arc<ClientIdentity>>,
}

impl<'a> Sockets<'a> {
    /// The local address of the endpoint connection. It costs a system call.
    pub(super) fn source(&self) -> Option<SocketAddr> {
        self.endpoint
            .map(sockets::local_address)
            .filter(|source| source.port() != 0)
    }

    /// For a connection that is rejected right after the accept.
    pub(super) fn of_client(client: &'a OwnedFd) -> Sockets<'a> {
        Sockets {
            client,
            endpoint: None,
            hello: None,
            peer: None,
            identity: None,
        }
    }
}

/// One worker's TCP counters and access log buffer.
#[derive(Debug)]
pub(crate) struct TcpStats {
    clock: CachedClock,
    /// The generation of the worker's plan.
    pub(crate) generation: u32,
    counters: Counters,
    log: Option<Batch>,
    open_lines: bool,
    /// The node and its incarnation, for the IDs of sessions.
    identity: (NodeId, Incarnation),
    /// The default address of listeners.
    data_address: Option<IpAddr>,
    flushed: Micros,
    ejections: Arc<Ejections>,
    tracer: Arc<Tracer>,
    /// The endpoints that did not accept a active session, by its client and its start. Few sessions have any, so they
    /// are not part of every session's record. A session's entry goes when it closes.
    failed_attempts: BTreeMap<(SocketAddr, Micros), Vec<SocketAddr>>,
    pass: performance::Pass,
}

impl TcpStats {
    pub(crate) fn new(shared: &Arc<Shared>, clock: CachedClock) -> TcpStats {
        TcpStats {
            clock,
            generation: 0,
            counters: shared.accounting.counters(&shared.guards.fair_share),
            log: shared.accounting.log_batch(),
            open_lines: shared.config.access_log.open_lines,
            identity: shared.config.identity,
            data_address: shared.config.data_address,
            flushed: Micros(0),
            ejections: Arc::clone(&shared.ejections),
            tracer: Arc::clone(shared.accounting.tracer()),
            failed_attempts: BTreeMap::new(),
            pass: performance::Pass::default(),
        }
    }

    pub(super) fn open(&mut self, listener: &Rc<ListenerCounters>, client: SocketAddr) -> SessionStats {
        self.counters.accepted(listener);
        self.new_session(listener, client)
    }

    /// Counts a connection whose listener is not known yet.
    pub(super) fn await_listener(&mut self, port: &Rc<ListenerCounters>, client: SocketAddr) -> SessionStats {
        self.counters.awaited(port);
        self.new_session(port, client)
    }

    /// Moves a connection to the listener that its SNI selected.
    pub(super) fn routed(&mut self, session: &mut SessionStats, listener: &Rc<ListenerCounters>) {
        self.counters.routed(&session.listener, listener);
        session.listener = Rc::clone(listener);
    }

    /// Counts a connection that closes before routing.
    pub(super) fn unrouted(&mut self, session: &SessionStats) {
        self.counters.unrouted(&session.listener);
    }

    /// Counts a finished TLS handshake that began at `since`.
    pub(super) fn handshake_finished(&mut self, session: &SessionStats, side: Side, outcome: Outcome, since: Micros) {
        let took = self.clock.now().since(since);
        self.counters.handshake_finished(&session.listener, side, outcome, took);
        self.trace(session, || Step::TlsHandshake {
            with: peer(side),
            outcome: outcome.as_str().to_owned(),
        });
    }

    fn new_session(&self, listener: &Rc<ListenerCounters>, client: SocketAddr) -> SessionStats {
        SessionStats {
            listener: Rc::clone(listener),
            endpoint: None,
            client,
            socket: None,
            opened: self.clock.now(),
            dialed: self.clock.now(),
            asked: self.clock.now(),
            touched: self.clock.now(),
            bytes: [0; 2],
            meter: RateMeter::default(),
            tries: 0,
            why: None,
            table_position: TablePosition { row: 0, generation: 0 },
            connect_errno: None,
            marks: TrafficFlags::default(),
            quiet_ds: None,
            header_delay_us: None,
            exchange: Exchange::default(),
            counted_retransmits: [0; 2],
        }
    }

    pub(super) fn dialing(&mut self, session: &mut SessionStats, endpoint: Rc<EndpointCounters>, attempt: Attempt) {
        if attempt.number > session.tries.max(1) {
            self.counters.redispatched(&session.listener);
            if let Some(previous) = &session.endpoint {
                self.counters.redispatched_from(previous);
            }
        }
        self.counters.attempted(&endpoint);
        self.counters.count_basis(&session.listener, Basis::Attempts);
        session.tries = attempt.number;
        session.why = Some(attempt.why);
        session.dialed = self.clock.now();
        session.endpoint = Some(endpoint);
        self.trace(session, || Step::Selected {
            why: attempt.why,
            attempt: attempt.number,
            source: None,
        });
    }

    /// Counts an ephemeral port as in use.
    pub(super) fn port_taken(&mut self, session: &SessionStats) {
        if let Some(endpoint) = &session.endpoint {
            self.counters.port_taken(endpoint);
        }
    }

    pub(super) fn port_freed(&mut self, session: &SessionStats) {
        if let Some(endpoint) = &session.endpoint {
            self.counters.port_freed(endpoint);
        }
    }

    /// Counts a failed attempt; `errno` is set if the kernel reported the failure.
    pub(super) fn dial_failed(&mut self, session: &mut SessionStats, failure: ConnectFailure, errno: Option<Errno>) {
        session.connect_errno = errno
            .and_then(|errno| u16::try_from(errno.raw_os_error()).ok())
            .and_then(NonZeroU16::new);
        self.trace(session, || Step::ConnectFailed(failure.as_str().to_owned()));
        if let Some(endpoint) = &session.endpoint {
            self.counters.connect_failed(endpoint, failure);
            self.counters.attempt_failed(&session.listener);
            let key = (session.client, session.opened);
            self.failed_attempts.entry(key).or_default().push(endpoint.address);
            if failure.is_of_endpoint() {
                self.report_outcome(session, Event::NotAccepted);
            }
            if let Some(cause) = failure_patterns::of_failure(failure) {
                self.counters
                    .count_cause(&session.listener, cause, Some(endpoint.address));
            }
        }
    }

    /// The endpoint accepted.
    pub(super) fn connected(&mut self, session: &mut SessionStats, id: LocalSessionId, sockets: Sockets<'_>) {
        session.touched = self.clock.now();
        session.asked = self.clock.now();
        session.marks.set(TrafficFlags::CONNECTED);
        session.exchange.connected(self.clock.now());
        self.trace(session, || Step::Established);
        self.counters.served(&session.listener, 1);
        self.counters
            .connected(&session.listener, self.clock.now().since(session.opened));
        if let Some(endpoint) = &session.endpoint {
            let took = self.clock.now().since(session.dialed);
            self.counters.attempt_succeeded(&session.listener, endpoint, took);
        }
        self.report_outcome(session, Event::Accepted);
        if self.open_lines {
            self.write(session, Some(id), sockets, None);
        }
    }

    /// Counts an inbound PROXY header, or the absence of an optional one.
    pub(super) fn header_read(&mut self, session: &SessionStats, kind: HeaderKind) {
        self.counters.header_read(&session.listener, kind);
    }

    /// A client closes before a required PROXY header. A health check does so at once, whereas a real client has waited for the
    /// server's greeting.
    pub(super) fn closed_before_header(&mut self, session: &SessionStats) {
        const MIN_WAIT: Duration = Duration::from_millis(250);
        if self.clock.now().since(session.opened) >= MIN_WAIT {
            self.counters.count_cause(&session.listener, Cause::NoProxyHeader, None);
        }
    }

    /// Counts bytes received from one side.
    pub(super) fn relayed(&mut self, session: &mut SessionStats, from: Side, bytes: usize) {
        self.time_exchange(session, from, bytes);
        let bytes = bytes as u64;
        if from == Side::Client && session.bytes[from.index()] == 0 {
            session.asked = self.clock.now();
        }
        if from == Side::Endpoint && session.bytes[from.index()] == 0 {
            self.report_outcome(session, Event::Answered);
            // The endpoint was counted as silent, and has now responded.
            if session.marks.any(TrafficFlags::COUNTED) {
                session.marks.clear(TrafficFlags::COUNTED);
                self.counters.retract_cause(&session.listener, Cause::EndpointSilent);
            }
        }
        // The client is still sending, so the first FIN was the endpoint's.
        if from == Side::Client && session.quiet_ds.is_some() {
            session.marks.set(TrafficFlags::TOO_LATE);
        }
        session.bytes[from.index()] += bytes;
        session.touched = self.clock.now();
        session.meter.add(session.touched.millis(), from.share(bytes));
        self.counters.relayed(&session.listener, from, bytes);
        self.trace_relayed(session, from, bytes);
        if let Some(endpoint) = &session.endpoint {
            self.counters.relayed_at(endpoint, from, bytes);
        }
    }

    /// The idle timeout ends a session whose client sends keepalive probes.
    pub(super) fn idle_but_alive(&mut self, session: &SessionStats) {
        self.counters.idle_but_alive(&session.listener);
        self.counters
            .count_cause(&session.listener, Cause::IdleTimeoutTooShort, None);
    }

    /// A side has ended its stream.
    pub(super) fn ended(&mut self, session: &mut SessionStats, side: Side) {
        self.trace(session, || Step::HalfClosed(peer(side)));
        session.exchange.end(side);
        if session.quiet_ds.is_none() {
            if side == Side::Endpoint && session.rejected_header(self.clock.now()) {
                session.marks.set(TrafficFlags::HEADER_REFUSED);
            }
            let quiet = self.clock.now().since(session.touched).as_millis() / 100;
            session.quiet_ds = NonZeroU16::new(u16::try_from(quiet).unwrap_or(u16::MAX).max(1));
        }
    }

    /// Called from the session's timer, so that a silent endpoint is counted before the session closes.
    pub(super) fn check_progress(&mut self, session: &mut SessionStats) {
        if let Some(cause) = failure_patterns::of_course(&session.course(None, self.clock.now())) {
            self.count_cause(session, cause);
            session.marks.set(TrafficFlags::COUNTED);
        }
    }

    fn count_cause(&mut self, session: &SessionStats, cause: Cause) {
        let endpoint = session.endpoint.as_ref().map(|endpoint| endpoint.address);
        self.counters.count_cause(&session.listener, cause, endpoint);
    }

    /// Counts and logs a closed session. Its sockets must still be open. One that was rejected at once has no `id`.
    pub(crate) fn close(
        &mut self,
        session: &SessionStats,
        id: Option<LocalSessionId>,
        reason: CloseReason,
        sockets: Sockets<'_>,
    ) {
        let duration = self.clock.now().since(session.opened);
        self.counters.closed(&session.listener, reason, duration);
        let performance = session.performance(sockets);
        self.count_performance(session, &performance);
        self.record(session, (id, reason), sockets, performance);
        self.trace_closed(session, reason, sockets.client);
        self.counters.count_basis(&session.listener, Basis::Sessions);
        if session.marks.any(TrafficFlags::CONNECTED) {
            self.counters.served(&session.listener, -1);
        }
        let course = session.course(Some(reason), self.clock.now());
        if let Some(cause) = failure_patterns::of_course(&course) {
            self.count_cause(session, cause);
        }
        if let Some(endpoint) = &session.endpoint
            && course.marks.any(TrafficFlags::HEADER_REFUSED)
        {
            self.counters.header_rejected(endpoint);
        }
        let is_silent = session.bytes[Side::Endpoint.index()] == 0;
        if is_silent && reason == CloseReason::BackendRst && session.marks.any(TrafficFlags::CONNECTED) {
            self.report_outcome(session, Event::Reset);
        }
        if self.log.is_some() {
            let [to_endpoint, to_client] = session.bytes;
            self.write(
                session,
                id,
                sockets,
                Some(Closing {
                    to_endpoint,
                    to_client: Some(to_client),
                    datagrams: None,
                    duration,
                    reason,
                    performance,
                }),
            );
        }
    }

    /// Stops counting a session that goes on in the kernel.
    pub(super) fn handed_over(&mut self, session: &SessionStats, sockets: Sockets<'_>) {
        self.count_performance(session, &session.performance(sockets));
        self.trace(session, || Step::HandedOver);
        self.failed_attempts.remove(&(session.client, session.opened));
        self.counters.released(&session.listener);
        self.counters.served(&session.listener, -1);
        self.port_freed(session);
    }

    /// Adds a session to the recently closed ones.
    fn record(
        &mut self,
        session: &SessionStats,
        (id, reason): (Option<LocalSessionId>, CloseReason),
        sockets: Sockets<'_>,
        performance: Performance,
    ) {
        let failed_attempts = self.failed_attempts.remove(&(session.client, session.opened));
        let record = ClosedRecord {
            session: id.map(|id| (id, session_uid(self.identity, id))),
            port: session.listener.names.socket.port,
            source: sockets.source(),
            endpoint: session.endpoint.as_ref().map(|endpoint| endpoint.address),
            connected: session.marks.any(TrafficFlags::CONNECTED),
            failed_attempts: failed_attempts.unwrap_or_default(),
            tries: session.tries,
            connect_errno: session.connect_errno.map(NonZeroU16::get),
            sni: sockets.hello.and_then(|hello| hello.name.clone()),
            bytes_from_client: session.bytes[Side::Client.index()],
            bytes_from_endpoint: Some(session.bytes[Side::Endpoint.index()]),
            duration: self.clock.now().since(session.opened),
            performance,
            ..ClosedRecord::new(Protocol::Tcp, session.client, reason)
        };
        self.counters
            .record(&session.listener, session.endpoint.as_ref(), record);
    }

    /// Reports an outcome to the endpoint's passive health check.
    fn report_outcome(&self, session: &SessionStats, event: Event) {
        if let Some(passive_check) = session
            .endpoint
            .as_ref()
            .and_then(|endpoint| endpoint.passive_check.as_ref())
        {
            self.ejections.record(passive_check, event, self.clock.now());
        }
    }

    /// When [`TcpStats::flush`] is due; `None` if there is nothing to flush.
    pub(crate) fn flush_deadline(&self) -> Option<Micros> {
        let waiting = self.counters.is_dirty() || self.log.as_ref().is_some_and(|log| !log.is_empty());
        waiting.then(|| self.flushed.after(FLUSH_INTERVAL))
    }

    /// Flushes counters and log lines.
    pub(crate) fn flush(&mut self) {
        self.flushed = self.clock.now();
        self.counters.flush();
        if let Some(log) = &mut self.log {
            log.flush();
        }
    }

    fn write(
        &mut self,
        session: &SessionStats,
        id: Option<LocalSessionId>,
        sockets: Sockets<'_>,
        closing: Option<Closing>,
    ) {
        let Some(log) = &mut self.log else { return };
        log.push(Line {
            time: SystemTime::now(),
            id: id.map(|id| session_uid(self.identity, id)),
            protocol: Protocol::Tcp,
            names: Arc::clone(&session.listener.names),
            client: session.client,
            peer: sockets.peer,
            local: session.local_address(self.data_address, sockets.client),
            source: sockets.endpoint.map(sockets::local_address),
            endpoint: session.endpoint.as_ref().map(|endpoint| endpoint.address),
            tries: session.tries,
            connect_errno: session.connect_errno.map(NonZeroU16::get),
            hello: sockets.hello.map(|hello| TlsInfo {
                name: hello.name.clone(),
                protocols: hello.protocols.clone(),
                version: hello.version.as_str(),
            }),
            identity: sockets.identity.cloned(),
            closing,
        });
    }
}
