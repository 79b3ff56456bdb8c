//! Certificates and keys in Secrets and ConfigMaps: what can be told of them without signing anything.
//!
//! Admission stores any bytes, as Kubernetes does. What refers to a Secret says in its status whether it can be used, and
//! this is where that is found out: the same bytes give the same answer on every node. Validity in time is not looked at,
//! since nothing here reads a clock.

mod client;
mod der;
mod facts;
mod key;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use webpki::{BorrowedCertRevocationList, EndEntityCert, anchor_from_trusted_cert};

use crate::pem::{UNREADABLE, damage, read_authorities, read_blocks, unusable};
use crate::resource::{Blob, ConfigMap, Secret};

pub use self::client::ClientIdentity;
pub use self::facts::certificate_facts;
pub use self::key::KeyFault;
pub use crate::pem::{PemFault, authorities_of_pem};
pub use crate::resource::sealed::{CertificateFacts, SecretFacts};

/// Certificates in one chain at most; longer ones are refused. Clients give up sooner.
const CHAIN_MOST: usize = 16;
/// Key of a bundle of certificate authorities, in ConfigMaps and Secrets.
pub const AUTHORITIES_KEY: &str = "ca.crt";
/// Key of lists of revoked certificates, in ConfigMaps.
pub const REVOCATIONS_KEY: &str = "ca.crl";
/// Lists of revoked certificates in one ConfigMap at most; more are refused.
const REVOCATIONS_MOST: usize = 64;

/// Why `ca.crl` of a ConfigMap cannot be used, as a part of a sentence about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevocationFault {
    /// There is no such key in the data.
    #[error("{} is not set", Place(REVOCATIONS_KEY))]
    Missing,
    /// No PEM at all, or of something else.
    #[error("{} has no PEM block BEGIN X509 CRL", Place(REVOCATIONS_KEY))]
    Empty,
    /// A PEM block is damaged.
    #[error("{} is damaged: {problem}", Place(REVOCATIONS_KEY))]
    Damaged {
        /// What is wrong with it.
        problem: &'static str,
    },
    /// Too many lists.
    #[error("{} has more than {most} lists", Place(REVOCATIONS_KEY))]
    TooMany {
        /// The bound.
        most: usize,
    },
    /// A block is PEM, and what is in it is no list that can be used.
    #[error(
        "{} has a list that cannot be used, number {place}: it is no X.509 CRL of version 2",
        Place(REVOCATIONS_KEY)
    )]
    NotAList {
        /// From 1.
        place: usize,
    },
}

/// A certificate chain with its private key, checked. Its `Debug` does not show the key.
#[derive(Clone, PartialEq, Eq)]
pub struct ServerCertificate {
    /// DER of the chain, the leaf first.
    pub chain: Vec<Vec<u8>>,
    /// PEM of the private key.
    pub key: Vec<u8>,
    /// DNS names of the leaf, as it has them: perhaps with a wildcard, perhaps none.
    pub dns_names: Vec<String>,
}

/// Why a Secret cannot be used as a certificate, as a part of a sentence about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateFault {
    /// It is of another type.
    #[error("it has type {found:?} and must have type kubernetes.io/tls")]
    WrongType {
        /// Its type.
        found: String,
    },
    /// The chain cannot be read.
    #[error("{} {problem}", Place(Secret::TLS_CERTIFICATE))]
    Chain {
        /// What is wrong with it.
        problem: PemFault,
    },
    /// The private key cannot be used.
    #[error("{} {problem}", Place(Secret::TLS_PRIVATE_KEY))]
    Key {
        /// What is wrong with it.
        problem: KeyFault,
    },
    /// Chain and key are each in order and do not belong together.
    #[error("its private key is not that of the first certificate in data[tls.crt]")]
    KeyOfAnother,
}

