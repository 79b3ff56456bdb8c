//! Policy settings in the form that the data plane uses.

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

pub use self::balancing::{Affinity, AffinityKind, Algorithm, QuicSettings, Replication};
pub use self::guard::{
    AcceptLimit, Amplification, ClientPrefix, ClusterGuard, DatagramBounds, GuardSettings, LimitScope, Rate, Refusal,
};
pub use self::port_range::PortRange;
pub use self::sources::SourceFilter;

/// A listener's ClientTrafficPolicy settings. `None` falls back to the node's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientSettings {
    /// Time for a whole ClientHello, and in Terminate mode for the whole handshake. Default 15 s.
    pub handshake_timeout: Option<Duration>,
    /// Idle timeout of TCP sessions. Default 1 h.
    pub tcp_idle_timeout: Option<Duration>,
    /// Maximum session lifetime from accept. Default: unlimited.
    pub max_connection_duration: Option<Duration>,
    /// TCP keepalive toward clients. Default: off.
    pub keepalive: Option<Keepalive>,
    /// `TCP_USER_TIMEOUT` toward clients (RFC 5482): how long sent bytes may stay unacknowledged. Default: the kernel's.
    pub user_timeout: Option<Duration>,
    /// Maximum UDP flows on this listener, per node.
    pub max_flows: Option<u32>,
    /// Maximum UDP flows per client on this listener, per node.
    pub max_flows_per_client: Option<u32>,
    /// PROXY protocol of TCP and TLS connections. Default: off.
    pub proxy: Option<Arc<ProxyIn>>,
    /// Client certificate verification for terminated TLS. Default: off.
    pub clients: Option<Arc<ClientTrust>>,
    /// Client certificate verification from the Gateway's `spec.tls.frontend`; a client must satisfy both. Here
    /// `optional` also admits invalid certificates.
    pub gateway_clients: Option<Arc<ClientTrust>>,
    /// Application protocols that a listener offers where it terminates TLS, the preferred one first. Default: none.
    pub alpn_protocols: Vec<String>,
    /// The TLS versions, ciphers and curves that a Terminate listener refuses.
    pub tls_parameters: TlsParameters,
    /// The protocol whose clients may ask for TLS in plaintext on a TLS listener. Default: none.
    pub start_tls: Option<StartTls>,
    /// The server name whose route takes the clients of a Passthrough listener that send no ClientHello. Default: none.
    pub plaintext_hostname: Option<String>,
    /// The port range of a TCP or UDP listener, if one is in force. It starts at the listener's port.
    pub port_range: Option<PortRange>,
    /// Whether a listener without a route redirects HTTP requests.
    pub redirects_to_https: bool,
    /// The client certificate toward endpoints under a BackendTLSPolicy. Default: none.
    pub backend_certificate: Option<Arc<Certificate>>,
    /// The ACL, connection limits and rate limits.
    pub guard: GuardSettings,
    /// Whether the listener leaves out `[::]` where it listens on all of a node's addresses.
    pub is_ipv4_only: bool,
    /// The limits at which the listener stops accepting.
    pub accept_limits: Vec<AcceptLimit>,
    /// The policy's settings that the kernel does not implement.
    pub refusals: KernelRefusals,
}

/// For each case, the path of a policy's first setting that rules out kernel forwarding. The compiler takes them from the table of fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KernelRefusals {
    /// For TCP in any mode.
    pub tcp: Option<&'static str>,
    /// For UDP in any mode.
    pub udp: Option<&'static str>,
    /// For TCP with DirectReturn.
    pub direct_return_tcp: Option<&'static str>,
    /// For UDP with DirectReturn.
    pub direct_return_udp: Option<&'static str>,
}

/// An endpoint's BackendTrafficPolicy settings. `None` falls back to the listener, then to the node's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendSettings {
    /// How long one endpoint may take to accept a connection, and with BackendTLSPolicy to finish the handshake.
    pub connect_timeout: Option<Duration>,
    /// For how long a session repeats a connect that its last endpoint has refused.
    pub retry_timeout: Option<Duration>,
    /// Timeout from the first byte sent to the endpoint until its first response byte. Default: unlimited.
    pub first_byte_timeout: Option<Duration>,
    /// Idle timeout of TCP sessions.
    pub tcp_idle_timeout: Option<Duration>,
    /// Closes a session whose pending writes to either side make no progress for this long. Default: off.
    pub write_stall_timeout: Option<Duration>,
    /// Idle timeout after the endpoint's FIN, until the client's.
    pub client_fin_timeout: Option<Duration>,
    /// Idle timeout after the client's FIN, until the endpoint's.
    pub endpoint_fin_timeout: Option<Duration>,
    /// TCP keepalive toward endpoints. Default: off.
    pub keepalive: Option<Keepalive>,
    /// `TCP_USER_TIMEOUT` toward endpoints (RFC 5482). Default: the kernel's.
    pub user_timeout: Option<Duration>,
    /// PROXY protocol. Default: off.
    pub proxy: Option<ProxyOut>,
    /// Maximum TCP and TLS sessions per endpoint and route. Default: unlimited.
    pub max_connections: Option<u32>,
    /// Whether `max_connections` applies to each node or to their sum.
    pub max_connections_scope: LimitScope,
    /// Maximum sessions queued for an endpoint that is at its limit.
    pub max_waiting: u32,
    /// The age at which a queued session is closed. Default: it waits for the connect timeout at each endpoint.
    pub queue_timeout: Option<Duration>,
    /// Whether sessions are proxied or forwarded in the kernel.
    pub forwarding: ForwardingMode,
    /// Whether NAT and the proxy keep the client's address as the source. False with DirectReturn, which needs no return path.
    pub preserves_client_address: bool,
    /// Whether kube-proxy translates the listener's address for DirectReturn, so that the endpoints do not have it.
    pub is_translated_by_endpoint: bool,
    /// UDP flows.
    pub udp: UdpSettings,
    /// The policy's settings that the kernel does not implement.
    pub refusals: KernelRefusals,
}

