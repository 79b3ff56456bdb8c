//! The HTTPS client for an ACME server: one connection per request, with a deadline and a bounded response.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use guideway_model::certificate::authorities_of_pem;
use guideway_model::resource::{AcmeIssuerSpec, can_be_endpoint};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::retry_after::RetryAfter;

/// For each address of the server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A longer response fails the request.
const RESPONSE_BYTES: usize = 256 << 10;

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("it is not an https URL")]
    Url,
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("the TLS handshake failed: {0}; a private CA needs spec.caBundle of the ACMEIssuer")]
    Tls(io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("cannot read the response: {0}")]
    Body(Box<dyn Error + Send + Sync>),
    #[error("no response within {}s", REQUEST_TIMEOUT.as_secs())]
    Timeout,
}

/// Clones share the last `Retry-After`.
#[derive(Clone)]
pub(crate) struct Https {
    connector: TlsConnector,
    pub(crate) retry_after: RetryAfter,
}

impl Https {
    pub(crate) async fn new(issuer: &AcmeIssuerSpec) -> Https {
        let authorities: Vec<CertificateDer<'static>> = match &issuer.ca_bundle {
            Some(pem) => {
                let authorities = authorities_of_pem(pem.as_bytes()).unwrap_or_default();
                authorities.into_iter().map(CertificateDer::from).collect()
            }
            None => {
                let load = || rustls_native_certs::load_native_certs().certs;
                tokio::task::spawn_blocking(load).await.unwrap_or_default()
            }
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has cipher suites for the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        Https {
            connector: TlsConnector::from(Arc::new(config)),
            retry_after: RetryAfter::default(),
        }
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, RequestError> {
        let (mut head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let url = std::mem::take(&mut head.uri);
        let authority = url.authority().filter(|_| url.scheme_str() == Some("https"));
        let authority = authority.ok_or(RequestError::Url)?;
        let host = authority.host().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| RequestError::Url)?;
        head.uri = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let header = HeaderValue::from_str(authority.as_str()).map_err(|_| RequestError::Url)?;
        head.headers.insert(HOST, header);

        let stream = connect(host, authority.port_u16().unwrap_or(443)).await;
        let stream = self.connector.connect(name, stream.map_err(RequestError::Connect)?);
        let stream = TokioIo::new(stream.await.map_err(RequestError::Tls)?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        // The connection ends when the sender is dropped.
        let exchange = async move {
            let request = Request::from_parts(head, Full::new(body.to_bytes()));
            let (parts, body) = sender.send_request(request).await?.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES).collect().await;
            Ok::<_, RequestError>((parts, body.map_err(RequestError::Body)?.to_bytes()))
        };
        let (response, _closed) = tokio::join!(exchange, connection);
        let (parts, body) = response?;
        self.retry_after.note(&parts);
        Ok(BytesResponse {
            parts,
            body: Box::new(body),
        })
    }
}

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let client = self.clone();
        Box::pin(async move {
            let url = request.uri().to_string();
            client.retry_after.wait_after_error().await?;
            let response = timeout(REQUEST_TIMEOUT, Box::pin(client.send(request))).await;
            let response = response.unwrap_or(Err(RequestError::Timeout));
            response.map_err(|error| instant_acme::Error::Other(format!("{url}: {error}").into()))
        })
    }
}

/// Tries each address in turn. The server chooses most URLs, so link-local addresses are left out, as they are for endpoints.
async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the name has no unicast address outside the link-local ranges");
    let addresses = lookup_host((host, port)).await?;
    for address in addresses {
        if !can_be_endpoint(address.ip().to_canonical()) {
            continue;
        }
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}
