//! Checks the field table against the schemas.

use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::object::FieldValidation;

#[test]
fn table_lists_exactly_the_schema_fields() {
    let mut problems = Vec::new();
    for kind in Kind::all() {
        let mut table = BTreeMap::new();
        for (parent, name, effect) in entries(METADATA).chain(entries(groups(kind))) {
            let repeated = table.insert(join(&parent, name), effect).is_some();
            problems.extend(repeated.then(|| format!("{kind:?} {parent}.{name} is in the table twice")));
        }
        // A row covers nested fields only if it warns and none of them has its own row.
        let is_inside = |path: &str, outer: &str| {
            path.strip_prefix(outer)
                .is_some_and(|rest| rest.starts_with(['.', '[']))
        };
        let covers = |outer: &str| {
            matches!(table[outer], Effect::Warns { .. }) && !table.keys().any(|path| is_inside(path, outer))
        };
        let fields = page::fields(kind);
        for field in fields.iter().filter(|field| field.is_leaf) {
            if !table
                .keys()
                .any(|path| *path == field.path || (is_inside(&field.path, path) && covers(path)))
            {
                problems.push(format!(
                    "{kind:?} {}: make it take effect or warn, and add a row",
                    field.path
                ));
            }
        }
        let unknown = table
            .keys()
            .filter(|path| !fields.iter().any(|field| field.path == **path));
        problems.extend(unknown.map(|path| format!("{kind:?} has no field {path}")));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The fields that the warnings for a manifest name.
fn named(kind: Kind, mut manifest: Value) -> Vec<String> {
    manifest["apiVersion"] = kind.info().api_version().into();
    manifest["kind"] = kind.info().name.into();
    manifest["metadata"]["name"] = "x".into();
    let decoded = Object::decode(kind, manifest, FieldValidation::Strict).expect("valid");
    let warnings = decoded.warnings.iter();
    warnings
        .map(|text| text.split(": ").next().unwrap_or_default().to_owned())
        .collect()
}

#[test]
fn defaults_cause_no_warning() {
    for service_type in ["ClusterIP", "LoadBalancer"] {
        let spec = json!({"type": service_type, "sessionAffinity": "ClientIP", "ports": [{"port": 80}]});
        assert_eq!(named(Kind::Service, json!({"spec": spec})), [""; 0]);
    }
    let spec = json!({"gatewayClassName": "guideway", "listeners": [{"name": "a", "port": 1, "protocol": "TCP"}]});
    assert_eq!(named(Kind::Gateway, json!({"spec": spec})), [""; 0]);
}

#[test]
fn ineffective_fields_warn_once() {
    let ports = json!([{"name": "a", "port": 80, "targetPort": 8080}, {"name": "b", "port": 81, "targetPort": "b"}]);
    let service = json!({
        "metadata": {"finalizers": ["example.test/hold"]},
        "spec": {"type": "NodePort", "selector": {"app": "db"}, "internalTrafficPolicy": "Local", "ports": ports},
    });
    assert_eq!(
        named(Kind::Service, service),
        [
            "metadata.finalizers",
            "spec.ports[].targetPort",
            "spec.selector",
            "spec.type",
            "spec.internalTrafficPolicy"
        ]
    );
    let tls =
        json!({"mode": "Passthrough", "certificateRefs": [{"name": "c"}], "options": {"example.test/min": "1.3"}});
    let listeners =
        json!([{"name": "a", "port": 1, "protocol": "HTTP"}, {"name": "b", "port": 2, "protocol": "TLS", "tls": tls}]);
    assert_eq!(
        named(
            Kind::Gateway,
            json!({"spec": {"gatewayClassName": "guideway", "listeners": listeners}})
        ),
        [
            "spec.listeners[].protocol",
            "spec.listeners[].tls.certificateRefs",
            "spec.listeners[].tls.options"
        ]
    );
    let drain = |at: Value| json!({"spec": {"target": {"node": {"name": "n"}}, "deadline": "5m", "atDeadline": at}});
    assert_eq!(named(Kind::Drain, drain(Value::Null)), ["spec.deadline"]);
    assert_eq!(named(Kind::Drain, drain("Close".into())), [""; 0]);
}
