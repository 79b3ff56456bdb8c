//! The peer RPC client: one lazy connection per peer, reconnected with backoff.
//!
//! Each connection attempt and each connection has a task, which ends with it. Dropping [`Peers`] ends them all.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use guideway_resources::level;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::AlertDescription;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle};

use super::channel::DialError;
use super::{CONNECTION_WINDOW, Call, Dialer, HEADER_CLUSTER, HEADER_TO, KEEP_ALIVE, Levels, STREAM_WINDOW, channel};
use crate::runtime::metrics;
use crate::transport::authentication::{Caller, Rejection, Trust};

/// Connect timeout, including the handshake. If a call times out sooner, the next call inherits the attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// First and longest pause after a failed attempt to connect; calls in it fail at once.
const BACKOFF: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];
/// Maximum pooled addresses, well above any cluster's size. The pool is cleared at the limit.
const LINKS: usize = 256;

/// A request's body.
pub(super) type RequestBody = UnsyncBoxBody<Bytes, io::Error>;

/// The pool of outgoing peer connections.
pub(crate) struct Peers {
    cluster: String,
    /// `None` during cluster creation, which makes no calls.
    dialer: Option<Dialer>,
    levels: Levels,
    /// The runtime that drives the connections. Heartbeats share them with callers on other runtimes.
    runtime: Option<Handle>,
    links: Mutex<BTreeMap<String, Arc<Link>>>,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The peer never saw the call.
    #[error("{address} is unreachable: {problem}")]
    NotSent { address: String, problem: String },
    /// Authentication failed, on either side.
    #[error("{address}: {problem}")]
    AuthenticationFailed {
        address: String,
        problem: String,
        /// The TLS alert, if the peer rejected this node.
        alert: Option<AlertDescription>,
    },
    /// The peer returned an error without executing the request.
    #[error("{address} returned {status}: {problem}")]
    Refused {
        address: String,
        status: u16,
        problem: String,
    },
    /// The request timed out.
    #[error("request to {address} failed: timeout after {waited:?}")]
    TimedOut { address: String, waited: Duration },
    /// The connection broke, or the response cannot be read.
    #[error("failed to read the response from {address}: {problem}")]
    Lost { address: String, problem: String },
}

impl CallError {
    /// Whether the peer has certainly not executed the request.
    pub(crate) fn was_not_executed(&self) -> bool {
        match self {
            CallError::NotSent { .. } | CallError::AuthenticationFailed { .. } | CallError::Refused { .. } => true,
            CallError::TimedOut { .. } | CallError::Lost { .. } => false,
        }
    }

    /// Whether either side takes the other's certificate for expired.
    pub(crate) fn is_expired_certificate(&self) -> bool {
        matches!(self, CallError::AuthenticationFailed { problem, alert, .. }
            if *alert == Some(AlertDescription::CertificateExpired) || problem.contains(&Rejection::Expired.to_string()))
    }

    fn kind(&self) -> &'static str {
        match self {
            CallError::NotSent { .. } => "not_sent",
            CallError::AuthenticationFailed { .. } => "shut_out",
            CallError::Refused { .. } => "refused",
            CallError::TimedOut { .. } => "timed_out",
            CallError::Lost { .. } => "lost",
        }
    }
}

/// The destination of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// `host:port`.
    pub(crate) address: String,
    /// The expected node ID; `None` accepts any member.
    pub(crate) node: Option<u64>,
}

impl Peers {
    /// `cluster` is the cluster ID, or empty for a node that has not joined.
    pub(crate) fn new(cluster: String, dialer: Option<Dialer>) -> Peers {
        Peers {
            cluster,
            dialer,
            levels: Levels::of_command(level::CURRENT),
            runtime: Handle::try_current().ok(),
            links: Mutex::default(),
        }
    }

    /// Announces the supported level of `levels`, and refuses the responses of peers below the level in force.
    pub(crate) fn checking(self, levels: Levels) -> Peers {
        Peers { levels, ..self }
    }

