//! The rule that a peer's certificate broke.

use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

/// Why a certificate was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.rule())]
pub enum Violation {
    /// No chain leads to a trusted CA.
    UnknownIssuer,
    /// Past `notAfter`.
    Expired,
    /// Before `notBefore`.
    NotValidYet,
    /// Listed in a CRL.
    Revoked,
    /// Issued for other names.
    WrongName,
    /// Its extended key usage excludes this side of a connection.
    WrongPurpose,
    /// Signed with MD5, SHA-1 or an unknown algorithm.
    WeakSignature,
    /// An RSA key below 2048 bits.
    WeakKey,
    /// A version 1 or CA:TRUE leaf that no trusted CA signed directly.
    IndirectLeaf,
    /// Not DER, or with an unknown critical extension.
    Malformed,
}

impl Violation {
    /// The broken rule, as a sentence.
    pub const fn rule(self) -> &'static str {
        match self {
            Violation::UnknownIssuer => "no trusted CA signed the certificate",
            Violation::Expired => "the certificate has expired",
            Violation::NotValidYet => "the certificate is not valid yet",
            Violation::Revoked => "the certificate is revoked",
            Violation::WrongName => "the certificate is for another hostname",
            Violation::WrongPurpose => "the certificate's extendedKeyUsage excludes this use",
            Violation::WeakSignature => "the certificate is signed with SHA-1, MD5 or another unsupported algorithm",
            Violation::WeakKey => "the certificate has an RSA key shorter than 2048 bits",
            Violation::IndirectLeaf => {
                "a version 1 or CA:TRUE certificate must be trusted itself, or be signed directly by a trusted CA"
            }
            Violation::Malformed => "the certificate is malformed or has an unknown critical extension",
        }
    }

    /// The violation behind a handshake error, if a certificate was refused.
    pub fn of(error: &Error) -> Option<Violation> {
        let Error::InvalidCertificate(error) = error else {
            return None;
        };
        Some(match error {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Violation::UnknownIssuer,
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Violation::Expired,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => Violation::NotValidYet,
            CertificateError::Revoked => Violation::Revoked,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => Violation::WrongName,
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                Violation::WrongPurpose
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Violation::WeakSignature,
            CertificateError::Other(other) => other.0.downcast_ref().copied().unwrap_or(Violation::Malformed),
            _ => Violation::Malformed,
        })
    }
}

/// Uses rustls' own variants where they exist, because they select the alert that the peer gets.
impl From<Violation> for Error {
    fn from(violation: Violation) -> Error {
        Error::InvalidCertificate(match violation {
            Violation::UnknownIssuer => CertificateError::UnknownIssuer,
            Violation::Expired => CertificateError::Expired,
            Violation::NotValidYet => CertificateError::NotValidYet,
            Violation::Revoked => CertificateError::Revoked,
            Violation::WrongName => CertificateError::NotValidForName,
            Violation::WrongPurpose => CertificateError::InvalidPurpose,
            Violation::WeakSignature | Violation::WeakKey | Violation::IndirectLeaf | Violation::Malformed => {
                CertificateError::Other(OtherError(Arc::new(violation)))
            }
        })
    }
}
