//! The peer RPC server.
//!
//! The accept loop spawns a task per connection, which performs the handshake and serves requests. A connection closes
//! when its peer stops being a member. All tasks end when the node stops; callers see an interrupted request as a lost
//! response.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::Serialize;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::channel::{self, Channel, Listener};
use super::handshake_limit::{HandshakeLimiter, HandshakePermit};
use super::snapshot::Frames;
use super::sockets::TcpStream;
use super::tls::PeerAcceptor;
use super::{CONNECTION_WINDOW, Call, HEADER_CLUSTER, HEADER_TO, KEEP_ALIVE, Levels, STREAM_WINDOW};
use crate::runtime::metrics;
use crate::transport::authentication::{Caller, Rejection, RemotePeer};

/// Maximum authenticated connections; further ones are closed.
const CONNECTIONS: usize = 256;
/// Maximum concurrent streams per connection; further calls wait at the client.
const STREAMS: u32 = 256;
/// How long a request's body, or the next frame of a snapshot, may take.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Grace period for a connection whose peer has rotated its key.
const KEY_GRACE: Duration = Duration::from_secs(30);
/// Pause after `accept` fails, as it does when descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The response to a call.
pub(crate) enum Reply {
    /// Success. The body is JSON, except for [`Call::Ask`].
    Done(Bytes),
    /// The request was not executed.
    NotDone { status: StatusCode, problem: String },
}

impl Reply {
    /// A JSON response.
    pub(crate) fn json<T: Serialize>(reply: &T) -> Reply {
        match serde_json::to_vec(reply) {
            Ok(body) => Reply::Done(body.into()),
            // The request may have been executed. An unreadable body tells the caller that the outcome is unknown.
            Err(error) => {
                tracing::error!(%error, "failed to encode the response as JSON");
                Reply::Done(Bytes::new())
            }
        }
    }

    /// 503: the node cannot serve the request now.
    pub(crate) fn unavailable(problem: impl Into<String>) -> Reply {
        Reply::NotDone {
            status: StatusCode::SERVICE_UNAVAILABLE,
            problem: problem.into(),
        }
    }

    /// 403: the caller is not authorized.
    pub(crate) fn forbidden(problem: impl Into<String>) -> Reply {
        Reply::NotDone {
            status: StatusCode::FORBIDDEN,
            problem: problem.into(),
        }
    }

    /// 400: the request is malformed.
    pub(crate) fn bad_request(problem: impl Into<String>) -> Reply {
        Reply::NotDone {
            status: StatusCode::BAD_REQUEST,
            problem: problem.into(),
        }
    }
}

/// The request handler behind the server.
pub(crate) trait Service: Send + Sync + 'static {
    /// The cluster ID.
    fn cluster(&self) -> &str;
    /// This node's ID.
    fn node(&self) -> u64;
    /// The supported cluster level, and the one in force.
    fn levels(&self) -> &Levels;
    /// Fires when members or their keys have changed.
    fn members_changed(&self) -> watch::Receiver<u64>;
    /// Handles a call that has a body of bounded length.
    fn handle(&self, remote: &RemotePeer, call: Call, body: Bytes) -> impl Future<Output = Reply> + Send;
    /// Receives a snapshot.
    fn receive_snapshot(&self, frames: Frames) -> impl Future<Output = Reply> + Send;
}

/// Serves until `stopping` turns true.
pub(crate) async fn serve<S: Service>(
    listener: Listener,
    acceptor: PeerAcceptor,
    service: Arc<S>,
    mut stopping: watch::Receiver<bool>,
) {
    let server = Arc::new(Server {
        acceptor,
        service,
        limiter: Arc::default(),
        slots: Arc::new(Semaphore::new(CONNECTIONS)),
    });
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = stopped(&mut stopping) => break,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => match server.limiter.try_acquire(from) {
                    Some(permit) => {
                        let server = server.clone();
                        connections.spawn(async move { server.receive(stream, permit, from).await });
                    }
                    None => server.reject(from, "crowded", "too many pending handshakes"),
                },
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a peer connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
    connections.shutdown().await;
}

/// Returns when the node stops, or is gone.
async fn stopped(stopping: &mut watch::Receiver<bool>) {
    drop(stopping.wait_for(|stopping| *stopping).await);
}

/// State shared by all connections.
struct Server<S> {
    acceptor: PeerAcceptor,
    service: Arc<S>,
    limiter: Arc<HandshakeLimiter>,
    slots: Arc<Semaphore>,
}