/// Reads a Secret of type `kubernetes.io/tls` that is not sealed: the chain must be PEM with an X.509 leaf, the key one that can be served
/// with, and the two must belong together as far as the key tells its public half.
///
/// # Errors
/// What is wrong with it, without showing any of it.
pub fn of_secret(secret: &Secret) -> Result<ServerCertificate, CertificateFault> {
    if secret.secret_type != Secret::TLS {
        return Err(CertificateFault::WrongType {
            found: secret.secret_type.clone(),
        });
    }
    let chain =
        read_chain(secret.data.get(Secret::TLS_CERTIFICATE)).map_err(|problem| CertificateFault::Chain { problem })?;
    let key_fault = |problem| CertificateFault::Key { problem };
    let pem = secret
        .data
        .get(Secret::TLS_PRIVATE_KEY)
        .ok_or(key_fault(KeyFault::Missing))?;
    let private = key::read_private(&pem.0).map_err(key_fault)?;
    let leaf = CertificateDer::from(chain[0].as_slice());
    let (dns_names, public) = read_leaf(&leaf).map_err(|problem| CertificateFault::Chain { problem })?;
    if !private.belongs_to(&public) {
        return Err(CertificateFault::KeyOfAnother);
    }
    Ok(ServerCertificate {
        chain,
        key: pem.0.clone(),
        dns_names,
    })
}

/// DER of the certificate authorities in `ca.crt` of a ConfigMap.
///
/// # Errors
/// What is wrong with it.
pub fn authorities_of_config_map(map: &ConfigMap) -> Result<Vec<Vec<u8>>, PemFault> {
    let text = map.data.get(AUTHORITIES_KEY).map(String::as_bytes);
    let bytes = map.binary_data.get(AUTHORITIES_KEY).map(|blob| blob.0.as_slice());
    read_authorities(text.or(bytes))
}

/// DER of the lists of revoked certificates in `ca.crl` of a ConfigMap.
///
/// # Errors
/// What is wrong with it.
pub fn revocations_of_config_map(map: &ConfigMap) -> Result<Vec<Vec<u8>>, RevocationFault> {
    let text = map.data.get(REVOCATIONS_KEY).map(String::as_bytes);
    let bytes = map.binary_data.get(REVOCATIONS_KEY).map(|blob| blob.0.as_slice());
    let pem = text.or(bytes).ok_or(RevocationFault::Missing)?;
    let mut found = Vec::new();
    for block in CertificateRevocationListDer::pem_slice_iter(pem) {
        if found.len() == REVOCATIONS_MOST {
            return Err(RevocationFault::TooMany { most: REVOCATIONS_MOST });
        }
        let list = block.map_err(|error| RevocationFault::Damaged {
            problem: damage(&error),
        })?;
        if BorrowedCertRevocationList::from_der(&list).is_err() {
            return Err(RevocationFault::NotAList { place: found.len() + 1 });
        }
        found.push(list.to_vec());
    }
    if found.is_empty() {
        return Err(RevocationFault::Empty);
    }
    Ok(found)
}

/// DER of the certificate authorities in `ca.crt` of a Secret of any type that is not sealed.
///
/// # Errors
/// What is wrong with it.
pub fn authorities_of_secret(secret: &Secret) -> Result<Vec<Vec<u8>>, PemFault> {
    read_authorities(secret.data.get(AUTHORITIES_KEY).map(|blob| blob.0.as_slice()))
}

impl std::fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerCertificate")
            .field("dns_names", &self.dns_names)
            .field("chain", &self.chain.len())
            .finish_non_exhaustive()
    }
}

fn read_chain(pem: Option<&Blob>) -> Result<Vec<Vec<u8>>, PemFault> {
    let chain = read_blocks(pem.map(|blob| blob.0.as_slice()), CHAIN_MOST)?;
    for (index, certificate) in chain.iter().enumerate().skip(1) {
        // Clients judge these; only what cannot be a certificate at all is refused here.
        if !der::is_one_sequence(certificate) {
            return Err(PemFault::NotACertificate {
                place: index + 1,
                problem: UNREADABLE,
            });
        }
    }
    Ok(chain)
}

fn read_leaf(leaf: &CertificateDer<'_>) -> Result<(Vec<String>, key::PublicKey), PemFault> {
    let not_a_certificate = |problem| PemFault::NotACertificate { place: 1, problem };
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

/// Where in the data something is.
pub struct Place(&'static str);

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "data[{}]", self.0)
    }
}

#[cfg(test)]
mod tests;
