//! Serves the router on a listener, with connection limits, header limits and timeouts.
//!
//! Each connection has one task, owned by a `JoinSet` in [`serve`]. At shutdown, tasks finish their current requests
//! and are aborted after the grace period. Aborting is safe: a connection owns only its requests, and the cluster
//! completes or rejects a proposal on its own.

mod handshake_limit;
mod stall;

use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Router};
use futures_util::future::BoxFuture;
use guideway_identity::UserIdentity;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_rustls::server::TlsStream;
use tracing::{debug, warn};

use self::handshake_limit::HandshakeLimiter;
use self::stall::StallGuard;
use crate::audit::{AuditLog, Event, Record};
use crate::http::connections::Connection;
use crate::http::connections::Connections;
use crate::http::limits::Limits;
use crate::http::metrics::{self, AuthFailureKind, ConnectionCount};
use crate::http::shutdown::ShutdownSignal;
use crate::request::caller::{Caller, Peer};
use crate::server::tls::{Retirements, ServerTls, is_certificate_error};

/// Backoff after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// How long a handshake holds its permit. A slower one is waiting for the client, and continues without it.
const PERMIT_HOLD_TIME: Duration = Duration::from_millis(250);
/// Header fields in one request; beyond it 431.
const MAX_HEADERS: usize = 100;
/// Streams of one HTTP/2 connection; beyond it new ones are refused.
const MAX_STREAMS: u32 = 256;
/// Interval of HTTP/2 keep-alive pings.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// First byte of a TLS handshake (RFC 8446, section 5.1); no HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// The protocols that a listener accepts.
#[derive(Clone, Debug)]
pub enum Transport {
    /// TLS, with optional client certificates.
    Tls(ServerTls),
    /// Plaintext. Use it only on loopback.
    Plain,
    /// TLS or plaintext, detected from the first byte. Use it only on loopback.
    Both(ServerTls),
}

/// State shared by a server's connections.
#[derive(Clone)]
struct Shared {
    router: Router,
    limits: Limits,
    signal: ShutdownSignal,
    transport: Transport,
    audit: AuditLog,
    handshakes: Arc<Semaphore>,
    handshake_limiter: Arc<HandshakeLimiter>,
}

