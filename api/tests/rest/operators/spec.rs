//! Reads and changes the JSON of a service's `spec`. A path has dots between its fields.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// The fields that keep clients out.
pub(super) const RESTRICTIONS: [&str; 4] = [
    "allow",
    "deny",
    "clientPolicy.authorization",
    "clientPolicy.clientCertificate",
];

/// The fields that hold the settings of a part.
pub(super) const EMBEDDED: [&str; 4] = ["clientPolicy", "backendPolicy", "backend", "backendTLS"];

/// The fields of a merge patch that are instructions, and are not stored.
pub(super) const DIRECTIVES: [&str; 3] = ["addEndpoints", "removeEndpoints", "reset"];

pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn texts(list: &Value) -> Vec<&str> {
    items(list).filter_map(Value::as_str).collect()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn get<'a>(spec: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(spec, |parent, field| &parent[field])
}

/// Null removes the field, and the object that this leaves empty.
pub(super) fn set(spec: &mut Value, path: &str, value: Value) {
    if !spec.is_object() {
        *spec = json!({});
    }
    let (field, value) = match path.split_once('.') {
        None => (path, value),
        Some((field, rest)) => {
            let mut inner = spec[field].clone();
            set(&mut inner, rest, value);
            (field, if inner == json!({}) { Value::Null } else { inner })
        }
    };
    let fields = spec.as_object_mut().expect("an object");
    if value.is_null() {
        fields.shift_remove(field);
    } else {
        fields.insert(field.to_owned(), value);
    }
}

/// The fields by their paths, with each setting of an embedded part as a field of its own.
pub(super) fn fields(spec: &Value) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    for (field, value) in entries(spec) {
        if EMBEDDED.contains(&field.as_str()) && value.is_object() {
            found.extend(entries(value).map(|(setting, value)| (format!("{field}.{setting}"), value.clone())));
        } else {
            found.insert(field.clone(), value.clone());
        }
    }
    found
}

/// The [`fields`] that differ from their defaults. The words that remove a restriction count as its absence.
pub(super) fn in_force(spec: &Value) -> BTreeMap<String, Value> {
    let mut found = fields(spec);
    found.retain(|path, value| match path.as_str() {
        "affinity" | "httpPorts" => !value.is_null(),
        "allow" => *value != json!(["any"]) && !value.is_null(),
        "clientPolicy.authorization" if *value == json!({"defaultAction": "Allow"}) => false,
        _ => ![json!(null), json!(false), json!([]), json!({})].contains(value),
    });
    found
}

/// The `spec` in a file after an editor has replaced the fields of `edit`.
pub(super) fn edited(spec: &Value, edit: &Value) -> Value {
    let mut spec = spec.clone();
    for (path, value) in fields(edit) {
        set(&mut spec, &path, value);
    }
    spec
}

/// Applies a JSON merge patch (RFC 7386).
pub(super) fn merged(target: &Value, patch: &Value) -> Value {
    let Value::Object(changes) = patch else {
        return patch.clone();
    };
    let mut result = target.as_object().cloned().unwrap_or_default();
    for (field, change) in changes {
        if change.is_null() {
            result.shift_remove(field);
        } else {
            result.insert(field.clone(), merged(&target[field], change));
        }
    }
    Value::Object(result)
}

/// The merge patch that gives `live` the values of `wanted`, and removes what only `earlier` has. That is kubectl's three-way merge.
pub(super) fn three_way_patch(earlier: &Value, live: &Value, wanted: &Value) -> Value {
    let mut patch = Map::new();
    for (field, _) in entries(earlier) {
        if wanted.get(field).is_none() {
            patch.insert(field.clone(), Value::Null);
        }
    }
    for (field, value) in entries(wanted) {
        if value.is_object() && live[field].is_object() {
            let inner = three_way_patch(&earlier[field], &live[field], value);
            if inner != json!({}) {
                patch.insert(field.clone(), inner);
            }
        } else if live[field] != *value {
            patch.insert(field.clone(), value.clone());
        }
    }
    Value::Object(patch)
}

/// Whether `path` is `outer`, or lies inside it.
pub(super) fn is_within(path: &str, outer: &str) -> bool {
    let rest = path.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Whether a merge patch sets, removes or resets a field.
pub(super) fn patch_names(patch: &Value, path: &str) -> bool {
    let is_reset = texts(&patch["reset"]).iter().any(|field| is_within(path, field));
    let written = fields(patch);
    is_reset
        || written
            .keys()
            .any(|field| is_within(path, field) || is_within(field, path))
}

pub(super) fn is_redirect(spec: &Value) -> bool {
    spec["redirectToHTTPS"] == true
}

pub(super) fn is_site(spec: &Value) -> bool {
    !texts(&spec["hostnames"]).is_empty()
}

pub(super) fn is_udp(spec: &Value) -> bool {
    spec["protocol"] == "UDP"
}

/// The server name, the host and the port in `[NAME=]HOST[:PORT]`.
pub(super) fn endpoint(text: &str) -> (Option<&str>, &str, Option<u16>) {
    let (name, address) = match text.split_once('=') {
        Some((name, address)) => (Some(name), address),
        None => (None, text),
    };
    match address.split_once(':') {
        Some((host, port)) => (name, host, Some(port.parse().expect("a port"))),
        None => (name, address, None),
    }
}

/// The hosts in a list of endpoints.
pub(super) fn hosts(list: &Value) -> Vec<&str> {
    texts(list).into_iter().map(|text| endpoint(text).1).collect()
}
