//! The part of the inventory that the OpenAPI documents hold: routes, query parameters, schema fields and enum values.

use serde_json::Value;

use super::cli;
use super::interfaces::{Inventory, items, text};

/// Deeper than any schema that does not refer to itself.
const MAX_DEPTH: usize = 24;

/// Adds the routes and schemas of every API group.
pub(super) fn describe(facts: &mut Inventory) {
    let documents: Value = serde_json::from_str(&cli::printed(&["openapi-reference"])).expect("JSON");
    for (_, document) in fields(&documents) {
        for (path, operations) in fields(&document["paths"]) {
            routes(facts, path, operations);
        }
        // Fields are named from their kind down: the names of nested components are not an interface.
        let components = &document["components"]["schemas"];
        for (_, schema) in fields(components) {
            for kind in items(&schema["x-kubernetes-group-version-kind"]) {
                let [group, version, kind] = ["group", "version", "kind"].map(|part| text(&kind[part]));
                let name = format!("{group}/{version}/{kind}");
                walk(
                    facts,
                    &format!("schema {}", name.trim_start_matches('/')),
                    schema,
                    components,
                    0,
                );
            }
        }
    }
}

fn routes(facts: &mut Inventory, path: &str, operations: &Value) {
    for (method, operation) in fields(operations).filter(|(_, operation)| operation.is_object()) {
        let route = format!("route {} {path}", method.to_uppercase());
        for parameter in items(&operation["parameters"]).filter(|parameter| parameter["in"] == "query") {
            let (name, kind) = (text(&parameter["name"]), text(&parameter["schema"]["type"]));
            facts.insert(format!("{route} ?{name}: {kind}"));
        }
        for (media_type, _) in fields(&operation["requestBody"]["content"]) {
            facts.insert(format!("{route} accepts {media_type}"));
        }
        facts.insert(route);
    }
}

fn walk(facts: &mut Inventory, path: &str, schema: &Value, components: &Value, depth: usize) {
    assert!(depth < MAX_DEPTH, "{path} refers to itself");
    let mut descend =
        |suffix: &str, schema: &Value| walk(facts, &format!("{path}{suffix}"), schema, components, depth + 1);
    if let Some(name) = text(&schema["$ref"]).strip_prefix("#/components/schemas/") {
        descend("", &components[name]);
    }
    for part in ["allOf", "oneOf", "anyOf"]
        .into_iter()
        .flat_map(|key| items(&schema[key]))
    {
        descend("", part);
    }
    // A list repeats its kind, which has facts of its own.
    let is_list = |name: &str| depth == 0 && name == "items" && path.ends_with("List");
    for (name, field) in fields(&schema["properties"]).filter(|(name, _)| !is_list(name)) {
        descend(&format!(".{name}"), field);
    }
    for (key, suffix) in [("items", "[]"), ("additionalProperties", "{}")] {
        if schema[key].is_object() {
            descend(suffix, &schema[key]);
        }
    }
    facts.extend(match schema["type"].as_str() {
        // Without a type, so that it can own `required` facts.
        Some("object") => Some(path.to_owned()),
        Some(kind) => Some(format!("{path}: {kind}")),
        None => (schema["x-kubernetes-int-or-string"] == true).then(|| format!("{path}: integer or string")),
    });
    facts.extend(items(&schema["enum"]).map(|value| format!("{path} = {value}")));
    // Clients do not write a status, so it may require more.
    if !path.contains(".status") {
        facts.extend(items(&schema["required"]).map(|name| format!("required {path}: {}", text(name))));
    }
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
