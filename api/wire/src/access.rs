//! Wire types of the access reviews and `SelfSubjectReview`.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::from_json;

/// The action to check. Exactly one of resourceAttributes and nonResourceAttributes must be set.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SelfAccessSpec {
    /// An action on a resource.
    #[serde(deserialize_with = "object")]
    pub resource_attributes: Option<ResourceAction>,
    /// An action on a non-resource URL.
    #[serde(deserialize_with = "object")]
    pub non_resource_attributes: Option<NonResourceAction>,
}

/// The action to check, and the user or groups to check it for.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SubjectAccessSpec {
    /// An action on a resource.
    #[serde(deserialize_with = "object")]
    pub resource_attributes: Option<ResourceAction>,
    /// An action on a non-resource URL.
    #[serde(deserialize_with = "object")]
    pub non_resource_attributes: Option<NonResourceAction>,
    /// Name of the user.
    #[serde(deserialize_with = "string")]
    pub user: String,
    /// Groups of the user.
    #[serde(deserialize_with = "strings")]
    pub groups: Vec<String>,
}

/// An action on a resource.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceAction {
    /// Verb such as get; * means all.
    #[serde(deserialize_with = "string")]
    pub verb: String,
    /// API group.
    #[serde(deserialize_with = "string")]
    pub group: String,
    /// API version; ignored.
    #[serde(rename = "version", deserialize_with = "string")]
    _version: String,
    /// Plural name of the resource.
    #[serde(deserialize_with = "string")]
    pub resource: String,
    /// Subresource such as status.
    #[serde(deserialize_with = "string")]
    pub subresource: String,
    /// Namespace; empty for all namespaces and for cluster-scoped resources.
    #[serde(deserialize_with = "string")]
    pub namespace: String,
    /// Name of the object; empty for all objects.
    #[serde(deserialize_with = "string")]
    pub name: String,
}

/// An action on a non-resource URL.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NonResourceAction {
    /// HTTP method in lower case.
    #[serde(deserialize_with = "string")]
    pub verb: String,
    /// URL path such as /metrics.
    #[serde(deserialize_with = "string")]
    pub path: String,
}

/// The authorization decision.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessStatus {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The binding and role that allow it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The namespace to list rules for.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RulesSpec {
    /// Name of the namespace.
    #[serde(deserialize_with = "string")]
    pub namespace: String,
}

/// The RBAC rules that apply to the caller.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RulesStatus {
    /// Rules on resources.
    pub resource_rules: Vec<ResourceRule>,
    /// Rules on non-resource URLs.
    pub non_resource_rules: Vec<NonResourceRule>,
    /// Whether rules are missing; always false.
    pub incomplete: bool,
}

/// A rule on resources.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResourceRule {
    /// Allowed verbs.
    pub verbs: Vec<String>,
    /// API groups.
    pub api_groups: Vec<String>,
    /// Resources.
    pub resources: Vec<String>,
    /// Object names; empty means all.
    pub resource_names: Vec<String>,
}

/// A rule on non-resource URLs.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NonResourceRule {
    /// Allowed HTTP methods.
    pub verbs: Vec<String>,
    /// URL paths.
    #[serde(rename = "nonResourceURLs")]
    pub non_resource_urls: Vec<String>,
}

/// The result of authentication.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SelfSubjectStatus {
    /// The authenticated user.
    pub user_info: UserInfo,
}

/// A user.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserInfo {
    /// Name of the user.
    pub username: String,
    /// Groups of the user.
    pub groups: Vec<String>,
}

/// A value of another type counts as the empty string.
fn string<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let value = Value::deserialize(deserializer)?;
    Ok(value.as_str().unwrap_or_default().to_owned())
}

/// Entries of another type are skipped.
fn strings<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let entries = value.as_array().into_iter().flatten();
    Ok(entries.filter_map(Value::as_str).map(str::to_owned).collect())
}

/// A value of another type counts as absent.
fn object<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(deserializer: D) -> Result<Option<T>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    Ok(value.is_object().then(|| from_json(&value)))
}
