//! Session events that the forwarder reports.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arrayvec::ArrayVec;
use guideway_accounting::handover::SessionLabels;
use guideway_accounting::measurement::Measurement;
use guideway_plan::node::SocketKey;
use guideway_plan::pin::{PinKey, Replacement};
use guideway_plan::plan::Pool;
use guideway_plan::session::{Performance, SessionRow};

/// Receives reports in batches, on the forwarder's thread. It must not block for long: flows do not end meanwhile.
pub trait Observer: Send + Sync {
    /// Reports about one session are in order.
    fn report(&self, reports: &[Report]);

    /// Receives changes to the pins that the node needs for affinity entries. Each hold is released once.
    fn move_pins(&self, _moves: &[PinMove]) {}

    /// Called when [`Forwarder::has_scanned`](crate::Forwarder::has_scanned) has become true for a generation.
    fn on_scanned(&self) {}

    /// Called when [`Forwarder::is_idle`](crate::Forwarder::is_idle) has become false.
    fn on_activity(&self) {}
}

/// The effect of a floating address's move to this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MoveCounts {
    /// The sessions that the node has taken over, and whose packets have passed both ways since.
    pub resumed: u64,
    /// The other open sessions that it has taken over.
    pub unconfirmed: u64,
    /// The proxied connections of a lost node whose clients it has reset.
    pub reset: u64,
}

/// A change to the references to a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinMove {
    /// An affinity entry needs its key pinned to this endpoint.
    Hold(PinKey, SocketAddr),
    /// It no longer does.
    Release(PinKey, SocketAddr),
    /// An earlier hold moves a pinned client.
    Replace(Replacement),
}

/// The events of a session that one look at its flow has shown. A short connection has all of them in one report.
#[derive(Clone, Debug)]
pub struct Report {
    /// The session at that time.
    pub row: SessionRow,
    /// Its listener's socket.
    pub socket: SocketKey,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// With NAT, the source address toward the endpoint.
    pub source: Option<SocketAddr>,
    /// The pool of its route, if the plan still has one.
    pub pool: Option<Arc<Pool>>,
    /// Set if the proxy has handed the session over.
    pub labels: Option<Arc<SessionLabels>>,
    /// The events, in order.
    pub events: ArrayVec<Event, 5>,
    /// Whether the row's count of the endpoint's bytes is known. It is not with DirectReturn.
    pub counts_replies: bool,
    /// Whether the endpoint has sent the first FIN or reset.
    pub has_endpoint_ended_first: bool,
    /// With `Transferred`, the samples since the last such event.
    pub measurements: Vec<Measurement>,
    /// With `Closed`, the session's figures.
    pub performance: Performance,
}

/// One node carries a session at a time, and lists it: between `Opened` or `Resumed`, and `Closed` or `Released`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A new session.
    Opened,
    /// The TCP handshake is complete. The endpoint took this long, if its reply passed this node.
    Connected(Option<Duration>),
    /// An endpoint did not accept the session, which goes to another.
    Redispatched(Failure),
    /// The last endpoint that was tried did not accept it.
    AttemptFailed(Failure),
    /// Bytes since the last such event: from the client, from the endpoint.
    Transferred([u64; 2]),
    /// The session has ended.
    Closed(Reason),
    /// The session was refused; no other event is reported for it.
    Refused(Reason),
    /// This node has taken the session over.
    Resumed,
    /// Another node has taken it over.
    Released,
    /// An ICMP error, or the loss of its endpoint's host, has refused a UDP flow.
    Unreachable,
    /// Replies to a UDP flow have passed another node.
    Answered,
}

/// How an endpoint failed to accept a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It sent a reset or an ICMP error.
    Refused,
    /// The client retransmitted its SYN, or gave up.
    TimedOut,
}

/// Why a session ended or was refused. Each is the close reason of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "docs/reference/access-log.md describes the close reasons")]
pub enum Reason {
    ClientFin,
    BackendFin,
    ClientRst,
    BackendRst,
    IdleTimeout,
    MaxDuration,
    ConnectFailed,
    RepliesDone,
    EndpointGone,
    ListenerClosed,
    Drained,
    EndpointDown,
    Killed,
    NoEndpoint,
    RejectedShare,
    AclDenied,
    RateLimited,
    ConnectionLimit,
    EndpointLimit,
    FlowLimit,
    PortsExhausted,
    Overload,
    Banned,
    ClientPortConflict,
    Rebalanced,
    NodeShutdown,
    EndNotSeen,
}

/// Reports to both observers, in order.
impl<A: Observer, B: Observer> Observer for (Arc<A>, Arc<B>) {
    fn report(&self, reports: &[Report]) {
        self.0.report(reports);
        self.1.report(reports);
    }

    fn move_pins(&self, moves: &[PinMove]) {
        self.0.move_pins(moves);
        self.1.move_pins(moves);
    }

    fn on_scanned(&self) {
        self.0.on_scanned();
        self.1.on_scanned();
    }

    fn on_activity(&self) {
        self.0.on_activity();
        self.1.on_activity();
    }
}
