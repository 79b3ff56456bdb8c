//! Sends one health check probe.

mod database;
mod datagram;
mod grpc;
pub(crate) mod handshakes;
mod http;
mod mqtt;
mod mysql;
mod ntp;
mod postgresql;
mod proxy_header;
mod quic;
mod redis;
pub(crate) mod refusal;
mod send_expect;
mod smtp;
mod sockets;
mod steps;
mod tls;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use guideway_plan::health::{Check, CheckTarget, Engine, Probe, TlsProbe};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::time::timeout;

pub use self::postgresql::scram::SaltedPasswords;
pub(crate) use self::sockets::Sockets;
use crate::Credentials;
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
    #[error("the clock of NTP server {target} is not synchronized")]
    NtpUnsynchronized { target: SocketAddr },
    #[error("NTP server {target} refused the request with kiss code {code}")]
    NtpRefused { target: SocketAddr, code: String },
    #[error("{target} offers neither QUIC version 1 nor 2")]
    QuicVersion { target: SocketAddr },
    #[error("{target} sent an invalid HTTP/1.1 response")]
    NotHttp { target: SocketAddr },
    #[error("TLS handshake with {target} failed: {source}")]
    Tls { target: SocketAddr, source: io::Error },
    #[error("{target} sent an invalid MySQL handshake")]
    NotMySql { target: SocketAddr },
    #[error("{target} denied the login of user {user}; {remedy}: {message}")]
    Denied {
        target: SocketAddr,
        user: String,
        message: String,
        remedy: &'static str,
    },
    #[error("{target} answered with an error: {message}")]
    Server { target: SocketAddr, message: String },
    #[error("{target} is full: {message}")]
    Full { target: SocketAddr, message: String },
    #[error("user {user} may not run PING, which shows whether {target} is ready; run there: ACL SETUSER {user} +ping")]
    PingNotPermitted { target: SocketAddr, user: String },
    #[error(
        "{target} asks for {iterations} SCRAM iterations, above the check's limit of {limit}; lower scram_iterations and set the password again"
    )]
    ScramIterations {
        target: SocketAddr,
        iterations: u32,
        limit: u32,
    },
    #[error("{target} is a read-only replica")]
    ReadOnly { target: SocketAddr },
    #[error("{target} takes writes, so it is no replica")]
    Writable { target: SocketAddr },
    #[error("{target} does not offer TLS; give the server a certificate, or remove tls from the check")]
    NoTls { target: SocketAddr },
    #[error("{target} is not synced with a primary Galera component: its state is {state:?}")]
    GaleraState { target: SocketAddr, state: String },
    #[error("{target} rejected the connection with MySQL error {code}: {message}")]
    MySql {
        target: SocketAddr,
        code: u16,
        message: String,
    },
    #[error("the response of {target} does not meet http.expect[{index}]")]
    Body { target: SocketAddr, index: usize },
    #[error("the response body of {target} has the MD5 digest {found}, not http.expectedMD5")]
    Digest { target: SocketAddr, found: String },
    #[error("the Secret for the header {name} has a line break or a control character in its value")]
    HeaderValue { name: String },
    #[error("the response of {target} contains what must be absent")]
    Forbidden { target: SocketAddr },
    #[error("expect step {number}: {source}")]
    Step { number: usize, source: Box<Failure> },
    #[error("gRPC health check of {target} failed: {problem}")]
    Grpc { target: SocketAddr, problem: &'static str },
    #[error("timeout: no response from {target} within {ms} ms")]
    Timeout { target: SocketAddr, ms: u64 },
}

impl Failure {
    /// A lack of local ports is not the endpoint's fault.
    fn of_connect(target: SocketAddr, source: io::Error) -> Failure {
        match source.kind() {
            io::ErrorKind::AddrNotAvailable | io::ErrorKind::AddrInUse => Failure::Local { target, source },
            _ => Failure::Connect { target, source },
        }
    }

    /// Converts to a probe result. Local errors do not count against the endpoint.
    fn into_result(self) -> Found {
        match &self {
            Failure::Local { .. } => Found::Nothing(self.to_string()),
            Failure::Full { .. } => Found::Full(self.to_string()),
            Failure::Connect { .. } | Failure::Timeout { .. } => Found::Unreachable(self.to_string()),
            // A datagram got an ICMP error.
            Failure::Broken { source, .. } if source.kind() == io::ErrorKind::ConnectionRefused => {
                Found::Unreachable(self.to_string())
            }
            Failure::Broken { .. }
            | Failure::Closed { .. }
            | Failure::NotExpected { .. }
            | Failure::Status { .. }
            | Failure::Dns { .. }
            | Failure::NtpUnsynchronized { .. }
            | Failure::NtpRefused { .. }
            | Failure::QuicVersion { .. }
            | Failure::NotHttp { .. }
            | Failure::Tls { .. }
            | Failure::NotMySql { .. }
            | Failure::MySql { .. }
            | Failure::Denied { .. }
            | Failure::Server { .. }
            | Failure::PingNotPermitted { .. }
            | Failure::ScramIterations { .. }
            | Failure::ReadOnly { .. }
            | Failure::Writable { .. }
            | Failure::NoTls { .. }
            | Failure::GaleraState { .. }
            | Failure::Body { .. }
            | Failure::Digest { .. }
            | Failure::HeaderValue { .. }
            | Failure::Forbidden { .. }
            | Failure::Step { .. }
            | Failure::Grpc { .. } => Found::Failed(self.to_string()),
        }
    }
}

