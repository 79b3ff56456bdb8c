//! The interface through which the proxy hands a TCP connection over to kernel forwarding.
//!
//! The proxy reads the ClientHello or the PROXY header, and connects from a NAT source address. Once both sockets have empty queues, one
//! flow with sequence offsets replaces them. [`quic`] has the part for QUIC.

pub mod quic;

use std::any::Any;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::node::SocketKey;
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{ListenerName, Why};
use guideway_plan::session::{HandoverFailure, LocalSessionId};
use serde::{Deserialize, Serialize};

use self::quic::{KernelFlow, QuicPath, Traffic};

/// The socket priority that has the egress program remove options from a SYN: this, with the bits of the options.
pub const OMIT_OPTIONS: i32 = 0x6777_0000;
/// The bit for TCP timestamps in [`OMIT_OPTIONS`].
pub const OMIT_TIMESTAMPS: i32 = 0x10;
/// The bit for SACK in [`OMIT_OPTIONS`].
pub const OMIT_SACK: i32 = 0x20;

/// Kernel forwarding as the proxy's workers see it. No call blocks.
pub trait KernelForwarding: Send + Sync {
    /// Whether a route's new connections are handed over. `socket` is its listener's, with the first port of a range.
    fn takes_route(&self, socket: SocketKey, pool: PoolNumber) -> bool;
    /// Where one of them connects from.
    fn source(&self, socket: SocketKey, pool: PoolNumber, client: IpAddr, endpoint: SocketAddr) -> Source;
    /// Whether a connection of this age should wait, because mode Auto has not decided or the node is about to get its source address.
    /// That lasts for at most two seconds from the first call.
    fn is_undecided(&self, _socket: SocketKey, _pool: PoolNumber, _age: Duration) -> bool {
        false
    }
    /// Tells the other nodes of lasting connections, so that they can reset the clients if this node is lost. Returns false, and takes
    /// none of the changes, if it would block.
    fn list_connections(&self, _changes: &[ProxiedConnection]) -> bool {
        true
    }
    /// Whether an address fails over between the nodes.
    fn is_floating(&self, address: IpAddr) -> bool;
    /// Whether a segment for this socket has passed the BPF program lately.
    fn has_seen(&self, peer: SocketAddr, local: SocketAddr) -> bool;
    /// Replaces the connection's sockets with a flow. The caller must then close them without sending anything.
    ///
    /// # Errors
    /// The connection stays with the proxy, which keeps `permits`.
    fn hand_over(&self, connection: &Connection, permits: &mut Option<Permits>) -> Result<(), HandoverError>;
    /// The source address and port of the flow that the kernel has for a QUIC path, which any node may have handed over.
    fn quic_source(&self, path: &QuicPath) -> Option<SocketAddr>;
    /// Creates the flow of a QUIC path from `source`, or takes over the one that exists. Returns it with its traffic so far. The kernel ends
    /// it if it has been idle for longer than `idle_timeout`.
    ///
    /// # Errors
    /// The proxy continues to relay all datagrams.
    fn hand_over_quic(
        &self,
        path: &QuicPath,
        source: SocketAddr,
        idle_timeout: Duration,
    ) -> Result<(Box<dyn KernelFlow>, Traffic), HandoverError>;
}

/// A change for [`KernelForwarding::list_connections`].
#[derive(Clone, Debug)]
pub struct ProxiedConnection {
    /// The other end of the socket; with the PROXY protocol, the sender of the header.
    pub client: SocketAddr,
    /// The address that it has connected to.
    pub local: SocketAddr,
    /// The listener.
    pub listener: Arc<ListenerName>,
    /// `namespace/name` of the route; empty without one.
    pub route: Arc<str>,
    /// False once it has ended, or has been handed over.
    pub is_open: bool,
}

/// The result of [`KernelForwarding::source`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The route's connections are not handed over.
    NotWanted,
    /// They are, but there is no source address or port for this one.
    Unavailable,
    /// A floating address, with a port that no flow to the endpoint has.
    Address(SocketAddr),
}

/// Why a connection was not handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverError {
    /// The forwarder is locked, or stands by for an upgrade.
    Busy,
    /// The program has not seen the last acknowledgement of a side.
    SegmentMissing,
    /// A lasting cause.
    Failed(HandoverFailure),
}

/// A session's counts toward the proxy's limits, least connections and affinity. Dropping it releases them.
pub type Permits = Box<dyn Any + Send>;

/// A proxied connection whose bytes have all been delivered.
#[derive(Clone, Debug)]
pub struct Connection {
    /// Its ID, which it keeps on this node.
    pub id: LocalSessionId,
    /// The session labels, which cannot be read from packets.
    pub labels: SessionLabels,
    /// Toward the client and toward the endpoint.
    pub sockets: [SocketState; 2],
    /// Time since the accept.
    pub age: Duration,
    /// Bytes received from the client and from the endpoint.
    pub bytes: [u64; 2],
    /// Whether the client and the endpoint have each sent a FIN.
    pub has_ended: [bool; 2],
    /// The endpoint's initial sequence number minus the proxy's, if the endpoint relies on the first bytes: a PROXY header, or a
    /// ClientHello that the proxy has routed.
    pub handshake_difference: Option<u32>,
    /// The proxy's figures so far, which it has counted.
    pub performance: guideway_plan::session::Performance,
    /// Whether its client's data needs a lease on a single writer, even if its route is gone.
    pub needs_lease: bool,
    /// Whether no request waits for its answer.
    pub is_answered: bool,
}

/// The TCP state of one socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketState {
    /// Its own address.
    pub local: SocketAddr,
    /// The other side's.
    pub peer: SocketAddr,
    /// `SND.NXT`
    pub next_to_send: u32,
    /// `RCV.NXT`
    pub next_to_receive: u32,
    /// Its timestamp clock.
    pub timestamp: u32,
    /// The window scale of the segments that it sends.
    pub own_scale: u8,
    /// The window scale of the other side's.
    pub peer_scale: u8,
    /// Whether it has negotiated ECN.
    pub has_ecn: bool,
}

/// The names of a session that was handed over. They are replicated with its flow, so changing a field changes the replication stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionLabels {
    /// Its ID in the cluster. In the replication stream and in an upgrade, it travels beside the labels.
    #[serde(skip)]
    pub uid: guideway_plan::session::SessionUid,
    /// Its listener's socket, with the first port of a range.
    pub socket: SocketKey,
    /// The listener.
    pub listener: Arc<ListenerName>,
    /// `namespace/name` of the route.
    pub route: Arc<str>,
    /// The client; with the PROXY protocol, the source in the header.
    pub client: SocketAddr,
    /// The sender of the PROXY header, if there was one.
    pub peer: Option<SocketAddr>,
    /// The ClientHello, on a TLS port.
    pub hello: Option<HelloLabels>,
    /// Why the endpoint was selected.
    pub why: Option<Why>,
    /// Endpoints that were tried.
    pub tries: u8,
}

/// The logged fields of a ClientHello.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelloLabels {
    /// The server name (SNI).
    pub name: Option<Arc<str>>,
    /// The ALPN protocols, separated by commas.
    pub protocols: Option<Arc<str>>,
    /// 3 for TLS 1.3, and 4 for plain HTTP.
    pub minor_version: u8,
}

impl SessionLabels {
    /// The server name (SNI).
    pub fn server_name(&self) -> Option<Arc<str>> {
        self.hello.as_ref()?.name.clone()
    }
}
