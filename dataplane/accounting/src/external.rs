//! Accounts for sessions that no worker carries, such as those that the kernel forwards.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use guideway_plan::node::SocketKey;
use guideway_plan::plan::ListenerName;
use guideway_plan::session::{LocalSessionId, Performance, SessionDetail, SessionRow, SessionUid};
use guideway_plan::values::UnixMillis;

use crate::access_log::Batch;
use crate::access_log::line::{Closing, Line, TlsInfo};
use crate::close_reason::CloseReason;
use crate::connect_failure::ConnectFailure;
use crate::counters::{Counters, EndpointCounters, ListenerCounters, Names};
use crate::handover::{HelloLabels, SessionLabels};
use crate::measurement::Measurement;
use crate::side::Side;
use crate::traffic::closed::ClosedRecord;
use crate::traffic::now;

/// A session that lives outside the workers.
#[derive(Clone, Copy, Debug)]
pub struct ExternalSession<'a> {
    /// Its IDs on this node and in the cluster.
    pub id: Option<(LocalSessionId, SessionUid)>,
    /// Protocol, address and port of the listener.
    pub socket: SocketKey,
    /// The listener.
    pub listener: &'a Arc<ListenerName>,
    /// `namespace/name` of the route; empty without one.
    pub route: &'a Arc<str>,
    /// The client.
    pub client: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// The source address toward the endpoint, if it is translated.
    pub source: Option<SocketAddr>,
    /// The endpoint; `None` for a session that was denied.
    pub endpoint: Option<SocketAddr>,
    /// Set if the proxy has handed it over.
    pub labels: Option<&'a SessionLabels>,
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
        /// Its response time, round-trip times and retransmissions.
        performance: Performance,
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
}

/// Counts one batch of events.
#[derive(Debug)]
pub struct ExternalBatch {
    counters: Counters,
    log: Option<Batch>,
    open_lines: bool,
    routes: Vec<RouteCounters>,
    /// Indexes of `routes`.
    by_names: BTreeMap<(SocketKey, Arc<ListenerName>, Arc<str>), usize>,
    /// The index of the last session's route, which the next one usually shares.
    last: usize,
    /// The time of all its log lines and closed sessions.
    time: SystemTime,
    closed: UnixMillis,
}

/// The counters of a listener with its route.
#[derive(Debug)]
struct RouteCounters {
    listener: Rc<ListenerCounters>,
    /// By port and address as numbers, which compare faster than a `SocketAddr`.
    endpoints: BTreeMap<(u16, u128), Rc<EndpointCounters>>,
}

impl RouteCounters {
    fn new(session: &ExternalSession<'_>) -> RouteCounters {
        RouteCounters {
            listener: Rc::new(ListenerCounters::new(Names {
                first_port: None,
                is_quic: false,
                socket: session.socket,
                listener: Arc::clone(session.listener),
                route: Arc::clone(session.route),
            })),
            endpoints: BTreeMap::new(),
        }
    }

    /// Compares pointers, so it may miss equal names.
    fn are_those_of(&self, session: &ExternalSession<'_>) -> bool {
        let names = &self.listener.names;
        names.socket == session.socket
            && Arc::ptr_eq(&names.listener, session.listener)
            && Arc::ptr_eq(&names.route, session.route)
    }
}

impl ExternalBatch {
    pub(crate) fn new(counters: Counters, log: Option<Batch>, open_lines: bool) -> ExternalBatch {
        ExternalBatch {
            counters,
            log,
            open_lines,
            routes: Vec::new(),
            by_names: BTreeMap::new(),
            last: 0,
            time: SystemTime::now(),
            closed: now(),
        }
    }

    /// Counts the events of one session, in their order.
    pub fn count(&mut self, session: &ExternalSession<'_>, events: impl IntoIterator<Item = ExternalEvent>) {
        let (listener, endpoint) = self.counters_of(session);
        for event in events {
            self.count_event(session, event, &listener, endpoint.as_ref());
        }
    }

