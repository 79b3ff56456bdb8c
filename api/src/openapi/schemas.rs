//! Components of a document: the model's schemas, list types, and how strategic merge treats their arrays.

use guideway_resources::schema;
use serde_json::{Map, Value, json};

use super::computed;
use crate::catalog::{Resource, Source};
use crate::rest::patch::{Field, Merging, fields_of};

const REFERENCE: &str = "#/components/schemas/";

/// Name of the component that describes a resource's objects.
pub(super) fn component_name(resource: &Resource, version: &str) -> String {
    match resource.source {
        Source::Stored(kind) => schema::component_name(kind, version),
        Source::Computed(_) => computed::component_name(resource),
    }
}

/// Adds the components of one resource.
pub(super) fn add(resource: &Resource, version: &str, schemas: &mut Map<String, Value>) {
    match resource.source {
        Source::Stored(kind) => {
            if let Value::Object(own) = schema::openapi_as(kind, version) {
                schemas.extend(own);
            }
        }
        Source::Computed(source) => schemas.extend(computed::schemas(resource, source)),
    }
    let name = component_name(resource, version);
    if resource.is_service() {
        super::services::add_transient_fields(&name, schemas);
    }
    if resource.supports_strategic_merge() {
        mark_merging(schemas, &name, fields_of(resource));
    }
    schemas.insert(
        format!("{name}List"),
        json!({
            "description": format!("A list of {}.", resource.plural),
            "type": "object",
            "required": ["items"],
            "properties": {
                "apiVersion": { "type": "string" },
                "kind": { "type": "string" },
                "metadata": {
                    "type": "object",
                    "properties": {
                        "resourceVersion": { "type": "string" },
                        "continue": { "type": "string" },
                    },
                },
                "items": { "type": "array", "items": { "$ref": format!("{REFERENCE}{name}") } },
            },
            "x-kubernetes-group-version-kind": [{
                "group": resource.group,
                "version": version,
                "kind": format!("{}List", resource.name),
            }],
        }),
    );
}

/// Renames the defaults that are not scalars to `x-default`. An empty list need not be a valid value, and client generators refuse a
/// default object.
pub(super) fn rename_composite_defaults(schema: &mut Value) {
    let Value::Object(keywords) = schema else { return };
    let is_composite = |value: &Value| value.is_object() || value.is_array() || value.is_null();
    if keywords.get("default").is_some_and(is_composite)
        && let Some(default) = keywords.remove("default")
    {
        keywords.insert("x-default".to_owned(), default);
    }
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(rename_composite_defaults),
            ("allOf" | "anyOf" | "oneOf", Value::Array(parts)) => parts.iter_mut().for_each(rename_composite_defaults),
            ("items" | "additionalProperties", inner) => rename_composite_defaults(inner),
            _ => {}
        }
    }
}

/// Writes `x-kubernetes-patch-strategy` and `x-kubernetes-patch-merge-key` to the arrays that have them.
fn mark_merging(schemas: &mut Map<String, Value>, component: &str, fields: &[Field]) {
    for field in fields {
        let Some(property) = schemas
            .get_mut(component)
            .and_then(|schema| schema.get_mut("properties")?.get_mut(field.name))
        else {
            continue;
        };
        match field.merging {
            Merging::Plain => {}
            Merging::AsSet => property["x-kubernetes-patch-strategy"] = Value::from("merge"),
            Merging::ByKey(key) => {
                property["x-kubernetes-patch-strategy"] = Value::from("merge");
                property["x-kubernetes-patch-merge-key"] = Value::from(key);
            }
        }
        if let Some(inner) = referenced(property) {
            mark_merging(schemas, &inner, field.fields);
        }
    }
}

/// The component that a property refers to, directly or as the only part of `allOf`.
fn referenced(property: &Value) -> Option<String> {
    let reference = property
        .get("$ref")
        .or_else(|| property.get("allOf")?.get(0)?.get("$ref"))?;
    Some(reference.as_str()?.strip_prefix(REFERENCE)?.to_owned())
}