impl BackendSettings {
    /// The source ports of proxied UDP flows that preserve the client's address. They are above Linux's default ephemeral range, so
    /// that a routing rule can recognise the replies.
    pub const TRANSPARENT_UDP_PORTS: std::ops::RangeInclusive<u16> = 61_000..=65_534;
}

/// Settings for the lifetime of UDP flows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UdpSettings {
    /// Idle timeout of a flow. Default 60 s.
    pub idle_timeout: Option<Duration>,
    /// No reply is expected (syslog, statsd): missing replies are not failures, and the first ICMP error moves a flow.
    pub one_way: bool,
    /// The flow ends after this many replies (DNS: 1). Default: not limited.
    pub expected_replies: Option<u32>,
}

/// The TLS parameters that a listener refuses, by their IANA code points.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsParameters {
    /// Protocol versions.
    pub refused_versions: Vec<u16>,
    /// Cipher suites.
    pub refused_ciphers: Vec<u16>,
    /// Key exchange groups.
    pub refused_groups: Vec<u16>,
}

/// Client certificate verification settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientTrust {
    /// Also accept clients without a certificate.
    pub optional: bool,
    /// Trusted CA certificates in DER. If empty, every client is refused.
    pub authorities: Vec<Vec<u8>>,
    /// CRLs in DER (RFC 5280, section 5).
    pub revoked: Vec<Vec<u8>>,
}

/// PROXY protocol from load balancers in front of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyIn {
    /// Accept connections without a header, or from untrusted sources, as direct connections instead of refusing them.
    pub optional: bool,
    /// Read and discard the header of an untrusted source, instead of refusing the source or relaying the header.
    pub ignores_untrusted: bool,
    /// The CIDRs that may send a PROXY header.
    pub trusted: Vec<Network>,
    /// Timeout for the complete header, from accept.
    pub timeout: Duration,
    /// Maximum header size.
    pub max_header_bytes: usize,
}

impl ProxyIn {
    /// The strictest setting among listeners that share a port, since the header is read before a listener is known.
    /// Required beats optional, refusing untrusted sources beats ignoring their headers, and the first wins ties.
    pub fn strictest<'a>(settings: impl Iterator<Item = &'a ClientSettings>) -> Option<&'a Arc<ProxyIn>> {
        let found = settings.filter_map(|settings| settings.proxy.as_ref());
        found.min_by_key(|proxy| (proxy.optional, proxy.ignores_untrusted))
    }

    /// Whether `source` may send a PROXY header. A linear search of at most 64 CIDRs.
    pub fn trusts(&self, source: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(source))
    }
}

/// PROXY protocol toward an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProxyOut {
    /// The version for TCP. Datagrams get headers only with `V2`.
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
    /// Idle time before the first probe (`TCP_KEEPIDLE`).
    pub idle: Option<Duration>,
    /// Time between probes (`TCP_KEEPINTVL`).
    pub interval: Option<Duration>,
    /// Probes without an answer until the connection counts as lost (`TCP_KEEPCNT`).
    pub probes: Option<u32>,
}

/// A certificate chain and its key. Equality compares only origin and version.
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

/// Omits the private key.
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
    /// The kernel translates both addresses, and sessions survive the node. The source is an address of an IPAddressPool with purpose
    /// Source, or else the listener's floating address.
    #[serde(rename = "NAT")]
    Nat,
    /// Direct server return: the kernel passes packets on unchanged, and sessions survive the node. Endpoints see the client's
    /// address; they must be on the nodes' segment, have the listener's address on loopback, and use the listener's port.
    DirectReturn,
    /// NAT wherever the settings, the kernel and probes of the endpoints allow it, and Proxy otherwise.
    Auto,
}
