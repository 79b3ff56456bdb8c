//! A node's private key and certificate, and the cluster's CA.
//!
//! Every member holds the CA key, and reissues its certificate for the same key at each start and after two thirds of
//! its lifetime. Servers and clients look the certificate up at each handshake, so a new one takes effect at once
//! without closing connections.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use guideway_identity::{
    Authority, AuthorityError, Digest, Key, NodeSubject, SealingKeysError, Validity, certificates,
};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;

pub(crate) mod directory;
pub(crate) mod keyring;

use self::directory::IdentityDirectory;
use self::keyring::Keyring;
use crate::identity::encryption::Sealing;
use crate::identity::file::Identity;

/// Subject alternative names of the node certificate, in addition to the node name and loopback.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Names {
    /// DNS names.
    pub dns: Vec<String>,
    /// IP addresses; wildcard addresses are skipped.
    pub ips: Vec<IpAddr>,
}

impl Names {
    /// The subject of this node's certificate.
    pub(crate) fn subject(&self, identity: &Identity) -> NodeSubject {
        NodeSubject {
            cluster: identity.cluster.clone(),
            number: identity.node.0,
            name: identity.name.clone(),
            dns: self.dns.clone(),
            ips: self.ips.clone(),
        }
    }
}

/// The node's key or certificate cannot be loaded or issued.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file's path.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// A file is corrupt.
    #[error("{path}: {source}")]
    Damaged {
        /// The file's path.
        path: String,
        /// Details of the corruption.
        source: AuthorityError,
    },
    /// The Secret encryption key is missing.
    #[error(
        "{path} is missing: this cluster's Secrets cannot be read or written without it. Copy it from another member's data directory, with mode 0600"
    )]
    NoSealingKey {
        /// The file's path.
        path: String,
    },
    /// The encryption key file is invalid.
    #[error("{path}: {source}; copy it from another member's data directory, with mode 0600")]
    SealingKey {
        /// The file's path.
        path: String,
        /// Details of the corruption.
        source: SealingKeysError,
    },
    /// A certificate could not be signed.
    #[error("failed to sign this node's certificate: {0}")]
    Sign(AuthorityError),
}

/// The certificate that a node presents, with its key.
#[derive(Clone, Debug)]
pub struct NodeCertificate {
    /// The chain and key in rustls's form.
    pub certified: Arc<CertifiedKey>,
    /// SHA-256 of its public key.
    pub key: Digest,
    /// Expiry time.
    pub not_after: UnixTime,
}

/// A node's credentials; clones share them.
#[derive(Clone, Debug)]
pub struct Credentials {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    dir: IdentityDirectory,
    at_start: Arc<Keyring>,
    keyring: watch::Sender<Arc<Keyring>>,
    sealing: Sealing,
    subject: NodeSubject,
    life: Duration,
    current: watch::Sender<Arc<NodeCertificate>>,
    /// The API's floating addresses, which the certificate names too. Held while a certificate is changed, so that file
    /// and use agree.
    changing: Mutex<Vec<IpAddr>>,
    /// The certificate in use, in PEM, until it has been written.
    unsaved: Mutex<Option<String>>,
}

impl Credentials {
    /// Reads the keys in `data_dir` and issues a node certificate with the given lifetime.
    pub(crate) fn open(data_dir: &Path, subject: NodeSubject, life: Duration) -> Result<Credentials, CredentialsError> {
        let dir = IdentityDirectory::of(data_dir);
        let keyring = Arc::new(Keyring::load(&dir)?);
        let sealing = Sealing::shared(keyring.sealing().clone());
        let key = dir.key()?;
        let certificate = issue(
            keyring.active(),
            &subject,
            &key,
            Validity::starting(UnixTime::now(), life),
        )?;
        let credentials = Credentials {
            shared: Arc::new(Shared {
                dir,
                at_start: keyring.clone(),
                keyring: watch::Sender::new(keyring),
                sealing,
                subject,
                life,
                current: watch::Sender::new(Arc::new(certificate.1)),
                changing: Mutex::default(),
                unsaved: Mutex::new(Some(certificate.0)),
            }),
        };
        credentials.save_certificate();
        Ok(credentials)
    }

    /// Writes the certificate in use, unless its file has it. Only local commands read that file, so the node goes on without it when
    /// the disk is full or read-only. Blocks on the disk.
    pub(crate) fn save_certificate(&self) {
        let mut unsaved = self.shared.unsaved.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(pem) = unsaved.as_ref() else { return };
        match self.shared.dir.write(directory::NODE_CERTIFICATE, pem) {
            Ok(()) => *unsaved = None,
            Err(error) => tracing::warn!(%error, "failed to save the node certificate; retrying in a minute"),
        }
    }

    /// Watches the current certificate.
    pub fn watch(&self) -> watch::Receiver<Arc<NodeCertificate>> {
        self.shared.current.subscribe()
    }

    /// The certificate in use.
    pub fn current(&self) -> Arc<NodeCertificate> {
        self.shared.current.borrow().clone()
    }

    /// The cluster's CA, with its key, as it was when the node started. [`Credentials::keyring`] follows rotations.
    pub fn authority(&self) -> &Authority {
        self.shared.at_start.active()
    }

