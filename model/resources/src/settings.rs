//! What policies set, as the data plane takes it.

mod balancing;
mod guard;
mod port_range;
mod sources;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::network::Network;

pub use self::balancing::{Affinity, AffinityKind, Algorithm, Replication};
pub use self::guard::{Amplification, ClientPrefix, DatagramBounds, GuardSettings, Rate, Refusal};
pub use self::port_range::PortRange;
pub use self::sources::SourceFilter;

/// What a ClientTrafficPolicy sets for a listener; `None` leaves it to the node's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientSettings {
    /// Time for a whole ClientHello, and in Terminate mode for the whole handshake. Default 5 s.
    pub handshake_timeout: Option<Duration>,
    /// A TCP session without a byte either way for this long is closed. Default 1 h.
    pub tcp_idle_timeout: Option<Duration>,
    /// A session is closed this long after it was accepted, whatever it does. Default: never.
    pub max_connection_duration: Option<Duration>,
    /// TCP keepalive toward clients. Default: off.
    pub keepalive: Option<Keepalive>,
    /// `TCP_USER_TIMEOUT` toward clients (RFC 5482): how long sent bytes may stay unacknowledged. Default: the kernel's.
    pub user_timeout: Option<Duration>,
    /// UDP flows at most on this listener, on each node.
    pub max_flows: Option<u32>,
    /// UDP flows at most of one client on this listener, on each node.
    pub max_flows_per_client: Option<u32>,
    /// PROXY protocol of TCP and TLS connections. Default: off.
    pub proxy: Option<Arc<ProxyIn>>,
    /// Certificates that clients show where their TLS ends. Default: none is asked for.
    pub clients: Option<Arc<ClientTrust>>,
    /// The same by the Gateway's `spec.tls.frontend`; a client must satisfy both. Here `optional` also admits invalid certificates.
    pub gateway_clients: Option<Arc<ClientTrust>>,
    /// Application protocols that a listener offers where it terminates TLS, the preferred one first. Default: none.
    pub alpn_protocols: Vec<String>,
    /// The protocol whose clients may ask for TLS in plaintext on a TLS listener. Default: none.
    pub start_tls: Option<StartTls>,
    /// The port range of a TCP or UDP listener, if one is in force. It starts at the listener's port.
    pub port_range: Option<PortRange>,
    /// The client certificate toward endpoints under a BackendTLSPolicy. Default: none.
    pub backend_certificate: Option<Arc<Certificate>>,
    /// Whom it serves, and how much of it.
    pub guard: GuardSettings,
}

/// What a BackendTrafficPolicy sets for sessions toward an endpoint; `None` leaves it to the listener, then to the node's
/// configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendSettings {
    /// How long one endpoint may take to accept a connection, and with BackendTLSPolicy to finish the handshake.
    pub connect_timeout: Option<Duration>,
    /// How long the endpoint may take to its first byte after the first byte was sent to it. Default: not limited.
    pub first_byte_timeout: Option<Duration>,
    /// A TCP session without a byte either way for this long is closed.
    pub tcp_idle_timeout: Option<Duration>,
    /// A session is closed that has had bytes queued for a side this long without any of them being taken. Default: off.
    pub write_stall_timeout: Option<Duration>,
    /// TCP keepalive toward endpoints. Default: off.
    pub keepalive: Option<Keepalive>,
    /// `TCP_USER_TIMEOUT` toward endpoints (RFC 5482). Default: the kernel's.
    pub user_timeout: Option<Duration>,
    /// PROXY protocol. Default: off.
    pub proxy: Option<ProxyOut>,
    /// TCP and TLS sessions at most with one endpoint, through one route, from each node. Default: not limited.
    pub max_connections: Option<u32>,
    /// Of these at most so many wait for one endpoint that has as many as it may.
    pub max_waiting: u32,
    /// Whether sessions are proxied or forwarded in the kernel.
    pub forwarding: ForwardingMode,
    /// UDP flows.
    pub udp: UdpSettings,
}

