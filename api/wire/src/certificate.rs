//! Wire types of `Certificate`.

use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The public facts of the leaf certificate in the Secret of the same name, which has the type kubernetes.io/tls.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CertificateBody {
    /// The certificate's fields, or the error that makes it unusable.
    pub status: CertificateStatus,
}

/// The certificate's fields, or the error that makes it unusable.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus {
    /// DNS names of the leaf certificate.
    pub dns_names: Vec<String>,
    /// When the leaf certificate becomes valid; absent if that cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
    /// When the leaf certificate expires; absent if that cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Timestamp>,
    /// Why the certificate or its key cannot be used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
