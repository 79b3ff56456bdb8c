//! A plan's certificates and trust roots, as rustls configurations.
//!
//! The control thread builds them, because parsing keys and loading system CAs is slow. Unchanged parts are reused from
//! the previous plan, and sessions keep the ones they started with.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use guideway_maglev::Seed;
use guideway_plan::Plan;
use guideway_plan::plan::{
    BackendTls, Certificate, ClientSettings, Entry, Listener, ListenerService, Roots, Route, TlsHandling, TlsListener,
};
use guideway_x509::ServerVerifier;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore};

use crate::tls::resolver::{LoadedCertificate, Resolver};
use crate::tls::server::{Server, ServerSettings};
use crate::tls::tickets::Ticketer;

pub(crate) const VERSIONS: [&rustls::SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
/// The size of each BackendTLSPolicy's session cache. The oldest entry is evicted when it is full.
const RESUMED: usize = 256;

/// Origin and version of a certificate.
type CertificateKey = (String, String);
/// A listener's certificates and TLS settings.
type ServerKey = (Vec<CertificateKey>, ServerSettings);
/// A BackendTLSPolicy, and the client certificate that is presented to its endpoints.
type ClientKey = (BackendTls, Option<CertificateKey>);

/// Certificates and trust of one plan.
pub(crate) struct Credentials {
    provider: Arc<CryptoProvider>,
    /// Goes into the ticket keys.
    seed: Seed,
    certificates: BTreeMap<CertificateKey, Option<Arc<LoadedCertificate>>>,
    servers: BTreeMap<ServerKey, Option<Arc<Server>>>,
    clients: BTreeMap<ClientKey, Option<Trust>>,
    /// The system's CAs, loaded on first use.
    system: Option<Arc<RootCertStore>>,
}

/// The client configuration of one BackendTLSPolicy.
#[derive(Clone, Debug)]
pub(crate) struct Trust {
    /// SNI.
    pub(crate) name: ServerName<'static>,
    /// Roots and names.
    pub(crate) config: Arc<ClientConfig>,
}

/// Why a certificate cannot be served.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error("the certificate chain is empty")]
    NoChain,
    #[error("the private key is not a PEM-encoded PKCS#8, PKCS#1 or SEC1 key: {0}")]
    NoKey(rustls::pki_types::pem::Error),
    #[error("failed to load the private key: {0}")]
    Key(rustls::Error),
    #[error("the private key does not match the certificate")]
    Mismatch,
    #[error("failed to parse the certificate")]
    Certificate,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("certificates", &self.certificates.keys())
            .field("clients", &self.clients.keys())
            .finish_non_exhaustive()
    }
}

impl Default for Credentials {
    /// Empty credentials.
    fn default() -> Credentials {
        Credentials {
            provider: Arc::new(rustls::crypto::aws_lc_rs::default_provider()),
            seed: Seed([0; 16]),
            certificates: BTreeMap::new(),
            servers: BTreeMap::new(),
            clients: BTreeMap::new(),
            system: None,
        }
    }
}

/// Whether a listener may need certificates or trust.
pub(crate) fn are_used_by(listener: &Listener) -> bool {
    let ListenerService::Opaque(opaque) = &listener.service else {
        return true;
    };
    let mut entries = opaque.route.iter().flat_map(|route| &route.pool.entries);
    entries.any(|entry| matches!(entry, Entry::Endpoint { upstream, .. } if upstream.tls.is_some()))
}

impl Credentials {
    /// Builds the credentials of `plan`, reusing unchanged parts of `self`.
    pub(crate) fn renewed(&self, plan: &Plan) -> Credentials {
        let mut next = Credentials {
            provider: Arc::clone(&self.provider),
            seed: plan.seed,
            certificates: BTreeMap::new(),
            servers: BTreeMap::new(),
            clients: BTreeMap::new(),
            system: self.system.clone(),
        };
        for listener in &plan.listeners {
            match &listener.service {
                ListenerService::Opaque(listener) => {
                    if let Some(route) = &listener.route {
                        next.trust_endpoints(route, &listener.settings, self);
                    }
                }
                ListenerService::Tls(port) => port.listeners.iter().for_each(|listener| next.serve(listener, self)),
            }
        }
        next
    }

    /// A terminating listener's configuration; `None` if it has no usable certificate.
    pub(crate) fn server(&self, listener: &TlsListener) -> Option<Arc<Server>> {
        match &listener.handling {
            TlsHandling::Terminate { certificates } => {
                let key = (keys(certificates), ServerSettings::of(&listener.settings));
                self.servers.get(&key)?.clone()
            }
            TlsHandling::Passthrough | TlsHandling::PlainHttp => None,
        }
    }

    /// A listener's client configuration under a BackendTLSPolicy; `None` if the policy is unusable.
    pub(crate) fn trust(&self, tls: &BackendTls, listener: &ClientSettings) -> Option<Trust> {
        self.clients.get(&client_key(tls, listener))?.clone()
    }