/// How UDP flows end.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UdpSettings {
    /// A flow without a datagram either way for this long is closed. Default 60 s.
    pub idle_timeout: Option<Duration>,
    /// No reply is expected (syslog, statsd): missing replies are no fault, and the first ICMP error moves a flow.
    pub one_way: bool,
    /// The flow ends after this many replies (DNS: 1). Default: not limited.
    pub expected_replies: Option<u32>,
}

/// Which certificates clients show.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientTrust {
    /// Clients without one are served, too.
    pub optional: bool,
    /// Who may have signed them, in DER; empty where nobody is known, and then every client is refused.
    pub authorities: Vec<Vec<u8>>,
    /// Lists of those that are revoked, in DER (RFC 5280, section 5).
    pub revoked: Vec<Vec<u8>>,
}

/// PROXY protocol from load balancers in front of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyIn {
    /// Connections without a header, and those of sources that are not trusted, are taken as they are; else they are refused.
    pub optional: bool,
    /// Who may say for whom it speaks.
    pub trusted: Vec<Network>,
    /// Time for a whole header, from accept.
    pub timeout: Duration,
    /// Bytes of the longest header that is taken.
    pub max_header_bytes: usize,
}

impl ProxyIn {
    /// The strictest of those of listeners that share a port, and so its first bytes: what requires a header goes before
    /// what does not, and the first of those that are alike counts.
    pub fn strictest<'a>(settings: impl Iterator<Item = &'a ClientSettings>) -> Option<&'a Arc<ProxyIn>> {
        let mut found = settings.filter_map(|settings| settings.proxy.as_ref());
        let first = found.next()?;
        if !first.optional {
            return Some(first);
        }
        Some(found.find(|other| !other.optional).unwrap_or(first))
    }

    /// Whether a connection from `source` may say for whom it speaks. Costs a comparison for each network, of which there are
    /// 64 at most.
    pub fn trusts(&self, source: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(source))
    }
}

/// PROXY protocol toward an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProxyOut {
    /// The version for TCP. Datagrams have headers with `V2` alone.
    pub version: ProxyVersion,
    /// Each datagram of a UDP flow has a header, not only the first.
    pub each_datagram: bool,
    /// Headers of version 2 have a checksum.
    pub checksum: bool,
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ProxyVersion {
    /// A line of text.
    V1,
    /// Binary.
    V2,
}

/// TCP keepalive of one socket; `None` leaves a value to the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keepalive {
    /// Silence before the first probe (`TCP_KEEPIDLE`).
    pub idle: Option<Duration>,
    /// Time between probes (`TCP_KEEPINTVL`).
    pub interval: Option<Duration>,
    /// Probes without an answer until the connection counts as lost (`TCP_KEEPCNT`).
    pub probes: Option<u32>,
}

/// A certificate chain with its key. Equal by origin and version alone.
#[derive(Clone)]
pub struct Certificate {
    /// The Secret, such as `default/shop-tls`.
    pub origin: String,
    /// uid and resourceVersion of the Secret: differs whenever the contents may.
    pub version: String,
    /// DER of the chain, the leaf first.
    pub chain: Vec<Vec<u8>>,
    /// PEM of the private key.
    pub key: Vec<u8>,
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Certificate) -> bool {
        self.origin == other.origin && self.version == other.version
    }
}

impl Eq for Certificate {}

/// Without the key.
impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("origin", &self.origin)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

/// A protocol that asks for TLS in plaintext.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StartTls {
    /// Answers PostgreSQL's SSLRequest, and sends one to endpoints that get TLS.
    #[serde(rename = "PostgreSQL")]
    PostgreSql,
}

/// How the packets of a session reach its endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum ForwardingMode {
    /// The node terminates the connection and opens its own to the endpoint. A TCP connection ends when its node fails.
    #[default]
    Proxy,
    /// The kernel translates both addresses, and sessions survive the node. Needs an IPAddressPool with purpose Source.
    #[serde(rename = "NAT")]
    Nat,
    /// Direct server return: the kernel passes packets on unchanged, and sessions survive the node. Endpoints see the client's
    /// address; they must be on the nodes' segment, have the listener's address on loopback, and use the listener's port.
    DirectReturn,
}
