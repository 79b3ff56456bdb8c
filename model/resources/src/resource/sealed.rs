//! The stored form of an encrypted Secret.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Blob;
use crate::meta::Timestamp;

/// The encrypted form of a Secret's data and annotations.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Sealed {
    /// The ciphertext, bound to this object.
    pub envelope: Blob,
    /// Incremented when the data changes, so that versions can be compared without decrypting.
    pub data_version: u64,
    /// Non-secret metadata about the data.
    pub facts: SecretInfo,
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealed")
            .field("envelope", &self.envelope)
            .field("data_version", &self.data_version)
            .finish_non_exhaustive()
    }
}

/// Metadata derived from a Secret's data at write time. Errors are sentence fragments and contain no secret data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretInfo {
    /// Keys of the data, ascending.
    pub keys: Vec<String>,
    /// The certificate's metadata, or why the certificate or key is invalid.
    pub certificate: Result<CertificateInfo, String>,
    /// The number of CA certificates in `ca.crt`, or why the bundle is invalid.
    pub authorities: Result<usize, String>,
}

/// Public metadata of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateInfo {
    /// The leaf's DNS names, verbatim.
    pub dns_names: Vec<String>,
    /// The leaf's expiry time; `None` if it cannot be parsed.
    pub not_after: Option<Timestamp>,
}
