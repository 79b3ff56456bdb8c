//! Removes from a manifest the fields that decoding would fill in with the same values.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use guideway_resources::Kind;
use serde_json::Value;

use super::decode;

/// A field as the JSON pointer of its object, and its name.
type Field = (String, String);

/// The fields that differ only in list indexes, the deepest first.
type Groups = BTreeMap<(Reverse<usize>, String), Vec<Field>>;

/// Uses an older API version for an object that is valid only in that.
pub(crate) fn remove(kind: Kind, manifest: &Value) -> Value {
    let info = kind.info();
    let mut versions = std::iter::once(&info.version).chain(info.accepted_versions);
    let valid = versions.find_map(|version| {
        let mut manifest = manifest.clone();
        manifest["apiVersion"] = info.api_version_as(version).into();
        Some((decode(kind, &manifest)?.encode(version), manifest, version))
    });
    let Some((whole, mut manifest, version)) = valid else {
        return manifest.clone();
    };
    let filled = |manifest: &Value| decode(kind, manifest).map(|object| object.encode(version));
    let mut groups = Groups::new();
    collect(&manifest, "", "", &mut groups);
    // Each group costs two decodings, however long its list is.
    for mut fields in groups.into_values() {
        let Some(refilled) = filled(&without(&manifest, &fields)) else {
            continue;
        };
        fields.retain(|field| value_of(&refilled, field) == value_of(&whole, field));
        let shorter = without(&manifest, &fields);
        if !fields.is_empty() && filled(&shorter).as_ref() == Some(&whole) {
            manifest = shorter;
        }
    }
    manifest
}

fn collect(value: &Value, pointer: &str, pattern: &str, groups: &mut Groups) {
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                collect(item, &format!("{pointer}/{index}"), pattern, groups);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                if pointer.is_empty() && ["apiVersion", "kind", "metadata", "data", "binaryData"].contains(&&**name) {
                    continue;
                }
                let step = name.replace('~', "~0").replace('/', "~1");
                let pattern = format!("{pattern}/{step}");
                collect(field, &format!("{pointer}/{step}"), &pattern, groups);
                let group = groups.entry((Reverse(pattern.len()), pattern)).or_default();
                group.push((pointer.to_owned(), name.clone()));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn value_of<'a>(manifest: &'a Value, (pointer, name): &Field) -> Option<&'a Value> {
    manifest.pointer(pointer)?.get(name)
}

fn without(manifest: &Value, fields: &[Field]) -> Value {
    let mut manifest = manifest.clone();
    for (pointer, name) in fields {
        if let Some(Value::Object(parent)) = manifest.pointer_mut(pointer) {
            parent.shift_remove(name);
        }
    }
    manifest
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn defaults_go_and_empty_settings_stay() {
        let written = json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "Backend", "metadata": {"name": "db", "namespace": "default"},
            "spec": {
                "endpoints": [{"ip": "10.0.0.1", "port": 5432}, {"ip": "10.0.0.2", "port": 5432, "weight": 3}],
                "healthCheck": {"active": {"type": "PostgreSQL"}},
                "singleWriter": {},
            },
        });
        let stored = decode(Kind::Backend, &written).expect("valid").encode("v1alpha1");
        let stored = super::super::without_server_fields(stored);
        assert_ne!(stored, written);
        assert_eq!(remove(Kind::Backend, &stored), written);
    }
}
