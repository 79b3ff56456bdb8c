//! Packet traces: what the data paths do with one client's traffic. No type here can hold payload.
//!
//! A trace lives in each node's memory, and is never replicated. These types are also the peer wire format.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use guideway_resources::network::Network;
use guideway_resources::settings::ForwardingMode;
use serde::{Deserialize, Serialize};

use crate::node::Protocol;
use crate::plan::{ListenerName, Why};

/// How long a trace lasts after its last request.
pub const LEASE: Duration = Duration::from_secs(15);

/// Concurrent traces on a node; another is refused.
pub const MAX_TRACES: usize = 8;

/// The traffic that a trace follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceFilter {
    /// The client's addresses.
    pub client: Network,
    /// The address and port that the client sends to.
    pub to: SocketAddr,
    /// `None` selects both.
    pub protocol: Option<Protocol>,
    /// Only the events of this [namespace](TraceEvent::namespace).
    pub namespace: Option<String>,
    /// Leaves out data; see `TraceEvent::is_data`.
    pub skip_data: bool,
}

/// Starts or renews a trace on one node, and reads its events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceQuery {
    /// The caller. With `name`, it identifies the trace.
    pub user: String,
    /// The caller's name for the trace.
    pub name: String,
    /// Another filter than the last one starts the trace anew.
    pub filter: TraceFilter,
    /// The cursor of the last page that arrived. The node keeps the events after it.
    pub after: Option<TraceCursor>,
    /// Ends the trace after this page.
    pub stop: bool,
}

/// A position in one node's trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceCursor {
    /// Changes when the trace starts anew, for example after a restart.
    pub id: u64,
    /// The number of events up to here.
    pub events: u64,
    /// The number of events that were lost up to here.
    pub lost: u64,
}

/// A node's response to a [`TraceQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracePage {
    /// The events after the query's cursor.
    pub events: Vec<TraceEvent>,
    /// The position after them.
    pub cursor: TraceCursor,
}

/// Why a node has not started a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TraceRefusal {
    /// The node runs as many traces as it can.
    #[error("it already runs {0} traces, which is the limit")]
    NodeLimit(usize),
    /// The user has as many as one may have.
    #[error("this user already has {0} traces there, which is the limit")]
    UserLimit(usize),
    /// The rest is reserved for traces of all namespaces.
    #[error("it already runs {0} traces of single namespaces, which is the limit")]
    NamespaceLimit(usize),
}

/// One thing that happened to a packet or a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceEvent {
    /// Microseconds since the Unix epoch, by the node's clock.
    pub unix_us: u64,
    /// The transport protocol.
    pub protocol: Protocol,
    /// The client. The port is 0 if the packet has no valid one.
    pub client: SocketAddr,
    /// The address that it sends to. The port is 0 if the packet has no valid one.
    pub to: SocketAddr,
    /// The listener, if it is known.
    pub listener: Option<Arc<ListenerName>>,
    /// `namespace/name` of the route, if it is known.
    pub route: Option<Arc<str>>,
    /// `None` for a packet in the BPF program that belongs to no forwarded route.
    pub mode: Option<ForwardingMode>,
    /// The packet or data, if the event is about one.
    pub packet: Option<Packet>,
    /// The endpoint, once one is selected.
    pub endpoint: Option<SocketAddr>,
    /// What happened.
    pub step: Step,
}

/// One side of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Peer {
    /// The client.
    Client,
    /// The endpoint.
    Endpoint,
}

/// A packet, or the data of one read of the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet {
    /// The side that it comes from.
    pub from: Peer,
    /// Its type.
    pub kind: PacketKind,
    /// The length of its payload.
    pub bytes: u64,
}

/// The type of a [`Packet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PacketKind {
    /// A TCP segment with these flags, as in its header.
    Segment(u8),
    /// Bytes that the proxy has read from a connection.
    Stream,
    /// So many UDP datagrams.
    Datagrams(u32),
    /// An IP fragment other than the first.
    Fragment,
    /// An ICMP error about a packet to that side.
    IcmpError,
    /// Its headers are invalid.
    Malformed,
}

