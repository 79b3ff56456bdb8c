//! Accounts for sessions that no worker carries, such as those that the kernel forwards.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use guideway_plan::node::SocketKey;
use guideway_plan::plan::ListenerName;
use guideway_plan::session::{LocalSessionId, Performance, SessionDetail, SessionRow, SessionUid};

use crate::access_log::Batch;
use crate::access_log::line::{Closing, Line, TlsInfo};
use crate::close_reason::CloseReason;
use crate::connect_failure::ConnectFailure;
use crate::counters::{Counters, EndpointCounters, ListenerCounters, Names};
use crate::handover::{HelloLabels, SessionLabels};
use crate::measurement::Measurement;
use crate::side::Side;
use crate::traffic::closed::ClosedRecord;

/// A session that lives outside the workers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalSession {
    /// Its IDs on this node and in the cluster.
    pub id: Option<(LocalSessionId, SessionUid)>,
    /// Protocol, address and port of the listener.
    pub socket: SocketKey,
    /// The listener.
    pub listener: Arc<ListenerName>,
    /// `namespace/name` of the route; empty without one.
    pub route: Arc<str>,
    /// The client.
    pub client: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// The source address toward the endpoint, if it is translated.
    pub source: Option<SocketAddr>,
    /// The endpoint; `None` for a session that was denied.
    pub endpoint: Option<SocketAddr>,
}

/// What happened to an [`ExternalSession`]. Every `Opened` or `Resumed` needs one `Closed` or `Released` on the same
/// node, with the same names and endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExternalEvent {
    /// A new session.
    Opened,
    /// The endpoint accepted it.
    Connected {
        /// Time since the first packet was sent to the endpoint.
        took: Duration,
    },
    /// The endpoint did not accept it, and it goes to another. No other event is reported for this endpoint's TCP
    /// attempt.
    Redispatched(ConnectFailure),
    /// Bytes since the previous `Transferred`.
    Transferred {
        /// From the client.
        to_endpoint: u64,
        /// From the endpoint; `None` if replies bypass the node.
        to_client: Option<u64>,
    },
    /// It ended. The totals go into the access log and the ClosedSession; only `Transferred` moves the byte counters.
    Closed {
        /// The close reason. `ConnectFailed` also counts as a failed connection attempt.
        reason: CloseReason,
        /// How long it lived.
        duration: Duration,
        /// All bytes from the client.
        to_endpoint: u64,
        /// All bytes from the endpoint; `None` if replies bypass the node.
        to_client: Option<u64>,
    },
    /// It was refused, for example by an ACL or for lack of an endpoint. No other event is reported for it.
    Denied {
        /// The reason for the denial.
        reason: CloseReason,
    },
    /// This node took over a session that was opened elsewhere: it is active here, and not new.
    Resumed,
    /// The session continues elsewhere: it is no longer active here, and has not ended.
    Released,
    /// A sample.
    Measured(Measurement),
    /// The figures for the access log and the ClosedSession. It comes directly before `Closed`.
    Summarized(Performance),
}

impl ExternalSession {
    /// Compares pointers, so it may miss equal names.
    fn shares_counters_with(&self, other: &ExternalSession) -> bool {
        (self.socket, self.endpoint) == (other.socket, other.endpoint)
            && Arc::ptr_eq(&self.listener, &other.listener)
            && Arc::ptr_eq(&self.route, &other.route)
    }
}

/// Counts one batch of events.
pub(crate) struct ExternalBatch {
    counters: Counters,
    log: Option<Batch>,
    open_lines: bool,
    /// Of the session whose `Closed` comes next.
    performance: Performance,
    listeners: BTreeMap<ListenerKey, Rc<ListenerCounters>>,
    endpoints: BTreeMap<(ListenerKey, SocketAddr), Rc<EndpointCounters>>,
}

type Labeled<'a> = (&'a ExternalSession, Option<&'a SessionLabels>);

type ListenerKey = (SocketKey, Arc<ListenerName>, Arc<str>);

impl ExternalBatch {
    pub(crate) fn new(counters: Counters, log: Option<Batch>, open_lines: bool) -> ExternalBatch {
        ExternalBatch {
            counters,
            log,
            open_lines,
            performance: Performance::default(),
            listeners: BTreeMap::new(),
            endpoints: BTreeMap::new(),
        }
    }

    /// `labels` has those of each event's session, as far as it goes.
    pub(crate) fn count(&mut self, events: &[(ExternalSession, ExternalEvent)], labels: &[Option<&SessionLabels>]) {
        let mut labels = labels.iter().copied();
        for run in events.chunk_by(|(one, _), (other, _)| one.shares_counters_with(other)) {
            let (listener, endpoint) = self.counters_of(&run[0].0);
            for (session, event) in run {
                self.count_event((session, labels.next().flatten()), *event, &listener, endpoint.as_ref());
            }
        }
    }