    /// Makes a call with JSON both ways.
    pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        target: &Target,
        call: Call,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let body = serde_json::to_vec(request).map_err(|error| CallError::NotSent {
            address: target.address.clone(),
            problem: error.to_string(),
        })?;
        self.call_bytes(target, call, body.into(), timeout).await
    }

    /// Makes a call with bytes one way and JSON back.
    pub(crate) async fn call_bytes<A: DeserializeOwned>(
        &self,
        target: &Target,
        call: Call,
        body: Bytes,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let reply = self.call_raw(target, call, whole(body), timeout).await?;
        read_json(target, call, &reply)
    }

    /// Makes a call with bytes both ways.
    pub(crate) async fn call_opaque(
        &self,
        target: &Target,
        call: Call,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        self.call_raw(target, call, whole(body), timeout).await
    }

    /// Makes a call with a body of any kind and JSON back.
    pub(super) async fn call_body<A: DeserializeOwned>(
        &self,
        target: &Target,
        call: Call,
        body: RequestBody,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let reply = self.call_raw(target, call, body, timeout).await?;
        read_json(target, call, &reply)
    }

    /// Boxed, so that it is compiled in this crate instead of the caller's.
    fn call_raw<'a>(
        &'a self,
        target: &'a Target,
        call: Call,
        body: RequestBody,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let link = self.link(&target.address);
            let mut sent = false;
            let reply = tokio::time::timeout(timeout, self.exchange(&link, target, call, body, &mut sent)).await;
            let reply = reply.unwrap_or_else(|_| {
                let address = target.address.clone();
                Err(if sent {
                    CallError::TimedOut {
                        address,
                        waited: timeout,
                    }
                } else {
                    let problem = format!("connect timeout after {timeout:?}");
                    CallError::NotSent { address, problem }
                })
            });
            if let Err(error) = &reply {
                metrics::peer_error(call.name(), error.kind());
            }
            reply
        })
    }

    async fn exchange(
        &self,
        link: &Link,
        target: &Target,
        call: Call,
        body: RequestBody,
        sent: &mut bool,
    ) -> Result<Bytes, CallError> {
        let address = || target.address.clone();
        let not_sent = |problem: String| CallError::NotSent {
            address: address(),
            problem,
        };
        let lost = |problem: String| CallError::Lost {
            address: address(),
            problem,
        };
        let mut request = Request::post(format!("http://{}/v1/{}", target.address, call.name()));
        if let Some(node) = target.node {
            request = request.header(HEADER_TO, node).header(HEADER_CLUSTER, &self.cluster);
        }
        let mut request = request.body(body).map_err(|error| not_sent(error.to_string()))?;
        self.levels.announce(request.headers_mut());
        let mut sender = link
            .sender(target.node)
            .await
            .map_err(|problem| problem.into_call_error(address()))?;
        sender.ready().await.map_err(|error| not_sent(error.to_string()))?;
        *sent = true;
        let reply = sender.try_send_request(request).await.map_err(|mut error| {
            let unsent = error.take_message().is_some();
            let problem = error.into_error().to_string();
            if unsent { not_sent(problem) } else { lost(problem) }
        })?;
        self.levels
            .check(reply.headers())
            .map_err(|old| lost(old.to_string()))?;
        let status = reply.status();
        let body = read_response(reply, call.response_limit()).await.map_err(lost)?;
        if status != StatusCode::OK {
            return Err(CallError::Refused {
                address: address(),
                status: status.as_u16(),
                problem: String::from_utf8_lossy(&body).into_owned(),
            });
        }
        Ok(body)
    }

    /// Retires all connections, so that later calls reconnect with the current certificate. Calls in flight complete.
    pub(crate) async fn retire_connections(&self) {
        let links: Vec<Arc<Link>> = {
            let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
            links.values().cloned().collect()
        };
        for link in links {
            let mut state = link.state.lock().await;
            // A pending attempt may have presented the old certificate.
            if state.attempt.is_some() && link.connect(&mut state).await.is_err() {
                continue;
            }
            state.retire();
        }
    }

    /// Closes connections to peers that are no longer trusted.
    pub(crate) async fn disconnect_untrusted(&self, trust: &Trust) {
        let links: Vec<Arc<Link>> = {
            let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
            links.values().cloned().collect()
        };
        for link in links {
            link.disconnect_if_untrusted(trust).await;
        }
    }

    fn link(&self, address: &str) -> Arc<Link> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        if links.len() >= LINKS && !links.contains_key(address) {
            links.clear();
        }
        links
            .entry(address.to_owned())
            .or_insert_with(|| {
                Arc::new(Link {
                    address: address.to_owned(),
                    dialer: self.dialer.clone(),
                    runtime: self.runtime.clone().unwrap_or_else(Handle::current),
                    state: tokio::sync::Mutex::default(),
                })
            })
            .clone()
    }
}

