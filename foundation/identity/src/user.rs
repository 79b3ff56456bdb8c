//! User certificate parsing. As in Kubernetes, CN is the user and each O is a group.

use rustls_pki_types::UnixTime;

use crate::read::{self, CertificateError};

/// The superuser group.
pub const MASTERS: &str = "system:masters";

/// The identity in a user certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserIdentity {
    /// The user name.
    pub user: String,
    /// Groups, in the certificate's order.
    pub groups: Vec<String>,
    /// End of the validity period.
    pub not_after: UnixTime,
}

/// Parses a user certificate without verifying its signature or validity period.
///
/// # Errors
/// The input is not a certificate, or has no common name.
pub fn parse_user(certificate: &[u8]) -> Result<UserIdentity, CertificateError> {
    let parts = read::read(certificate)?;
    let user = parts.common_name.filter(|name| !name.is_empty());
    let user = user.ok_or_else(|| CertificateError::Other {
        wanted: "the certificate of a user",
        problem: "its subject has no common name (CN)".to_owned(),
    })?;
    Ok(UserIdentity {
        user,
        groups: parts.organizations,
        not_after: parts.not_after,
    })
}