    fn count_event(
        &mut self,
        session: Labeled<'_>,
        event: ExternalEvent,
        listener: &Rc<ListenerCounters>,
        endpoint: Option<&Rc<EndpointCounters>>,
    ) {
        let counters = &mut self.counters;
        match event {
            ExternalEvent::Opened | ExternalEvent::Denied { .. } => counters.accepted(listener),
            ExternalEvent::Resumed => counters.awaited(listener),
            ExternalEvent::Released => counters.released(listener),
            ExternalEvent::Connected { took } => counters.connected(listener, took),
            ExternalEvent::Transferred { to_endpoint, to_client } => {
                counters.relayed(listener, Side::Client, to_endpoint);
                counters.relayed(listener, Side::Endpoint, to_client.unwrap_or(0));
            }
            ExternalEvent::Redispatched(_) => counters.redispatched(listener),
            ExternalEvent::Summarized(performance) => self.performance = performance,
            ExternalEvent::Closed { .. } | ExternalEvent::Measured(_) => {}
        }
        if let Some(endpoint) = endpoint {
            count_at_endpoint(counters, listener, endpoint, event);
        }
        match closing_of(event) {
            Some(mut closing) => {
                closing.performance = std::mem::take(&mut self.performance);
                counters.closed(listener, closing.reason, closing.duration);
                let was_open = matches!(event, ExternalEvent::Closed { .. });
                counters.record(listener, endpoint.filter(|_| was_open), record(session, &closing));
                self.write(session, listener, Some(closing));
            }
            None if event == ExternalEvent::Opened && self.open_lines => self.write(session, listener, None),
            None => {}
        }
    }

    pub(crate) fn finish(mut self) {
        self.counters.flush();
        if let Some(log) = &mut self.log {
            log.flush();
        }
    }

    fn counters_of(&mut self, session: &ExternalSession) -> (Rc<ListenerCounters>, Option<Rc<EndpointCounters>>) {
        let key = (
            session.socket,
            Arc::clone(&session.listener),
            Arc::clone(&session.route),
        );
        let listener = Rc::clone(self.listeners.entry(key.clone()).or_insert_with(|| {
            Rc::new(ListenerCounters::new(Names {
                first_port: None,
                is_quic: false,
                socket: session.socket,
                listener: Arc::clone(&session.listener),
                route: Arc::clone(&session.route),
            }))
        }));
        let Some(address) = session.endpoint else {
            return (listener, None);
        };
        let make = || Rc::new(EndpointCounters::new(Arc::clone(&listener.names), address, None));
        let endpoint = Rc::clone(self.endpoints.entry((key, address)).or_insert_with(make));
        (listener, Some(endpoint))
    }

    fn write(&mut self, (session, labels): Labeled<'_>, listener: &ListenerCounters, closing: Option<Closing>) {
        let Some(log) = &mut self.log else { return };
        log.push(Line {
            time: SystemTime::now(),
            id: session.id.map(|(_, uid)| uid),
            protocol: session.socket.protocol,
            names: Arc::clone(&listener.names),
            client: session.client,
            peer: labels.and_then(|labels| labels.peer),
            local: session.local,
            source: session.source,
            endpoint: session.endpoint,
            tries: tries(session, labels),
            connect_errno: None,
            hello: labels.and_then(|labels| labels.hello.as_ref()).map(tls_info),
            identity: None,
            closing,
        });
    }
}

/// External sessions take no ephemeral port, so they change the endpoint's active sessions and not `local_ports_used`.
fn count_at_endpoint(
    counters: &mut Counters,
    listener: &Rc<ListenerCounters>,
    endpoint: &Rc<EndpointCounters>,
    event: ExternalEvent,
) {
    match event {
        ExternalEvent::Opened => {
            counters.attempted(endpoint);
            counters.shift_active_at(endpoint, 1);
        }
        ExternalEvent::Resumed => counters.shift_active_at(endpoint, 1),
        ExternalEvent::Released => counters.shift_active_at(endpoint, -1),
        ExternalEvent::Connected { took } => counters.attempt_succeeded(listener, endpoint, took),
        ExternalEvent::Transferred { to_endpoint, to_client } => {
            counters.relayed_at(endpoint, Side::Client, to_endpoint);
            counters.relayed_at(endpoint, Side::Endpoint, to_client.unwrap_or(0));
        }
        ExternalEvent::Closed { reason, .. } => {
            counters.shift_active_at(endpoint, -1);
            if reason == CloseReason::ConnectFailed {
                counters.connect_failed(endpoint, ConnectFailure::Other);
                counters.attempt_failed(listener);
            }
        }
        ExternalEvent::Redispatched(failure) => {
            counters.connect_failed(endpoint, failure);
            counters.attempt_failed(listener);
            counters.redispatched_from(endpoint);
        }
        ExternalEvent::Measured(measurement) => counters.measured(listener, endpoint, measurement),
        ExternalEvent::Denied { .. } | ExternalEvent::Summarized(_) => {}
    }
}

