//! Paths and operations of a document.

mod names;

use serde_json::{Map, Value, json};

use crate::catalog::parameters::{self, Parameter};
use crate::catalog::{DRAIN_VERBS, Resource, STATUS_VERBS, Verb};
use crate::openapi::computed::derived;
use crate::openapi::schemas::component_name;
use crate::resources::types::server::DrainOptions;
use crate::rest::patch;

/// Adds the paths of one resource, `prefix` being such as `apis/discovery.k8s.io/v1`.
pub(super) fn add(resource: &Resource, version: &str, prefix: &str, paths: &mut Map<String, Value>) {
    let scope = if resource.namespaced {
        "namespaces/{namespace}/"
    } else {
        ""
    };
    let collection = format!("/{prefix}/{scope}{}", resource.plural);
    let operations = Operations { resource, version };
    let verbs = resource.verbs();
    let mut add = |path: String, verbs: &[Verb], in_namespace: bool, named: bool| {
        let subresource = path.rsplit_once("{name}/").map_or("", |(_, subresource)| subresource);
        let item = operations.path_item(verbs, in_namespace, named, subresource);
        paths.insert(path, item);
    };
    if resource.namespaced {
        let across: Vec<Verb> = only(verbs, &[Verb::List]);
        add(format!("/{prefix}/{}", resource.plural), &across, false, false);
    }
    let on_collection = only(verbs, &[Verb::List, Verb::Create, Verb::DeleteCollection]);
    add(collection.clone(), &on_collection, resource.namespaced, false);
    let on_object = only(verbs, &[Verb::Get, Verb::Update, Verb::Patch, Verb::Delete]);
    let object = format!("{collection}/{{name}}");
    add(object.clone(), &on_object, resource.namespaced, true);
    if resource.has_status {
        add(
            format!("{collection}/{{name}}/status"),
            STATUS_VERBS,
            resource.namespaced,
            true,
        );
    }
    if resource.has_drain() {
        add(format!("{object}/drain"), DRAIN_VERBS, true, true);
        add(
            format!("/{prefix}/{}/{{name}}/drain", resource.plural),
            DRAIN_VERBS,
            false,
            true,
        );
    }
    if on_object.is_empty() {
        paths.insert(object, operations.refused_patch());
    }
}

fn only(verbs: &[Verb], wanted: &[Verb]) -> Vec<Verb> {
    wanted.iter().copied().filter(|verb| verbs.contains(verb)).collect()
}

struct Operations<'a> {
    resource: &'a Resource,
    version: &'a str,
}

impl Operations<'_> {
    fn path_item(&self, verbs: &[Verb], in_namespace: bool, named: bool, subresource: &str) -> Value {
        let mut item = Map::new();
        for verb in verbs {
            let mut operation = self.operation(*verb);
            let is_across = self.resource.namespaced && !in_namespace;
            operation["operationId"] = names::id(self.resource, self.version, *verb, subresource, is_across).into();
            operation["description"] = names::description(self.resource, *verb, subresource, is_across).into();
            if subresource == "drain" {
                self.describe_drain(&mut operation, *verb);
            }
            item.insert(method(*verb).to_owned(), operation);
        }
        let parameters: Vec<Value> = [("namespace", in_namespace), ("name", named)]
            .into_iter()
            .filter(|(_, present)| *present)
            .map(|(name, _)| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }))
            .collect();
        item.insert("parameters".to_owned(), Value::Array(parameters));
        Value::Object(item)
    }

    /// The path item for a create-only kind. kubectl creates a kind only if it has a `PATCH` operation with
    /// `fieldValidation`, so describe one that returns 405.
    fn refused_patch(&self) -> Value {
        let mut item = self.path_item(&[Verb::Patch], self.resource.namespaced, true, "");
        item["patch"]["responses"] = json!({
            "405": { "description": "This kind is create-only; objects are not stored and cannot be patched." },
        });
        item
    }

    fn describe_drain(&self, operation: &mut Value, verb: Verb) {
        let name = component_name(self.resource, self.version);
        let content = json!({ "application/json": { "schema": { "$ref": format!("#/components/schemas/{name}") } } });
        operation["responses"] = json!({
            "200": { "description": "Done", "content": content },
            "202": { "description": "Not done yet; status.waitingFor says why", "content": content },
        });
        if let Some(fields) = operation.as_object_mut() {
            fields.shift_remove("requestBody");
        }
        if verb == Verb::Update {
            let schema = derived::<DrainOptions>();
            operation["requestBody"] =
                json!({ "required": false, "content": { "application/json": { "schema": schema } } });
        }
    }

    fn operation(&self, verb: Verb) -> Value {
        let name = component_name(self.resource, self.version);
        let object = json!({ "$ref": format!("#/components/schemas/{name}") });
        let response = match verb {
            Verb::List | Verb::DeleteCollection => json!({ "$ref": format!("#/components/schemas/{name}List") }),
            Verb::Delete if !self.resource.delete_returns_object() => json!({ "type": "object" }),
            _ => object.clone(),
        };
        let code = if verb == Verb::Create { "201" } else { "200" };
        let mut operation = json!({
            "tags": [self.resource.plural],
            "parameters": Vec::from_iter(parameters::of(self.resource, verb).map(described)),
            "responses": {
                code: { "description": "Done", "content": { "application/json": { "schema": response } } },
            },
            "x-kubernetes-action": action(verb),
            "x-kubernetes-group-version-kind": {
                "group": self.resource.group,
                "version": self.version,
                "kind": self.resource.name,
            },
        });
        if let Some(content) = self.request_content(verb, &object) {
            operation["requestBody"] = json!({ "required": verb != Verb::Delete, "content": content });
        }
        operation
    }

    fn request_content(&self, verb: Verb, object: &Value) -> Option<Map<String, Value>> {
        let content = |types: &[&str], schema: &Value| -> Map<String, Value> {
            types
                .iter()
                .map(|media_type| ((*media_type).to_owned(), json!({ "schema": schema })))
                .collect()
        };
        match verb {
            Verb::Create | Verb::Update => Some(content(&["application/json", "application/yaml"], object)),
            Verb::Patch if self.resource.is_service() => {
                let mut types = content(&[patch::MERGE_PATCH, patch::PLAIN_JSON], object);
                for (media_type, schema) in content(patch::content_types(self.resource), &json!({})) {
                    types.entry(media_type).or_insert(schema);
                }
                Some(types)
            }
            Verb::Patch => Some(content(patch::content_types(self.resource), &json!({}))),
            Verb::Delete | Verb::DeleteCollection => Some(content(&["application/json"], &json!({ "type": "object" }))),
            Verb::Get | Verb::List | Verb::Watch => None,
        }
    }
}

fn method(verb: Verb) -> &'static str {
    match verb {
        Verb::Get | Verb::List | Verb::Watch => "get",
        Verb::Create => "post",
        Verb::Update => "put",
        Verb::Patch => "patch",
        Verb::Delete | Verb::DeleteCollection => "delete",
    }
}

/// The `x-kubernetes-action` name, which differs from the verb for create and update.
fn action(verb: Verb) -> &'static str {
    match verb {
        Verb::Create => "post",
        Verb::Update => "put",
        other => other.as_str(),
    }
}

fn described((name, kind, text): &Parameter) -> Value {
    json!({ "name": name, "in": "query", "description": text, "schema": { "type": kind, "uniqueItems": true } })
}
