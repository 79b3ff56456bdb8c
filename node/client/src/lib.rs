//! The command line's client of the REST API.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "only the binary's own crates use it, and a clear name needs no comment"
)]

use std::io::Write;
use std::sync::Once;
use std::time::Duration;

use bytes::Bytes;
use guideway_wire::{Reviewed, STALENESS_HEADER, StatusCause, StatusDetails};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, WARNING};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

mod access;
pub mod addresses;
pub mod change_set;
mod connection;
pub mod discovery;
pub mod list;
pub mod nodes;
pub mod token_cache;
pub mod tokens;

pub use self::access::{Access, AccessError};
use guideway_system::text::duration;

/// Maximum response size; a larger response is an error.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Maximum size of a downloaded backup.
const MAX_BACKUP_BYTES: usize = 2 << 30;

/// A client for one API server. Requests are infrequent, so each uses its own connection.
#[derive(Clone, Debug)]
pub struct Client {
    access: Access,
    timeout: Duration,
    /// The `Accept` header.
    accept: &'static str,
}

/// A buffered HTTP response.
struct Response {
    status: StatusCode,
    warnings: Vec<String>,
    body: Bytes,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The URL is invalid.
    #[error("{url} is not a URL: {problem}; expected one such as https://127.0.0.1:7443")]
    Url {
        /// The request URL.
        url: String,
        /// The parse or validation error.
        problem: String,
    },
    /// The connection failed or was lost.
    #[error("request to {url} failed: {problem}")]
    Unreachable {
        /// The request URL.
        url: String,
        /// The chain of causes.
        problem: String,
    },
    /// The request timed out.
    #[error("request to {url} timed out after {}", duration::format(*waited))]
    Timeout {
        /// The request URL.
        url: String,
        /// The timeout.
        waited: Duration,
    },
    /// The server refused.
    #[error("{url} returned {status}: {message}")]
    Refused {
        /// The request URL.
        url: String,
        /// HTTP status.
        status: StatusCode,
        /// `message` of the `Status` object, or the body's beginning.
        message: String,
        /// Its causes.
        details: Box<StatusDetails>,
    },
    /// The response does not have the fields of its kind.
    #[error("the server's response is not understood: {0}; use a command line of the server's version")]
    Unexpected(#[from] serde_json::Error),
    /// The response is not JSON.
    #[error("the response from {url} is not JSON; check that this is a Guideway API")]
    NotJson {
        /// The request URL.
        url: String,
    },
}

impl RequestError {
    /// Whether the server returned 409 Conflict.
    pub fn is_conflict(&self) -> bool {
        matches!(self, RequestError::Refused { status, .. } if *status == StatusCode::CONFLICT)
    }

    /// The causes that the server names.
    pub fn causes(&self) -> &[StatusCause] {
        match self {
            RequestError::Refused { details, .. } => &details.causes,
            _ => &[],
        }
    }

    /// Whether another field manager owns a field of a server-side apply.
    pub fn is_field_conflict(&self) -> bool {
        self.causes().iter().any(|cause| cause.reason == "FieldManagerConflict")
    }

    /// Whether the server responded with this status.
    pub fn has_status(&self, wanted: StatusCode) -> bool {
        matches!(self, RequestError::Refused { status, .. } if *status == wanted)
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            RequestError::Unreachable { .. } | RequestError::Timeout { .. } => true,
            RequestError::Refused { status, .. } => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            RequestError::Url { .. } | RequestError::NotJson { .. } | RequestError::Unexpected(_) => false,
        }
    }

    /// The server's message without the URL, or the whole error if the server sent none.
    pub fn message(&self) -> String {
        match self {
            RequestError::Refused { message, .. } => message.clone(),
            other => other.to_string(),
        }
    }
}

impl Client {
    /// A client of a server; each request may take `timeout`.
    pub fn new(access: Access, timeout: Duration) -> Client {
        Client {
            access,
            timeout,
            accept: "application/json",
        }
    }

    /// The same client, asking for another representation of objects.
    pub fn accepting(&self, accept: &'static str) -> Client {
        Client { accept, ..self.clone() }
    }

    /// The server's URL, without a slash at the end.
    pub fn server(&self) -> &str {
        &self.access.server
    }

    /// The JSON at `path`.
    pub async fn get(&self, path: &str) -> Result<Value, RequestError> {
        self.send(Method::GET, path, Bytes::new()).await
    }

