use super::*;

fn parsed(path: &str) -> Value {
    serde_json::from_slice(&DOCUMENTS[path].bytes).expect("JSON")
}

#[test]
fn index_names_every_group_and_version() {
    let index = index();
    let paths: Vec<&String> = index["paths"].as_object().expect("paths").keys().collect();
    assert_eq!(
        paths,
        [
            "api/v1",
            "apis/apiextensions.k8s.io/v1",
            "apis/authentication.k8s.io/v1",
            "apis/authorization.k8s.io/v1",
            "apis/discovery.k8s.io/v1",
            "apis/gateway.networking.k8s.io/v1",
            "apis/gateway.networking.k8s.io/v1alpha2",
            "apis/gateway.networking.k8s.io/v1alpha3",
            "apis/gateway.networking.k8s.io/v1beta1",
            "apis/guideway.dev/v1alpha1",
            "apis/rbac.authorization.k8s.io/v1",
        ]
    );
    let url = index["paths"]["api/v1"]["serverRelativeURL"].as_str().expect("URL");
    assert!(url.starts_with("/openapi/v3/api/v1?hash="), "{url}");
}

#[test]
fn every_reference_resolves() {
    fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
        match value {
            Value::Object(fields) => {
                for (name, value) in fields {
                    match value {
                        Value::String(target) if name == "$ref" => found.push(target),
                        other => references(other, found),
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| references(item, found)),
            _ => {}
        }
    }
    for path in DOCUMENTS.keys() {
        let document = parsed(path);
        let mut found = Vec::new();
        references(&document, &mut found);
        assert!(!found.is_empty(), "{path}");
        for reference in found {
            let pointer = reference.strip_prefix('#').expect("local");
            assert!(document.pointer(pointer).is_some(), "{path}: {reference}");
        }
    }
}

/// Editors and `kubectl explain` rely on the type and description of each field.
#[test]
fn every_field_has_type_and_description() {
    fn check(schema: &Value, path: &str, errors: &mut Vec<String>) {
        let typed = ["type", "$ref", "allOf", "oneOf", "format"]
            .iter()
            .any(|word| schema.get(word).is_some());
        if !typed {
            errors.push(format!("{path} has no type"));
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            if field.get("description").is_none() {
                errors.push(format!("{path}.{name} has no description"));
            }
            check(field, &format!("{path}.{name}"), errors);
        }
        if let Some(items) = schema.get("items") {
            check(items, &format!("{path}[]"), errors);
        }
    }
    let mut errors = Vec::new();
    for kind in guideway_resources::Kind::all() {
        let resource = crate::catalog::Resource::stored(kind);
        for version in resource.versions() {
            let document = parsed(&path_of(resource.group, version));
            let schemas = document["components"]["schemas"].as_object().expect("schemas");
            let root = guideway_resources::schema::component_name(kind, version);
            assert!(
                schemas.contains_key(&root) && schemas.contains_key(&format!("{root}List")),
                "{root}"
            );
            for (name, schema) in schemas.iter().filter(|(name, _)| !name.ends_with("List")) {
                check(schema, name, &mut errors);
            }
        }
    }
    assert_eq!(errors, [""; 0]);
}

#[test]
fn patch_operations_advertise_field_validation() {
    for path in DOCUMENTS.keys() {
        let document = parsed(path);
        let patches = document["paths"].as_object().expect("paths").values();
        for patch in patches.filter_map(|item| item.get("patch")) {
            let parameters = patch["parameters"].as_array().expect("parameters");
            for wanted in ["fieldValidation", "dryRun"] {
                assert!(parameters.iter().any(|found| found["name"] == wanted), "{path}");
            }
            let content = patch["requestBody"]["content"].as_object().expect("content");
            let strategic = content.contains_key("application/strategic-merge-patch+json");
            let compiled_in = [
                "api/v1",
                "apis/discovery.k8s.io/v1",
                "apis/rbac.authorization.k8s.io/v1",
            ]
            .contains(&path.as_str());
            assert_eq!(strategic, compiled_in, "{path}");
        }
    }
}

#[test]
fn merge_keys_are_in_the_schemas() {
    let document = parsed("api/v1");
    let schemas = &document["components"]["schemas"];
    let spec = referenced_name(&schemas["io.k8s.api.core.v1.Service"]["properties"]["spec"]);
    let ports = &schemas[spec]["properties"]["ports"];
    assert_eq!(ports["x-kubernetes-patch-merge-key"], "port");
    assert_eq!(ports["x-kubernetes-patch-strategy"], "merge");
}

fn referenced_name(property: &Value) -> &str {
    let reference = property.get("$ref").unwrap_or_else(|| &property["allOf"][0]["$ref"]);
    reference.as_str().expect("reference").rsplit('/').next().expect("name")
}

#[test]
fn derived_schemas_are_inlined_and_optional() {
    let document = parsed("apis/guideway.dev/v1alpha1");
    let fields = |kind: &str| &document["components"]["schemas"][format!("dev.guideway.v1alpha1.{kind}")]["properties"];
    for kind in ["Session", "Node", "Pool", "RouteReview", "ChangeSet", "AuditRecord"] {
        assert!(fields(kind).is_object(), "{kind}");
        let mut body = fields(kind).clone();
        body["metadata"].take();
        let text = body.to_string();
        for keyword in [
            "$ref", "anyOf", "oneOf", "required", "nullable", "null", "default", "minimum",
        ] {
            assert!(!text.contains(&format!("\"{keyword}\"")), "{kind}: {keyword}");
        }
    }
    let node = &fields("Node")["status"]["properties"];
    assert_eq!(node["term"]["type"], "integer");
    assert_eq!(node["clusterLevel"]["format"], "int64");
    assert_eq!(
        node["drain"]["properties"]["phase"]["enum"],
        json!(["Draining", "Closing", "Drained", "Kept"])
    );
    let review = &fields("RouteReview")["spec"]["properties"];
    assert_eq!(review["protocol"]["enum"], json!(["TCP", "TLS", "UDP", "QUIC"]));
    assert_eq!(review["withObject"]["x-kubernetes-preserve-unknown-fields"], true);
    assert_eq!(fields("AuditRecord")["time"]["format"], "date-time");
}

#[test]
fn defaults_are_scalars() {
    fn composite(value: &Value) -> Option<&Value> {
        match value {
            Value::Object(fields) => {
                // A field of an object may have the name `default`, and is then a schema.
                let is_composite = |default: &&Value| {
                    default.is_array() || default.is_object() && default.get("description").is_none()
                };
                (fields.get("default").filter(is_composite)).or_else(|| fields.values().find_map(composite))
            }
            Value::Array(items) => items.iter().find_map(composite),
            _ => None,
        }
    }
    for path in DOCUMENTS.keys() {
        assert_eq!(composite(&parsed(path)), None, "{path}");
    }
}