impl<S: Service> Server<S> {
    /// Authenticates a connection and serves its requests.
    async fn receive(&self, stream: TcpStream, permit: HandshakePermit, from: IpAddr) {
        let mut changed = self.service.members_changed();
        let established = channel::accept(stream, &self.acceptor).await;
        drop(permit);
        let (channel, caller) = match established {
            Ok(established) => established,
            Err(refused) => return self.reject(from, refused.name(), &refused.to_string()),
        };
        let Ok(_slot) = self.slots.try_acquire() else {
            return self.reject(from, "full", "too many connections");
        };
        metrics::handshake("accepted");
        let remote = Arc::new(RemotePeer { caller, from });
        tokio::select! {
            () = connection(channel, self.service.clone(), remote.clone(), self.limiter.clone()) => {}
            rejection = self.until_untrusted(&remote.caller, &mut changed) => {
                self.reject(from, rejection.name(), &rejection.to_string());
            }
        }
    }

    /// Returns when an accepted peer is no longer trusted. After a key rotation it gets [`KEY_GRACE`] to finish its
    /// requests and reconnect.
    async fn until_untrusted(&self, caller: &Caller, changed: &mut watch::Receiver<u64>) -> Rejection {
        loop {
            let checked = self.acceptor.trust().revalidate(caller);
            let timeout = match checked {
                Ok(()) => None,
                Err(Rejection::OtherKey(_)) => Some(KEY_GRACE),
                Err(rejection) => return rejection,
            };
            let changed = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), changed.changed()).await;
            match (changed, checked) {
                (Ok(Ok(())), _) => {}
                (Err(_), Err(rejection)) => return rejection,
                (Ok(Err(_)), _) | (Err(_), Ok(())) => return std::future::pending().await,
            }
        }
    }

    fn reject(&self, from: IpAddr, kind: &'static str, problem: &str) {
        metrics::handshake(kind);
        if let Some(suppressed) = self.limiter.should_log(kind, Instant::now()) {
            tracing::warn!(%from, kind, problem, suppressed = suppressed, "peer connection rejected");
        }
    }
}

async fn connection<S: Service>(
    channel: Channel,
    service: Arc<S>,
    remote: Arc<RemotePeer>,
    limiter: Arc<HandshakeLimiter>,
) {
    let call = service_fn(move |request| {
        let (service, remote, limiter) = (service.clone(), remote.clone(), limiter.clone());
        async move {
            let mut response = response(handle(request, service.as_ref(), &remote, &limiter).await);
            service.levels().announce(response.headers_mut());
            Ok::<_, Infallible>(response)
        }
    });
    let served = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .serve_connection(channel, call)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "incoming peer connection closed");
    }
}

async fn handle<S: Service>(
    request: Request<Incoming>,
    service: &S,
    remote: &RemotePeer,
    limiter: &HandshakeLimiter,
) -> Reply {
    let Some(call) = Call::from_path(request.uri().path()) else {
        let problem = format!(
            "{} is not a peer request that this release supports",
            request.uri().path()
        );
        return Reply::NotDone {
            status: StatusCode::NOT_FOUND,
            problem,
        };
    };
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    let (cluster, to) = (header(HEADER_CLUSTER), header(HEADER_TO));
    let joins = matches!(remote.caller, Caller::Joiner(_));
    if joins != (call == Call::Join) {
        return Reply::NotDone {
            status: StatusCode::FORBIDDEN,
            problem: "join tokens are valid only for join requests, and join requests need a join token".to_owned(),
        };
    }
    let for_us = cluster == Some(service.cluster()) && to == Some(service.node().to_string().as_str());
    if !for_us && !joins {
        let problem = format!("this is node {} of cluster {}", service.node(), service.cluster());
        return Reply::NotDone {
            status: StatusCode::MISDIRECTED_REQUEST,
            problem,
        };
    }
    if let Err(too_old) = service.levels().check(request.headers()) {
        if let Some(suppressed) = limiter.should_log("too_old", Instant::now()) {
            tracing::warn!(from = %remote.from, suppressed = suppressed, "peer refused: {too_old}");
        }
        return Reply::forbidden(too_old.to_string());
    }
    if call == Call::Snapshot {
        return service.receive_snapshot(Frames::new(request.into_body())).await;
    }
    match read_request(request, call.request_limit()).await {
        Ok(body) => service.handle(remote, call, body).await,
        Err(error) => Reply::NotDone {
            status: StatusCode::PAYLOAD_TOO_LARGE,
            problem: error.to_string(),
        },
    }
}

async fn read_request(request: Request<Incoming>, limit: usize) -> io::Result<Bytes> {
    let body = Limited::new(request.into_body(), limit).collect();
    let body = tokio::time::timeout(BODY_TIMEOUT, body)
        .await
        .map_err(io::Error::from)?;
    Ok(body.map_err(io::Error::other)?.to_bytes())
}

fn response(reply: Reply) -> Response<Full<Bytes>> {
    let (status, body) = match reply {
        Reply::Done(body) => (StatusCode::OK, body),
        Reply::NotDone { status, problem } => (status, problem.into()),
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response
}