/// Serves until `shutdown` completes, then ends watches and lets other requests finish for [`Limits::shutdown_grace`].
///
/// Pass the router's audit log as `audit`. It records handshakes that fail client certificate verification.
pub async fn serve(
    listener: TcpListener,
    (router, transport, audit): (Router, Transport, AuditLog),
    limits: Limits,
    shutdown: impl Future<Output = ()>,
) {
    let mut shutdown = pin!(shutdown);
    let (raise, raised) = watch::channel(false);
    let signal = ShutdownSignal(raised);
    let router = router.layer(Extension(signal.clone()));
    let mut table = Connections::new(limits.connections);
    let shared = Shared {
        router,
        handshakes: Arc::new(Semaphore::new(limits.handshakes)),
        handshake_limiter: Arc::new(HandshakeLimiter::new(limits.handshakes_per_address)),
        limits: limits.clone(),
        signal,
        transport,
        audit,
    };
    let mut connections = JoinSet::new();
    loop {
        let accept = async {
            let (stream, address) = listener.accept().await?;
            Ok::<_, std::io::Error>((stream, address, table.admit(address.ip()).await))
        };
        let accepted = tokio::select! {
            next = accept => next,
            () = &mut shutdown => break,
        };
        match accepted {
            Ok((stream, address, (entry, slot))) => {
                let work = connection(stream, address, Arc::clone(&entry), shared.clone());
                connections.spawn(async move {
                    let _slot = slot;
                    tokio::select! {
                        () = work => {}
                        () = entry.evicted() => metrics::refused(metrics::Bound::Connections),
                    }
                });
            }
            Err(error) => {
                warn!(%error, "failed to accept an API connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
    drop(listener);
    raise.send_replace(true);
    let finished = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limits.shutdown_grace, finished).await.is_err() {
        debug!(
            open = connections.len(),
            "closing API connections with requests still in progress"
        );
        connections.shutdown().await;
    }
}

/// Boxed, so that it is compiled in this crate instead of the caller's.
fn connection(
    stream: TcpStream,
    address: SocketAddr,
    entry: Arc<Connection>,
    shared: Shared,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let _count = ConnectionCount::start();
        // Disable Nagle's algorithm for the small responses. A failure only adds latency.
        let _delayed = stream.set_nodelay(true).is_err();
        let retirements = match &shared.transport {
            Transport::Plain => None,
            Transport::Tls(tls) | Transport::Both(tls) => Some(tls.retirements()),
        };
        let tls = match shared.transport.clone() {
            Transport::Plain => None,
            Transport::Tls(tls) => Some(tls),
            Transport::Both(tls) => match begins_handshake(&stream, shared.limits.head_timeout).await {
                Some(begins) => begins.then_some(tls),
                None => return,
            },
        };
        let peer = |certificate| Peer {
            address,
            tls: tls.is_some(),
            certificate,
            connection: Arc::clone(&entry),
        };
        match &tls {
            None => until_revoked(requests(stream, peer(None), shared), retirements, Vec::new(), &entry).await,
            Some(tls) => {
                if let Some((stream, certificate)) = handshake(tls, stream, address, &shared).await {
                    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
                    until_revoked(requests(stream, peer(certificate), shared), retirements, chain, &entry).await;
                }
            }
        }
    })
}

/// Serves a connection until a key rotation revokes its credential.
async fn until_revoked(
    requests: impl Future<Output = ()>,
    retirements: Option<Retirements>,
    chain: Vec<CertificateDer<'static>>,
    entry: &Connection,
) {
    let Some(retirements) = retirements else {
        return requests.await;
    };
    tokio::select! {
        () = requests => {}
        () = retirements.revoked(chain, || entry.has_used_cookie()) => debug!("closed an API connection: the CA of its client certificate is retired"),
    }
}

/// Whether the client starts a TLS handshake; `None` if it sends nothing before the timeout.
async fn begins_handshake(stream: &TcpStream, timeout: Duration) -> Option<bool> {
    let mut first = [0];
    let peeked = tokio::time::timeout(timeout, stream.peek(&mut first)).await.ok()?;
    // The next read detects EOF and errors.
    Some(peeked.is_ok() && first == [TLS_HANDSHAKE])
}

/// Runs the TLS handshake with a timeout. Handshakes are CPU-bound, so their concurrency is limited; a client takes a
/// permit only after it sends data.
async fn handshake(
    tls: &ServerTls,
    stream: TcpStream,
    address: SocketAddr,
    shared: &Shared,
) -> Option<(TlsStream<TcpStream>, Option<UserIdentity>)> {
    let Some(_waiting) = shared.handshake_limiter.try_acquire(address.ip()) else {
        metrics::handshake_failed("crowd");
        return None;
    };
    let accept = async {
        stream.peek(&mut [0]).await?;
        // The semaphore is never closed.
        let permit = shared.handshakes.acquire().await;
        let mut accept = pin!(tls.accept(stream));
        match tokio::time::timeout(PERMIT_HOLD_TIME, accept.as_mut()).await {
            Ok(result) => result,
            Err(_elapsed) => {
                drop(permit);
                accept.await
            }
        }
    };
    let error = match tokio::time::timeout(shared.limits.handshake_timeout, accept).await {
        Ok(Ok(accepted)) => return Some(accepted),
        Ok(Err(error)) => error,
        Err(_elapsed) => {
            metrics::handshake_failed("timeout");
            return None;
        }
    };
    debug!(%address, %error, "a TLS handshake failed");
    if !is_certificate_error(&error) {
        metrics::handshake_failed("other");
        return None;
    }
    metrics::handshake_failed("certificate");
    metrics::sign_in_failed(AuthFailureKind::Certificate);
    let caller = Caller::anonymous(Some(address));
    let record = Record::of(Event::SignInFailed, &caller).with_cause(error.to_string());
    shared.audit.log(record).await;
    None
}

async fn requests<S>(stream: S, peer: Peer, shared: Shared)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Shared {
        router,
        limits,
        mut signal,
        ..
    } = shared;
    let router = router.layer(Extension(peer));
    let io = TokioIo::new(StallGuard::new(stream, limits.head_timeout, limits.write_stall_timeout));
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_timeout)
        .max_headers(MAX_HEADERS)
        .max_buf_size(limits.head_bytes);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(limits.head_bytes).unwrap_or(u32::MAX))
        .max_concurrent_streams(MAX_STREAMS)
        .keep_alive_interval(PING_INTERVAL);
    let mut served = pin!(builder.serve_connection(io, TowerToHyperService::new(router)));
    let result = tokio::select! {
        result = served.as_mut() => result,
        () = signal.raised() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = result {
        debug!(error, "an API connection failed");
    }
}
