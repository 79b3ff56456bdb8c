//! Requests to one API server, each with a timeout. A failure carries the response's `Retry-After`, which the caller must wait for.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use guideway_resources::Kind;
use hyper::header::{CONTENT_TYPE, RETRY_AFTER};
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use kube::client::Body;
use kube::client::ConfigExt;
use kube::config::{Config, Kubeconfig};
use kube::core::WatchEvent;
use serde_json::Value;
use tokio::time::timeout;

use crate::cache::Failure;
use crate::{kubeconfig, metrics};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A watch sends nothing, so only TCP keepalive finds out that its API server has gone. That takes four of these intervals at most.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(4);
const KEEPALIVE_PROBES: u32 = 3;

/// A longer `Retry-After` is cut to this, so that one response cannot stop a mirror for good.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// A request extension that receives the response's `Retry-After`, because kube's errors have no headers.
#[derive(Clone, Default)]
struct RetryAfter(Arc<OnceLock<Duration>>);

#[derive(Clone)]
pub(crate) struct Client {
    inner: kube::Client,
    source: String,
}

/// The library's own client has no TCP keepalive.
fn transport(config: &Config) -> kube::Result<kube::Client> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(Some(PROBE_TIMEOUT));
    tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
    tcp.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    tcp.set_keepalive_retries(Some(KEEPALIVE_PROBES));
    let connector = config.rustls_https_connector_with_connector(tcp)?;
    let service = tower::ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .map_err(tower::BoxError::from)
        .service(hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build(connector));
    Ok(kube::Client::new(service, "default"))
}

impl Client {
    /// Makes no request. The error is a message for a condition.
    pub(crate) fn new(source: &str, kubeconfig: &str) -> Result<Client, String> {
        let checked = kubeconfig::minify(kubeconfig).map_err(|error| error.to_string())?;
        // The parser's error could quote a credential.
        let parsed: Kubeconfig =
            serde_json::from_str(&checked).map_err(|_| "a field of the kubeconfig has the wrong type".to_owned())?;
        let config = Config::try_from(parsed).map_err(|error| error.to_string())?;
        let transport = transport(&config).map_err(|error| error.to_string())?;
        let service = tower::service_fn(move |request| Box::pin(exchange(transport.clone(), request)));
        Ok(Client {
            inner: kube::Client::new(service, "default"),
            source: source.to_owned(),
        })
    }

    pub(crate) async fn probe(&self) -> Result<(), Failure> {
        let request = self.request("probe", "/version", None)?;
        self.send(request, PROBE_TIMEOUT).await.map(drop)
    }

    pub(crate) async fn list(&self, path: &str) -> Result<Value, Failure> {
        let request = self.request("list", path, None)?;
        let text = self.send(request, REQUEST_TIMEOUT).await?;
        serde_json::from_str(&text).map_err(|_| Failure::new("the response is not JSON"))
    }

    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<(), Failure> {
        let request = self.request("patch", path, Some(patch))?;
        self.send(request, REQUEST_TIMEOUT).await.map(drop)
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<(), Failure> {
        let request = self.request("create", path, Some(object))?;
        self.send(request, REQUEST_TIMEOUT).await.map(drop)
    }

    pub(crate) async fn watch(
        &self,
        path: &str,
    ) -> Result<BoxStream<'static, kube::Result<WatchEvent<Value>>>, Failure> {
        let mut request = self.request("watch", path, None)?;
        let retry_after = RetryAfter::attach(&mut request);
        match timeout(REQUEST_TIMEOUT, Box::pin(self.inner.request_events::<Value>(request))).await {
            Ok(events) => Ok(events.map_err(|error| retry_after.failure(error))?.boxed()),
            Err(_) => Err(Failure::new("the request timed out")),
        }
    }

    fn request(&self, verb: &'static str, path: &str, body: Option<&Value>) -> Result<Request<Vec<u8>>, Failure> {
        metrics::requests(&self.source, verb).increment(1);
        let builder = Request::builder().uri(path);
        let builder = match verb {
            "patch" => builder
                .method(Method::PATCH)
                .header(CONTENT_TYPE, "application/merge-patch+json"),
            "create" => builder.method(Method::POST).header(CONTENT_TYPE, "application/json"),
            _ => builder,
        };
        let request = builder.body(body.map(|body| body.to_string().into_bytes()).unwrap_or_default());
        request.map_err(|error| Failure::new(&error.to_string()))
    }

    async fn send(&self, mut request: Request<Vec<u8>>, limit: Duration) -> Result<String, Failure> {
        let retry_after = RetryAfter::attach(&mut request);
        match timeout(limit, Box::pin(self.inner.request_text(request))).await {
            Ok(response) => response.map_err(|error| retry_after.failure(error)),
            Err(_) => Err(Failure::new("the request timed out")),
        }
    }
}

impl RetryAfter {
    fn attach(request: &mut Request<Vec<u8>>) -> RetryAfter {
        let slot = RetryAfter::default();
        request.extensions_mut().insert(slot.clone());
        slot
    }

    fn failure(&self, error: kube::Error) -> Failure {
        Failure {
            retry_after: self.0.get().copied().unwrap_or_default(),
            ..error.into()
        }
    }
}

/// Sends a request and fills its [`RetryAfter`]. Kubernetes gives the delay in seconds, never as a date.
async fn exchange(transport: kube::Client, mut request: Request<Body>) -> kube::Result<Response<Body>> {
    let slot = request.extensions_mut().remove::<RetryAfter>();
    let response = transport.send(request).await?;
    let header = response.headers().get(RETRY_AFTER);
    let seconds = header.and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
    if let Some((slot, seconds)) = slot.zip(seconds) {
        slot.0.get_or_init(|| Duration::from_secs(seconds).min(MAX_RETRY_AFTER));
    }
    Ok(response)
}

/// The path of a kind's objects in one namespace, or in all for the empty name.
pub(crate) fn collection(kind: Kind, version: &str, namespace: &str) -> String {
    let info = kind.info();
    let root = if info.group.is_empty() { "api" } else { "apis" };
    let scope = if namespace.is_empty() { "" } else { "/namespaces/" };
    format!(
        "/{root}/{}{scope}{namespace}/{}",
        info.api_version_as(version),
        info.plural
    )
}

impl Failure {
    pub(crate) fn new(message: &str) -> Failure {
        Failure {
            code: None,
            message: message.chars().take(500).collect(),
            retry_after: Duration::ZERO,
        }
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Failure {
        if let kube::Error::Api(status) = &error {
            return Failure {
                code: Some(status.code),
                ..Failure::new(&status.message)
            };
        }
        // The innermost cause is the useful one, such as "Connection refused".
        let mut cause: &dyn Error = &error;
        while let Some(inner) = cause.source() {
            cause = inner;
        }
        Failure::new(&cause.to_string())
    }
}
