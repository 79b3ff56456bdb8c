//! Parses and validates certificates and keys in Secrets and ConfigMaps, without signing anything.
//!
//! Admission stores any bytes, as Kubernetes does. An object that references a Secret reports in its status whether the
//! Secret is usable, so this validation must be deterministic. Validity periods are not checked, because that needs a
//! clock.

mod client;
mod content;
mod der;
mod facts;
mod key;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use webpki::{BorrowedCertRevocationList, EndEntityCert, anchor_from_trusted_cert};

use crate::level;
use crate::pem::{UNREADABLE, check_whole, describe_pem_error, read_authorities, read_blocks, unusable};
use crate::resource::{Blob, ConfigMap, Secret};

pub use self::client::ClientIdentity;
pub use self::content::{Content, Unusable};
pub use self::facts::{certificate_info, not_before};
pub use self::key::InvalidKey;
pub use crate::pem::{InvalidPem, authorities_of_pem, normalized};
pub use crate::resource::sealed::{CertificateInfo, SecretInfo};

/// Maximum chain length; longer chains are rejected. Clients have lower limits.
const MAX_CHAIN_LENGTH: usize = 16;
/// Data key of the CA bundle in ConfigMaps and Secrets.
pub(crate) const AUTHORITIES_KEY: &str = "ca.crt";
/// Data key of the CRLs in ConfigMaps.
pub(crate) const REVOCATIONS_KEY: &str = "ca.crl";
/// Maximum CRLs per ConfigMap; more are rejected.
const MAX_CRLS: usize = 64;

/// Why a ConfigMap's `ca.crl` is invalid. Displays as a sentence fragment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRevocationList {
    /// The data key is missing.
    #[error("{} is not set", DataKey(REVOCATIONS_KEY))]
    Missing,
    /// There is no PEM block of the expected type.
    #[error("{} has no PEM block BEGIN X509 CRL", DataKey(REVOCATIONS_KEY))]
    Empty,
    /// A PEM block is malformed.
    #[error("{} is damaged: {problem}", DataKey(REVOCATIONS_KEY))]
    Damaged {
        /// The parse error.
        problem: &'static str,
    },
    /// Too many CRLs.
    #[error("{} has more than {most} lists", DataKey(REVOCATIONS_KEY))]
    TooMany {
        /// The limit.
        most: usize,
    },
    /// A PEM block does not contain a usable CRL.
    #[error(
        "{} has a list that cannot be used, number {place}: it is no X.509 CRL of version 2",
        DataKey(REVOCATIONS_KEY)
    )]
    NotAList {
        /// Position of the PEM block, starting at 1.
        place: usize,
    },
}

/// A validated certificate chain and its private key. `Debug` omits the key.
#[derive(Clone, PartialEq, Eq)]
pub struct ServerCertificate {
    /// DER of the chain, the leaf first.
    pub chain: Vec<Vec<u8>>,
    /// PEM of the private key.
    pub key: Vec<u8>,
    /// The leaf's DNS names, verbatim. May be empty or contain wildcards.
    pub dns_names: Vec<String>,
}

/// Why a Secret is not a usable certificate. Displays as a sentence fragment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCertificate {
    /// The Secret has the wrong type.
    #[error("it has type {found:?} and must have type kubernetes.io/tls")]
    WrongType {
        /// The actual type.
        found: String,
    },
    /// The chain cannot be read.
    #[error("{} {problem}", DataKey(Secret::TLS_CERTIFICATE))]
    Chain {
        /// The underlying error.
        problem: InvalidPem,
    },
    /// The private key cannot be used.
    #[error("{} {problem}", DataKey(Secret::TLS_PRIVATE_KEY))]
    Key {
        /// The parse error.
        problem: InvalidKey,
    },
    /// The private key does not match the certificate.
    #[error("its private key is not that of the first certificate in data[tls.crt]")]
    KeyOfAnother,
}

/// Parses a plaintext Secret of type `kubernetes.io/tls`. The chain must be PEM with an X.509 leaf, and the key of a
/// supported type. If the private key includes its public key, that must match the leaf.
///
/// # Errors
/// If the Secret is invalid. The error contains none of its data.
pub fn of_secret(secret: &Secret) -> Result<ServerCertificate, InvalidCertificate> {
    if secret.secret_type != Secret::TLS {
        return Err(InvalidCertificate::WrongType {
            found: secret.secret_type.clone(),
        });
    }
    let chain = read_chain(secret.data.get(Secret::TLS_CERTIFICATE))
        .map_err(|problem| InvalidCertificate::Chain { problem })?;
    let key_fault = |problem| InvalidCertificate::Key { problem };
    let pem = secret
        .data
        .get(Secret::TLS_PRIVATE_KEY)
        .ok_or(key_fault(InvalidKey::Missing))?;
    let key = normalized(&pem.0);
    let private = key::read_private(&key).map_err(key_fault)?;
    let leaf = CertificateDer::from(chain[0].as_slice());
    let (dns_names, public) = read_leaf(&leaf).map_err(|problem| InvalidCertificate::Chain { problem })?;
    if !private.belongs_to(&public) {
        return Err(InvalidCertificate::KeyOfAnother);
    }
    Ok(ServerCertificate { chain, key, dns_names })
}

