//! One probe: a connection, and what is said on it.

mod datagram;
mod http;
mod mysql;
mod sockets;
mod talk;
mod tls;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use guideway_model::health::{Check, Probe, Watched};
use guideway_model::plan::ProxyVersion;
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(crate) use self::sockets::Sockets;
use crate::core::schedule::Found;

/// Bytes of an answer that are looked at; more is not read.
const ANSWER_BYTES: usize = 64 * 1024;

/// Addresses that probes come from; `None` leaves it to the kernel. They should be those of sessions, so that a probe goes
/// through what a session would.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sources {
    /// Toward IPv4 endpoints.
    pub v4: Option<IpAddr>,
    /// Toward IPv6 endpoints.
    pub v6: Option<IpAddr>,
}

impl Sources {
    fn toward(self, target: SocketAddr) -> Option<IpAddr> {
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
    /// Whether it says something of the endpoint, rather than of this node.
    fn found(self) -> Found {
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

/// Sends one probe and waits for what comes of it, for as long as its check allows.
pub(crate) async fn send(watched: &Watched, sockets: &Sockets) -> Found {
    let (target, ms) = (watched.target(), watched.check.timeout_ms);
    let asked = ask(target, &watched.check, sockets);
    match timeout(Duration::from_millis(ms), asked).await {
        Ok(Ok(())) => Found::Passed,
        Ok(Err(failure)) => failure.found(),
        Err(_) => Failure::Timeout { target, ms }.found(),
    }
}

async fn ask(target: SocketAddr, check: &Check, sockets: &Sockets) -> Result<(), Failure> {
    let heading = heading(check.proxy);
    let connected = connect(target, sockets, heading, listens_first(&check.probe));
    let mut stream;
    match &check.probe {
        Probe::Tcp(exchanges) => {
            stream = connected.await?;
            talk::exchange(&mut stream, target, exchanges).await?;
        }
        Probe::Http(http) => {
            stream = connected.await?;
            http::ask(&mut stream, target, http).await?;
        }
        Probe::MySql => {
            stream = connected.await?;
            mysql::sign_in(&mut stream, target).await?;
        }
        // Boxed, or every probe would be as large as a handshake.
        Probe::Tls(tls) => return Box::pin(tls::shake_hands(connected.await?, target, tls)).await,
        Probe::Udp(exchange) => return datagram::exchange(target, sockets.sources, heading, exchange).await,
        Probe::Dns(dns) => return datagram::ask_name_server(target, sockets.sources, heading, dns).await,
        // What nobody asks fails nobody.
        Probe::Sessions => return Ok(()),
    }
    sockets.give_back(stream, target);
    Ok(())
}

/// Whether a probe begins by waiting for what the endpoint says.
fn listens_first(probe: &Probe) -> bool {
    match probe {
        Probe::Tcp(exchanges) => exchanges.first().is_some_and(|first| first.send.is_empty()),
        Probe::MySql => true,
        Probe::Http(_) | Probe::Tls(_) | Probe::Udp(_) | Probe::Dns(_) | Probe::Sessions => false,
    }
}

/// What a PROXY header says of a connection that is the node's own (PROXY protocol, 2.1 and 2.2): no addresses.
fn heading(version: Option<ProxyVersion>) -> &'static [u8] {
    match version {
        None => b"",
        Some(ProxyVersion::V1) => b"PROXY UNKNOWN\r\n",
        Some(ProxyVersion::V2) => b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0",
    }
}

/// A connection on which `heading` has been sent.
async fn connect(
    target: SocketAddr,
    sockets: &Sockets,
    heading: &[u8],
    listens_first: bool,
) -> Result<TcpStream, Failure> {
    let local = |source| Failure::Local { target, source };
    let socket = sockets.toward(target).map_err(local)?;
    if !listens_first {
        // The handshake's last acknowledgement waits for the first bytes (tcp(7), `TCP_QUICKACK`). A probe that has none is reset
        // before, and the server's process is not troubled with it.
        SockRef::from(&socket).set_tcp_quickack(false).map_err(local)?;
    }
    let connected = socket.connect(target).await;
    let mut stream = connected.map_err(|source| match source.kind() {
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::AddrInUse => Failure::Local { target, source },
        _ => Failure::Connect { target, source },
    })?;
    if !heading.is_empty() {
        let sent = stream.write_all(heading).await;
        sent.map_err(|source| Failure::Broken { target, source })?;
    }
    Ok(stream)
}

/// Where bytes begin in others.
fn find(all: &[u8], wanted: &[u8]) -> Option<usize> {
    if wanted.is_empty() {
        return Some(0);
    }
    all.windows(wanted.len()).position(|window| window == wanted)
}
