//! The HTTPS client for sign-in providers and ACME servers.
//!
//! Their documents name most URLs, so it never connects to a link-local address, where cloud hosts have their metadata service. It
//! follows no redirects, which could carry a secret elsewhere. Requests are infrequent, so each has its own connection.
#![forbid(unsafe_code)]

mod proxy;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use guideway_resources::certificate::authorities_of_pem;
use guideway_resources::resource::can_be_endpoint;
use guideway_x509::{Roots, ServerVerifier};
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub use crate::proxy::{Exception, Proxy, set_proxy};

/// For each address of a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A larger response is an error.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL has another scheme, or no valid host.
    #[error("it is not an https URL")]
    Url,
    /// The host has no address that the client may connect to.
    #[error("the name has no unicast address outside the link-local ranges")]
    Address,
    /// The lookup or the TCP connection failed.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The HTTP proxy opened no tunnel.
    #[error("the HTTP proxy {proxy} {problem}; check http_proxy in the node's configuration file")]
    Proxy {
        /// Its host and port.
        proxy: String,
        /// A description of the failure.
        problem: String,
    },
    /// The TLS handshake failed.
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    /// The connection failed afterwards, or the response is too long.
    #[error("cannot read the response: {0}")]
    Response(Box<dyn std::error::Error + Send + Sync>),
    /// The request took too long.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
}

/// A client that trusts one set of CAs.
#[derive(Clone)]
pub struct Client {
    tls: TlsConnector,
    timeout: Duration,
}

impl Client {
    /// Trusts the CAs in the PEM text, or else the system's. `timeout` bounds each request, from the DNS lookup to the end of the body.
    ///
    /// # Errors
    /// Why the PEM text cannot be used.
    pub async fn new(authority_pem: Option<&str>, timeout: Duration) -> Result<Client, String> {
        let roots = if let Some(pem) = authority_pem {
            Roots::configured(&authorities_of_pem(pem.as_bytes()).map_err(|error| error.to_string())?)
        } else {
            let load = || rustls_native_certs::load_native_certs().certs;
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(tokio::task::spawn_blocking(load).await.unwrap_or_default());
            Roots::system(Arc::new(store))
        };
        let crypto = Arc::new(aws_lc_rs::default_provider());
        let verifier = ServerVerifier::new(&crypto, roots, Vec::new());
        let config = ClientConfig::builder_with_provider(crypto)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        let tls = TlsConnector::from(Arc::new(config));
        Ok(Client { tls, timeout })
    }

    /// Sends a request with an absolute URL, and reads the whole response.
    ///
    /// # Errors
    /// There is no response. One with an error status is not an error.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let exchange = timeout(self.timeout, Box::pin(self.exchange(request)));
        exchange.await.unwrap_or(Err(Error::Timeout(self.timeout)))
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let (mut head, body) = request.into_parts();
        let url = std::mem::take(&mut head.uri);
        let authority = url
            .authority()
            .filter(|_| url.scheme_str() == Some("https"))
            .ok_or(Error::Url)?;
        let host = authority.host().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| Error::Url)?;
        head.uri = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        (head.headers).insert(HOST, HeaderValue::from_str(authority.as_str()).map_err(|_| Error::Url)?);
        (head.headers.entry(USER_AGENT)).or_insert(HeaderValue::from_static("guideway"));

        let stream = connect(proxy::current().as_deref(), host, authority.port_u16().unwrap_or(443)).await?;
        let stream = TokioIo::new(self.tls.connect(name, stream).await.map_err(Error::Tls)?);
        let failed = |error: hyper::Error| Error::Response(error.into());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.map_err(failed)?;
        let mut response = pin!(async {
            let response = sender.send_request(Request::from_parts(head, Full::new(body))).await;
            let (head, body) = response.map_err(failed)?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
            Ok(Response::from_parts(head, body.map_err(Error::Response)?.to_bytes()))
        });
        tokio::select! {
            response = &mut response => response,
            _closed = connection => response.await,
        }
    }
}

async fn connect(proxy: Option<&Proxy>, host: &str, port: u16) -> Result<TcpStream, Error> {
    let is_allowed = |address: IpAddr| can_be_endpoint(address.to_canonical());
    if host.parse().is_ok_and(|address| !is_allowed(address)) {
        return Err(Error::Address);
    }
    if let Some(proxy) = proxy.filter(|proxy| proxy.is_for(host)) {
        return proxy.tunnel(host, port).await;
    }
    let addresses = lookup_host((host, port)).await.map_err(Error::Connect)?;
    connect_to_any(addresses.filter(|address| is_allowed(address.ip())).collect()).await
}

/// Tries each address in turn.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> Result<TcpStream, Error> {
    let mut last = Error::Address;
    for address in addresses {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream).map_err(Error::Connect),
            Ok(Err(error)) => last = Error::Connect(error),
            Err(_) => last = Error::Connect(io::ErrorKind::TimedOut.into()),
        }
    }
    Err(last)
}
