//! TLS of the API: the node's certificate, and the authority whose clients are known.

use std::sync::{Arc, PoisonError, RwLock};

use guideway_identity::{UserIdentity, certificates, parse_peer, parse_user};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Application protocols, the preferred one first.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// What new connections are accepted with; the certificate can be replaced while connections are open. Clones share it.
#[derive(Clone, Debug)]
pub struct ServerTls {
    trust: watch::Sender<Trust>,
    shown: Arc<Shown>,
}

/// The CAs whose client certificates are accepted.
#[derive(Debug)]
struct Trust {
    authorities: Vec<CertificateDer<'static>>,
    verifier: Arc<dyn ClientCertVerifier>,
    /// Has its own session cache, so that no session from before a change is resumed.
    config: Arc<ServerConfig>,
    /// How often a CA has been removed.
    retirements: u64,
}

/// Tells a connection when a CA is retired after it was accepted.
pub(crate) struct Retirements {
    trust: watch::Receiver<Trust>,
    seen: u64,
    accepted: UnixTime,
}

impl Retirements {
    /// Completes when a retirement revokes the connection's certificate chain, or `has_used_cookie`, since cookies are signed with a key
    /// derived from the CA.
    pub(crate) async fn revoked(mut self, chain: Vec<CertificateDer<'static>>, has_used_cookie: impl Fn() -> bool) {
        loop {
            let seen = self.seen;
            let next = self.trust.wait_for(|trust| trust.retirements != seen).await;
            let Ok((retirements, verifier)) = next.map(|trust| (trust.retirements, Arc::clone(&trust.verifier))) else {
                break;
            };
            self.seen = retirements;
            let is_invalid = |(leaf, rest)| verifier.verify_client_cert(leaf, rest, self.accepted).is_err();
            if has_used_cookie() || chain.split_first().is_some_and(is_invalid) {
                return;
            }
        }
        std::future::pending().await
    }
}

/// The certificate that is shown, whatever name is asked for: the node has one.
#[derive(Debug)]
struct Shown(RwLock<Arc<CertifiedKey>>);

impl ResolvesServerCert for Shown {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // Nothing under the lock panics.
        Some(Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner)))
    }
}

/// An authority that a server cannot use.
#[derive(Debug, thiserror::Error)]
pub enum ServerTlsError {
    /// The PEM is damaged, or holds none.
    #[error("the cluster CA is not a valid PEM certificate: {0}")]
    Authority(String),
    /// Clients cannot be verified by it.
    #[error("cannot verify client certificates with the cluster CA: {0}")]
    Clients(String),
}

impl ServerTls {
    /// Shows `certified`, and knows clients whose certificates `authority`, in PEM, issued.
    ///
    /// # Errors
    /// The authority cannot be read or used.
    pub fn new(authority: &str, certified: Arc<CertifiedKey>) -> Result<ServerTls, ServerTlsError> {
        let shown = Arc::new(Shown(RwLock::new(certified)));
        let trust = watch::Sender::new(trust(authority, Arc::clone(&shown))?);
        Ok(ServerTls { trust, shown })
    }

    /// Accepts client certificates of these CAs, in PEM, and of no others. Open connections that rely on a removed CA are closed.
    ///
    /// # Errors
    /// The CAs cannot be read or used; the previous ones stay.
    pub fn trust(&self, authorities: &str) -> Result<(), ServerTlsError> {
        let mut next = trust(authorities, Arc::clone(&self.shown))?;
        self.trust.send_modify(|trust| {
            let is_retired = trust.authorities.iter().any(|old| !next.authorities.contains(old));
            next.retirements = trust.retirements + u64::from(is_retired);
            *trust = next;
        });
        Ok(())
    }

    /// To be called before the handshake.
    pub(crate) fn retirements(&self) -> Retirements {
        let trust = self.trust.subscribe();
        let seen = trust.borrow().retirements;
        Retirements {
            trust,
            seen,
            accepted: UnixTime::now(),
        }
    }

    /// Shows this certificate to new connections; open ones stay as they are.
    pub fn show(&self, certified: Arc<CertifiedKey>) {
        *self.shown.0.write().unwrap_or_else(PoisonError::into_inner) = certified;
    }

    /// Shakes hands. The client's certificate, if it sent one, was issued by the authority and is good now. That of a node
    /// counts for nothing: it proves a member to members, and would outlast the membership here.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
    ) -> std::io::Result<(TlsStream<TcpStream>, Option<UserIdentity>)> {
        let config = Arc::clone(&self.trust.borrow().config);
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let certificates = stream.get_ref().1.peer_certificates();
        let user = match certificates.and_then(|chain| chain.first()) {
            Some(certificate) if parse_peer(certificate).is_err() => {
                Some(parse_user(certificate).map_err(std::io::Error::other)?)
            }
            Some(_) | None => None,
        };
        Ok((stream, user))
    }
}

fn trust(authority: &str, shown: Arc<Shown>) -> Result<Trust, ServerTlsError> {
    let unreadable = |error: &dyn std::error::Error| ServerTlsError::Authority(error.to_string());
    let mut roots = RootCertStore::empty();
    let authorities = certificates(authority).map_err(|error| unreadable(&error))?;
    for certificate in &authorities {
        roots.add(certificate.clone()).map_err(|error| unreadable(&error))?;
    }
    let unusable = |error: &dyn std::error::Error| ServerTlsError::Clients(error.to_string());
    let provider = Arc::new(aws_lc_rs::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
        .allow_unauthenticated()
        .build()
        .map_err(|error| unusable(&error))?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .map_err(|error| unusable(&error))?
        .with_client_cert_verifier(Arc::clone(&clients))
        .with_cert_resolver(shown);
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(Trust {
        authorities,
        verifier: clients,
        config: Arc::new(config),
        retirements: 0,
    })
}

/// Whether a failed handshake failed for the client's certificate.
pub(crate) fn is_about_certificate(error: &std::io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::InvalidCertificate(_)))
}
