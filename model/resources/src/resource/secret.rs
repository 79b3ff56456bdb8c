//! core/v1 Secret: confidential data, such as a certificate and its key.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Blob;
use super::data::{check_immutable, check_keys, check_size};
use super::rules::{IMMUTABLE, Rules};
use super::sealed::Sealed;
use crate::meta::ObjectMeta;
use crate::validation::FieldErrors;

/// core/v1 Secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Secret {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The bytes, by key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, Blob>,
    /// Write-only text that is merged into `data`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("writeOnly" = true, "additionalProperties" = hidden_text()))]
    pub string_data: BTreeMap<String, String>,
    /// Whether the data is immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immutable: Option<bool>,
    /// Type of the Secret; immutable.
    #[serde(rename = "type", default = "opaque")]
    pub secret_type: String,
    /// The encrypted data and annotations, as they are replicated. Clients neither see nor send this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub sealed: Option<Box<Sealed>>,
}

impl Secret {
    /// The type for arbitrary data.
    pub const OPAQUE: &'static str = "Opaque";
    /// Type of a certificate chain (`tls.crt`) with its private key (`tls.key`), both PEM.
    pub const TLS: &'static str = "kubernetes.io/tls";
    /// Type of credentials that health checks may send to endpoints.
    pub const HEALTH_CHECK: &'static str = "guideway.dev/health-check";
    /// Key of the certificate chain.
    pub const TLS_CERTIFICATE: &'static str = "tls.crt";
    /// Key of the private key.
    pub const TLS_PRIVATE_KEY: &'static str = "tls.key";

    /// Compares the data of two versions without decrypting. An encrypted and a plaintext version always differ.
    fn has_data_of(&self, other: &Secret) -> bool {
        let version = |secret: &Secret| secret.sealed.as_ref().map(|sealed| sealed.data_version);
        version(self) == version(other) && self.data == other.data
    }
}

/// Omits the data, and also the annotations, in which kubectl keeps a copy of the data.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret")
            .field("namespace", &self.metadata.namespace)
            .field("name", &self.metadata.name)
            .field("resource_version", &self.metadata.resource_version)
            .field("secret_type", &self.secret_type)
            .field("data", &self.data)
            .field("sealed", &self.sealed)
            .finish_non_exhaustive()
    }
}

impl Rules for Secret {
    fn fill_defaults(&mut self) {
        for (key, text) in std::mem::take(&mut self.string_data) {
            self.data.insert(key, Blob(text.into_bytes()));
        }
        if self.secret_type.is_empty() {
            self.secret_type = opaque();
        }
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_keys(self.data.keys(), "data", errors);
        check_size(self.data.values().map(|value| value.0.len()).sum(), errors);
        let Some((_, needed)) = NEEDED_KEYS.iter().find(|(name, _)| *name == self.secret_type) else {
            return;
        };
        for key in needed.iter().filter(|key| !self.data.contains_key(**key)) {
            errors.required(
                format!("data[{key}]"),
                format_args!("must be set when type is {}", self.secret_type),
            );
        }
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        if self.secret_type != old.secret_type {
            errors.broken_rule(
                "type",
                IMMUTABLE,
                format_args!(
                    "it is {:?} and cannot become {:?}; create another Secret",
                    old.secret_type, self.secret_type
                ),
            );
        }
        let fields = [("data", self.has_data_of(old))];
        check_immutable(old.immutable, self.immutable, &fields, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.has_data_of(other) && (&self.secret_type, self.immutable) == (&other.secret_type, other.immutable)
    }
}

/// The keys that Kubernetes requires for each type. Other types are unconstrained.
const NEEDED_KEYS: [(&str, &[&str]); 4] = [
    (Secret::TLS, &[Secret::TLS_CERTIFICATE, Secret::TLS_PRIVATE_KEY]),
    ("kubernetes.io/ssh-auth", &["ssh-privatekey"]),
    ("kubernetes.io/dockercfg", &[".dockercfg"]),
    ("kubernetes.io/dockerconfigjson", &[".dockerconfigjson"]),
];

fn opaque() -> String {
    Secret::OPAQUE.to_owned()
}

fn hidden_text() -> serde_json::Value {
    serde_json::json!({ "type": "string", "format": "password" })
}
