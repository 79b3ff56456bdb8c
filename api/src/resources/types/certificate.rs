//! Wire types of `Certificate`.

use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

/// The public facts of the leaf certificate in the Secret of the same name, which has the type kubernetes.io/tls.
#[derive(Serialize, JsonSchema)]
pub(crate) struct CertificateBody {
    /// The certificate's fields, or the error that makes it unusable.
    pub(crate) status: CertificateStatus,
}

/// The certificate's fields, or the error that makes it unusable.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CertificateStatus {
    /// DNS names of the leaf certificate.
    pub(crate) dns_names: Vec<String>,
    /// When the leaf certificate expires; absent if that cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) not_after: Option<Timestamp>,
    /// Why the certificate or its key cannot be used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}