/// Like [`of_secret`] for a Secret that is being written, and refuses one of which a part would be skipped. A Secret that an earlier
/// release has stored so is still served.
///
/// # Errors
/// If the Secret is invalid. The error contains none of its data.
pub fn of_new_secret(secret: &Secret) -> Result<ServerCertificate, InvalidCertificate> {
    let data = |key| {
        secret
            .data
            .get(key)
            .filter(|_| secret.secret_type == Secret::TLS)
            .map_or(&[][..], |blob| &blob.0)
    };
    check_whole(data(Secret::TLS_CERTIFICATE)).map_err(|problem| InvalidCertificate::Chain { problem })?;
    key::check_one(data(Secret::TLS_PRIVATE_KEY)).map_err(|problem| InvalidCertificate::Key { problem })?;
    of_secret(secret)
}

/// DER of the certificate authorities in `ca.crt` of a ConfigMap.
///
/// # Errors
/// If the bundle is missing or invalid.
pub fn authorities_of_config_map(map: &ConfigMap, level: u32) -> Result<Vec<Vec<u8>>, InvalidPem> {
    let text = map.data.get(AUTHORITIES_KEY).map(String::as_bytes);
    let bytes = map.binary_data.get(AUTHORITIES_KEY).map(|blob| blob.0.as_slice());
    match text.or(bytes) {
        Some(pem) if level >= level::WHOLE_PEM_FILES => authorities_of_pem(pem),
        pem => read_authorities(pem),
    }
}

/// The CRLs in a ConfigMap's `ca.crl`, as DER.
///
/// # Errors
/// If the CRLs are missing or invalid.
pub fn revocations_of_config_map(map: &ConfigMap, level: u32) -> Result<Vec<Vec<u8>>, InvalidRevocationList> {
    let text = map.data.get(REVOCATIONS_KEY).map(String::as_bytes);
    let bytes = map.binary_data.get(REVOCATIONS_KEY).map(|blob| blob.0.as_slice());
    let pem = text.or(bytes).ok_or(InvalidRevocationList::Missing)?;
    let pem = if level >= level::WHOLE_PEM_FILES {
        normalized(pem)
    } else {
        pem.to_vec()
    };
    let mut found = Vec::new();
    for block in CertificateRevocationListDer::pem_slice_iter(&pem) {
        if found.len() == MAX_CRLS {
            return Err(InvalidRevocationList::TooMany { most: MAX_CRLS });
        }
        let list = block.map_err(|error| InvalidRevocationList::Damaged {
            problem: describe_pem_error(&error),
        })?;
        if BorrowedCertRevocationList::from_der(&list).is_err() {
            return Err(InvalidRevocationList::NotAList { place: found.len() + 1 });
        }
        found.push(list.to_vec());
    }
    if found.is_empty() {
        return Err(InvalidRevocationList::Empty);
    }
    Ok(found)
}

/// The CA certificates in `ca.crt` of a plaintext Secret of any type, as DER.
///
/// # Errors
/// If the bundle is missing or invalid.
pub fn authorities_of_secret(secret: &Secret) -> Result<Vec<Vec<u8>>, InvalidPem> {
    read_authorities(
        secret
            .data
            .get(AUTHORITIES_KEY)
            .map(|blob| normalized(&blob.0))
            .as_deref(),
    )
}

impl std::fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerCertificate")
            .field("dns_names", &self.dns_names)
            .field("chain", &self.chain.len())
            .finish_non_exhaustive()
    }
}

fn read_chain(pem: Option<&Blob>) -> Result<Vec<Vec<u8>>, InvalidPem> {
    let chain = read_blocks(pem.map(|blob| normalized(&blob.0)).as_deref(), MAX_CHAIN_LENGTH)?;
    for (index, certificate) in chain.iter().enumerate().skip(1) {
        // Clients verify intermediates, so only check the outer DER structure.
        if !der::is_one_sequence(certificate) {
            return Err(InvalidPem::NotACertificate {
                place: index + 1,
                problem: UNREADABLE,
            });
        }
    }
    Ok(chain)
}

fn read_leaf(leaf: &CertificateDer<'_>) -> Result<(Vec<String>, key::PublicKey), InvalidPem> {
    let not_a_certificate = |problem| InvalidPem::NotACertificate { place: 1, problem };
    let (names, key) = match EndEntityCert::try_from(leaf) {
        Ok(leaf) => (
            leaf.valid_dns_names().map(str::to_owned).collect(),
            leaf.subject_public_key_info(),
        ),
        // Version 1, which `openssl x509 -req` writes. It has no extensions, and webpki reads it only as a trust anchor.
        Err(error @ webpki::Error::UnsupportedCertVersion) => {
            let anchor = anchor_from_trusted_cert(leaf).map_err(|_| not_a_certificate(unusable(&error)))?;
            (Vec::new(), webpki::spki_for_anchor(&anchor))
        }
        Err(error) => return Err(not_a_certificate(unusable(&error))),
    };
    Ok((names, key::read_public(&key).ok_or(not_a_certificate(UNREADABLE))?))
}

/// Displays the data key that an error refers to.
pub struct DataKey(&'static str);

impl std::fmt::Display for DataKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "data[{}]", self.0)
    }
}

#[cfg(test)]
mod tests;
