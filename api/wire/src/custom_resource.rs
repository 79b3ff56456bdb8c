//! Wire types of `CustomResourceDefinition`.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::RawObject;

/// A read-only description of a stored kind.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionBody {
    /// Names, scope, versions and schemas.
    pub spec: DefinitionSpec,
    /// Accepted names and stored versions.
    pub status: DefinitionStatus,
}

/// Names, scope, versions and schemas.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionSpec {
    /// API group.
    pub group: Cow<'static, str>,
    /// Names of the resource.
    pub names: DefinitionNames,
    /// Namespaced or Cluster.
    pub scope: Cow<'static, str>,
    /// Served versions.
    pub versions: Vec<DefinitionVersion>,
}

/// Names of a resource.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionNames {
    /// Kind of an object.
    pub kind: Cow<'static, str>,
    /// Kind of a list.
    pub list_kind: String,
    /// Plural name, as in URL paths.
    pub plural: Cow<'static, str>,
    /// Singular name.
    pub singular: Cow<'static, str>,
    /// Short names for kubectl.
    pub short_names: Vec<Cow<'static, str>>,
}

/// A served version.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionVersion {
    /// Name of the version.
    pub name: Cow<'static, str>,
    /// Always true.
    pub served: bool,
    /// Whether objects are stored in this version.
    pub storage: bool,
    /// Subresources by name.
    pub subresources: RawObject,
    /// Schema of this version.
    pub schema: DefinitionSchema,
}

/// Schema of a version.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionSchema {
    /// Structural OpenAPI v3 schema.
    #[serde(rename = "openAPIV3Schema")]
    pub open_api: RawObject,
}

/// Accepted names and stored versions.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionStatus {
    /// The same as spec.names.
    pub accepted_names: DefinitionNames,
    /// NamesAccepted and Established.
    pub conditions: Vec<DefinitionCondition>,
    /// The version in which objects are stored.
    pub stored_versions: Vec<Cow<'static, str>>,
}

/// A condition.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionCondition {
    /// Type of the condition.
    #[serde(rename = "type")]
    pub kind: Cow<'static, str>,
    /// Always True.
    pub status: Cow<'static, str>,
    /// Always BuiltIn.
    pub reason: Cow<'static, str>,
}
