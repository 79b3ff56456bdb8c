//! PEM bundles of certificates.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject};
use webpki::anchor_from_trusted_cert;

/// Authorities in one bundle at most; larger ones are refused. Those of an operating system are about 150.
const AUTHORITIES_MOST: usize = 512;

pub(crate) const UNREADABLE: &str = "it is no X.509 certificate in DER";

/// Why PEM text is not the certificates that are wanted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemFault {
    /// There is no such key in the data.
    #[error("is not set")]
    Missing,
    /// No PEM at all, or of something else.
    #[error("has no PEM block BEGIN CERTIFICATE")]
    Empty,
    /// A PEM block is damaged.
    #[error("is damaged: {0}")]
    Damaged(&'static str),
    /// Too many certificates.
    #[error("has more than {most} certificates")]
    TooMany {
        /// The bound.
        most: usize,
    },
    /// A block is PEM, and what is in it cannot be used as a certificate.
    #[error("has a certificate that cannot be used, number {place}: {problem}")]
    NotACertificate {
        /// From 1.
        place: usize,
        /// What is wrong with it.
        problem: &'static str,
    },
}

/// DER of the certificate authorities in PEM text.
///
/// # Errors
/// What is wrong with it.
pub fn authorities_of_pem(pem: &[u8]) -> Result<Vec<Vec<u8>>, PemFault> {
    read_authorities(Some(pem))
}

pub(crate) fn read_authorities(pem: Option<&[u8]>) -> Result<Vec<Vec<u8>>, PemFault> {
    let authorities = read_blocks(pem, AUTHORITIES_MOST)?;
    for (index, authority) in authorities.iter().enumerate() {
        let der = CertificateDer::from(authority.as_slice());
        anchor_from_trusted_cert(&der).map_err(|error| PemFault::NotACertificate {
            place: index + 1,
            problem: unusable(&error),
        })?;
    }
    Ok(authorities)
}

/// DER of every certificate in PEM text, at least one.
pub(crate) fn read_blocks(pem: Option<&[u8]>, most: usize) -> Result<Vec<Vec<u8>>, PemFault> {
    let pem = pem.ok_or(PemFault::Missing)?;
    let mut found = Vec::new();
    for block in CertificateDer::pem_slice_iter(pem) {
        if found.len() == most {
            return Err(PemFault::TooMany { most });
        }
        found.push(block.map_err(|error| PemFault::Damaged(damage(&error)))?.to_vec());
    }
    if found.is_empty() {
        return Err(PemFault::Empty);
    }
    Ok(found)
}

/// What is wrong with PEM, without a word of it.
pub(crate) fn damage(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::MissingSectionEnd { .. } => "a PEM block has no END line",
        pem::Error::IllegalSectionStart { .. } => "the BEGIN line of a PEM block does not end in -----",
        pem::Error::Base64Decode(_) => "a PEM block is not base64",
        _ => "it is not PEM",
    }
}

/// Why a certificate cannot be used; the same words whatever version of the parser a node has.
pub(crate) fn unusable(error: &webpki::Error) -> &'static str {
    match error {
        webpki::Error::UnsupportedCertVersion => "it is not of X.509 version 3",
        webpki::Error::UnsupportedCriticalExtension => "it has a critical extension that is not known here",
        _ => UNREADABLE,
    }
}
