//! The API's TLS configuration: the node's certificate and the CAs for client certificates.

use std::collections::BTreeMap;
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

/// The TLS acceptor for new connections, shared between clones. Its certificate can be replaced at run time.
#[derive(Clone, Debug)]
pub struct ServerTls {
    trust: watch::Sender<Trust>,
    resolver: Arc<CertificateResolver>,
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
    /// Completes when a retirement revokes the connection's certificate chain, or `has_used_cookie`, since cookies are
    /// signed with a key derived from the CA.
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

/// Presents the node's certificate, unless the client asks for a name that has one of the operator's.
#[derive(Debug)]
struct CertificateResolver {
    own: RwLock<Arc<CertifiedKey>>,
    /// By DNS name in lower case.
    named: RwLock<BTreeMap<String, Arc<CertifiedKey>>>,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // Nothing under the locks panics.
        let named = self.named.read().unwrap_or_else(PoisonError::into_inner);
        let own = self.own.read().unwrap_or_else(PoisonError::into_inner);
        let wanted = hello
            .server_name()
            .and_then(|name| named.get(&name.to_ascii_lowercase()));
        Some(Arc::clone(wanted.unwrap_or(&own)))
    }
}

/// An unusable client CA.
#[derive(Debug, thiserror::Error)]
pub enum ServerTlsError {
    /// The PEM is not a valid certificate.
    #[error("the cluster CA is not a valid PEM certificate: {0}")]
    Authority(String),
    /// The client certificate verifier cannot be built.
    #[error("cannot verify client certificates with the cluster CA: {0}")]
    Clients(String),
}

impl ServerTls {
    /// Presents `certified`, and accepts client certificates issued by the PEM CA `authority`.
    ///
    /// # Errors
    /// The CA cannot be parsed or used.
    pub fn new(authority: &str, certified: Arc<CertifiedKey>) -> Result<ServerTls, ServerTlsError> {
        let resolver = Arc::new(CertificateResolver {
            own: RwLock::new(certified),
            named: RwLock::default(),
        });
        let trust = watch::Sender::new(trust(authority, Arc::clone(&resolver))?);
        Ok(ServerTls { trust, resolver })
    }

    /// Accepts client certificates of these CAs, in PEM, and of no others. Open connections that rely on a removed CA
    /// are closed.
    ///
    /// # Errors
    /// The CAs cannot be read or used; the previous ones stay.
    pub fn trust(&self, authorities: &str) -> Result<(), ServerTlsError> {
        let mut next = trust(authorities, Arc::clone(&self.resolver))?;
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

    /// Replaces the server certificate for new connections.
    pub fn show(&self, certified: Arc<CertifiedKey>) {
        *self.resolver.own.write().unwrap_or_else(PoisonError::into_inner) = certified;
    }

    /// Replaces the certificates for clients that ask for these DNS names, in lower case.
    pub fn show_named(&self, named: BTreeMap<String, Arc<CertifiedKey>>) {
        *self.resolver.named.write().unwrap_or_else(PoisonError::into_inner) = named;
    }

    /// Runs the handshake, and returns the user of a verified client certificate. Node certificates are ignored: they
    /// are for peer authentication, and would stay valid here after the node is removed.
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

fn trust(authority: &str, resolver: Arc<CertificateResolver>) -> Result<Trust, ServerTlsError> {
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
        .with_cert_resolver(resolver);
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(Trust {
        authorities,
        verifier: clients,
        config: Arc::new(config),
        retirements: 0,
    })
}

/// Whether the client's certificate caused a handshake failure.
pub(crate) fn is_certificate_error(error: &std::io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::InvalidCertificate(_)))
}
