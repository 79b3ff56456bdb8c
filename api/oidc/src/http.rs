//! The HTTPS client for requests to a provider. It follows no redirects, which could carry a client secret elsewhere.

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use guideway_model::certificate::authorities_of_pem;
use guideway_x509::{Roots, ServerVerifier};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, HOST, HeaderValue, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::error::{ProviderError, describe};

/// The time for one request, from the DNS lookup to the end of the body.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A larger response is an error.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

static SYSTEM_ROOTS: LazyLock<Roots> = LazyLock::new(|| {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Roots::system(Arc::new(store))
});

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Requests are infrequent, so each uses its own connection.
pub(crate) struct HttpClient {
    tls: TlsConnector,
}

impl HttpClient {
    /// Trusts the CAs in the PEM text, or else the system's.
    pub(crate) fn new(authority_pem: Option<&str>) -> Result<HttpClient, ProviderError> {
        let unusable = |error: &dyn std::error::Error| ProviderError::Authority(describe(error));
        let roots = match authority_pem {
            Some(pem) => Roots::configured(&authorities_of_pem(pem.as_bytes()).map_err(|error| unusable(&error))?),
            None => SYSTEM_ROOTS.clone(),
        };
        let crypto = Arc::new(aws_lc_rs::default_provider());
        let verifier = ServerVerifier::new(&crypto, roots, Vec::new());
        let config = ClientConfig::builder_with_provider(crypto)
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(HttpClient {
            tls: TlsConnector::from(Arc::new(config)),
        })
    }

    /// Fetches a JSON document.
    pub(crate) async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, ProviderError> {
        let response = self.send(Request::builder(), url, String::new()).await?;
        match response.status() {
            hyper::StatusCode::OK => parse(response.body()),
            status => Err(ProviderError::Invalid(format!("HTTP {status} at {url}"))),
        }
    }

    /// A server error counts as no response.
    pub(crate) async fn send(
        &self,
        request: Builder,
        url: &str,
        body: String,
    ) -> Result<Response<Bytes>, ProviderError> {
        let exchange = Box::pin(self.exchange(request.uri(url).header(ACCEPT, "application/json"), body));
        let problem = match tokio::time::timeout(TIMEOUT, exchange).await {
            Ok(Ok(response)) if response.status().is_server_error() => format!("HTTP {}", response.status()),
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(cause)) => describe(cause.as_ref()),
            Err(_elapsed) => format!("no response within {} s", TIMEOUT.as_secs()),
        };
        let url = url.to_owned();
        Err(ProviderError::Unreachable { url, problem })
    }

    async fn exchange(&self, request: Builder, body: String) -> Result<Response<Bytes>, Cause> {
        let (mut head, body) = request.body(body)?.into_parts();
        let authority = head.uri.authority().filter(|_| head.uri.scheme_str() == Some("https"));
        let authority = authority.ok_or("it is not an https URL")?.clone();
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        let stream = TcpStream::connect((host, authority.port_u16().unwrap_or(443))).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(host.to_owned())?;
        let stream = self.tls.connect(name, stream).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        head.uri = head.uri.path_and_query().map_or("/", |path| path.as_str()).parse()?;
        head.headers.insert(HOST, HeaderValue::from_str(authority.as_str())?);
        head.headers.insert(USER_AGENT, HeaderValue::from_static("guideway"));
        let request = Request::from_parts(head, Full::new(Bytes::from(body)));
        let mut response = pin!(async {
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
            Ok::<_, Cause>(Response::from_parts(head, body.to_bytes()))
        });
        tokio::select! {
            response = &mut response => response,
            _closed = connection => response.await,
        }
    }
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ProviderError> {
    serde_json::from_slice(body).map_err(|error| ProviderError::Invalid(describe(&error)))
}
