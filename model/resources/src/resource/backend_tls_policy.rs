//! gateway.networking.k8s.io/v1 BackendTLSPolicy: TLS toward the endpoints of a Service.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::policy::check_targets;
use super::rules::Rules;
use super::{LocalObjectReference, PolicyStatus, PolicyTarget};
use crate::format;
use crate::meta::{ObjectMeta, is_default};
use crate::validation::FieldErrors;

/// gateway.networking.k8s.io/v1 BackendTLSPolicy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendTlsPolicy {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: BackendTlsPolicySpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: PolicyStatus,
}

/// `spec` of a BackendTLSPolicy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendTlsPolicySpec {
    /// Services, or ports of them by `sectionName`.
    #[schemars(length(min = 1, max = 16))]
    pub target_refs: Vec<PolicyTarget>,
    /// How endpoint certificates are verified.
    pub validation: BackendTlsValidation,
    /// Implementation-specific options, with domain-prefixed keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16, "additionalProperties" = super::listener::free_text()))]
    pub options: BTreeMap<String, String>,
}

/// How endpoint certificates are verified. Either `caCertificateRefs` or `wellKnownCACertificates` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendTlsValidation {
    /// CA bundles: ConfigMaps or Secrets with the key `ca.crt`.
    #[serde(rename = "caCertificateRefs", default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub ca_certificate_refs: Vec<LocalObjectReference>,
    /// `System` to use the node's system trust store.
    #[serde(rename = "wellKnownCACertificates", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::WELL_KNOWN_AUTHORITIES))]
    pub well_known_ca_certificates: Option<String>,
    /// SNI sent to endpoints. Their certificate must match it unless `subjectAltNames` is set.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub hostname: String,
    /// Subject alternative names; the certificate must have at least one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 5))]
    pub subject_alt_names: Vec<SubjectAltName>,
}

/// A subject alternative name (SAN).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubjectAltName {
    /// Which of the other two fields is set.
    #[serde(rename = "type")]
    pub name_type: SubjectAltNameType,
    /// DNS name, optionally with a wildcard as first label.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::HOSTNAME))]
    pub hostname: Option<String>,
    /// URI, such as a SPIFFE identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::URI))]
    pub uri: Option<String>,
}

/// Type of a subject alternative name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SubjectAltNameType {
    /// DNS name.
    Hostname,
    /// URI.
    #[serde(rename = "URI")]
    Uri,
}

impl BackendTlsValidation {
    /// The value of `wellKnownCACertificates` that selects the system trust store.
    pub const SYSTEM: &'static str = "System";
}

impl Rules for BackendTlsPolicy {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_targets(&self.spec.target_refs, errors);
        self.spec.validation.check(errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

impl BackendTlsValidation {
    fn check(&self, errors: &mut FieldErrors) {
        const PATH: &str = "spec.validation";
        let given = self.ca_certificate_refs.len();
        match (given, &self.well_known_ca_certificates) {
            (0, None) => errors.broken_rule(
                PATH,
                "must specify either CACertificateRefs or WellKnownCACertificates",
                "neither is set",
            ),
            (0, Some(_)) | (_, None) => {}
            (_, Some(known)) => errors.broken_rule(
                PATH,
                "must not contain both CACertificateRefs and WellKnownCACertificates",
                format_args!("there are {given} references in addition to {known:?}"),
            ),
        }
        for (index, name) in self.subject_alt_names.iter().enumerate() {
            name.check(&format!("{PATH}.subjectAltNames[{index}]"), errors);
        }
    }
}

impl SubjectAltName {
    fn check(&self, path: &str, errors: &mut FieldErrors) {
        let message = match (self.name_type, &self.hostname, &self.uri) {
            (SubjectAltNameType::Hostname, None, _) => {
                "SubjectAltName element must contain Hostname, if Type is set to Hostname"
            }
            (SubjectAltNameType::Hostname, Some(_), Some(_)) => {
                "SubjectAltName element must not contain URI, if Type is not set to URI"
            }
            (SubjectAltNameType::Uri, _, None) => "SubjectAltName element must contain URI, if Type is set to URI",
            (SubjectAltNameType::Uri, Some(_), Some(_)) => {
                "SubjectAltName element must not contain Hostname, if Type is not set to Hostname"
            }
            (SubjectAltNameType::Hostname, Some(_), None) | (SubjectAltNameType::Uri, None, Some(_)) => return,
        };
        let shown = |value: Option<&str>| value.map_or_else(|| "not set".to_owned(), |text| format!("{text:?}"));
        let (hostname, uri) = (shown(self.hostname.as_deref()), shown(self.uri.as_deref()));
        errors.broken_rule(path, message, format_args!("hostname {hostname}, uri {uri}"));
    }
}
