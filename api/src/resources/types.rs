//! Builds the responses and the schemas of the computed kinds from their wire types.

pub(crate) use guideway_wire::*;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::Serialize;
use serde_json::Value;

use crate::catalog::api_version;
use crate::request::target::Target;

/// An object of the kind and version that `target` names.
pub(crate) fn object(target: &Target, metadata: impl Serialize, body: impl Serialize) -> Value {
    let version = api_version(target.resource.group, target.version);
    object_of_kind(&version, target.resource.name, metadata, body)
}

/// An object of the given `apiVersion` and `kind`.
pub(crate) fn object_of_kind(api_version: &str, kind: &str, metadata: impl Serialize, body: impl Serialize) -> Value {
    to_json(Envelope {
        api_version,
        kind,
        metadata,
        body,
    })
}

/// Serializes a wire type. This cannot fail, because all map keys are strings.
pub(crate) fn to_json(value: impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

/// The JSON Schema of `T`, without references.
pub(crate) fn schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    let mut generator = settings.into_generator();
    generator.subschema_for::<T>().into()
}

/// The JSON names of the fields of `T`.
pub(crate) fn field_names<T: JsonSchema>() -> Vec<String> {
    let schema = schema::<T>();
    let fields = schema["properties"].as_object();
    fields
        .map(|fields| fields.keys().cloned().collect())
        .unwrap_or_default()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Envelope<'a, M, B> {
    api_version: &'a str,
    kind: &'a str,
    metadata: M,
    #[serde(flatten)]
    body: B,
}