fn closing_of(event: ExternalEvent) -> Option<Closing> {
    let (reason, duration, to_endpoint, to_client) = match event {
        ExternalEvent::Closed {
            reason,
            duration,
            to_endpoint,
            to_client,
        } => (reason, duration, to_endpoint, to_client),
        ExternalEvent::Denied { reason } => (reason, Duration::ZERO, 0, Some(0)),
        ExternalEvent::Opened
        | ExternalEvent::Connected { .. }
        | ExternalEvent::Transferred { .. }
        | ExternalEvent::Redispatched(_)
        | ExternalEvent::Resumed
        | ExternalEvent::Measured(_)
        | ExternalEvent::Summarized(_)
        | ExternalEvent::Released => return None,
    };
    Some(Closing {
        to_endpoint,
        to_client,
        datagrams: None,
        duration,
        reason,
        performance: Performance::default(),
    })
}

fn tries(session: &ExternalSession, labels: Option<&SessionLabels>) -> u8 {
    labels.map_or(u8::from(session.endpoint.is_some()), |labels| labels.tries)
}

fn tls_info(hello: &HelloLabels) -> TlsInfo {
    const VERSIONS: [&str; 4] = ["1.0", "1.1", "1.2", "1.3"];
    TlsInfo {
        name: hello.name.clone(),
        protocols: hello.protocols.clone(),
        version: VERSIONS.get(usize::from(hello.minor_version)).copied(),
    }
}

fn record((session, labels): Labeled<'_>, closing: &Closing) -> ClosedRecord {
    let failed = session
        .endpoint
        .filter(|_| closing.reason == CloseReason::ConnectFailed);
    ClosedRecord {
        session: session.id,
        port: session.local.port(),
        source: session.source.filter(|_| session.endpoint.is_some()),
        endpoint: session.endpoint,
        connected: session.endpoint.is_some() && failed.is_none(),
        failed_attempts: failed.into_iter().collect(),
        tries: tries(session, labels),
        sni: labels.and_then(SessionLabels::server_name),
        bytes_from_client: closing.to_endpoint,
        bytes_from_endpoint: closing.to_client,
        duration: closing.duration,
        performance: closing.performance,
        ..ClosedRecord::new(session.socket.protocol, session.client, closing.reason)
    }
}

/// Sessions that no worker carries. Their IDs have a [`LocalSessionId::forwarding`] mode other than Proxy, unless a worker has handed
/// them over.
pub trait ExternalSessions: Send + Sync {
    /// Shows every active session to `visit`, in no order.
    fn visit(&self, visit: &mut dyn FnMut(SessionRow));
    /// Like [`ExternalSessions::visit`], with the time of `CLOCK_MONOTONIC` to which each row's age refers, if that is known.
    fn visit_timed(&self, visit: &mut dyn FnMut(SessionRow, Option<Duration>)) {
        self.visit(&mut |row| visit(row, None));
    }
    /// One session; `None` if it has ended.
    fn detail(&self, id: LocalSessionId) -> Option<SessionDetail>;
    /// Closes a session, and returns whether it was alive.
    fn close(&self, id: LocalSessionId, reason: CloseReason) -> bool;
    /// Closes a connection with a FIN if it is still idle, and returns whether it did or is about to.
    fn close_idle(&self, _session: &IdleSession, _reason: CloseReason) -> bool {
        false
    }
    /// Reports the sessions that end with this node. The access log closes afterwards.
    fn report_last(&self) {}
}

/// A connection that a listing has shown as answered and idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct IdleSession {
    /// Its ID.
    pub id: LocalSessionId,
    /// Its byte counts in that listing.
    pub bytes: [u64; 2],
    /// The idle time that it needs if it has carried data since.
    pub min_idle: Duration,
}

impl IdleSession {
    /// Whether it may be closed, judged by its current row.
    pub fn is_still_idle(&self, row: &SessionRow) -> bool {
        row.is_answered && (row.bytes == self.bytes || row.idle >= self.min_idle)
    }
}