    fn serve(&mut self, listener: &TlsListener, previous: &Credentials) {
        let TlsHandling::Terminate { certificates } = &listener.handling else {
            return;
        };
        let key: ServerKey = (keys(certificates), ServerSettings::of(&listener.settings));
        let served: Vec<Arc<LoadedCertificate>> =
            certificates.iter().filter_map(|one| self.load(one, previous)).collect();
        let known = previous.servers.get(&key).filter(|_| previous.seed == self.seed);
        let server = known.or_else(|| self.servers.get(&key)).cloned().unwrap_or_else(|| {
            let tickets = Ticketer::new(self.seed, certificates.iter().map(|one| one.key.as_slice()));
            Server::new(Resolver::new(&served)?, &key.1, &self.provider, tickets).map(Arc::new)
        });
        self.servers.insert(key, server);
        for (_, route) in &listener.routes {
            self.trust_endpoints(route, &listener.settings, previous);
        }
    }

    fn load(&mut self, certificate: &Certificate, previous: &Credentials) -> Option<Arc<LoadedCertificate>> {
        let key = certificate_key(certificate);
        let known = self.certificates.get(&key).or_else(|| previous.certificates.get(&key));
        let known = known.cloned().unwrap_or_else(|| self.parsed(certificate));
        self.certificates.insert(key, known.clone());
        known
    }

    fn parsed(&self, certificate: &Certificate) -> Option<Arc<LoadedCertificate>> {
        match parse(certificate, &self.provider) {
            Ok(served) => Some(Arc::new(served)),
            Err(error) => {
                tracing::warn!(secret = certificate.origin, %error, "failed to load a listener certificate");
                None
            }
        }
    }

    fn trust_endpoints(&mut self, route: &Route, listener: &ClientSettings, previous: &Credentials) {
        let mut last = None;
        for entry in &route.pool.entries {
            let Entry::Endpoint { upstream, .. } = entry else {
                continue;
            };
            let Some(tls) = &upstream.tls else { continue };
            // Endpoints of one backendRef share their upstream.
            if last.replace(Arc::as_ptr(upstream)) == Some(Arc::as_ptr(upstream)) {
                continue;
            }
            let key = client_key(tls, listener);
            let trust = match self.clients.get(&key).or_else(|| previous.clients.get(&key)) {
                Some(trust) => trust.clone(),
                None => {
                    let own = listener.backend_certificate.as_ref();
                    let own = own.and_then(|own| self.load(own, previous));
                    self.client_config(tls, own.as_deref())
                }
            };
            self.clients.insert(key, trust);
        }
    }

    fn client_config(&mut self, tls: &BackendTls, own: Option<&LoadedCertificate>) -> Option<Trust> {
        let Ok(name) = ServerName::try_from(tls.hostname.clone()) else {
            tracing::warn!(
                hostname = tls.hostname,
                "the hostname in a BackendTLSPolicy is not a valid DNS name"
            );
            return None;
        };
        let roots = match &tls.roots {
            Roots::System => {
                let store = self.system.get_or_insert_with(|| Arc::new(system_roots()));
                guideway_x509::Roots::system(Arc::clone(store))
            }
            Roots::Given(given) => guideway_x509::Roots::configured(given),
        };
        if roots.is_empty() {
            tracing::warn!(
                hostname = tls.hostname,
                "no trusted CA certificates; every TLS handshake with the policy's endpoints will fail"
            );
        }
        let verifier = Arc::new(ServerVerifier::new(
            &self.provider,
            roots,
            tls.alternative_names.clone(),
        ));
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider));
        let builder = builder.with_protocol_versions(&VERSIONS).ok()?;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let mut config = match own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&own.key)))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::in_memory_sessions(RESUMED);
        Some(Trust {
            name,
            config: Arc::new(config),
        })
    }
}

fn certificate_key(certificate: &Certificate) -> CertificateKey {
    (certificate.origin.clone(), certificate.version.clone())
}

fn keys(certificates: &[Arc<Certificate>]) -> Vec<CertificateKey> {
    certificates.iter().map(|one| certificate_key(one)).collect()
}

fn client_key(tls: &BackendTls, listener: &ClientSettings) -> ClientKey {
    (
        tls.clone(),
        listener.backend_certificate.as_deref().map(certificate_key),
    )
}

fn parse(certificate: &Certificate, provider: &CryptoProvider) -> Result<LoadedCertificate, LoadError> {
    let leaf = certificate.chain.first().ok_or(LoadError::NoChain)?;
    let public = guideway_x509::public_key(leaf).ok_or(LoadError::Certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&certificate.key).map_err(LoadError::NoKey)?;
    let key = provider.key_provider.load_private_key(key).map_err(LoadError::Key)?;
    if key.public_key() != Some(public) {
        return Err(LoadError::Mismatch);
    }
    let chain = certificate.chain.iter().cloned().map(CertificateDer::from).collect();
    Ok(LoadedCertificate {
        key: Arc::new(CertifiedKey::new(chain, key)),
        names: guideway_x509::dns_names(leaf),
    })
}

fn system_roots() -> RootCertStore {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "failed to load some of the system's CA certificates");
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    roots
}

#[cfg(test)]
mod tests;
