//! Reads objects from JSON.

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::kind::{Kind, KindInfo};
use crate::object::{Decoded, FieldValidation, Object};
use crate::schema::shape::{Shape, Unknown};
use crate::validation::{Cause, CauseReason, FieldErrors, ShownText};

impl Object {
    /// Decodes an object of `kind` from JSON: checks `apiVersion` and `kind`, handles unknown fields according to
    /// `fields`, fills in defaults, then validates. Returns every error with its field path.
    ///
    /// `null` counts as absent. `status` is dropped; [`Object::decode_status`] reads it for the subresource. The API
    /// layer fills in two fields that may be missing: `metadata.namespace`, from the request path, and `metadata.name`
    /// if `metadata.generateName` is set; see [`Object::set_name`]. Duplicate fields cannot be detected here, because a
    /// JSON value keeps only the last.
    pub fn decode(kind: Kind, json: Value, fields: FieldValidation) -> Result<Decoded, Vec<Cause>> {
        decode(kind, json, fields)
    }

    /// Like [`Object::decode`], for an update of this object. Errors that the stored object already has are tolerated
    /// (ratcheting), so it can be written back even in an API version with stricter rules.
    pub fn decode_update(&self, json: Value, fields: FieldValidation) -> Result<Decoded, Vec<Cause>> {
        decode_update(self, json, fields)
    }

    /// This object with the `status` of `json` in place of its own (a write to the sub-resource). Everything else in
    /// `json` but its `apiVersion` and `kind` is ignored, its metadata too; an absent `status` empties it.
    pub fn decode_status(&self, json: Value, fields: FieldValidation) -> Result<Decoded, Vec<Cause>> {
        decode_status(self, json, fields)
    }
}

/// See [`Object::decode`].
fn decode(kind: Kind, json: Value, fields: FieldValidation) -> Result<Decoded, Vec<Cause>> {
    let (object, warnings, errors) = decode_and_validate(kind, json, fields);
    finish(object, warnings, errors)
}

/// See [`Object::decode_update`].
fn decode_update(stored: &Object, json: Value, fields: FieldValidation) -> Result<Decoded, Vec<Cause>> {
    let info = stored.kind().info();
    let version = versions(info).find(|version| json["apiVersion"] == info.api_version_as(version));
    let (object, warnings, errors) = decode_and_validate(stored.kind(), json, fields);
    let mut causes = errors.into_causes();
    if let Some(version) = version.filter(|_| object.is_some() && !causes.is_empty()) {
        let (_, _, tolerated) = decode_and_validate(stored.kind(), stored.encode(version), fields);
        let tolerated = tolerated.into_causes();
        causes.retain(|cause| !tolerated.contains(cause));
    }
    match object {
        Some(object) if causes.is_empty() => Ok(Decoded { object, warnings }),
        _ => Err(causes),
    }
}

/// Returns the object, if it can be deserialized, with its warnings and validation errors.
fn decode_and_validate(kind: Kind, json: Value, fields: FieldValidation) -> (Option<Object>, Vec<String>, FieldErrors) {
    let mut errors = FieldErrors::default();
    let Some((version, mut map)) = take_type_meta(kind, json, &mut errors) else {
        return (None, Vec::new(), errors);
    };
    if kind.info().has_status {
        map.shift_remove("status");
    }
    let mut json = Value::Object(map);
    let mut unknown = Unknown::new();
    Shape::of(kind).check(&mut json, &mut String::new(), &mut errors, &mut unknown);
    let mut warnings = report_unknown_fields(unknown, fields, &mut errors);
    let object = read(kind, json, &mut errors).map(|mut object| {
        let meta = object.meta_mut();
        // These fields are only for deferred deletion, which is not supported.
        meta.deletion_timestamp = None;
        meta.deletion_grace_period_seconds = None;
        // The API layer maintains managed fields, and has already extracted the client's value.
        meta.managed_fields = Vec::new();
        object.fill_defaults();
        object.check(version, &mut errors);
        warnings.extend(object.warnings());
        warnings.extend(crate::fields::warnings(&object));
        object
    });
    (object, warnings, errors)
}

/// See [`Object::decode_status`].
fn decode_status(object: &Object, json: Value, fields: FieldValidation) -> Result<Decoded, Vec<Cause>> {
    let kind = object.kind();
    let mut errors = FieldErrors::default();
    let Some((_, mut map)) = take_type_meta(kind, json, &mut errors) else {
        return Err(errors.into_causes());
    };
    let Some(shape) = Shape::of(kind).field("status") else {
        errors.forbidden("status", format_args!("{} has no status", kind.info().name));
        return Err(errors.into_causes());
    };
    let mut status = map.shift_remove("status").unwrap_or_default();
    let mut unknown = Unknown::new();
    if !status.is_null() {
        shape.check(&mut status, &mut "status".to_owned(), &mut errors, &mut unknown);
    }
    let warnings = report_unknown_fields(unknown, fields, &mut errors);
    let mut whole = object.encode(kind.info().version);
    if let Value::Object(fields) = &mut whole {
        fields.shift_remove("status");
        if !status.is_null() {
            fields.insert("status".to_owned(), status);
        }
    }
    let object = read(kind, whole, &mut errors);
    if let Some(object) = &object {
        object.check_status(&mut errors);
    }
    finish(object, warnings, errors)
}

