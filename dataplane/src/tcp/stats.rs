//! Per-session statistics, and the worker's metrics and access-log lines for TCP.

mod handover;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroU16, NonZeroU64};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use guideway_accounting::{Batch, ClosedRecord, Closing, HeaderKind, Line, ListenerCounters, Outcome, TlsInfo};
use guideway_model::certificate::ClientIdentity;
use guideway_model::diagnosis::{Basis, Cause};
use guideway_model::node::Protocol;
use guideway_model::plan::Why;
use guideway_model::session::TablePlace;
use rustix::io::Errno;

use crate::core::client_hello::Hello;
use crate::core::close_reason::CloseReason;
use crate::core::ejection::Event;
use crate::core::expiry::Moments;
use crate::core::failure_patterns::{self, Course, Marks};
use crate::core::selection::{Attempt, ConnectFailure};
use crate::core::session::Side;
use crate::core::time::Micros;
use crate::io::clock::CachedClock;
use crate::io::sockets;
use crate::state::Shared;
use crate::telemetry::ejections::Ejections;
use crate::telemetry::{Counters, EndpointCounters};

/// How often counters and log lines are flushed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);
/// An endpoint that closes within this time of a PROXY header probably does not expect one.
const AT_ONCE: Duration = Duration::from_millis(10);

/// The statistics of one session.
#[derive(Debug)]
pub(crate) struct SessionStats {
    pub(crate) listener: Rc<ListenerCounters>,
    pub(crate) endpoint: Option<Rc<EndpointCounters>>,
    pub(crate) client: SocketAddr,
    pub(super) opened: Micros,
    /// When the current attempt began.
    pub(super) dialed: Micros,
    /// When the first byte was sent to the endpoint; meaningless before that.
    pub(super) asked: Micros,
    /// When a byte last moved.
    pub(super) touched: Micros,
    /// Bytes received from the client and from the endpoint.
    pub(super) bytes: [u64; 2],
    pub(super) tries: u8,
    /// Why the session goes to its endpoint.
    pub(super) why: Option<Why>,
    /// The table row and generation of the first endpoint selection; meaningless before that.
    pub(super) place: TablePlace,
    pub(super) connect_errno: Option<NonZeroU16>,
    /// Observations for diagnosis.
    pub(super) marks: Marks,
    /// The time from the last byte to the first FIN, in tenths of a second; at most 109 minutes.
    quiet_ds: Option<NonZeroU16>,
    /// When the endpoint got a PROXY header, in [`Micros`].
    pub(super) led: Option<NonZeroU64>,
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
    pub(super) fn look(&mut self, from: Side, bytes: &[u8]) {
        let is_first = self.bytes[from.index()] == 0;
        self.marks.look(from, is_first, bytes);
    }

    /// Whether a close at `now` suggests that the endpoint rejected the PROXY header: it is immediate, and no data
    /// came.
    fn resents_header(&self, now: Micros) -> bool {
        let at_once = self.led.is_some_and(|led| now.since(Micros(led.get())) <= AT_ONCE);
        at_once && self.bytes[Side::Endpoint.index()] == 0
    }

