//! Answers TLS-ALPN-01 and HTTP-01 challenges.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use guideway_resources::resource::{AcmeChallenge, AcmeChallengeType};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::ServerConfig;
use rustls::server::{Acceptor, NoServerSessionStorage};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;

const PROTOCOL: &[u8] = b"acme-tls/1";
const PATH: &str = "/.well-known/acme-challenge/";
/// The first byte of a TLS handshake record.
const HANDSHAKE: u8 = 22;
/// A connection is closed after this time.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A longer request head is refused.
const REQUEST_BYTES: usize = 16 << 10;

/// The answers to a set of challenges.
#[derive(Default)]
pub struct Responder {
    /// By server name.
    handshakes: BTreeMap<String, Arc<ServerConfig>>,
    /// Key authorizations by token.
    bodies: BTreeMap<String, Bytes>,
}

/// The token of a challenge.
pub fn token(challenge: &AcmeChallenge) -> &str {
    challenge.key_authorization.split('.').next().unwrap_or_default()
}

impl Responder {
    /// Adds the answer to a challenge.
    ///
    /// # Errors
    /// If the challenge certificate cannot be created.
    pub fn add(&mut self, challenge: &AcmeChallenge) -> io::Result<()> {
        match challenge.challenge_type {
            AcmeChallengeType::TlsAlpn01 => {
                let config = Arc::new(server_config(challenge)?);
                self.handshakes.insert(challenge.dns_name.clone(), config);
            }
            AcmeChallengeType::Http01 => {
                let body = Bytes::from(challenge.key_authorization.clone());
                self.bodies.insert(token(challenge).to_owned(), body);
            }
            AcmeChallengeType::Dns01 => {}
        }
        Ok(())
    }

    /// Answers one handshake or request, and closes the connection.
    pub async fn answer(&self, stream: TcpStream) {
        let answered = async {
            let mut first = [0];
            stream.peek(&mut first).await?;
            if first == [HANDSHAKE] {
                self.handshake(stream).await
            } else {
                self.respond(stream).await.map_err(io::Error::other)
            }
        };
        if let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, Box::pin(answered)).await {
            tracing::debug!(%error, "connection to the ACME responder failed");
        }
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<()> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = {
            let hello = start.client_hello();
            let is_challenge = hello.alpn().into_iter().flatten().any(|name| name == PROTOCOL);
            let name = hello.server_name().filter(|_| is_challenge);
            name.and_then(|name| self.handshakes.get(&name.to_ascii_lowercase()))
        };
        match config {
            Some(config) => start.into_stream(Arc::clone(config)).await?.shutdown().await,
            None => Ok(()),
        }
    }

    async fn respond(&self, stream: TcpStream) -> hyper::Result<()> {
        let answer = |request: &Request<Incoming>| {
            let token = request.uri().path().strip_prefix(PATH);
            let body = token.and_then(|token| self.bodies.get(token));
            let mut response = Response::new(Full::new(body.cloned().unwrap_or_default()));
            if body.is_none() {
                *response.status_mut() = StatusCode::NOT_FOUND;
            }
            response
        };
        serve_once(stream, answer).await
    }
}

/// Answers one request, and closes the connection.
async fn serve_once(
    stream: TcpStream,
    answer: impl Fn(&Request<Incoming>) -> Response<Full<Bytes>>,
) -> hyper::Result<()> {
    let service = service_fn(|request| std::future::ready(Ok::<_, Infallible>(answer(&request))));
    let mut server = hyper::server::conn::http1::Builder::new();
    server.keep_alive(false).half_close(true).max_buf_size(REQUEST_BYTES);
    server.serve_connection(TokioIo::new(stream), service).await
}

/// A self-signed certificate with the `acmeIdentifier` extension (RFC 8737, section 3).
fn server_config(challenge: &AcmeChallenge) -> io::Result<ServerConfig> {
    let key = KeyPair::generate().map_err(io::Error::other)?;
    let mut parameters = CertificateParams::new([challenge.dns_name.clone()]).map_err(io::Error::other)?;
    let hash = digest(&SHA256, challenge.key_authorization.as_bytes());
    parameters.custom_extensions = vec![CustomExtension::new_acme_identifier(hash.as_ref())];
    let certificate = parameters.self_signed(&key).map_err(io::Error::other)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let key = provider.key_provider.load_private_key(key).map_err(io::Error::other)?;
    // `with_single_cert` would parse the certificate, and reject its critical extension.
    let certified = CertifiedKey::new(vec![certificate.der().clone()], key);
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
