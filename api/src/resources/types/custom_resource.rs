//! Wire types of `CustomResourceDefinition`.

use schemars::JsonSchema;
use serde::Serialize;

use super::RawObject;

/// A read-only description of a stored kind.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DefinitionBody {
    /// Names, scope, versions and schemas.
    pub(crate) spec: DefinitionSpec,
    /// Accepted names and stored versions.
    pub(crate) status: DefinitionStatus,
}

/// Names, scope, versions and schemas.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DefinitionSpec {
    /// API group.
    pub(crate) group: &'static str,
    /// Names of the resource.
    pub(crate) names: DefinitionNames,
    /// Namespaced or Cluster.
    pub(crate) scope: &'static str,
    /// Served versions.
    pub(crate) versions: Vec<DefinitionVersion>,
}

/// Names of a resource.
#[derive(Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DefinitionNames {
    /// Kind of an object.
    pub(crate) kind: &'static str,
    /// Kind of a list.
    pub(crate) list_kind: String,
    /// Plural name, as in URL paths.
    pub(crate) plural: &'static str,
    /// Singular name.
    pub(crate) singular: &'static str,
    /// Short names for kubectl.
    pub(crate) short_names: Vec<&'static str>,
}

/// A served version.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DefinitionVersion {
    /// Name of the version.
    pub(crate) name: &'static str,
    /// Always true.
    pub(crate) served: bool,
    /// Whether objects are stored in this version.
    pub(crate) storage: bool,
    /// Subresources by name.
    pub(crate) subresources: RawObject,
    /// Schema of this version.
    pub(crate) schema: DefinitionSchema,
}

/// Schema of a version.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DefinitionSchema {
    /// Structural OpenAPI v3 schema.
    #[serde(rename = "openAPIV3Schema")]
    pub(crate) open_api: RawObject,
}

/// Accepted names and stored versions.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DefinitionStatus {
    /// The same as spec.names.
    pub(crate) accepted_names: DefinitionNames,
    /// NamesAccepted and Established.
    pub(crate) conditions: Vec<DefinitionCondition>,
    /// The version in which objects are stored.
    pub(crate) stored_versions: Vec<&'static str>,
}

/// A condition.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DefinitionCondition {
    /// Type of the condition.
    #[serde(rename = "type")]
    pub(crate) kind: &'static str,
    /// Always True.
    pub(crate) status: &'static str,
    /// Always BuiltIn.
    pub(crate) reason: &'static str,
}
