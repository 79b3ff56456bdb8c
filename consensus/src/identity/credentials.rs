//! A node's private key and certificate, and the cluster's CA.
//!
//! A certificate is signed anew, for the same key, whenever a node starts and at two thirds of its life: every member
//! holds the authority's key. Who serves or calls takes the certificate at each handshake, so a new one is in use at once
//! and no connection ends for it.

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

/// Names and addresses by which clients reach a node, beside its own name and loopback: they go into its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Names {
    /// DNS names.
    pub dns: Vec<String>,
    /// Addresses; one that stands for all of them is left out.
    pub ips: Vec<IpAddr>,
}

impl Names {
    /// Whom the certificate of this node names.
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

/// Why a node has nothing to prove itself with.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// Which.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// A file is not what it should be.
    #[error("{path}: {source}")]
    Damaged {
        /// Which.
        path: String,
        /// What is wrong.
        source: AuthorityError,
    },
    /// There is no key for Secrets.
    #[error(
        "{path} is missing: this cluster's Secrets cannot be read or written without it. Copy it from another member's data directory, with mode 0600"
    )]
    NoSealingKey {
        /// Where it belongs.
        path: String,
    },
    /// The file of keys for Secrets holds none.
    #[error("{path}: {source}; copy it from another member's data directory, with mode 0600")]
    SealingKey {
        /// Which.
        path: String,
        /// What is wrong.
        source: SealingKeysError,
    },
    /// A certificate could not be signed.
    #[error("failed to sign this node's certificate: {0}")]
    Sign(AuthorityError),
}

/// The certificate that a node shows, with its key.
#[derive(Clone, Debug)]
pub struct NodeCertificate {
    /// As rustls takes it.
    pub certified: Arc<CertifiedKey>,
    /// SHA-256 of its public key.
    pub key: Digest,
    /// When it ends.
    pub not_after: UnixTime,
}

/// A node's credentials; clones share them.
#[derive(Clone, Debug)]
pub struct Credentials {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    folder: IdentityDirectory,
    at_start: Arc<Keyring>,
    keyring: watch::Sender<Arc<Keyring>>,
    sealing: Sealing,
    subject: NodeSubject,
    life: Duration,
    current: watch::Sender<Arc<NodeCertificate>>,
    /// The API's floating addresses, which the certificate names too. Held while a certificate is changed, so that file and use agree.
    changing: Mutex<Vec<IpAddr>>,
}

impl Credentials {
    /// Reads the keys in `data_dir` and signs a certificate of this `life` for the node.
    pub(crate) fn open(data_dir: &Path, subject: NodeSubject, life: Duration) -> Result<Credentials, CredentialsError> {
        let folder = IdentityDirectory::of(data_dir);
        let keyring = Arc::new(Keyring::load(&folder)?);
        let sealing = Sealing::shared(keyring.sealing().clone());
        let key = folder.key()?;
        let certificate = issue(keyring.active(), &subject, &key, life)?;
        folder.write(directory::NODE_CERTIFICATE, &certificate.0)?;
        Ok(Credentials {
            shared: Arc::new(Shared {
                folder,
                at_start: keyring.clone(),
                keyring: watch::Sender::new(keyring),
                sealing,
                subject,
                life,
                current: watch::Sender::new(Arc::new(certificate.1)),
                changing: Mutex::default(),
            }),
        })
    }

    /// The certificate in use, and each that follows it.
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
        keyring.store(&shared.folder)?;
        if keyring.active().fingerprint() != self.keyring().active().fingerprint() {
            self.install_from(keyring.active(), &shared.folder.key()?, &floating)?;
        }
        shared.sealing.replace(keyring.sealing().clone());
        shared.keyring.send_replace(Arc::new(keyring));
        Ok(())
    }

    /// The keys with which Secrets are sealed.
    pub fn sealing(&self) -> &Sealing {
        &self.shared.sealing
    }

    /// How long certificates of nodes are good for.
    pub(crate) fn life(&self) -> Duration {
        self.shared.life
    }

    /// Signs a certificate for the key in use and uses it. Blocks on the disk.
    pub(crate) fn renew(&self) -> Result<Arc<NodeCertificate>, CredentialsError> {
        let key = self.shared.folder.key()?;
        self.take(&key)
    }

    /// Makes another key; it is used from [`Credentials::take`] on.
    pub(crate) fn next_key(&self) -> Result<Key, CredentialsError> {
        Key::generate().map_err(|error| CredentialsError::Sign(error.into()))
    }

    /// Uses this key from now on. Blocks on the disk.
    pub(crate) fn take(&self, key: &Key) -> Result<Arc<NodeCertificate>, CredentialsError> {
        let floating = self.shared.changing.lock().unwrap_or_else(PoisonError::into_inner);
        self.install(key, &floating)
    }

    /// Makes the certificate name these floating addresses, in place of the previous ones. Blocks on the disk.
    ///
    /// # Errors
    /// The new certificate could not be signed or stored; the previous one stays in use.
    pub fn set_floating_addresses(&self, addresses: Vec<IpAddr>) -> Result<(), CredentialsError> {
        let mut floating = self.shared.changing.lock().unwrap_or_else(PoisonError::into_inner);
        if *floating != addresses {
            self.install(&self.shared.folder.key()?, &addresses)?;
            *floating = addresses;
        }
        Ok(())
    }

    fn install(&self, key: &Key, floating: &[IpAddr]) -> Result<Arc<NodeCertificate>, CredentialsError> {
        self.install_from(self.keyring().active(), key, floating)
    }

    fn install_from(
        &self,
        authority: &Authority,
        key: &Key,
        floating: &[IpAddr],
    ) -> Result<Arc<NodeCertificate>, CredentialsError> {
        let shared = &self.shared;
        let mut subject = shared.subject.clone();
        subject.ips.extend(floating);
        let (pem, certificate) = issue(authority, &subject, key, shared.life)?;
        // In this order: whoever starts between the two signs a certificate for the key that is there.
        shared.folder.write_secret(directory::NODE_KEY, &key.pem())?;
        shared.folder.write(directory::NODE_CERTIFICATE, &pem)?;
        let certificate = Arc::new(certificate);
        shared.current.send_replace(certificate.clone());
        Ok(certificate)
    }
}

/// The chain as PEM, and ready for use.
fn issue(
    authority: &Authority,
    subject: &NodeSubject,
    key: &Key,
    life: Duration,
) -> Result<(String, NodeCertificate), CredentialsError> {
    let validity = Validity::starting(UnixTime::now(), life);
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

/// A chain and its key, as rustls takes them.
pub(crate) fn certified(chain: Vec<CertificateDer<'static>>, key: &Key) -> Result<Arc<CertifiedKey>, CredentialsError> {
    let signing = any_supported_type(&key.der());
    let signing = signing.map_err(|error| CredentialsError::Sign(AuthorityError::Sign(error.to_string())))?;
    Ok(Arc::new(CertifiedKey::new(chain, signing)))
}
