//! Connects a session to an endpoint, and retries with the next one on failure.

use std::ops::ControlFlow;
use std::time::Duration;

use guideway_accounting::Outcome;
use guideway_plan::node::Protocol;
use guideway_plan::session::{Handover, HandoverFailure};
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;

use crate::core::close_reason::CloseReason;
use crate::core::selection::{Attempt, ConnectFailure};
use crate::core::session::{Event, Side};
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::io::token::Token;
use crate::io::{sockets, transparent};
use crate::listener::session_ids::local_id;
use crate::state::limits::endpoint_slots::EndpointLimit;
use crate::tcp::interest::Interest;
use crate::tcp::kernel_handover::Mark;
use crate::tcp::record::{Pending, Port, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::start_tls::SslRequest;
use crate::tcp::stats::Sockets;
use crate::tcp::tls_state::Stage;
use crate::tcp::upstream::{Handshake, Upstream};
use crate::tcp::wait_queue::{SlotState, WaitOutcome};

/// An attempt that fails within this time does not count as slow.
const FAST_FAILURE: Duration = Duration::from_millis(50);
/// The pause before a refused connect is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a session asks whether mode Auto has decided.
const DECISION_INTERVAL: Duration = Duration::from_millis(20);

impl Record {
    /// When to make an attempt, if it repeats one that the endpoint has refused.
    pub(super) fn retry_at(&self, attempt: Attempt) -> Option<Micros> {
        let was_refused =
            (self.stats.connect_errno).is_some_and(|errno| i32::from(errno.get()) == Errno::CONNREFUSED.raw_os_error());
        let is_repeated = attempt.number == self.stats.tries && self.endpoint.is_none() && self.slot.is_none();
        (was_refused && is_repeated && !self.session_settings.retry_timeout.is_zero())
            .then(|| self.stats.dialed.after(RETRY_INTERVAL))
    }
}

impl Sessions {
    /// Begins an attempt, once the session is admitted.
    pub(super) fn connect(&mut self, key: Key, attempt: Attempt) -> Option<Event> {
        let retry_at = self.records.get(key)?.retry_at(attempt);
        if let Some(retry_at) = retry_at.filter(|retry_at| self.clock.now() < *retry_at) {
            self.watch(key, Interest::Read);
            self.timers.rearm(&mut self.records, key, retry_at);
            return None;
        }
        let attempt = match self.await_writer(key, attempt) {
            ControlFlow::Continue(attempt) => attempt,
            ControlFlow::Break(event) => return event,
        };
        let record = self.records.get_mut(key)?;
        if !record.waits_for_share() {
            return self.begin_attempt(key, attempt);
        }
        record.dial.as_mut()?.attempt = attempt;
        record.stats.dialed = self.clock.now();
        self.timers.arm_connect(&mut self.records, key);
        self.wait_queue.queue(&self.records, key);
        None
    }

    fn begin_attempt(&mut self, key: Key, attempt: Attempt) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        record.dial.as_mut()?.attempt = attempt;
        record.skip_full_endpoint(&self.shared);
        let dial = record.dial.as_ref()?;
        let (attempt, hash) = (dial.attempt, dial.hash);
        let endpoint_state = dial.listener_state.endpoint(attempt, &self.shared)?;
        let is_undecided = record.is_undecided(&endpoint_state.session_settings, &self.shared, self.clock.now());
        record.handover.set(Mark::AwaitsDecision, is_undecided);
        if is_undecided {
            self.watch(key, Interest::Read);
            (self.timers).rearm(&mut self.records, key, self.clock.now().after(DECISION_INTERVAL));
            return None;
        }
        let (address, target) = (endpoint_state.counters.address, endpoint_state.counters.target());
        if record.stats.tries == 0 {
            record.stats.table_position = dial.listener_state.table_position(hash, self.stats.generation);
        }
        // The attempt was already counted when it joined the wait queue.
        if (record.slot.as_ref()).is_some_and(|slot| slot.is_for(endpoint_state.limit.as_ref())) {
            record.stats.dialed = self.clock.now();
        } else {
            self.stats.dialing(&mut record.stats, endpoint_state.counters, attempt);
        }
        record.session_settings = endpoint_state.session_settings;
        let tuning = record.session_settings.tuning;
        let preserved = (record.session_settings.preserves_client_address).then_some(record.stats.client);
        let is_for_ring = record.client.watched == Interest::None;
        self.timers.arm_connect(&mut self.records, key);
        match self.acquire_slot(key, endpoint_state.limit) {
            SlotState::Acquired => {}
            SlotState::Waiting => {
                self.timers.arm_connect(&mut self.records, key);
                return None;
            }
            SlotState::Refused => return self.fail_for_limit(key),
        }
        let source = self.shared.sources.choose(address, hash, attempt.sources_tried);
        let token = Token::Session(key, Side::Endpoint);
        let port = self.reserve.socket(address).and_then(|socket| {
            tuning.tune(&socket)?;
            let client = preserved.map_or(Ok(None), |client| transparent::prepare(&socket, client, target))?;
            let is_bound = self.records.get_mut(key).is_some_and(|record| match preserved {
                Some(_) => {
                    record.prepare_transparent_handover(&socket, &self.shared);
                    false
                }
                None => record.bind_for_handover(&socket, target, &self.shared),
            });
            let source = if preserved.is_some() { client } else { source };
            sockets::prepare(&socket, source.filter(|_| !is_bound))?;
            let mut port = Port::endpoint(socket);
            if !is_for_ring {
                sockets::connect(&port.socket, target)?;
                port.watch(&self.epoll, token, Interest::ReadWrite)?;
            }
            Ok(port)
        });
        match port {
            Ok(port) => {
                let record = self.records.get_mut(key)?;
                record.endpoint = Some(port);
                self.endpoint_sockets += 1;
                self.stats.port_taken(&record.stats);
                None
            }
            Err(errno) => self.dial_failed(key, errno),
        }
    }

    /// Handles an epoll event on a connecting endpoint socket.
    pub(super) fn on_connect_event(&mut self, key: Key, event: EventFlags) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        if record.terminates_tls(Side::Endpoint) {
            let event = self.handshake(key, |upstream| upstream.advance_handshake());
            return self.handle_event_if_any(key, event);
        }
        if record.ssl_request() == SslRequest::Sent {
            let event = self.handshake(key, |upstream| upstream.read_ssl_response());
            return self.handle_event_if_any(key, event);
        }
        let Some(port) = &mut record.endpoint else { return };
        let lost = event.intersects(EventFlags::ERR | EventFlags::HUP);
        let event = match lost.then(|| sockets::take_error(&port.socket)).flatten() {
            Some(errno) => self.on_connect_error(key, errno),
            None if event.contains(EventFlags::OUT) => self.on_tcp_connected(key),
            None => return,
        };
        self.after_dial(key, event);
    }

    /// Handles a socket error during a connect.
    pub(super) fn on_connect_error(&mut self, key: Key, errno: Errno) -> Option<Event> {
        if !matches!(errno, Errno::CONNRESET | Errno::PIPE) {
            return self.dial_failed(key, errno);
        }
        // The endpoint accepted and then reset, so relay any data that it sent first.
        let port = self.records.get_mut(key)?.endpoint.as_mut()?;
        port.ready.set(Ready::BROKEN);
        port.ready.set(Ready::READABLE);
        self.on_tcp_connected(key)
    }

    /// Applies an attempt's result, and sends the delayed handshake ACK.
    pub(super) fn after_dial(&mut self, key: Key, event: Option<Event>) {
        self.handle_event_if_any(key, event);
        if let Some(port) = self.records.get(key).and_then(|record| record.endpoint.as_ref()) {
            sockets::acknowledge(&port.socket);
        }
    }

    /// Starts relaying once the connect and any TLS handshake are done.
    pub(super) fn connected(&mut self, key: Key) -> Option<Event> {
        let now = self.clock.now();
        let record = self.records.get_mut(key)?;
        record.dial = None;
        if let (Some(affinity_ref), Some(endpoint)) = (&mut record.affinity_ref, &record.stats.endpoint) {
            affinity_ref.confirm(endpoint.address, record.stats.tries > 1);
        }
        if let Some(tls) = &mut record.tls {
            tls.stage = Stage::Settled;
        }
        let sockets = Sockets {
            client: &record.client.socket,
            endpoint: record.endpoint.as_ref().map(|port| &port.socket),
            hello: record.tls.as_ref().and_then(|tls| tls.hello.as_ref()),
            peer: record.proxy_peer(),
            identity: record.tls.as_ref().and_then(|tls| tls.identity.as_ref()),
        };
        (self.stats).connected(
            &mut record.stats,
            local_id(Protocol::Tcp, self.worker_index, key),
            sockets,
        );
        // Count the bytes that were read early to be linked to the connect.
        if let (Pending::Buffered(first), 0) = (
            &record.pending[Side::Client.index()],
            record.stats.bytes[Side::Client.index()],
        ) {
            record.stats.inspect(Side::Client, &first.bytes);
            self.stats.relayed(&mut record.stats, Side::Client, first.bytes.len());
        }
        // With TLS or an SSLRequest, the PROXY header has been sent already.
        if record.session_settings.proxy.is_some()
            && !record.terminates_tls(Side::Endpoint)
            && record.ssl_request() != SslRequest::Accepted
        {
            self.upstream(key)?.prepend_proxy_header();
        }
        let record = self.records.get_mut(key)?;
        let greeted = matches!(record.pending[Side::Client.index()], Pending::Buffered(_));
        self.handovers.schedule(record, key, now);
        self.lasting.changed(record, true, &self.shared, now);
        self.listing().publish_opened(key);
        self.timers.arm_relay(&mut self.records, key);
        self.streams.consider(&mut self.records, key, 0);
        Some(Event::Connected { greeted })
    }

    /// An attempt took too long.
    pub(super) fn dial_timed_out(&mut self, key: Key) -> Option<Event> {
        if self.leases.stop_waiting(key) {
            let attempt = self.records.get(key)?.dial.as_ref()?.attempt;
            return self.connect(key, attempt);
        }
        if self.waits_for_slot(key) {
            return self.fail_for_limit(key);
        }
        let record = self.records.get_mut(key)?;
        if record.waits_for_share() {
            return self.refuse_waiting(key, CloseReason::ConnectionLimit);
        }
        if record.terminates_tls(Side::Endpoint) {
            let since = record.tls.as_ref()?.since;
            self.stats
                .handshake_finished(&record.stats, Side::Endpoint, Outcome::Timeout, since);
        }
        self.dial_failed(key, Errno::TIMEDOUT)
    }

    /// Fails an attempt with an errno.
    pub(super) fn dial_failed(&mut self, key: Key, errno: Errno) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        let endpoint = record.stats.endpoint.as_ref()?.address;
        // Another socket has the NAT source port. The node's own address reaches the same endpoint.
        if errno == Errno::ADDRNOTAVAIL && record.handover.status == Some(Handover::Pending) {
            record.fail_handover(HandoverFailure::NoSourceAddress, &self.shared);
            return self.repeat_attempt(key);
        }
        if self.leases.is_deposed(record) && !record.terminates_tls(Side::Endpoint) {
            return self.repeat_attempt(key);
        }
        self.attempt_failed(key, sockets::connect_failure(errno, endpoint), Some(errno))
    }

    /// Begins an attempt again with a new socket, without counting a failure.
    fn repeat_attempt(&mut self, key: Key) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        if record.endpoint.take().is_some() {
            self.endpoint_sockets -= 1;
            self.stats.port_freed(&record.stats);
        }
        if let Some(tls) = &mut record.tls {
            tls.ssl_request = tls.ssl_request.retried();
        }
        let next = Some(record.dial.as_ref()?.attempt);
        let reason = CloseReason::ConnectFailed;
        Some(Event::ConnectFailed { next, reason })
    }

    /// Records a failed attempt and selects the next one.
    pub(super) fn attempt_failed(&mut self, key: Key, failure: ConnectFailure, errno: Option<Errno>) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        record.renew();
        record.slot = None;
        let dial = record.dial.as_ref()?;
        if let Some(suspect) = dial.listener_state.suspect(dial.attempt, failure) {
            self.shared.suspect(record.stats.listener.names.namespace(), suspect);
        }
        // Unreachability is often reported at once, for example on a host without IPv6.
        let at_once = self.clock.now().since(record.stats.dialed) < FAST_FAILURE;
        let is_slow = match failure {
            ConnectFailure::Refused => false,
            // A failed handshake may be fast, but it costs CPU.
            ConnectFailure::HandshakeFailed => true,
            _ => !at_once,
        };
        let mut next = dial.listener_state.next(
            dial.hash,
            dial.attempt,
            (failure, is_slow),
            &self.shared,
            self.shared.config.try_limits(),
        );
        let now = self.clock.now();
        if next.is_none()
            && failure == ConnectFailure::Refused
            && now.since(record.stats.opened) < record.session_settings.retry_timeout
        {
            next = Some(dial.attempt);
        }
        if record.endpoint.take().is_some() {
            self.endpoint_sockets -= 1;
            self.stats.port_freed(&record.stats);
        }
        if let Some(tls) = &mut record.tls {
            tls.streams[Side::Endpoint.index()] = None;
            tls.ssl_request = tls.ssl_request.retried();
        }
        self.stats.dial_failed(&mut record.stats, failure, errno);
        Some(Event::ConnectFailed {
            next,
            reason: failure.reason(),
        })
    }

    /// Assigns freed endpoint slots and new shares of cluster-wide limits to waiting sessions.
    pub(crate) fn assign_free_slots(&mut self) {
        let mut full = None;
        for _ in 0..self.wait_queue.len() {
            let Some((key, outcome)) = self.wait_queue.try_next(&mut self.records, self.clock.now()) else {
                continue;
            };
            let event = match outcome {
                WaitOutcome::Waiting => self.leave_queue(key, &mut full),
                WaitOutcome::Admitted if self.records.get(key).is_some_and(Record::is_answering) => {
                    self.preread(key, |preread| preread.advance_answer())
                }
                WaitOutcome::Admitted => self.connect_after_wait(key),
                WaitOutcome::EndpointFull => self.fail_for_limit(key),
                WaitOutcome::Refused(reason) => self.refuse_waiting(key, reason),
            };
            self.handle_event_if_any(key, event);
        }
    }

    pub(super) fn connect_after_wait(&mut self, key: Key) -> Option<Event> {
        // The endpoint may have stopped taking new sessions.
        match self
            .records
            .get_mut(key)?
            .first_attempt(&self.shared, self.clock.now())?
        {
            Ok(attempt) => self.connect(key, attempt),
            Err(reason) => Some(Event::Killed(reason)),
        }
    }

    /// Refuses a session that has waited for a share of a cluster-wide limit in vain.
    fn refuse_waiting(&mut self, key: Key, reason: CloseReason) -> Option<Event> {
        let record = self.records.get(key)?;
        let refusal = (record.dial.as_ref()).map(|dial| dial.listener_state.refusal(reason, &self.shared));
        sockets::refuse(&record.client.socket, refusal.unwrap_or_default());
        Some(Event::Killed(reason))
    }

    /// A session that can overflow does not queue. It does wait for a share of a cluster-wide limit, which is not yet
    /// known to be reached.
    fn acquire_slot(&mut self, key: Key, mut limit: Option<EndpointLimit>) -> SlotState {
        let of_cluster = limit.as_mut().filter(|limit| limit.cluster.is_some());
        let is_for_cluster = of_cluster.is_some();
        if let Some(limit) = of_cluster.filter(|_| self.can_overflow(key)) {
            limit.max_waiting = 0;
        }
        match self
            .wait_queue
            .acquire(&mut self.records, key, limit.as_ref(), &self.shared)
        {
            SlotState::Waiting if !is_for_cluster && self.can_overflow(key) => SlotState::Refused,
            state => state,
        }
    }

    /// Whether a session whose endpoint is full has another to go to, in a pool that prefers that to the queue.
    fn can_overflow(&self, key: Key) -> bool {
        let dial = self.records.get(key).and_then(|record| record.dial.as_ref());
        dial.is_some_and(|dial| {
            let (state, limits) = (&dial.listener_state, self.shared.config.try_limits());
            let next = || {
                state.next(
                    dial.hash,
                    dial.attempt,
                    (ConnectFailure::Full, false),
                    &self.shared,
                    limits,
                )
            };
            state.pool().is_some_and(|pool| pool.overflows()) && next().is_some()
        })
    }

    /// Whether a session is waiting for an endpoint slot.
    pub(super) fn waits_for_slot(&self, key: Key) -> bool {
        let slot = self.records.get(key).and_then(|record| record.slot.as_ref());
        slot.is_some_and(|slot| slot.is_waiting())
    }

    /// Lets a queued session wait until `deadline`, and then ends it without trying another endpoint.
    pub(super) fn wait_in_queue(&mut self, key: Key, deadline: Micros) {
        if self.clock.now() < deadline {
            self.timers.rearm(&mut self.records, key, deadline);
        } else if let Some(Event::ConnectFailed { reason, .. }) = self.fail_for_limit(key) {
            self.handle_event(key, Event::ConnectFailed { next: None, reason });
        }
    }

    /// Fails an attempt because the endpoint's wait queue is full or the wait timed out.
    pub(super) fn fail_for_limit(&mut self, key: Key) -> Option<Event> {
        self.attempt_failed(key, ConnectFailure::Full, None)
    }

    /// Continues after the TCP handshake with the endpoint.
    pub(super) fn on_tcp_connected(&mut self, key: Key) -> Option<Event> {
        if self.leases.is_deposed(self.records.get(key)?) {
            return self.repeat_attempt(key);
        }
        self.handshake(key, |upstream| upstream.on_tcp_connected())
    }

    fn handshake(&mut self, key: Key, step: impl FnOnce(&mut Upstream<'_>) -> Option<Handshake>) -> Option<Event> {
        match step(&mut self.upstream(key)?)? {
            Handshake::Done => self.connected(key),
            Handshake::Failed => self.attempt_failed(key, ConnectFailure::HandshakeFailed, None),
        }
    }

    fn upstream(&mut self, key: Key) -> Option<Upstream<'_>> {
        Some(Upstream {
            record: self.records.get_mut(key)?,
            transfer: &mut self.transfer,
            stats: &mut self.stats,
            shared: &self.shared,
            worker_index: self.worker_index,
            key,
            now: self.clock.now(),
        })
    }
}
