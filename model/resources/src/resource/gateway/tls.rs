//! Gateway-wide TLS: certificates toward backends, and checks of the clients of listeners of mode Terminate.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resource::{Gateway, ReferentReference, SecretReference};

/// `tls` of a Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GatewayTls {
    /// Toward backends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backend: Option<GatewayBackendTls>,
    /// Toward the clients of listeners of mode Terminate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frontend: Option<FrontendTls>,
}

/// TLS toward backends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GatewayBackendTls {
    /// Client certificate and key that are presented to backends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate_ref: Option<SecretReference>,
}

/// TLS toward the clients of listeners of mode Terminate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FrontendTls {
    /// Default for ports that are not in `perPort`.
    pub default: FrontendTlsConfig,
    /// Overrides for individual ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["port"]))]
    pub per_port: Vec<PortFrontendTls>,
}

/// TLS toward clients on one port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PortFrontendTls {
    /// The port; must be unique.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// TLS settings of the port.
    pub tls: FrontendTlsConfig,
}

/// TLS toward clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FrontendTlsConfig {
    /// How client certificates are checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validation: Option<FrontendValidation>,
}

/// How client certificates are checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FrontendValidation {
    /// Trusted CA certificates.
    #[schemars(length(min = 1, max = 16))]
    pub ca_certificate_refs: Vec<ReferentReference>,
    /// What happens to clients without a valid certificate.
    #[serde(default)]
    pub mode: FrontendValidationMode,
}

/// What happens to clients without a valid certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FrontendValidationMode {
    /// They are refused.
    #[default]
    AllowValidOnly,
    /// They are accepted.
    AllowInsecureFallback,
}

impl Gateway {
    /// The validation of client certificates at a port, and whether `perPort` names that port.
    pub fn frontend_validation(&self, port: u16) -> Option<(&FrontendValidation, bool)> {
        let frontend = self.spec.tls.as_ref()?.frontend.as_ref()?;
        let named = frontend.per_port.iter().find(|named| named.port == port);
        let config = named.map_or(&frontend.default, |named| &named.tls);
        Some((config.validation.as_ref()?, named.is_some()))
    }

    /// Every validation of client certificates, whatever its port.
    pub fn frontend_validations(&self) -> impl Iterator<Item = &FrontendValidation> {
        let frontend = self.spec.tls.iter().filter_map(|tls| tls.frontend.as_ref());
        let configs = frontend.flat_map(|frontend| {
            std::iter::once(&frontend.default).chain(frontend.per_port.iter().map(|named| &named.tls))
        });
        configs.filter_map(|config| config.validation.as_ref())
    }

    /// The Secret with the client certificate toward endpoints.
    pub fn backend_certificate_ref(&self) -> Option<&SecretReference> {
        self.spec
            .tls
            .as_ref()?
            .backend
            .as_ref()?
            .client_certificate_ref
            .as_ref()
    }
}
