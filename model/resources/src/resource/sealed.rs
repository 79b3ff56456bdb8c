//! The stored form of an encrypted Secret.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Blob;
use crate::meta::Timestamp;

/// What a Secret has instead of its data and annotations.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Sealed {
    /// Data and annotations, sealed for this object alone.
    pub envelope: Blob,
    /// Rises with each change of the data, so that two versions can be compared unopened.
    pub data_version: u64,
    /// What can be told of the data without telling them.
    pub facts: SecretFacts,
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealed")
            .field("envelope", &self.envelope)
            .field("data_version", &self.data_version)
            .finish_non_exhaustive()
    }
}

/// Facts about the data of a Secret, found out when it was written. An error is a part of a sentence about the Secret, and
/// shows nothing of the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretFacts {
    /// Keys of the data, ascending.
    pub keys: Vec<String>,
    /// Of the certificate with its key, or why they cannot be used.
    pub certificate: Result<CertificateFacts, String>,
    /// How many authorities `ca.crt` holds, or why they cannot be used.
    pub authorities: Result<usize, String>,
}

/// What a certificate tells everybody who sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateFacts {
    /// DNS names of the leaf, as it has them.
    pub dns_names: Vec<String>,
    /// When the leaf ends; `None` where that cannot be read.
    pub not_after: Option<Timestamp>,
}
