//! Encryption of Secrets at rest. A replicated Secret is ciphertext plus the plaintext metadata that the state needs.
//!
//! The proposing node encrypts the data and the annotations (kubectl copies the data into one) with a key that is not
//! in the state. Every node stores the same bytes and derives status from the metadata. A node decrypts only to serve
//! API reads or traffic. A [`Sealer`] provides the keys and the cipher.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::certificate::{self, InvalidCertificate, ServerCertificate};
use crate::meta::Uid;
use crate::resource::rules::Rules;
use crate::resource::sealed::SecretInfo;
use crate::resource::{Blob, Secret};

pub use crate::resource::sealed::Sealed;

/// Encrypts and decrypts with this node's keys.
pub trait Sealer: Send + Sync {
    /// Encrypts `plain`, with `aad` as associated data.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    fn seal(&self, plain: &[u8], aad: &[u8]) -> Result<Vec<u8>, SealerError>;

    /// Decrypts an envelope, with `aad` as associated data.
    ///
    /// # Errors
    /// If the key is missing or authentication fails.
    fn open(&self, envelope: &[u8], aad: &[u8]) -> Result<Vec<u8>, SealerError>;

    /// Whether the private key is known not to match the certificate. Parsing alone cannot tell if the key's file omits
    /// the public key, as is usual for Ed25519.
    fn has_wrong_key(&self, _certificate: &ServerCertificate) -> bool {
        false
    }
}

/// A [`Sealer`] error, as a sentence fragment. It contains no secret data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SealerError(pub String);

/// A failure to encrypt or decrypt a Secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealingError {
    /// Encryption failed.
    #[error("Secret {secret} cannot be encrypted: {problem}")]
    Seal {
        /// Namespace and name.
        secret: String,
        /// The underlying error.
        problem: SealerError,
    },
    /// Decryption failed.
    #[error("Secret {secret} cannot be decrypted: {problem}")]
    Open {
        /// Namespace and name.
        secret: String,
        /// The underlying error.
        problem: SealerError,
    },
    /// The decrypted contents cannot be parsed.
    #[error("Secret {secret} was decrypted but cannot be decoded: a node of another version encrypted it")]
    Contents {
        /// Namespace and name.
        secret: String,
    },
}

/// The plaintext of an envelope.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contents {
    annotations: BTreeMap<String, String>,
    data: BTreeMap<String, Blob>,
}

/// Encrypts `secret` for a proposal. If the version in `stored` has the same contents, its envelope is reused, so that
/// a no-op write stays a no-op.
///
/// # Errors
/// If encryption fails.
pub fn seal(
    mut secret: Secret,
    uid: &Uid,
    stored: Option<&Secret>,
    sealer: &dyn Sealer,
) -> Result<Secret, SealingError> {
    let stored = stored.filter(|stored| stored.metadata.uid == *uid);
    let before = stored.and_then(|stored| stored.sealed.as_deref());
    // Merge `stringData` first, or it would stay in plaintext.
    secret.fill_defaults();
    // A stored version that fails to decrypt can still be replaced.
    let opened = stored.and_then(|stored| contents(stored, sealer).ok().flatten());
    let mut facts = SecretInfo::of_new(&secret);
    if certificate::of_secret(&secret).is_ok_and(|certificate| sealer.has_wrong_key(&certificate)) {
        facts.certificate = Err(InvalidCertificate::KeyOfAnother.to_string());
    }
    let contents = Contents {
        annotations: std::mem::take(&mut secret.metadata.annotations),
        data: std::mem::take(&mut secret.data),
    };
    let same_data = opened.as_ref().is_some_and(|opened| opened.data == contents.data);
    // Status is derived again only when the data changes, so an older binary's result for the same data stays.
    if let Some(before) = before.filter(|before| same_data && before.facts.certificate.is_ok()) {
        facts.certificate.clone_from(&before.facts.certificate);
    }
    let data_version = before.map_or(0, |before| before.data_version);
    let envelope = match before {
        Some(before) if opened.as_ref() == Some(&contents) => before.envelope.clone(),
        _ => {
            // Cannot fail: all map keys are strings.
            let plain = serde_json::to_vec(&contents).unwrap_or_default();
            let aad = associated_data(uid, &secret);
            let sealed = sealer.seal(&plain, &aad);
            Blob(sealed.map_err(|problem| SealingError::Seal {
                secret: name(&secret),
                problem,
            })?)
        }
    };
    secret.sealed = Some(Box::new(Sealed {
        envelope,
        data_version: if same_data { data_version } else { data_version + 1 },
        facts,
    }));
    Ok(secret)
}

/// Decrypts `secret`. A plaintext Secret is returned unchanged.
///
/// # Errors
/// If decryption fails, or the contents are in another version's format.
pub fn open(secret: &Secret, sealer: &dyn Sealer) -> Result<Secret, SealingError> {
    let mut secret = secret.clone();
    if let Some(contents) = contents(&secret, sealer)? {
        secret.sealed = None;
        secret.metadata.annotations = contents.annotations;
        secret.data = contents.data;
    }
    Ok(secret)
}

/// `secret` with the same contents, encrypted with the sealer's current key.
///
/// # Errors
/// The sealer could not decrypt or encrypt it.
pub fn reseal(secret: &Secret, sealer: &dyn Sealer) -> Result<Secret, SealingError> {
    let (aad, name) = (associated_data(&secret.metadata.uid, secret), name(secret));
    let mut secret = secret.clone();
    if let Some(sealed) = &mut secret.sealed {
        let plain = sealer.open(&sealed.envelope.0, &aad);
        let plain = plain.map_err(|problem| SealingError::Open {
            secret: name.clone(),
            problem,
        })?;
        let envelope = sealer.seal(&plain, &aad);
        sealed.envelope = Blob(envelope.map_err(|problem| SealingError::Seal { secret: name, problem })?);
    }
    Ok(secret)
}

fn contents(secret: &Secret, sealer: &dyn Sealer) -> Result<Option<Contents>, SealingError> {
    let Some(sealed) = &secret.sealed else {
        return Ok(None);
    };
    let aad = associated_data(&secret.metadata.uid, secret);
    let plain = sealer.open(&sealed.envelope.0, &aad);
    let plain = plain.map_err(|problem| SealingError::Open {
        secret: name(secret),
        problem,
    })?;
    let contents = serde_json::from_slice(&plain);
    // serde's error would show a part of the text.
    contents
        .map(Some)
        .map_err(|_| SealingError::Contents { secret: name(secret) })
}

/// The associated data, which binds an envelope to this object and excludes a later one of the same name.
fn associated_data(uid: &Uid, secret: &Secret) -> Vec<u8> {
    let meta = &secret.metadata;
    // None of the three has a NUL in it.
    ["guideway Secret", &uid.0, &meta.namespace, &meta.name]
        .join("\0")
        .into_bytes()
}

fn name(secret: &Secret) -> String {
    format!("{}/{}", secret.metadata.namespace, secret.metadata.name)
}
