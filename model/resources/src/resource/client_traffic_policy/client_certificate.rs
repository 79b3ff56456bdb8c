//! Client certificate authentication (mTLS).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::resource::ReferentReference;

/// Client certificate authentication (mTLS) on listeners of mode Terminate. Other listeners cannot verify certificates, and refuse
/// clients if one is required.
///
/// If a reference is missing or invalid, the listener fails closed and refuses every client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientCertificate {
    /// Whether clients without a certificate are also served; an invalid certificate is always refused. Default false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub optional: bool,
    /// Trusted CAs: ConfigMaps or Secrets with the key `ca.crt`; one in another namespace needs a ReferenceGrant.
    #[schemars(length(min = 1, max = 8))]
    pub ca_certificate_refs: Vec<ReferentReference>,
    /// Certificate revocation lists: ConfigMaps with the key `ca.crl`, holding PEM CRLs signed by these CAs. A CA without a CRL
    /// has revoked nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub crl_refs: Vec<ReferentReference>,
}

impl ClientCertificate {
    /// All CA and CRL references.
    pub fn references(&self) -> impl Iterator<Item = &ReferentReference> {
        self.ca_certificate_refs.iter().chain(&self.crl_refs)
    }
}
