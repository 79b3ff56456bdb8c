//! The keys that encrypt Secrets at rest.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use guideway_identity::SealingKeys;
use guideway_resources::certificate::ServerCertificate;
use guideway_resources::sealing::{Sealer, SealerError};
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Encrypts and decrypts Secrets with this node's keys. Clones share the keys.
#[derive(Clone)]
pub struct Sealing {
    initial: Arc<SealingKeys>,
    current: Arc<RwLock<Arc<SealingKeys>>>,
}

impl Sealing {
    /// Wraps a set of encryption keys.
    pub fn new(keys: SealingKeys) -> Sealing {
        Sealing::shared(Arc::new(keys))
    }

    /// The keys that it was created with. A rotation replaces those in use.
    pub fn keys(&self) -> &SealingKeys {
        &self.initial
    }

    pub(crate) fn shared(keys: Arc<SealingKeys>) -> Sealing {
        Sealing {
            initial: keys.clone(),
            current: Arc::new(RwLock::new(keys)),
        }
    }

    pub(crate) fn replace(&self, keys: Arc<SealingKeys>) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = keys;
    }

    fn current(&self) -> Arc<SealingKeys> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Sealer for Sealing {
    fn seal(&self, plain: &[u8], associated_data: &[u8]) -> Result<Vec<u8>, SealerError> {
        let sealed = self.current().seal(plain, associated_data);
        sealed.map_err(|error| SealerError(error.to_string()))
    }

    fn open(&self, envelope: &[u8], associated_data: &[u8]) -> Result<Vec<u8>, SealerError> {
        let opened = self.current().open(envelope, associated_data);
        opened.map_err(|error| SealerError(error.to_string()))
    }

    fn has_wrong_key(&self, certificate: &ServerCertificate) -> bool {
        let Ok(key) = PrivateKeyDer::from_pem_slice(&certificate.key) else {
            return false;
        };
        let chain = certificate.chain.iter().cloned().map(CertificateDer::from).collect();
        let loaded = CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider());
        matches!(
            loaded,
            Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch))
        )
    }
}

impl fmt::Debug for Sealing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}