/// A connection, with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// What one probe needs.
#[derive(Clone, Copy)]
struct Context<'a> {
    target: SocketAddr,
    check: &'a Check,
    sockets: &'a Sockets,
    credentials: &'a Credentials,
    /// Notified of each completed connect.
    connected: &'a Notify,
}

/// Sends one probe and waits for the result, up to the check's timeout.
pub(crate) async fn send(watched: &CheckTarget, sockets: &Sockets, credentials: &Credentials) -> Found {
    let (target, ms) = (watched.target(), watched.check.timeout_ms);
    let cx = Context {
        target,
        check: &watched.check,
        sockets,
        credentials,
        connected: &Notify::new(),
    };
    let expiry = async {
        if cx.check.options.connect_timeout_ms.is_some() {
            cx.connected.notified().await;
        }
        timeout(Duration::from_millis(ms), std::future::pending::<()>())
            .await
            .ok();
    };
    tokio::select! {
        biased;
        result = run(cx) => result.map_or_else(Failure::into_result, |()| Found::Passed),
        () = expiry => Failure::Timeout { target, ms }.into_result(),
    }
}

/// Reads an agent's reply, up to the end of its first line. `None` if there is none within the timeout.
pub(crate) async fn poll_agent(poll: &CheckTarget, request: &[u8], sockets: &Sockets) -> Option<Vec<u8>> {
    let cx = Context {
        target: poll.target(),
        check: &poll.check,
        sockets,
        credentials: &Credentials::default(),
        connected: &Notify::new(),
    };
    let reply = async {
        let mut stream = cx.connect(request.is_empty()).await?;
        write(&mut stream, cx.target, request).await?;
        let mut reply = Vec::new();
        while !reply.iter().any(|byte| b"\r\n".contains(byte)) {
            match send_expect::read_more(&mut stream, cx.target, &mut reply).await {
                Err(Failure::Closed { bytes: 1.., .. }) => break,
                other => other?,
            }
        }
        Ok::<_, Failure>(reply)
    };
    let reply = timeout(Duration::from_millis(poll.check.timeout_ms), reply)
        .await
        .ok()?;
    reply
        .inspect_err(|failure| tracing::debug!(%failure, "agent check failed"))
        .ok()
}

/// Runs the parsers of HTTP, gRPC, QUIC, SMTP, SCRAM and agent responses on `bytes`, for fuzzing.
pub fn parse_responses(bytes: &[u8]) {
    std::hint::black_box((
        http::response::parse(bytes, &[200]),
        grpc::outcome(bytes),
        quic::offers_version(bytes),
        smtp::last_line(bytes),
        postgresql::scram::Challenge::parse(bytes),
    ));
    crate::core::agent::AgentState::default().apply(bytes);
}

// Rare probe types are boxed, so that they do not enlarge every probe's future.
async fn run(cx: Context<'_>) -> Result<(), Failure> {
    let Context {
        target, check, sockets, ..
    } = cx;
    match (&check.probe, &check.options.tls) {
        (Probe::Sessions | Probe::Agent, _) => Ok(()),
        (Probe::Udp(exchange), _) => datagram::exchange(target, sockets.sources, check.proxy, exchange).await,
        (Probe::Dns(dns), _) => datagram::query_dns(target, sockets.sources, check.proxy, dns).await,
        (Probe::Quic, _) => Box::pin(quic::negotiate_version(target, sockets.sources, check.proxy)).await,
        (Probe::Ntp, _) => Box::pin(ntp::ask_time(target, sockets.sources, check.proxy)).await,
        (Probe::Steps(steps), _) => Box::pin(steps::run(cx, steps)).await,
        (Probe::Tls(tls), _) => Box::pin(run_over_tls(cx, tls)).await,
        (Probe::MySql, _) => Box::pin(database::run(cx, &database::anonymous(Engine::MySql))).await,
        (Probe::Galera, _) => Box::pin(database::run(cx, &database::anonymous(Engine::Galera))).await,
        (Probe::Database(probe), _) => Box::pin(database::run(cx, probe)).await,
        (Probe::Tcp(_) | Probe::Http(_) | Probe::Grpc(_) | Probe::Mqtt | Probe::Smtp, Some(tls)) => {
            Box::pin(run_over_tls(cx, tls)).await
        }
        (Probe::Tcp(_) | Probe::Http(_) | Probe::Grpc(_) | Probe::Mqtt | Probe::Smtp, None) => {
            let mut stream = cx.connect(server_sends_first(&check.probe)).await?;
            exchange(cx, &mut stream).await?;
            if closes_in_order(&check.probe) {
                // A server that reads a FIN before the reset logs no error. It may have closed first.
                stream.shutdown().await.ok();
            }
            sockets.release_stream(stream, target);
            Ok(())
        }
    }
}

