//! Wire types of the access reviews and `SelfSubjectReview`.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::from_json;

/// The action to check. Exactly one of resourceAttributes and nonResourceAttributes must be set.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SelfAccessSpec {
    /// An action on a resource.
    #[serde(deserialize_with = "object")]
    pub(crate) resource_attributes: Option<ResourceAction>,
    /// An action on a non-resource URL.
    #[serde(deserialize_with = "object")]
    pub(crate) non_resource_attributes: Option<NonResourceAction>,
}

/// The action to check, and the user or groups to check it for.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SubjectAccessSpec {
    /// An action on a resource.
    #[serde(deserialize_with = "object")]
    pub(crate) resource_attributes: Option<ResourceAction>,
    /// An action on a non-resource URL.
    #[serde(deserialize_with = "object")]
    pub(crate) non_resource_attributes: Option<NonResourceAction>,
    /// Name of the user.
    #[serde(deserialize_with = "string")]
    pub(crate) user: String,
    /// Groups of the user.
    #[serde(deserialize_with = "strings")]
    pub(crate) groups: Vec<String>,
}

/// An action on a resource.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ResourceAction {
    /// Verb such as get; * means all.
    #[serde(deserialize_with = "string")]
    pub(crate) verb: String,
    /// API group.
    #[serde(deserialize_with = "string")]
    pub(crate) group: String,
    /// API version; ignored.
    #[serde(rename = "version", deserialize_with = "string")]
    _version: String,
    /// Plural name of the resource.
    #[serde(deserialize_with = "string")]
    pub(crate) resource: String,
    /// Subresource such as status.
    #[serde(deserialize_with = "string")]
    pub(crate) subresource: String,
    /// Namespace; empty for all namespaces and for cluster-scoped resources.
    #[serde(deserialize_with = "string")]
    pub(crate) namespace: String,
    /// Name of the object; empty for all objects.
    #[serde(deserialize_with = "string")]
    pub(crate) name: String,
}

/// An action on a non-resource URL.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NonResourceAction {
    /// HTTP method in lower case.
    #[serde(deserialize_with = "string")]
    pub(crate) verb: String,
    /// URL path such as /metrics.
    #[serde(deserialize_with = "string")]
    pub(crate) path: String,
}

/// The authorization decision.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AccessStatus {
    /// Whether the action is allowed.
    pub(crate) allowed: bool,
    /// The binding and role that allow it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
}

/// The namespace to list rules for.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RulesSpec {
    /// Name of the namespace.
    #[serde(deserialize_with = "string")]
    pub(crate) namespace: String,
}

/// The RBAC rules that apply to the caller.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RulesStatus {
    /// Rules on resources.
    pub(crate) resource_rules: Vec<ResourceRule>,
    /// Rules on non-resource URLs.
    pub(crate) non_resource_rules: Vec<NonResourceRule>,
    /// Whether rules are missing; always false.
    pub(crate) incomplete: bool,
}

/// A rule on resources.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResourceRule {
    /// Allowed verbs.
    pub(crate) verbs: Vec<String>,
    /// API groups.
    pub(crate) api_groups: Vec<String>,
    /// Resources.
    pub(crate) resources: Vec<String>,
    /// Object names; empty means all.
    pub(crate) resource_names: Vec<String>,
}

/// A rule on non-resource URLs.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NonResourceRule {
    /// Allowed HTTP methods.
    pub(crate) verbs: Vec<String>,
    /// URL paths.
    #[serde(rename = "nonResourceURLs")]
    pub(crate) non_resource_urls: Vec<String>,
}

/// The result of authentication.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SelfSubjectStatus {
    /// The authenticated user.
    pub(crate) user_info: UserInfo,
}

/// A user.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UserInfo {
    /// Name of the user.
    pub(crate) username: String,
    /// Groups of the user.
    pub(crate) groups: Vec<String>,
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
