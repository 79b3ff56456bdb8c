//! Two versions of an object in the form in which a diff shows them.

use serde_json::Value;

use super::LAST_APPLIED;

const SET_BY_SERVER: [&str; 5] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "managedFields",
];

/// Removes the status and the server's metadata from two versions of an object, as the API encodes them. Replaces the values of a
/// Secret's data and annotations with a placeholder that says only whether they changed.
pub fn comparable_manifests(before: Option<Value>, after: Option<Value>) -> (Option<Value>, Option<Value>) {
    let (mut before, mut after) = (before.map(configuration), after.map(configuration));
    if before.iter().chain(&after).any(|object| object["kind"] == "Secret") {
        for pointer in ["/data", "/metadata/annotations"] {
            for (name, value) in entries(&mut after, pointer) {
                let old = before.as_ref().and_then(|object| object.pointer(pointer)?.get(name));
                let is_changed = old.is_some_and(|old| *old != *value);
                *value = Value::from(if is_changed {
                    "(redacted, changed)"
                } else {
                    "(redacted)"
                });
            }
            for (_, value) in entries(&mut before, pointer) {
                *value = Value::from("(redacted)");
            }
        }
    }
    (before, after)
}

fn entries<'a>(object: &'a mut Option<Value>, pointer: &str) -> Vec<(&'a String, &'a mut Value)> {
    let map = object.as_mut().and_then(|object| object.pointer_mut(pointer));
    map.and_then(Value::as_object_mut).into_iter().flatten().collect()
}

fn configuration(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.shift_remove("status");
    }
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|name, value| match value {
            Value::Object(annotations) if name == "annotations" => {
                annotations.shift_remove(LAST_APPLIED);
                !annotations.is_empty()
            }
            _ => !SET_BY_SERVER.contains(&name.as_str()),
        });
    }
    object
}
