//! Private keys: ECDSA on P-256, in PKCS #8.

use std::fmt;

use rcgen::{KeyPair, PublicKeyData};
use rustls_pki_types::PrivateKeyDer;

use crate::digest::Digest;

/// A private key. `Debug` shows only its fingerprint.
pub struct Key {
    pair: KeyPair,
}

/// A key could not be generated or parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The system's random number generator failed.
    #[error("failed to generate a key: {0}")]
    Make(String),
    /// The text is not a private key.
    #[error("this is not a usable PEM private key: {0}")]
    Read(String),
}

impl Key {
    /// Generates a key.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn generate() -> Result<Key, KeyError> {
        let pair = KeyPair::generate().map_err(|error| KeyError::Make(error.to_string()))?;
        Ok(Key { pair })
    }

    /// Parses a PEM private key.
    ///
    /// # Errors
    /// The key is not PKCS #8, or its type is unsupported.
    pub fn from_pem(pem: &str) -> Result<Key, KeyError> {
        let pair = KeyPair::from_pem(pem).map_err(|error| KeyError::Read(error.to_string()))?;
        Ok(Key { pair })
    }

    /// The private key in PEM.
    pub fn pem(&self) -> String {
        self.pair.serialize_pem()
    }

    /// The private key in DER, for rustls.
    pub fn der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.pair.serialize_der().into())
    }

    /// The public key as a DER SubjectPublicKeyInfo.
    pub fn public(&self) -> Vec<u8> {
        self.pair.subject_public_key_info()
    }

    /// SHA-256 of the public key.
    pub fn fingerprint(&self) -> Digest {
        Digest::of(&self.public())
    }

    pub(crate) fn pair(&self) -> &KeyPair {
        &self.pair
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key")
            .field("fingerprint", &self.fingerprint())
            .finish_non_exhaustive()
    }
}