fn whole(body: Bytes) -> RequestBody {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

fn read_json<A: DeserializeOwned>(target: &Target, call: Call, reply: &[u8]) -> Result<A, CallError> {
    serde_json::from_slice(reply).map_err(|error| {
        let error = CallError::Lost {
            address: target.address.clone(),
            problem: error.to_string(),
        };
        metrics::peer_error(call.name(), error.kind());
        error
    })
}

async fn read_response(reply: Response<Incoming>, limit: usize) -> Result<Bytes, String> {
    let body = Limited::new(reply.into_body(), limit).collect().await;
    body.map(|body| body.to_bytes()).map_err(|error| error.to_string())
}

/// The connection to one address.
struct Link {
    address: String,
    dialer: Option<Dialer>,
    runtime: Handle,
    state: tokio::sync::Mutex<LinkState>,
}

#[derive(Default)]
struct LinkState {
    connected: Option<Connected>,
    /// A pending attempt, which survives the cancellation of the call that started it.
    attempt: Option<JoinHandle<Result<Connected, Problem>>>,
    pause: Option<Pause>,
}

struct Connected {
    sender: SendRequest<RequestBody>,
    /// `None` for a retired connection, which closes after its last call.
    driver: Option<AbortHandle>,
    peer: Caller,
}

/// The backoff after a failed attempt.
struct Pause {
    until: Instant,
    length: Duration,
    problem: Problem,
}

/// Why a connection attempt failed.
#[derive(Clone, Debug)]
struct Problem {
    text: String,
    is_authentication_failure: bool,
    alert: Option<AlertDescription>,
}

impl Problem {
    fn new(text: String) -> Problem {
        Problem {
            text,
            is_authentication_failure: false,
            alert: None,
        }
    }

    fn into_call_error(self, address: String) -> CallError {
        let (problem, alert) = (self.text, self.alert);
        if self.is_authentication_failure {
            CallError::AuthenticationFailed {
                address,
                problem,
                alert,
            }
        } else {
            CallError::NotSent { address, problem }
        }
    }
}

impl From<DialError> for Problem {
    fn from(error: DialError) -> Problem {
        Problem {
            text: error.to_string(),
            is_authentication_failure: !matches!(error, DialError::Io(_)),
            alert: match error {
                DialError::AuthenticationFailed(alert) => Some(alert),
                DialError::Io(_) | DialError::Rejection(_) => None,
            },
        }
    }
}

impl LinkState {
    /// Stops using the connection. It closes when the calls in flight have completed.
    fn retire(&mut self) {
        if let Some(connected) = &mut self.connected {
            connected.driver = None;
        }
        self.connected = None;
    }
}

impl Link {
    /// Connects if needed, and checks that the peer is node `wanted`, if given.
    async fn sender(&self, wanted: Option<u64>) -> Result<SendRequest<RequestBody>, Problem> {
        let mut state = self.state.lock().await;
        if state
            .connected
            .as_ref()
            .is_none_or(|connected| connected.sender.is_closed())
        {
            state.connected = None;
            self.connect(&mut state).await?;
        }
        let connected = state
            .connected
            .as_ref()
            .ok_or_else(|| Problem::new("not connected".to_owned()))?;
        match &connected.peer {
            Caller::Member(peer) if wanted.is_none_or(|wanted| wanted == peer.number) => Ok(connected.sender.clone()),
            Caller::Member(peer) => Err(Problem::new(format!(
                "the address belongs to another member, with the ID {}",
                peer.number
            ))),
            Caller::Joiner(_) => Err(Problem::new("the peer is not a member".to_owned())),
        }
    }

    async fn connect(&self, state: &mut LinkState) -> Result<(), Problem> {
        if state.attempt.is_none() {
            if let Some(pause) = state.pause.as_ref().filter(|pause| Instant::now() < pause.until) {
                return Err(pause.problem.clone());
            }
            let dialer = self.dialer.clone();
            let dialer = dialer.ok_or_else(|| Problem::new("no connection attempt yet".to_owned()))?;
            state.attempt = Some(self.runtime.spawn(attempt(self.address.clone(), dialer)));
        }
        let Some(attempt) = &mut state.attempt else {
            return Ok(());
        };
        let connected = attempt.await;
        state.attempt = None;
        match connected.unwrap_or_else(|error| Err(Problem::new(error.to_string()))) {
            Ok(connected) => {
                metrics::peer_connection("made");
                state.pause = None;
                state.connected = Some(connected);
                Ok(())
            }
            Err(problem) => {
                metrics::peer_connection("failed");
                // Log each distinct error once.
                let known = state
                    .pause
                    .as_ref()
                    .is_some_and(|pause| pause.problem.text == problem.text);
                if problem.is_authentication_failure && !known {
                    tracing::warn!(
                        address = self.address,
                        problem = problem.text,
                        "failed to connect to a peer"
                    );
                }
                let length = match &state.pause {
                    Some(pause) => (pause.length * 2).min(BACKOFF[1]),
                    None => BACKOFF[0],
                };
                state.pause = Some(Pause {
                    until: Instant::now() + length,
                    length,
                    problem: problem.clone(),
                });
                Err(problem)
            }
        }
    }

    async fn disconnect_if_untrusted(&self, trust: &Trust) {
        let mut state = self.state.lock().await;
        let connected = state.connected.as_ref();
        match connected.map(|connected| trust.revalidate_outgoing(&connected.peer)) {
            None | Some(Ok(())) => {}
            Some(Err(Rejection::OtherKey(_))) => state.retire(),
            Some(Err(rejection)) => {
                tracing::info!(address = self.address, reason = %rejection, "closing the connection to a peer that is no longer trusted");
                state.connected = None;
            }
        }
    }
}

/// Connects, within [`CONNECT_TIMEOUT`].
async fn attempt(address: String, dialer: Dialer) -> Result<Connected, Problem> {
    let connect = async {
        let (channel, peer) = channel::connect(&address, &dialer).await?;
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .handshake(channel)
            .await
            .map_err(|error| Problem::new(error.to_string()))?;
        let address = address.clone();
        let driver = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(address, %error, "outgoing peer connection closed");
            }
        });
        Ok(Connected {
            sender,
            driver: Some(driver.abort_handle()),
            peer,
        })
    };
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect).await;
    connected.unwrap_or_else(|_| Err(Problem::new(format!("connect timeout after {CONNECT_TIMEOUT:?}"))))
}

impl Drop for Connected {
    fn drop(&mut self) {
        // Calls in flight hold the link, so dropping the link loses no response.
        if let Some(driver) = &self.driver {
            driver.abort();
        }
    }
}

impl Drop for LinkState {
    fn drop(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            attempt.abort();
        }
    }
}
