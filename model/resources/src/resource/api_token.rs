//! guideway.dev/v1alpha1 ApiToken: a bearer token of the API, without its secret.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::{IMMUTABLE, Rules};
use crate::format;
use crate::meta::{ObjectMeta, Timestamp};
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 ApiToken. Its name is the public part of the token; deleting it revokes the token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApiToken {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The identity that the token authenticates; immutable.
    pub spec: ApiTokenSpec,
}

/// `spec` of an ApiToken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApiTokenSpec {
    /// User name that the token authenticates as.
    #[schemars(length(min = 1, max = 253))]
    pub user: String,
    /// Groups of that user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 253)))]
    pub groups: Vec<String>,
    /// SHA-256 of the secret part, as 64 lower-case hexadecimal digits. The secret itself is not stored.
    #[schemars(regex(pattern = format::SHA256))]
    pub secret_hash: String,
    /// When the token expires.
    pub expiration_timestamp: Timestamp,
}

impl Rules for ApiToken {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        if self.metadata.name.contains('_') {
            errors.invalid_text("metadata.name", &self.metadata.name, "must not hold '_'");
        }
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        if self.spec != old.spec {
            errors.broken_rule(
                "spec",
                IMMUTABLE,
                "a token's user, groups, secret and expiry cannot change; revoke it and create another",
            );
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
