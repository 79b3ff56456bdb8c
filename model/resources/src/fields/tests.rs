//! Checks the field table against the schemas.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::*;
use crate::object::FieldValidation;

#[test]
fn table_lists_exactly_the_schema_fields() {
    let mut problems = Vec::new();
    for kind in Kind::all() {
        let mut table = BTreeMap::new();
        for (path, row) in entries(METADATA).chain(entries(groups(kind))) {
            let repeated = table.insert(path.clone(), row.effect).is_some();
            problems.extend(repeated.then(|| format!("{kind:?} {path} is in the table twice")));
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

/// The fields of the last release's schemas, as `Kind.path`, and their values, as `Kind.path = "value"`.
fn released_fields() -> BTreeSet<String> {
    let interfaces = include_str!("../../../../chaos-tests/released/interfaces.txt");
    let mut fields = BTreeSet::new();
    for line in interfaces.lines().filter(|line| line.starts_with("schema ")) {
        let (name, value) = line.split_once(" = ").unzip();
        let name = name.unwrap_or(line).rsplit('/').next().unwrap_or_default();
        let name = name.split(':').next().unwrap_or_default().trim_end_matches("[]");
        fields.insert(value.map_or_else(|| name.to_owned(), |value| format!("{name} = {value}")));
    }
    fields
}

/// A node of the last release drops a field that it does not know, and cannot decode an unknown value.
#[test]
fn exactly_the_unreleased_fields_and_values_need_the_current_level() {
    let (released, mut problems) = (released_fields(), Vec::new());
    for kind in Kind::all().filter(|kind| kind.level() < crate::level::CURRENT) {
        let rows = Vec::from_iter(entries(groups(kind)));
        for field in page::fields(kind) {
            let covers = |path: &str| {
                let rest = field.path.strip_prefix(path);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            };
            let covering = Vec::from_iter(rows.iter().filter(|(path, _)| covers(path)).map(|(_, row)| row));
            let name = format!("{}.{}", kind.info().name, field.path);
            let is_declared = covering.iter().any(|row| row.level == crate::level::CURRENT);
            if field.is_leaf && !field.path.starts_with("metadata") && is_declared == released.contains(&name) {
                problems.push(format!(
                    "{name}: its row needs `since` if, and only if, the field is unreleased"
                ));
            }
            for value in field.values().iter().filter(|_| !is_declared) {
                let key = format!("{name} = {value:?}");
                let mut declared = covering.iter().flat_map(|row| row.values);
                if declared.any(|entry| *entry == (value.as_str(), crate::level::CURRENT)) == released.contains(&key) {
                    problems.push(format!("{key}: list it in `values` if, and only if, it is unreleased"));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn each_setting_has_modes_and_the_default_of_its_schema() {
    let mut problems = Vec::new();
    for kind in [Kind::Backend, Kind::ClientTrafficPolicy, Kind::BackendTrafficPolicy] {
        let rows = BTreeMap::from_iter(entries(groups(kind)));
        let is_setting = |path: &str| path.starts_with("spec.") && !path.starts_with("spec.targetRefs");
        for field in page::fields(kind)
            .iter()
            .filter(|field| field.is_leaf && is_setting(&field.path))
        {
            let Some((_, default)) = rows.get(&field.path).and_then(|row| row.setting) else {
                problems.push(format!("{kind:?} {}: add a row with `setting`", field.path));
                continue;
            };
            let description = field.description.replace('\n', " ").replace('`', "");
            let agrees = match &field.schema["default"] {
                Value::Null => !description.contains(" Default") || description.contains(default),
                stated => stated.to_string().trim_matches('"') == default,
            };
            problems.extend((!agrees).then(|| format!("{kind:?} {}: its schema has another default", field.path)));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn the_rows_decide_what_the_kernel_refuses() {
    let target = json!([{"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": "db"}]);
    let of_backend = |mut spec: Value| {
        spec["targetRefs"] = target.clone();
        let refusals = backend_refusals(&serde_json::from_value(spec).expect("a spec"));
        [
            refusals.tcp,
            refusals.udp,
            refusals.direct_return_tcp,
            refusals.direct_return_udp,
        ]
        .map(Option::unwrap_or_default)
    };
    assert_eq!(of_backend(json!({"timeout": {"tcp": {"idleTimeout": "1h"}}})), [""; 4]);
    let all = json!({
        "tcpKeepalive": {},
        "proxyProtocol": {"version": "V2"},
        "timeout": {"tcp": {"retryTimeout": "1s"}},
        "udp": {"expectedReplies": 1},
    });
    assert_eq!(
        of_backend(all),
        [
            "tcpKeepalive",
            "proxyProtocol",
            "timeout.tcp.retryTimeout",
            "udp.expectedReplies"
        ]
    );
    let spec = json!({"targetRefs": target, "timeout": {"tcp": {"userTimeout": "9s"}}, "udp": {"amplification": {}}});
    let refusals = client_refusals(&serde_json::from_value(spec).expect("a spec"));
    assert_eq!(
        (refusals.tcp, refusals.udp),
        (Some("timeout.tcp.userTimeout"), Some("udp.amplification"))
    );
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

#[test]
fn each_field_of_a_policy_belongs_to_one_inherited_setting() {
    use crate::inheritance::{fields_of, setting_names};
    for kind in [Kind::ClientTrafficPolicy, Kind::BackendTrafficPolicy] {
        let inherited = Vec::from_iter(setting_names(kind).into_iter().flat_map(fields_of));
        for field in page::fields(kind).iter().filter(|field| field.is_leaf) {
            let Some(path) = field.path.strip_prefix("spec.") else {
                continue;
            };
            let covers = |outer: &&String| {
                path.strip_prefix(*outer)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            };
            // A limit has the scope of the policy that it comes from.
            let is_own = path == "inherit"
                || path.starts_with("targetRefs")
                || (path.starts_with("connection.") && path.ends_with("Limit.scope"));
            assert_eq!(
                inherited.iter().filter(covers).count(),
                usize::from(!is_own),
                "{kind:?} {path}"
            );
        }
    }
}