    fn count_event(
        &mut self,
        session: &ExternalSession<'_>,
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
            ExternalEvent::Closed { .. } | ExternalEvent::Measured(_) => {}
        }
        if let Some(endpoint) = endpoint {
            count_at_endpoint(counters, listener, endpoint, event);
        }
        match closing_of(event) {
            Some(closing) => {
                counters.closed(listener, closing.reason, closing.duration);
                let was_open = matches!(event, ExternalEvent::Closed { .. });
                counters.record(
                    listener,
                    endpoint.filter(|_| was_open),
                    record(session, &closing, self.closed),
                );
                self.write(session, listener, Some(closing));
            }
            None if event == ExternalEvent::Opened && self.open_lines => self.write(session, listener, None),
            None => {}
        }
    }

    /// Flushes the counts and the log lines.
    pub fn finish(mut self) {
        self.counters.flush();
        if let Some(log) = &mut self.log {
            log.flush();
        }
    }

    fn counters_of(&mut self, session: &ExternalSession<'_>) -> (Rc<ListenerCounters>, Option<Rc<EndpointCounters>>) {
        if !(self.routes.get(self.last)).is_some_and(|route| route.are_those_of(session)) {
            let key = (session.socket, Arc::clone(session.listener), Arc::clone(session.route));
            self.last = *self.by_names.entry(key).or_insert_with(|| {
                self.routes.push(RouteCounters::new(session));
                self.routes.len() - 1
            });
        }
        let RouteCounters { listener, endpoints } = &mut self.routes[self.last];
        let endpoint = session.endpoint.map(|address| {
            let make = || Rc::new(EndpointCounters::new(Arc::clone(&listener.names), address, None));
            let ip = match address.ip() {
                IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                IpAddr::V6(ip) => ip,
            };
            Rc::clone(endpoints.entry((address.port(), ip.to_bits())).or_insert_with(make))
        });
        (Rc::clone(listener), endpoint)
    }

    fn write(&mut self, session: &ExternalSession<'_>, listener: &ListenerCounters, closing: Option<Closing>) {
        let Some(log) = &mut self.log else { return };
        let labels = session.labels;
        log.push(Line {
            time: self.time,
            id: session.id.map(|(_, uid)| uid),
            protocol: session.socket.protocol,
            names: Arc::clone(&listener.names),
            client: session.client,
            peer: labels.and_then(|labels| labels.peer),
            local: session.local,
            source: session.source,
            endpoint: session.endpoint,
            tries: tries(session),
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
        ExternalEvent::Denied { .. } => {}
    }
}

fn closing_of(event: ExternalEvent) -> Option<Closing> {
    let (reason, duration, to_endpoint, to_client, performance) = match event {
        ExternalEvent::Closed {
            reason,
            duration,
            to_endpoint,
            to_client,
            performance,
        } => (reason, duration, to_endpoint, to_client, performance),
        ExternalEvent::Denied { reason } => (reason, Duration::ZERO, 0, Some(0), Performance::default()),
        ExternalEvent::Opened
        | ExternalEvent::Connected { .. }
        | ExternalEvent::Transferred { .. }
        | ExternalEvent::Redispatched(_)
        | ExternalEvent::Resumed
        | ExternalEvent::Measured(_)
        | ExternalEvent::Released => return None,
    };
    Some(Closing {
        to_endpoint,
        to_client,
        datagrams: None,
        duration,
        reason,
        performance,
    })
}

fn tries(session: &ExternalSession<'_>) -> u8 {
    (session.labels).map_or(u8::from(session.endpoint.is_some()), |labels| labels.tries)
}

fn tls_info(hello: &HelloLabels) -> TlsInfo {
    const VERSIONS: [&str; 4] = ["1.0", "1.1", "1.2", "1.3"];
    TlsInfo {
        name: hello.name.clone(),
        protocols: hello.protocols.clone(),
        version: VERSIONS.get(usize::from(hello.minor_version)).copied(),
    }
}

fn record(session: &ExternalSession<'_>, closing: &Closing, closed: UnixMillis) -> ClosedRecord {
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
        tries: tries(session),
        sni: session.labels.and_then(SessionLabels::server_name),
        bytes_from_client: closing.to_endpoint,
        bytes_from_endpoint: closing.to_client,
        duration: closing.duration,
        performance: closing.performance,
        closed,
        protocol: session.socket.protocol,
        reason: closing.reason,
        client: session.client,
        connect_errno: None,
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