    /// The cluster's shared keys.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.shared.keyring.borrow().clone()
    }

    /// The cluster's shared keys, and each change of them.
    pub fn watch_keyring(&self) -> watch::Receiver<Arc<Keyring>> {
        self.shared.keyring.subscribe()
    }

    /// Stores a keyring and uses it, with a node certificate from its active CA. Blocks on the disk.
    pub(crate) fn set_keyring(&self, keyring: Keyring) -> Result<(), CredentialsError> {
        let shared = &self.shared;
        let floating = shared.changing.lock().unwrap_or_else(PoisonError::into_inner);
        keyring.store(&shared.dir)?;
        if keyring.active().fingerprint() != self.keyring().active().fingerprint() {
            self.install_from(keyring.active(), &shared.dir.key()?, &floating, UnixTime::now())?;
        }
        shared.sealing.replace(keyring.sealing().clone());
        shared.keyring.send_replace(Arc::new(keyring));
        Ok(())
    }

    /// The Secret encryption keys.
    pub fn sealing(&self) -> &Sealing {
        &self.shared.sealing
    }

    /// Lifetime of node certificates.
    pub(crate) fn life(&self) -> Duration {
        self.shared.life
    }

    /// Reissues and installs the certificate for the current key, valid from `now`. Blocks on the disk.
    pub(crate) fn renew(&self, now: UnixTime) -> Result<Arc<NodeCertificate>, CredentialsError> {
        let floating = self.shared.changing.lock().unwrap_or_else(PoisonError::into_inner);
        self.install_from(self.keyring().active(), &self.shared.dir.key()?, &floating, now)
    }

    /// Generates a key for [`Credentials::set_key`].
    pub(crate) fn next_key(&self) -> Result<Key, CredentialsError> {
        Key::generate().map_err(|error| CredentialsError::Sign(error.into()))
    }

    /// Uses this key from now on. Blocks on the disk.
    pub(crate) fn set_key(&self, key: &Key) -> Result<Arc<NodeCertificate>, CredentialsError> {
        let floating = self.shared.changing.lock().unwrap_or_else(PoisonError::into_inner);
        // Write the key first: after a crash between the writes, the next start issues a certificate for the stored key.
        self.shared.dir.write_secret(directory::NODE_KEY, &key.pem())?;
        self.install(key, &floating)
    }

    /// Makes the certificate name these floating addresses, in place of the previous ones. Blocks on the disk.
    ///
    /// # Errors
    /// The new certificate could not be signed; the previous one stays in use.
    pub fn set_floating_addresses(&self, addresses: Vec<IpAddr>) -> Result<(), CredentialsError> {
        let mut floating = self.shared.changing.lock().unwrap_or_else(PoisonError::into_inner);
        if *floating != addresses {
            self.install(&self.shared.dir.key()?, &addresses)?;
            *floating = addresses;
        }
        Ok(())
    }

    /// Writes `browser-ca.crt`, which vouches only for these names and addresses. Blocks on the disk.
    ///
    /// # Errors
    /// It could not be signed or written.
    pub fn save_browser_certificate(
        &self,
        names: &BTreeSet<String>,
        addresses: &BTreeSet<IpAddr>,
    ) -> Result<(), CredentialsError> {
        let pem = self.keyring().active().for_browsers(names, addresses, UnixTime::now());
        (self.shared.dir).write(directory::BROWSER_CERTIFICATE, &pem.map_err(CredentialsError::Sign)?)
    }

    fn install(&self, key: &Key, floating: &[IpAddr]) -> Result<Arc<NodeCertificate>, CredentialsError> {
        self.install_from(self.keyring().active(), key, floating, UnixTime::now())
    }

    fn install_from(
        &self,
        authority: &Authority,
        key: &Key,
        floating: &[IpAddr],
        now: UnixTime,
    ) -> Result<Arc<NodeCertificate>, CredentialsError> {
        let shared = &self.shared;
        let mut subject = shared.subject.clone();
        subject.ips.extend(floating);
        let (pem, certificate) = issue(authority, &subject, key, Validity::starting(now, shared.life))?;
        *shared.unsaved.lock().unwrap_or_else(PoisonError::into_inner) = Some(pem);
        self.save_certificate();
        let certificate = Arc::new(certificate);
        shared.current.send_replace(certificate.clone());
        Ok(certificate)
    }
}

/// Issues a certificate; returns the chain in PEM and in parsed form.
fn issue(
    authority: &Authority,
    subject: &NodeSubject,
    key: &Key,
    validity: Validity,
) -> Result<(String, NodeCertificate), CredentialsError> {
    let pem = authority
        .issue_node(subject, &key.public(), validity)
        .map_err(CredentialsError::Sign)?;
    let chain = certificates(&pem).map_err(|error| CredentialsError::Sign(error.into()))?;
    let certificate = NodeCertificate {
        certified: certified(chain, key)?,
        key: key.fingerprint(),
        not_after: validity.not_after,
    };
    Ok((pem, certificate))
}

/// The chain and key in rustls's form.
pub(crate) fn certified(chain: Vec<CertificateDer<'static>>, key: &Key) -> Result<Arc<CertifiedKey>, CredentialsError> {
    let signing = any_supported_type(&key.der());
    let signing = signing.map_err(|error| CredentialsError::Sign(AuthorityError::Sign(error.to_string())))?;
    Ok(Arc::new(CertifiedKey::new(chain, signing)))
}
