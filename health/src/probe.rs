//! Sends one health check probe.

mod datagram;
mod http;
mod mysql;
mod send_expect;
mod sockets;
mod tls;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use guideway_plan::health::{Check, Probe, Watched};
use guideway_plan::plan::ProxyVersion;
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(crate) use self::sockets::Sockets;
use crate::core::schedule::Found;

/// Maximum number of response bytes to read.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// Source addresses for probes; `None` lets the kernel choose. Use the same ones as sessions, so that probes take the
/// same path.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sources {
    /// Toward IPv4 endpoints.
    pub v4: Option<IpAddr>,
    /// Toward IPv6 endpoints.
    pub v6: Option<IpAddr>,
}

impl Sources {
    fn for_target(self, target: SocketAddr) -> Option<IpAddr> {
        match target {
            SocketAddr::V4(_) => self.v4,
            SocketAddr::V6(_) => self.v6,
        }
    }
}

/// Why a probe did not pass.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("connection to {target} failed: {source}")]
    Connect { target: SocketAddr, source: io::Error },
    #[error("failed to create a socket to probe {target}: {source}")]
    Local { target: SocketAddr, source: io::Error },
    #[error("connection to {target} lost: {source}")]
    Broken { target: SocketAddr, source: io::Error },
    #[error("{target} closed the connection after {bytes} bytes, before the expected response")]
    Closed { target: SocketAddr, bytes: usize },
    #[error("{target} sent {bytes} bytes without the expected response")]
    NotExpected { target: SocketAddr, bytes: usize },
    #[error("{target} returned unexpected HTTP status {status}")]
    Status { target: SocketAddr, status: u16 },
    #[error("DNS server {target} returned RCODE {code}")]
    Dns { target: SocketAddr, code: u8 },
    #[error("{target} sent an invalid HTTP/1.1 response")]
    NotHttp { target: SocketAddr },
    #[error("TLS handshake with {target} failed: {source}")]
    Tls { target: SocketAddr, source: io::Error },
    #[error("{target} sent an invalid MySQL handshake")]
    NotMySql { target: SocketAddr },
    #[error("{target} rejected the connection with MySQL error {code}: {message}")]
    MySql {
        target: SocketAddr,
        code: u16,
        message: String,
    },
    #[error("timeout: no response from {target} within {ms} ms")]
    Timeout { target: SocketAddr, ms: u64 },
}

impl Failure {
    /// Converts to a probe result. Local errors do not count against the endpoint.
    fn into_result(self) -> Found {
        match &self {
            Failure::Local { .. } => Found::Nothing(self.to_string()),
            Failure::Connect { .. }
            | Failure::Broken { .. }
            | Failure::Closed { .. }
            | Failure::NotExpected { .. }
            | Failure::Status { .. }
            | Failure::Dns { .. }
            | Failure::NotHttp { .. }
            | Failure::Tls { .. }
            | Failure::NotMySql { .. }
            | Failure::MySql { .. }
            | Failure::Timeout { .. } => Found::Failed(self.to_string()),
        }
    }
}

/// Sends one probe and waits for the result, up to the check's timeout.
pub(crate) async fn send(watched: &Watched, sockets: &Sockets) -> Found {
    let (target, ms) = (watched.target(), watched.check.timeout_ms);
    let probe = run(target, &watched.check, sockets);
    match timeout(Duration::from_millis(ms), probe).await {
        Ok(Ok(())) => Found::Passed,
        Ok(Err(failure)) => failure.into_result(),
        Err(_) => Failure::Timeout { target, ms }.into_result(),
    }
}

async fn run(target: SocketAddr, check: &Check, sockets: &Sockets) -> Result<(), Failure> {
    let proxy_header = local_proxy_header(check.proxy);
    let connected = connect(target, sockets, proxy_header, server_sends_first(&check.probe));
    let mut stream;
    match &check.probe {
        Probe::Tcp(exchanges) => {
            stream = connected.await?;
            send_expect::exchange(&mut stream, target, exchanges).await?;
        }
        Probe::Http(http) => {
            stream = connected.await?;
            http::run(&mut stream, target, http).await?;
        }
        Probe::MySql => {
            stream = connected.await?;
            mysql::log_in(&mut stream, target).await?;
        }
        // Boxed so that the TLS handshake does not enlarge every probe's future.
        Probe::Tls(tls) => return Box::pin(tls::handshake(connected.await?, target, tls)).await,
        Probe::Udp(exchange) => return datagram::exchange(target, sockets.sources, proxy_header, exchange).await,
        Probe::Dns(dns) => return datagram::query_dns(target, sockets.sources, proxy_header, dns).await,
        // Passive checks send no probe.
        Probe::Sessions => return Ok(()),
    }
    sockets.release(stream, target);
    Ok(())
}

/// Whether the server sends first in this probe.
fn server_sends_first(probe: &Probe) -> bool {
    match probe {
        Probe::Tcp(exchanges) => exchanges.first().is_some_and(|first| first.send.is_empty()),
        Probe::MySql => true,
        Probe::Http(_) | Probe::Tls(_) | Probe::Udp(_) | Probe::Dns(_) | Probe::Sessions => false,
    }
}

/// The PROXY header for a locally originated connection, which has no addresses (PROXY protocol, 2.1 and 2.2).
fn local_proxy_header(version: Option<ProxyVersion>) -> &'static [u8] {
    match version {
        None => b"",
        Some(ProxyVersion::V1) => b"PROXY UNKNOWN\r\n",
        Some(ProxyVersion::V2) => b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0",
    }
}

/// Connects and sends `proxy_header`.
async fn connect(
    target: SocketAddr,
    sockets: &Sockets,
    proxy_header: &[u8],
    server_sends_first: bool,
) -> Result<TcpStream, Failure> {
    let local = |source| Failure::Local { target, source };
    let socket = sockets.for_target(target).map_err(local)?;
    if !server_sends_first {
        // Delay the handshake's final ACK until the first data (tcp(7), `TCP_QUICKACK`). A connect-only probe resets
        // before that, so the server process never sees it.
        SockRef::from(&socket).set_tcp_quickack(false).map_err(local)?;
    }
    let connected = socket.connect(target).await;
    let mut stream = connected.map_err(|source| match source.kind() {
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::AddrInUse => Failure::Local { target, source },
        _ => Failure::Connect { target, source },
    })?;
    if !proxy_header.is_empty() {
        let sent = stream.write_all(proxy_header).await;
        sent.map_err(|source| Failure::Broken { target, source })?;
    }
    Ok(stream)
}

/// The offset of the first occurrence of `needle`.
fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    if needle.is_empty() {
        return Some(0);
    }
    haystack.windows(needle.len()).position(|window| window == needle)
}
