//! guideway.dev/v1alpha1 ACMECertificate: a certificate that the cluster orders, stores in a Secret and renews.

use std::net::Ipv4Addr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::acme_issuer::{AcmeBackoff, AcmeChallengeType};
use super::rules::{IMMUTABLE, Rules, repeated};
use crate::format;
use crate::meta::{Condition, ConditionStatus, ObjectMeta, Timestamp, is_default};
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 ACMECertificate: a certificate that is ordered from an ACMEIssuer and renewed. Deleting it keeps its Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcmeCertificate {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: AcmeCertificateSpec,
    /// Observed state, reported by the Raft leader.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: AcmeCertificateStatus,
}

/// `spec` of an ACMECertificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcmeCertificateSpec {
    /// The names in the certificate, such as `db.example.com`. A wildcard needs an issuer with DNS-01.
    #[schemars(length(min = 1, max = 100))]
    pub dns_names: Vec<String>,
    /// The Secret that gets the certificate and its key, in the same namespace; immutable.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub secret_name: String,
    /// The ACMEIssuer. Default `default`.
    #[serde(default = "default_issuer")]
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub issuer_name: String,
    /// A certificate that was ordered before this time is renewed then, with a new key. Set it to the present to renew at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renew_at: Option<Timestamp>,
}

/// `status` of an ACMECertificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeCertificateStatus {
    /// `Ready`: the Secret has an unexpired certificate for all names. `Renewable`: nothing keeps it from being ordered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Serial number of the certificate in the Secret, in hexadecimal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub serial_number: String,
    /// Start of its validity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
    /// End of its validity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Timestamp>,
    /// When it is renewed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewal_time: Option<Timestamp>,
    /// The window that the ACME server suggests for its renewal (RFC 9773).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewal_window: Option<AcmeRenewalWindow>,
    /// The order in progress, which a new leader resumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<AcmeOrder>,
    /// Set while orders fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<AcmeBackoff>,
}

/// A suggested renewal window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcmeRenewalWindow {
    /// Its start.
    pub start: Timestamp,
    /// Its end.
    pub end: Timestamp,
}

/// An ACME order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeOrder {
    /// Its URL at the ACME server.
    pub url: String,
    /// When it was created.
    pub start_time: Timestamp,
    /// Identifies the account, names and profile that it is for. It is abandoned if they change.
    pub request: String,
    /// The challenges that are being answered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub challenges: Vec<AcmeChallenge>,
}

/// A challenge of an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeChallenge {
    /// The challenge type.
    #[serde(rename = "type")]
    pub challenge_type: AcmeChallengeType,
    /// The name that is validated, without a wildcard.
    pub dns_name: String,
    /// The port on which the nodes answer; absent for DNS-01.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The token and the account's thumbprint (RFC 8555, section 8.1). It is not secret.
    pub key_authorization: String,
}

impl AcmeCertificate {
    /// The condition that is True while the Secret has an unexpired certificate for all names. An ACMEIssuer has it too.
    pub const READY: &'static str = "Ready";

    /// The condition that is False while orders fail or cannot start.
    pub const RENEWABLE: &'static str = "Renewable";

    /// Maximum number of ACMECertificates in a namespace; a create beyond it is refused.
    pub const MAX_PER_NAMESPACE: usize = 1000;

    /// Maximum number of ACMECertificates; a create beyond it is refused.
    pub const MAX: usize = 5000;

    /// The message of the condition `Renewable`, while that is False.
    pub fn failure(&self) -> Option<&str> {
        let mut conditions = self.status.conditions.iter();
        let renewable = conditions.find(|condition| condition.condition_type == AcmeCertificate::RENEWABLE)?;
        (renewable.status == ConditionStatus::False).then_some(renewable.message.as_str())
    }
}

impl Rules for AcmeCertificate {
    fn fill_defaults(&mut self) {
        for name in &mut self.spec.dns_names {
            *name = name.trim().trim_end_matches('.').to_ascii_lowercase();
        }
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let names = &self.spec.dns_names;
        for (index, name) in names.iter().enumerate() {
            let field = format!("spec.dnsNames[{index}]");
            format::check(format::HOSTNAME, name, &field, errors);
            if name.parse::<Ipv4Addr>().is_ok() {
                errors.invalid_text(field, name, "must be a DNS name, not an IP address");
            } else if name.len() > 253 || name.split('.').any(|label| label.len() > 63) {
                errors.invalid_text(field, name, "must be at most 253 characters, and 63 between dots");
            }
        }
        for (index, _) in repeated(names) {
            errors.duplicate(format!("spec.dnsNames[{index}]"), format_args!("{:?}", names[index]));
        }
        if self.spec.secret_name.starts_with("acme-account-") || self.spec.secret_name.starts_with("acme-order-") {
            let rule = "must not start with acme-account- or acme-order-, which are reserved";
            errors.invalid_text("spec.secretName", &self.spec.secret_name, rule);
        }
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (name, stored) = (&self.spec.secret_name, &old.spec.secret_name);
        if name != stored {
            errors.broken_rule(
                "spec.secretName",
                IMMUTABLE,
                format_args!("it is {stored:?} and cannot become {name:?}; create another ACMECertificate"),
            );
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

fn default_issuer() -> String {
    "default".to_owned()
}
