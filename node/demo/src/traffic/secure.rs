//! TLS for the demo traffic, with a throwaway CA that is separate from the cluster's.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use guideway_identity::{
    Authority, AuthorityError, CertificateError, Key, KeyError, NodeSubject, Validity, certificates,
};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::UnixTime;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The SNI names of the demo's TLS services.
pub(super) const NAMES: [&str; 2] = ["orders.demo.test", "mail.demo.test"];

/// The certificate's lifetime, longer than any demo.
const LIFE: Duration = Duration::from_secs(30 * 24 * 3600);

/// The TLS server and client configurations.
pub(super) struct Secure {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

/// The certificate for the demo traffic could not be created.
#[derive(Debug, thiserror::Error)]
pub enum SecureError {
    /// Signing failed.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// Key generation failed.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The issued certificate cannot be parsed.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// rustls rejected the configuration.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl Secure {
    /// Generates a CA and a server certificate.
    pub(super) fn new() -> Result<Secure, SecureError> {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = UnixTime::since_unix_epoch(since);
        let authority = Authority::create("demo traffic", now)?;
        let key = Key::generate()?;
        let subject = NodeSubject {
            cluster: "demo-traffic".to_owned(),
            number: 0,
            name: "demo-traffic".to_owned(),
            dns: NAMES.map(str::to_owned).to_vec(),
            ips: Vec::new(),
        };
        let pem = authority.issue_node(&subject, &key.public(), Validity::starting(now, LIFE))?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(certificates(&pem)?, key.der())?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.certificate().clone())?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Secure {
            server: Arc::new(server),
            client: Arc::new(client),
        })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.server))
    }

    pub(super) fn connector(&self) -> TlsConnector {
        TlsConnector::from(Arc::clone(&self.client))
    }
}