async fn run_over_tls(cx: Context<'_>, settings: &TlsProbe) -> Result<(), Failure> {
    let mut stream = tls::connect(cx, settings).await?;
    exchange(cx, &mut stream).await?;
    match (stream.shutdown().await, &cx.check.probe) {
        (Err(source), Probe::Tls(_)) => Err(Failure::Tls {
            target: cx.target,
            source,
        }),
        // The server may close first once it has answered.
        (Ok(()) | Err(_), _) => Ok(()),
    }
}

/// Runs the protocols that work both with and without TLS.
async fn exchange(cx: Context<'_>, stream: &mut dyn Stream) -> Result<(), Failure> {
    match &cx.check.probe {
        Probe::Tcp(exchanges) => send_expect::exchange(stream, cx.target, exchanges).await,
        Probe::Http(http) => http::run(cx, stream, http).await,
        Probe::Grpc(grpc) => Box::pin(grpc::run(cx, stream, grpc)).await,
        Probe::Mqtt => Box::pin(mqtt::run(stream, cx.target)).await,
        Probe::Smtp => Box::pin(smtp::run(stream, cx.target)).await,
        Probe::Tls(_)
        | Probe::MySql
        | Probe::Galera
        | Probe::Database(_)
        | Probe::Udp(_)
        | Probe::Dns(_)
        | Probe::Quic
        | Probe::Ntp
        | Probe::Steps(_)
        | Probe::Sessions
        | Probe::Agent => Ok(()),
    }
}

/// Whether the server sends first in this probe.
fn server_sends_first(probe: &Probe) -> bool {
    match probe {
        Probe::Tcp(exchanges) => exchanges.first().is_some_and(|first| first.send.is_empty()),
        other => *other == Probe::Smtp,
    }
}

/// Whether the server waits for more after this probe, and so should get a FIN.
fn closes_in_order(probe: &Probe) -> bool {
    match probe {
        Probe::Tcp(exchanges) => !exchanges.is_empty(),
        other => matches!(other, Probe::Mqtt | Probe::Smtp),
    }
}

impl Context<'_> {
    /// Connects and sends the check's PROXY header.
    async fn connect(self, server_sends_first: bool) -> Result<TcpStream, Failure> {
        let target = self.target;
        let local = |source| Failure::Local { target, source };
        let socket = TcpSocket::from_std_stream(self.sockets.for_target(target).map_err(local)?);
        if !server_sends_first {
            // Delay the handshake's final ACK until the first data (tcp(7), `TCP_QUICKACK`). A connect-only probe resets
            // before that, so the server process never sees it.
            SockRef::from(&socket).set_tcp_quickack(false).map_err(local)?;
        }
        let connected = match self.check.options.connect_timeout_ms {
            Some(ms) => (timeout(Duration::from_millis(ms), socket.connect(target)).await)
                .map_err(|_| Failure::Timeout { target, ms })?,
            None => socket.connect(target).await,
        };
        self.connected.notify_one();
        let mut stream = connected.map_err(|source| Failure::of_connect(target, source))?;
        if let Some(version) = self.check.proxy {
            let header = proxy_header::for_stream(version, stream.local_addr().map_err(local)?, target);
            write(&mut stream, target, &header).await?;
        }
        Ok(stream)
    }

    /// The `Host` or `:authority` of a request: the configured one, the TLS server name, or the probed address.
    fn authority(self, configured: Option<&str>) -> String {
        let server_name = self
            .check
            .options
            .tls
            .as_ref()
            .and_then(|tls| tls.server_name.as_deref());
        configured
            .or(server_name)
            .map_or_else(|| self.target.to_string(), str::to_owned)
    }
}

async fn write(stream: &mut dyn Stream, target: SocketAddr, bytes: &[u8]) -> Result<(), Failure> {
    let broken = |source| Failure::Broken { target, source };
    stream.write_all(bytes).await.map_err(broken)?;
    stream.flush().await.map_err(broken)
}

/// The offset of the first occurrence of `needle`.
fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    if needle.is_empty() {
        return Some(0);
    }
    haystack.windows(needle.len()).position(|window| window == needle)
}