    /// The object at `path`.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        Ok(serde_json::from_value(self.get(path).await?)?)
    }

    /// Creates a review or a change set with this `spec`, and returns its status and the server's warnings.
    pub async fn submit<S: DeserializeOwned>(
        &self,
        path: &str,
        name: &str,
        spec: impl Serialize,
    ) -> Result<(S, Vec<String>), RequestError> {
        let (response, warnings) = self
            .post_warned(path, &json!({"metadata": {"name": name}, "spec": spec}))
            .await?;
        Ok((serde_json::from_value::<Reviewed<S>>(response)?.status, warnings))
    }

    /// Whether the server has an object at `path`.
    pub async fn has(&self, path: &str) -> Result<bool, RequestError> {
        Ok(self.find::<Value>(path).await?.is_some())
    }

    /// The object at `path`, or `None` if the server responds with 404.
    pub async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, RequestError> {
        match self.read(path).await {
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Like [`Client::get`], but also returns the server's warnings.
    pub async fn get_warned(&self, path: &str) -> Result<(Value, Vec<String>), RequestError> {
        self.send_warned(Method::GET, path, Bytes::new()).await
    }

    /// Deletes the resource at `path`; returns the response and the server's warnings.
    pub async fn delete(&self, path: &str) -> Result<(Value, Vec<String>), RequestError> {
        self.send_warned(Method::DELETE, path, Bytes::new()).await
    }

    /// Creates the object `body` in the collection at `path`.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Value, RequestError> {
        self.send(Method::POST, path, Bytes::from(body.to_string())).await
    }

    /// Like [`Client::post`], but also returns the server's warnings.
    pub async fn post_warned(&self, path: &str, body: &Value) -> Result<(Value, Vec<String>), RequestError> {
        self.send_warned(Method::POST, path, Bytes::from(body.to_string()))
            .await
    }

    /// Replaces the object at `path` with `body`.
    pub async fn put_warned(&self, path: &str, body: &Value) -> Result<(Value, Vec<String>), RequestError> {
        self.send_warned(Method::PUT, path, Bytes::from(body.to_string())).await
    }

    /// [`Client::put_warned`] without the warnings.
    pub async fn put(&self, path: &str, body: &Value) -> Result<Value, RequestError> {
        self.send(Method::PUT, path, Bytes::from(body.to_string())).await
    }

    /// Applies a JSON merge patch to the object at `path`; returns the response and the server's warnings.
    pub async fn merge_patch(&self, path: &str, patch: &Value) -> Result<(Value, Vec<String>), RequestError> {
        self.send_warned(Method::PATCH, path, Bytes::from(patch.to_string()))
            .await
    }

    /// Downloads the body at `path`, up to 2 GiB.
    pub async fn download(&self, path: &str) -> Result<Bytes, RequestError> {
        let url = format!("{}{path}", self.access.server);
        let result = self
            .exchange_limited(Method::GET, &url, Bytes::new(), MAX_BACKUP_BYTES)
            .await?;
        if result.status.is_success() {
            return Ok(result.body);
        }
        Err(refused(url, result.status, &result.body))
    }

    /// The text at `path`, whatever the status; for the health endpoints.
    pub async fn probe(&self, path: &str) -> Result<(StatusCode, String), RequestError> {
        let url = format!("{}{path}", self.access.server);
        let Response { status, body, .. } = self.exchange(Method::GET, &url, Bytes::new()).await?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Value, RequestError> {
        Ok(self.send_warned(method, path, body).await?.0)
    }

    async fn send_warned(&self, method: Method, path: &str, body: Bytes) -> Result<(Value, Vec<String>), RequestError> {
        let url = format!("{}{path}", self.access.server);
        let Response { status, warnings, body } = self.exchange(method, &url, body).await?;
        let json: Option<Value> = serde_json::from_slice(&body).ok();
        if status.is_success() {
            return json.map(|json| (json, warnings)).ok_or(RequestError::NotJson { url });
        }
        Err(refused(url, status, &body))
    }

    async fn exchange(&self, method: Method, url: &str, body: Bytes) -> Result<Response, RequestError> {
        self.exchange_limited(method, url, body, MAX_RESPONSE_BYTES).await
    }

    async fn exchange_limited(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
        max_bytes: usize,
    ) -> Result<Response, RequestError> {
        let unusable = |problem: String| RequestError::Url {
            url: url.to_owned(),
            problem,
        };
        let target: Uri = url
            .parse()
            .map_err(|error: hyper::http::uri::InvalidUri| unusable(error.to_string()))?;
        let authority = target.authority().map(ToString::to_string).unwrap_or_default();
        let content_type = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = Request::builder()
            .method(method)
            .uri(target.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, authority)
            .header(ACCEPT, self.accept)
            .header(CONTENT_TYPE, content_type);
        let unreachable = |problem| RequestError::Unreachable {
            url: url.to_owned(),
            problem,
        };
        let token = self.access.bearer_token().await;
        if let Some(token) = token.map_err(|error| unreachable(error.to_string()))? {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request
            .body(Full::new(body))
            .map_err(|error| unusable(error.to_string()))?;
        let result = async {
            let stream = connection::connect(&target, self.access.tls.as_ref());
            let stream = stream.await.map_err(|error| unreachable(root_cause(&error)))?;
            let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
            let (mut sender, connection) = handshake.map_err(|error| unreachable(root_cause(&error)))?;
            // Poll the connection alongside the request, so that both are dropped together.
            let exchange = async {
                let response = sender.send_request(request).await;
                let response = response.map_err(|error| unreachable(root_cause(&error)))?;
                read(response, max_bytes).await.map_err(unreachable)
            };
            let mut connection = std::pin::pin!(connection);
            let mut exchange = std::pin::pin!(exchange);
            tokio::select! {
                result = &mut exchange => result,
                _ended = &mut connection => exchange.await,
            }
        };
        match tokio::time::timeout(self.timeout, result).await {
            Ok(result) => result,
            Err(_) => Err(RequestError::Timeout {
                url: url.to_owned(),
                waited: self.timeout,
            }),
        }
    }
}

/// Every response of a node without a leader warns of it. Prints the first such warning of this process, and removes it from `warnings`.
fn take_staleness(warnings: &mut Vec<String>, staleness: &str) {
    static WARNED: Once = Once::new();
    warnings.retain(|warning| warning != staleness);
    WARNED.call_once(|| warn(&[staleness.to_owned()]));
}

/// Builds the error for a non-success response.
fn refused(url: String, status: StatusCode, body: &[u8]) -> RequestError {
    #[derive(Deserialize)]
    struct Status {
        message: String,
        #[serde(default)]
        details: Box<StatusDetails>,
    }
    let Status { message, details } = serde_json::from_slice(body).unwrap_or_else(|_| Status {
        message: String::from_utf8_lossy(body).chars().take(200).collect(),
        details: Box::default(),
    });
    RequestError::Refused {
        url,
        status,
        message,
        details,
    }
}

async fn read(response: hyper::Response<hyper::body::Incoming>, max_bytes: usize) -> Result<Response, String> {
    let status = response.status();
    let warnings = response.headers().get_all(WARNING).iter();
    let mut warnings = warnings.filter_map(|value| warning(value.to_str().ok()?)).collect();
    if let Some(Ok(staleness)) = response.headers().get(STALENESS_HEADER).map(HeaderValue::to_str)
        && status.is_success()
    {
        take_staleness(&mut warnings, staleness);
    }
    let body = Limited::new(response.into_body(), max_bytes).collect().await;
    let body = body.map_err(|error| root_cause(error.as_ref()))?.to_bytes();
    Ok(Response { status, warnings, body })
}

/// Prints warnings to standard error, so that they stay out of piped output.
pub fn warn(warnings: &[String]) {
    for warning in warnings {
        // Ignore a closed standard error.
        drop(writeln!(
            std::io::stderr().lock(),
            "warning: {}",
            guideway_system::text::terminal::field(warning)
        ));
    }
}

/// The text of `299 - "text"` (RFC 7234, section 5.5), as Kubernetes sends it.
fn warning(value: &str) -> Option<String> {
    let text = value.strip_prefix("299 ")?.split_once('"')?.1.rsplit_once('"')?.0;
    let mut plain = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => plain.extend(characters.next()),
            other => plain.push(other),
        }
    }
    Some(plain)
}

/// The root cause. The outer errors only name layers.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

#[cfg(test)]
mod tests {
    use super::warning;

    #[test]
    fn warning_headers_are_unquoted() {
        let cases = [
            (r#"299 - "no answer from node-2""#, Some("no answer from node-2")),
            (r#"299 - "a \"b\" \\ c""#, Some(r#"a "b" \ c"#)),
            ("110 - \"stale\"", None),
            ("299 - ", None),
        ];
        for (value, expected) in cases {
            assert_eq!(warning(value).as_deref(), expected, "{value}");
        }
    }
}