/// What happened. Reasons are the names in the metrics and the access log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The BPF program left the packet to the host's network stack, where the proxy listens.
    Passed,
    /// The proxy accepted a connection.
    Accepted,
    /// A PROXY header named the client.
    ProxyHeader {
        /// The sender of the header.
        peer: SocketAddr,
    },
    /// The ClientHello selected the listener and route.
    Routed {
        /// Its server name.
        sni: Option<Arc<str>>,
    },
    /// A TLS handshake ended.
    TlsHandshake {
        /// The side.
        with: Peer,
        /// `ok`, or the cause of the failure.
        outcome: String,
    },
    /// The client was admitted, and an endpoint was selected.
    Selected {
        /// Why that one.
        why: Why,
        /// The number of the attempt, from 1.
        attempt: u8,
        /// With NAT, the source address toward the endpoint.
        source: Option<SocketAddr>,
    },
    /// The endpoint did not accept the session.
    ConnectFailed(String),
    /// The TCP handshake with the endpoint is complete, or a UDP flow has its first reply.
    Established,
    /// The packet or data went on to the other side.
    Forwarded,
    /// A side ended its stream.
    HalfClosed(Peer),
    /// The packet was dropped.
    Dropped(String),
    /// The proxy closed the connection before it reached an endpoint.
    Refused(String),
    /// The session ended.
    Closed(String),
    /// The SYN was answered with a SYN cookie.
    CookieSent,
    /// The ACK has a valid SYN cookie.
    CookieAccepted,
    /// The packet was forwarded without a flow, because its listener is flooded.
    Stateless,
    /// The packet went to another node that may have its connection.
    SecondChance,
    /// The proxy handed the connection over to the kernel.
    HandedOver,
    /// This node took the session over from another node or process.
    Resumed,
    /// Another node took it over.
    Released,
}

impl TraceFilter {
    /// Whether it may select the events of this client and destination port.
    pub fn covers(&self, protocol: Protocol, client: IpAddr, port: u16) -> bool {
        port == self.to.port() && self.protocol.is_none_or(|wanted| wanted == protocol) && self.client.contains(client)
    }

    /// Whether it selects an event.
    pub fn selects(&self, event: &TraceEvent) -> bool {
        let port = match event.to.port() {
            0 => self.to.port(),
            port => port,
        };
        self.covers(event.protocol, event.client.ip(), port)
            && event.to.ip().to_canonical() == self.to.ip()
            && !(self.skip_data && event.is_data())
            && (self.namespace.as_deref()).is_none_or(|namespace| event.namespace() == Some(namespace))
    }
}

impl TraceEvent {
    /// The namespace that may see it: that of its route. Without a route, the listener's namespace sees only refusals, because a
    /// connection to a shared port may yet turn out to be another namespace's.
    pub fn namespace(&self) -> Option<&str> {
        if let Some((namespace, _)) = self.route.as_deref().and_then(|route| route.split_once('/')) {
            return Some(namespace);
        }
        let listener = self.listener.as_ref()?;
        matches!(self.step, Step::Dropped(_) | Step::Refused(_)).then_some(listener.namespace.as_str())
    }

    /// Whether it is data or an acknowledgement that went its usual way.
    pub(crate) fn is_data(&self) -> bool {
        const ACK: u8 = 16;
        let is_plain = |packet: Packet| match packet.kind {
            PacketKind::Segment(flags) => flags == ACK,
            PacketKind::Stream | PacketKind::Datagrams(_) | PacketKind::Fragment => true,
            PacketKind::IcmpError | PacketKind::Malformed => false,
        };
        matches!(self.step, Step::Forwarded | Step::Passed) && self.packet.is_some_and(is_plain)
    }
}
