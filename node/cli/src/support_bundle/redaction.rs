//! Removes from an object the fields that may hold a credential.

use serde_json::Value;

pub(super) const REDACTED: &str = "[redacted]";

/// All that is kept of a Secret.
const SECRET_METADATA: [&str; 5] = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"];

/// Annotations that configure Guideway. The values of all others are free text, and `last-applied-configuration` is a
/// copy of the whole object.
const KEPT_ANNOTATIONS: [&str; 3] = ["guideway.dev/", "metallb.io/", "metallb.universe.tf/"];

/// Fields whose strings are replaced, at any depth of any kind.
const SENSITIVE: [&str; 10] = [
    "data",
    "binaryData",
    "stringData",
    "options",
    "secretHash",
    "password",
    "token",
    "clientSecret",
    "privateKey",
    "keyAuthorization",
];

/// The same within a `healthCheck`: what a probe sends or expects, and header values.
const PAYLOADS: [&str; 4] = ["text", "binary", "regex", "value"];

/// Redacts an object of a kind.
pub(super) fn redact(kind: &str, object: &mut Value) {
    if kind == "Secret"
        && let Some(fields) = object.as_object_mut()
    {
        fields.retain(|name, _| name == "metadata");
        for metadata in fields.values_mut().filter_map(Value::as_object_mut) {
            metadata.retain(|name, _| SECRET_METADATA.contains(&name.as_str()));
        }
    }
    redact_fields(object, false);
}

fn redact_fields(value: &mut Value, in_health_check: bool) {
    let fields = match value {
        Value::Object(fields) => fields,
        Value::Array(items) => return items.iter_mut().for_each(|item| redact_fields(item, in_health_check)),
        _ => return,
    };
    // Its keys repeat the values of fields that identify list items.
    fields.shift_remove("managedFields");
    for (name, value) in fields {
        match (name.as_str(), value) {
            ("annotations", Value::Object(annotations)) => {
                for (name, value) in annotations {
                    if !KEPT_ANNOTATIONS.iter().any(|prefix| name.starts_with(prefix)) {
                        redact_strings(value);
                    }
                }
            }
            ("path", Value::String(path)) if in_health_check => {
                if let Some(query) = path.find('?') {
                    path.replace_range(query + 1.., REDACTED);
                }
            }
            ("send", value @ Value::String(_)) => redact_strings(value),
            (name, value) if SENSITIVE.contains(&name) || (in_health_check && PAYLOADS.contains(&name)) => {
                redact_strings(value);
            }
            (name, value) => redact_fields(value, in_health_check || name == "healthCheck"),
        }
    }
}

fn redact_strings(value: &mut Value) {
    match value {
        Value::String(text) => REDACTED.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(redact_strings),
        Value::Object(fields) => fields.values_mut().for_each(redact_strings),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn payloads_go_and_structure_stays() {
        let backend = |secret: &str| {
            json!({
                "metadata": {"annotations": {"note": secret, "metallb.io/address-pool": "public"}},
                "spec": {"addresses": [{"value": "192.0.2.1"}], "healthCheck": {"agent": {"send": secret}, "active": {
                    "http": {"path": format!("/health?{secret}"), "headers": [{"name": "X-Key", "value": secret}]},
                    "tcp": {"steps": [{"send": {"text": secret}}, {"send": {"secretKeyRef": {"name": "a", "key": "b"}}}]},
                }}},
            })
        };
        let mut object = backend("hunter2");
        redact("Backend", &mut object);
        assert_eq!(object, backend(REDACTED));
    }

    #[test]
    fn secret_keeps_only_its_identity() {
        let mut secret = json!({"metadata": {"name": "a", "labels": {"b": "c"}}, "data": {"d": "e"}});
        redact("Secret", &mut secret);
        assert_eq!(secret, json!({"metadata": {"name": "a"}}));
    }
}
