//! One line of the access log.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use guideway_plan::node::Protocol;
use guideway_plan::session::{Performance, SessionUid};
use guideway_plan::values::ClientIdentity;

use crate::close_reason::CloseReason;
use crate::counters::Names;

/// An access log entry before formatting.
#[derive(Debug)]
pub struct Line {
    /// When the event happened.
    pub time: SystemTime,
    /// `None` for a client that was refused before it had a session.
    pub id: Option<SessionUid>,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The listener and route.
    pub names: Arc<Names>,
    /// The client's address.
    pub client: SocketAddr,
    /// The TCP peer, if a PROXY header supplied the client's address.
    pub peer: Option<SocketAddr>,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// This node's source address toward the endpoint.
    pub source: Option<SocketAddr>,
    /// The last endpoint that was tried.
    pub endpoint: Option<SocketAddr>,
    /// The number of endpoints tried.
    pub tries: u8,
    /// The errno of the last failed attempt.
    pub connect_errno: Option<u16>,
    /// The ClientHello's fields, if one was read.
    pub hello: Option<TlsInfo>,
    /// The identity in the client's certificate.
    pub identity: Option<Arc<ClientIdentity>>,
    /// `None` in an open line.
    pub closing: Option<Closing>,
}

/// The logged fields of a ClientHello.
#[derive(Clone, Debug)]
pub struct TlsInfo {
    /// The server name (SNI).
    pub name: Option<Arc<str>>,
    /// The ALPN protocols, separated by commas.
    pub protocols: Option<Arc<str>>,
    /// The TLS version, such as `1.3`; `None` if the name is the `Host` of an HTTP request.
    pub version: Option<&'static str>,
}

/// The additional fields of a close line.
#[derive(Debug)]
pub struct Closing {
    /// Bytes from the client.
    pub to_endpoint: u64,
    /// `None` if replies bypass the node.
    pub to_client: Option<u64>,
    /// Datagrams of a UDP flow to the endpoint and to the client.
    pub datagrams: Option<[u64; 2]>,
    /// The session's duration.
    pub duration: Duration,
    /// The close reason.
    pub reason: CloseReason,
    /// Response time, round-trip times and retransmissions.
    pub performance: Performance,
}
