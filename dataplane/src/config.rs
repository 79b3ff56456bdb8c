//! The data plane's startup configuration.

pub(crate) mod error;

use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use guideway_plan::node::{Incarnation, NodeId, Protocol};

use crate::core::selection::TryLimits;

pub use guideway_accounting::{AccessLogConfig, AccessLogLimits, AccessLogSink, AccessLogTarget};

/// The startup configuration. [`DataPlane::start`](crate::DataPlane::start) validates it.
#[derive(Clone, Debug)]
pub struct Config {
    /// The I/O driver.
    pub driver: Driver,
    /// Worker threads. Default: one per core this process may use.
    pub threads: NonZeroUsize,
    /// Address of listeners without one of their own; `None` is `0.0.0.0` and `[::]`.
    pub data_address: Option<IpAddr>,
    /// Local addresses toward endpoints, each of which adds its range of local ports; empty leaves the choice to the
    /// kernel. Only those of the endpoint's family are used for it. At most 255.
    pub source_addresses: Vec<IpAddr>,
    /// How long one endpoint may take to accept a connection, unless its policy says otherwise.
    pub connect_timeout: Duration,
    /// The timeout for the ClientHello, or for the whole handshake if TLS is terminated. It starts at the accept, which
    /// is deferred until the first data or for one second. After a lost SYN-ACK, Linux needs just over 5 s to repeat a
    /// lost ClientHello.
    pub handshake_timeout: Duration,
    /// A session without a byte either way for this long is closed (`idle_timeout`), unless the policy of its endpoint
    /// or listener says otherwise. TCP keepalive moves no byte. A session that is closed though its client was sending
    /// probes is counted in `idle_closes_alive_total`, if the timeout is at least 1 s and this node sends no probes of
    /// its own.
    pub idle_timeout: Duration,
    /// A UDP flow without a datagram either way for this long is closed.
    pub udp_idle_timeout: Duration,
    /// Maximum UDP flows per listener. At the limit, datagrams of new flows are dropped and counted (`flow_limit`).
    pub udp_max_flows: u32,
    /// Maximum UDP flows per client and listener, enforced in the same way.
    pub udp_max_flows_per_client: u32,
    /// Maximum client-IP affinity entries over all pools, at about 150 bytes each. When full, the namespace with the
    /// most idle entries loses the one that expires first (`affinity_entries_shed_total`). If none is idle, a new client
    /// is served without an entry.
    pub max_affinity_entries: usize,
    /// Maximum clients without sessions that are tracked for rate limits, at about 150 bytes each. When full, the one
    /// that has used the fewest tokens is evicted (`sources_shed_total`). Clients with sessions are never evicted.
    pub max_sources: usize,
    /// Maximum endpoints tried per session, including the first; 0 counts as 1.
    pub max_tries: u8,
    /// Maximum slow failures per session, each of which can take `connect_timeout`; 0 counts as 1. This also caps all
    /// tries once only unhealthy endpoints remain, so that a dead pool does not slow down other sessions.
    pub max_slow_tries: u8,
    /// Maximum sessions; a UDP flow counts as half. At the limit no flow opens and accepting pauses, so clients wait in
    /// the listen backlog, beyond which SYNs are dropped. `None` derives it from the file descriptor limit: two per
    /// session, after 400 or the measured use for the rest of the process. Startup raises the soft limit to the hard
    /// limit.
    pub max_sessions: Option<usize>,
    /// Connections the kernel holds for each listening socket until they are accepted; capped by `net.core.somaxconn`.
    pub backlog: u32,
    /// Consecutive messages under 4 KiB after which a busy worker moves a connection to io_uring; only with
    /// [`Driver::IoUring`]. With 0, every connection starts there.
    pub ring_after: u8,
    /// Splice pipes of 1 MiB over all workers; beyond them bulk transfers are copied.
    pub max_pipes: usize,
    /// Bytes over all workers that may wait in buffers for a slow receiver. When they are used up a session takes at
    /// most 4 KiB at a time from its sender while its receiver is slow, unless its namespace holds less than an equal
    /// part of a further quarter.
    pub max_buffer_bytes: usize,
    /// The access log.
    pub access_log: AccessLogConfig,
    /// The node and its incarnation, for session IDs in PROXY headers and to recognize this node's pins.
    pub identity: (NodeId, Incarnation),
}

/// Workers that accept a TCP listener's connections. On a larger node they pass connections on to the others, so that an idle listener
/// takes no more memory and file descriptors there.
const MAX_ACCEPTING_WORKERS: usize = 16;

/// The sockets that a listener has for each address and port.
pub fn sockets_per_port(protocol: Protocol, threads: NonZeroUsize) -> usize {
    match protocol {
        Protocol::Tcp => threads.get().min(MAX_ACCEPTING_WORKERS),
        Protocol::Udp => threads.get(),
    }
}

impl Default for Config {
    fn default() -> Self {
        Config {
            driver: Driver::Auto,
            threads: std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
            data_address: None,
            source_addresses: Vec::new(),
            connect_timeout: Duration::from_secs(5),
            handshake_timeout: Duration::from_secs(15),
            idle_timeout: Duration::from_secs(3600),
            udp_idle_timeout: Duration::from_secs(60),
            udp_max_flows: 1 << 20,
            udp_max_flows_per_client: 1 << 14,
            max_affinity_entries: 1_000_000,
            max_sources: 100_000,
            max_tries: 16,
            max_slow_tries: 3,
            max_sessions: None,
            backlog: 4096,
            ring_after: 8,
            max_pipes: 64,
            max_buffer_bytes: 256 << 20,
            access_log: AccessLogConfig::default(),
            identity: (NodeId(0), Incarnation(0)),
        }
    }
}

impl Config {
    /// How many endpoints are tried for one session.
    pub(crate) fn try_limits(&self) -> TryLimits {
        TryLimits {
            tries: self.max_tries,
            slow_tries: self.max_slow_tries,
        }
    }
}

/// The I/O driver. Every driver passes the same behaviour suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// io_uring if available, otherwise epoll.
    Auto,
    /// Edge-triggered epoll; runs everywhere.
    Epoll,
    /// io_uring for UDP and for bursts of connections and small messages, and epoll for the rest. Needs Linux 6.1 or
    /// newer with io_uring permitted; otherwise [`DataPlane::start`](crate::DataPlane::start) fails.
    IoUring,
}

impl Driver {
    /// The name in configuration, metrics and status.
    pub const fn name(self) -> &'static str {
        match self {
            Driver::Auto => "auto",
            Driver::Epoll => "epoll",
            Driver::IoUring => "io_uring",
        }
    }
}
