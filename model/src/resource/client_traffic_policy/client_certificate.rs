//! Certificates that clients show where their TLS ends.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::resource::reference::ReferentReference;

/// Which certificates clients show to listeners of mode Terminate. Other listeners cannot verify them, and refuse clients if one is required.
///
/// Where a reference leads to nothing that can be used, every client is refused: a listener that is to ask for certificates
/// does not serve without.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientCertificate {
    /// Whether clients without a certificate are served, too; one that shows a certificate which is not valid never is.
    /// Default: they are refused.
    #[serde(default, skip_serializing_if = "is_default")]
    pub optional: bool,
    /// Who may have signed them: ConfigMaps or Secrets with the key `ca.crt`; in another namespace with a ReferenceGrant.
    #[schemars(length(min = 1, max = 8))]
    pub ca_certificate_refs: Vec<ReferentReference>,
    /// Which of them are revoked: ConfigMaps with the key `ca.crl`, PEM of lists that these authorities signed. An authority
    /// without a list has revoked nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub crl_refs: Vec<ReferentReference>,
}

impl ClientCertificate {
    /// Every reference.
    pub fn references(&self) -> impl Iterator<Item = &ReferentReference> {
        self.ca_certificate_refs.iter().chain(&self.crl_refs)
    }
}