fn finish(object: Option<Object>, warnings: Vec<String>, errors: FieldErrors) -> Result<Decoded, Vec<Cause>> {
    match object {
        Some(object) if errors.is_empty() => Ok(Decoded { object, warnings }),
        _ => Err(errors.into_causes()),
    }
}

/// Removes `apiVersion` and `kind` from the object. Falls back to the storage version if `apiVersion` is invalid.
fn take_type_meta(kind: Kind, json: Value, errors: &mut FieldErrors) -> Option<(&'static str, Map<String, Value>)> {
    let Value::Object(mut map) = json else {
        errors.wrong_type("", "object", &json);
        return None;
    };
    let info = kind.info();
    let version = match map.shift_remove("apiVersion") {
        Some(Value::String(found)) => {
            let version = versions(info).find(|version| info.api_version_as(version) == found);
            if version.is_none() {
                let options: Vec<String> = versions(info).map(|version| info.api_version_as(version)).collect();
                errors.not_supported("apiVersion", &found, &options);
            }
            version
        }
        None | Some(Value::Null) => {
            errors.required("apiVersion", format_args!("must be set: {}", info.api_version()));
            None
        }
        Some(other) => {
            errors.wrong_type("apiVersion", "string", &other);
            None
        }
    };
    match map.shift_remove("kind") {
        Some(Value::String(found)) if found == info.name => {}
        Some(Value::String(found)) => {
            errors.invalid_text("kind", &found, format_args!("must be {}", ShownText(info.name)));
        }
        None | Some(Value::Null) => errors.required("kind", format_args!("must be set: {}", info.name)),
        Some(other) => errors.wrong_type("kind", "string", &other),
    }
    Some((version.unwrap_or(info.version), map))
}

fn versions(info: &'static KindInfo) -> impl Iterator<Item = &'static str> {
    std::iter::once(info.version).chain(info.accepted_versions.iter().copied())
}

/// Turns unknown fields into errors or warnings.
fn report_unknown_fields(unknown: Unknown, fields: FieldValidation, errors: &mut FieldErrors) -> Vec<String> {
    let messages = unknown
        .into_iter()
        .map(|path| (format!("unknown field \"{path}\""), path));
    match fields {
        FieldValidation::Strict => {
            for (message, path) in messages {
                errors.add(path, CauseReason::UnexpectedField, message);
            }
            Vec::new()
        }
        FieldValidation::Warn => messages.map(|(message, _)| message).collect(),
        FieldValidation::Ignore => Vec::new(),
    }
}

/// Deserializes the object. A value that passed the schema check but fails here is reported with its field path.
fn read(kind: Kind, mut json: Value, errors: &mut FieldErrors) -> Option<Object> {
    // Through `Object`, as for log entries and snapshots, so that each kind's deserializer is compiled once.
    json.as_object_mut()?
        .shift_insert(0, "kind".to_owned(), kind.info().name.into());
    let error = match Object::deserialize(&json) {
        Ok(object) => return Some(object),
        Err(error) => error.to_string(),
    };
    // Schema errors have better messages.
    if errors.is_empty() {
        errors.add(path_of(&error, json), CauseReason::FieldValueInvalid, error);
    }
    None
}

/// The path of the value that causes `error`. Serde stops at the first invalid value, so at each level the shortest prefix of the
/// children that fails in the same way ends with it.
fn path_of(error: &str, mut json: Value) -> String {
    let (mut path, mut pointer) = (String::new(), String::new());
    loop {
        let keys: Vec<String> = match json.pointer(&pointer) {
            Some(Value::Object(fields)) => fields.keys().cloned().collect(),
            Some(Value::Array(items)) => (0..items.len()).map(|index| index.to_string()).collect(),
            _ => Vec::new(),
        };
        let fails = |length: usize| {
            let mut prefix = json.clone();
            truncate(prefix.pointer_mut(&pointer), length);
            Object::deserialize(&prefix).is_err_and(|other| other.to_string() == error)
        };
        let length = Vec::from_iter(0..keys.len()).partition_point(|length| !fails(*length));
        let Some(key) = length.checked_sub(1).map(|last| &keys[last]) else {
            return path;
        };
        path += &match json.pointer(&pointer) {
            Some(Value::Array(_)) => format!("[{key}]"),
            _ if path.is_empty() => key.clone(),
            _ => format!(".{key}"),
        };
        truncate(json.pointer_mut(&pointer), length);
        pointer += &format!("/{}", key.replace('~', "~0").replace('/', "~1"));
    }
}

fn truncate(json: Option<&mut Value>, length: usize) {
    match json {
        Some(Value::Object(fields)) => *fields = std::mem::take(fields).into_iter().take(length).collect(),
        Some(Value::Array(items)) => items.truncate(length),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_that_only_the_deserializer_rejects_is_named() {
        let listener = |port| json!({"name": "a", "protocol": "TCP", "port": port});
        let listeners = [listener(json!(1)), listener(json!("x")), listener(json!("x"))];
        let gateway = json!({"metadata": {"name": "a"}, "spec": {"gatewayClassName": "a", "listeners": listeners}});
        let mut errors = FieldErrors::default();
        assert_eq!(read(Kind::Gateway, gateway, &mut errors), None);
        let fields = Vec::from_iter(errors.into_causes().into_iter().map(|cause| cause.field));
        assert_eq!(fields, ["spec.listeners[1].port"]);
    }
}