    /// A summary of the session for failure classification.
    fn course(&self, reason: Option<CloseReason>, now: Micros) -> Course {
        let mut marks = self.marks;
        if reason == Some(CloseReason::BackendRst) && self.resents_header(now) {
            marks.set(Marks::HEADER_REFUSED);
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
    tallies: Counters,
    log: Option<Batch>,
    open_lines: bool,
    /// The default address of listeners.
    data_address: Option<IpAddr>,
    flushed: Micros,
    ejections: Arc<Ejections>,
    /// The endpoints that did not accept a active session, by its client and its start. Few sessions have any, so they
    /// are not part of every session's record. A session's entry goes when it closes.
    failed_attempts: BTreeMap<(SocketAddr, Micros), Vec<SocketAddr>>,
}

impl TcpStats {
    pub(crate) fn new(shared: &Arc<Shared>, clock: CachedClock) -> TcpStats {
        TcpStats {
            clock,
            generation: 0,
            tallies: shared.accounting.counters(&shared.guards.fair_share),
            log: shared.accounting.log_batch(),
            open_lines: shared.config.access_log.open_lines,
            data_address: shared.config.data_address,
            flushed: Micros(0),
            ejections: Arc::clone(&shared.ejections),
            failed_attempts: BTreeMap::new(),
        }
    }

    pub(super) fn open(&mut self, listener: &Rc<ListenerCounters>, client: SocketAddr) -> SessionStats {
        self.tallies.accepted(listener);
        self.account(listener, client)
    }

    /// Counts a connection whose listener is not known yet.
    pub(super) fn await_listener(&mut self, port: &Rc<ListenerCounters>, client: SocketAddr) -> SessionStats {
        self.tallies.awaited(port);
        self.account(port, client)
    }

    /// Moves a connection to the listener that its SNI selected.
    pub(super) fn routed(&mut self, account: &mut SessionStats, listener: &Rc<ListenerCounters>) {
        self.tallies.routed(&account.listener, listener);
        account.listener = Rc::clone(listener);
    }

    /// Counts a connection that closes before routing.
    pub(super) fn unrouted(&mut self, account: &SessionStats) {
        self.tallies.unrouted(&account.listener);
    }

    /// Counts a finished TLS handshake that began at `since`.
    pub(super) fn handshaken(&mut self, account: &SessionStats, side: Side, outcome: Outcome, since: Micros) {
        let took = self.clock.now().since(since);
        self.tallies.handshaken(&account.listener, side, outcome, took);
    }

    fn account(&self, listener: &Rc<ListenerCounters>, client: SocketAddr) -> SessionStats {
        SessionStats {
            listener: Rc::clone(listener),
            endpoint: None,
            client,
            opened: self.clock.now(),
            dialed: self.clock.now(),
            asked: self.clock.now(),
            touched: self.clock.now(),
            bytes: [0; 2],
            tries: 0,
            why: None,
            place: TablePlace { row: 0, generation: 0 },
            connect_errno: None,
            marks: Marks::default(),
            quiet_ds: None,
            led: None,
        }
    }

    pub(super) fn dialing(&mut self, account: &mut SessionStats, endpoint: Rc<EndpointCounters>, attempt: Attempt) {
        if attempt.number > account.tries.max(1) {
            self.tallies.redispatched(&account.listener);
            if let Some(previous) = &account.endpoint {
                self.tallies.redispatched_from(previous);
            }
        }
        self.tallies.attempted(&endpoint);
        self.tallies.of(&account.listener, Basis::Attempts);
        account.tries = attempt.number;
        account.why = Some(attempt.why);
        account.dialed = self.clock.now();
        account.endpoint = Some(endpoint);
    }

    /// Counts an ephemeral port as in use.
    pub(super) fn port_taken(&mut self, account: &SessionStats) {
        if let Some(endpoint) = &account.endpoint {
            self.tallies.port_taken(endpoint);
        }
    }

    pub(super) fn port_freed(&mut self, account: &SessionStats) {
        if let Some(endpoint) = &account.endpoint {
            self.tallies.port_freed(endpoint);
        }
    }

    /// Counts a failed attempt; `errno` is set if the kernel reported the failure.
    pub(super) fn dial_failed(&mut self, account: &mut SessionStats, failure: ConnectFailure, errno: Option<Errno>) {
        account.connect_errno = errno
            .and_then(|errno| u16::try_from(errno.raw_os_error()).ok())
            .and_then(NonZeroU16::new);
        if let Some(endpoint) = &account.endpoint {
            self.tallies.connect_failed(endpoint, failure);
            self.tallies.attempt_failed(&account.listener);
            let session = (account.client, account.opened);
            self.failed_attempts.entry(session).or_default().push(endpoint.address);
            if failure.is_of_endpoint() {
                self.met(account, Event::NotAccepted);
            }
            if let Some(cause) = failure_patterns::of_failure(failure) {
                self.tallies.saw(&account.listener, cause, Some(endpoint.address));
            }
        }
    }

    /// The endpoint accepted.
    pub(super) fn connected(&mut self, account: &mut SessionStats, sockets: Sockets<'_>) {
        account.touched = self.clock.now();
        account.asked = self.clock.now();
        account.marks.set(Marks::CONNECTED);
        self.tallies.served(&account.listener, 1);
        self.tallies
            .connected(&account.listener, self.clock.now().since(account.opened));
        if let Some(endpoint) = &account.endpoint {
            let took = self.clock.now().since(account.dialed);
            self.tallies.attempt_succeeded(&account.listener, endpoint, took);
        }
        self.met(account, Event::Accepted);
        if self.open_lines {
            self.write(account, sockets, None);
        }
    }

    /// Counts an inbound PROXY header, or the absence of an optional one.
    pub(super) fn header_read(&mut self, account: &SessionStats, kind: HeaderKind) {
        self.tallies.header_read(&account.listener, kind);
    }

    /// Counts bytes received from one side.
    pub(super) fn relayed(&mut self, account: &mut SessionStats, from: Side, bytes: usize) {
        let bytes = bytes as u64;
        if from == Side::Client && account.bytes[from.index()] == 0 {
            account.asked = self.clock.now();
        }
        if from == Side::Endpoint && account.bytes[from.index()] == 0 {
            self.met(account, Event::Answered);
            // The endpoint was counted as silent, and has now responded.
            if account.marks.any(Marks::COUNTED) {
                account.marks.clear(Marks::COUNTED);
                self.tallies.take_back(&account.listener, Cause::EndpointSilent);
            }
        }
        // The client is still sending, so the first FIN was the endpoint's.
        if from == Side::Client && account.quiet_ds.is_some() {
            account.marks.set(Marks::TOO_LATE);
        }
        account.bytes[from.index()] += bytes;
        account.touched = self.clock.now();
        self.tallies.relayed(&account.listener, from, bytes);
        if let Some(endpoint) = &account.endpoint {
            self.tallies.relayed_at(endpoint, from, bytes);
        }
    }

    /// The idle timeout ends a session whose client sends keepalive probes.
    pub(super) fn idle_but_alive(&mut self, account: &SessionStats) {
        self.tallies.idle_but_alive(&account.listener);
        self.tallies.saw(&account.listener, Cause::IdleTimeoutTooShort, None);
    }

    /// A side has ended its stream.
    pub(super) fn ended(&mut self, account: &mut SessionStats, side: Side) {
        if account.quiet_ds.is_none() {
            if side == Side::Endpoint && account.resents_header(self.clock.now()) {
                account.marks.set(Marks::HEADER_REFUSED);
            }
            let quiet = self.clock.now().since(account.touched).as_millis() / 100;
            account.quiet_ds = NonZeroU16::new(u16::try_from(quiet).unwrap_or(u16::MAX).max(1));
        }
    }

    /// Called from the session's timer, so that a silent endpoint is counted before the session closes.
    pub(super) fn looked_at(&mut self, account: &mut SessionStats) {
        if let Some(cause) = failure_patterns::of_course(&account.course(None, self.clock.now())) {
            self.saw(account, cause);
            account.marks.set(Marks::COUNTED);
        }
    }

    fn saw(&mut self, account: &SessionStats, cause: Cause) {
        let endpoint = account.endpoint.as_ref().map(|endpoint| endpoint.address);
        self.tallies.saw(&account.listener, cause, endpoint);
    }

    /// Counts and logs a closed session. Its sockets must still be open.
    pub(crate) fn close(&mut self, account: &SessionStats, reason: CloseReason, sockets: Sockets<'_>) {
        let lasted = self.clock.now().since(account.opened);
        self.tallies.closed(&account.listener, reason, lasted);
        self.record(account, reason, sockets);
        self.tallies.of(&account.listener, Basis::Sessions);
        if account.marks.any(Marks::CONNECTED) {
            self.tallies.served(&account.listener, -1);
        }
        let course = account.course(Some(reason), self.clock.now());
        if let Some(cause) = failure_patterns::of_course(&course) {
            self.saw(account, cause);
        }
        if let Some(endpoint) = &account.endpoint
            && course.marks.any(Marks::HEADER_REFUSED)
        {
            self.tallies.header_rejected(endpoint);
        }
        let is_silent = account.bytes[Side::Endpoint.index()] == 0;
        if is_silent && reason == CloseReason::BackendRst && account.marks.any(Marks::CONNECTED) {
            self.met(account, Event::Reset);
        }
        if self.log.is_some() {
            let [to_endpoint, to_client] = account.bytes;
            self.write(
                account,
                sockets,
                Some(Closing {
                    to_endpoint,
                    to_client: Some(to_client),
                    datagrams: None,
                    lasted,
                    reason,
                }),
            );
        }
    }

    /// Adds a session to the recently closed ones.
    fn record(&mut self, account: &SessionStats, reason: CloseReason, sockets: Sockets<'_>) {
        let failed_attempts = self.failed_attempts.remove(&(account.client, account.opened));
        let record = ClosedRecord {
            endpoint: account.endpoint.as_ref().map(|endpoint| endpoint.address),
            connected: account.marks.any(Marks::CONNECTED),
            failed_attempts: failed_attempts.unwrap_or_default(),
            tries: account.tries,
            connect_errno: account.connect_errno.map(NonZeroU16::get),
            sni: sockets.hello.and_then(|hello| hello.name.clone()),
            bytes_from_client: account.bytes[Side::Client.index()],
            bytes_from_endpoint: Some(account.bytes[Side::Endpoint.index()]),
            duration: self.clock.now().since(account.opened),
            ..ClosedRecord::new(Protocol::Tcp, account.client, reason)
        };
        self.tallies
            .record(&account.listener, account.endpoint.as_ref(), record);
    }

    /// Reports an outcome to the endpoint's passive health check.
    fn met(&self, account: &SessionStats, event: Event) {
        if let Some(conduct) = account.endpoint.as_ref().and_then(|endpoint| endpoint.conduct.as_ref()) {
            self.ejections.tell(conduct, event, self.clock.now());
        }
    }

    /// When [`TcpStats::flush`] is due; `None` if there is nothing to flush.
    pub(crate) fn flush_deadline(&self) -> Option<Micros> {
        let waiting = self.tallies.is_dirty() || self.log.as_ref().is_some_and(|log| !log.is_empty());
        waiting.then(|| self.flushed.after(FLUSH_INTERVAL))
    }

    /// Flushes counters and log lines.
    pub(crate) fn flush(&mut self) {
        self.flushed = self.clock.now();
        self.tallies.flush();
        if let Some(log) = &mut self.log {
            log.flush();
        }
    }

    fn write(&mut self, account: &SessionStats, sockets: Sockets<'_>, closing: Option<Closing>) {
        let Some(log) = &mut self.log else { return };
        log.push(Line {
            time: SystemTime::now(),
            protocol: Protocol::Tcp,
            names: Arc::clone(&account.listener.names),
            client: account.client,
            peer: sockets.peer,
            local: account.local_address(self.data_address, sockets.client),
            source: sockets.endpoint.map(sockets::local_address),
            endpoint: account.endpoint.as_ref().map(|endpoint| endpoint.address),
            tries: account.tries,
            connect_errno: account.connect_errno.map(NonZeroU16::get),
            hello: sockets.hello.map(|hello| TlsInfo {
                name: hello.name.clone(),
                protocols: hello.protocols.clone(),
                version: hello.version.word(),
            }),
            identity: sockets.identity.cloned(),
            closing,
        });
    }
}
