//! Decodes the object of a write, with the path's fields and its preconditions.

use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_resources::object::FieldValidation;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object};
use serde_json::{Map, Value};

use crate::catalog::{Resource, api_version};
use crate::http::body::Payload;
use crate::http::document::SEVERAL_DOCUMENTS;
use crate::http::query::WriteParameters;
use crate::http::status::{Status, format_cause};
use crate::request::target::Target;
use crate::rest::managed_fields::take_managed_fields;
use crate::rest::services;

/// Optimistic concurrency preconditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Preconditions {
    /// The expected `resourceVersion`; `None` for any.
    pub(crate) version: Option<u64>,
    /// The expected UID; `None` for any.
    pub(crate) uid: Option<Uid>,
}

/// Parses a body and fills in the fields from the path. Returns its `managedFields` separately.
pub(crate) fn received(
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
    warnings: &mut Vec<String>,
) -> Result<(Value, Option<Value>), Status> {
    let mut body = payload.object(parameters.fields, warnings)?;
    fill_from_path(target, &mut body)?;
    let sent = take_managed_fields(&mut body);
    Ok((body, sent))
}

/// Fills in `apiVersion`, `kind`, namespace and name from the path; refuses a body that says otherwise.
pub(crate) fn fill_from_path(target: &Target, body: &mut Value) -> Result<(), Status> {
    let Value::Object(fields) = body else {
        return Err(Status::bad_request("the body is not an object"));
    };
    if fields.get("kind").is_some_and(|kind| kind == "List") {
        return Err(Status::bad_request(SEVERAL_DOCUMENTS));
    }
    let expected = api_version(target.resource.group, target.version);
    fill(fields, "apiVersion", &expected).map_err(|found| {
        Status::bad_request(format!(
            "the API version in the data ({found}) does not match the expected API version ({expected})"
        ))
    })?;
    let kind = target.resource.name;
    fill(fields, "kind", kind).map_err(|found| {
        Status::bad_request(format!(
            "the kind in the data ({found}) does not match the expected kind ({kind})"
        ))
    })?;
    let metadata = fields.entry("metadata").or_insert(Value::Null);
    if metadata.is_null() {
        *metadata = Value::Object(Map::new());
    }
    let Value::Object(metadata) = metadata else {
        return Ok(());
    };
    if !target.resource.namespaced {
        // Kustomize adds a namespace to every kind that it does not know.
        metadata.remove("namespace");
    }
    let namespace = target.namespace.as_deref().unwrap_or_default();
    fill(metadata, "namespace", namespace).map_err(|found| {
        Status::bad_request(format!(
            "the namespace of the provided object ({found}) does not match the namespace sent on the request \
             ({namespace:?})"
        ))
    })?;
    if let Some(name) = &target.name {
        fill(metadata, "name", name).map_err(|found| {
            Status::bad_request(format!(
                "the name of the object ({found}) does not match the name on the URL ({name})"
            ))
        })?;
    }
    Ok(())
}

/// Sets an absent or empty field, or returns the conflicting value. Decoding reports wrong types later.
fn fill(fields: &mut Map<String, Value>, name: &str, expected: &str) -> Result<(), String> {
    match fields.get(name) {
        None | Some(Value::Null) => {}
        Some(Value::String(found)) if found.is_empty() => {}
        Some(Value::String(found)) if found == expected => return Ok(()),
        Some(Value::String(found)) => return Err(found.clone()),
        Some(_) => return Ok(()),
    }
    if expected.is_empty() {
        fields.remove(name);
    } else {
        fields.insert(name.to_owned(), Value::from(expected));
    }
    Ok(())
}

/// Decodes, defaults and validates everything but status.
pub(crate) fn decode(
    target: &Target,
    kind: Kind,
    mut body: Value,
    fields: FieldValidation,
    warnings: &mut Vec<String>,
) -> Result<Object, Status> {
    services::check_body(target, &mut body)?;
    let name = metadata_text(&body, "name").to_owned();
    let decoded = Object::decode(kind, body, fields).map_err(|causes| undecodable(target, &name, causes))?;
    warnings.extend(decoded.warnings);
    Ok(decoded.object)
}

/// Like [`decode`], for an update of `stored`.
pub(crate) fn decode_update(
    target: &Target,
    stored: &Object,
    mut body: Value,
    fields: FieldValidation,
    warnings: &mut Vec<String>,
) -> Result<Object, Status> {
    services::check_body(target, &mut body)?;
    let mut decoded = stored
        .decode_update(body, fields)
        .map_err(|causes| undecodable(target, target.name(), causes))?;
    services::keep_names(&mut decoded.object, stored);
    warnings.extend(decoded.warnings);
    Ok(decoded.object)
}

/// `stored` with the status of `body`.
pub(crate) fn decode_status(
    target: &Target,
    stored: &Object,
    body: Value,
    fields: FieldValidation,
    warnings: &mut Vec<String>,
) -> Result<Object, Status> {
    let decoded = stored
        .decode_status(body, fields)
        .map_err(|causes| undecodable(target, target.name(), causes))?;
    warnings.extend(decoded.warnings);
    Ok(decoded.object)
}

/// `metadata.resourceVersion` and `metadata.uid` of a body.
pub(crate) fn preconditions(body: &Value) -> Result<Preconditions, Status> {
    let version = match metadata_text(body, "resourceVersion") {
        "" => None,
        text => Some(parse_version("metadata.resourceVersion", text)?).filter(|version| *version > 0),
    };
    let uid = Some(metadata_text(body, "uid")).filter(|uid| !uid.is_empty());
    Ok(Preconditions {
        version,
        uid: uid.map(|uid| Uid(uid.to_owned())),
    })
}

/// Fails with 409 if the stored version or UID differs from the expected one.
pub(crate) fn check_preconditions(target: &Target, seen: &Preconditions, meta: &ObjectMeta) -> Result<(), Status> {
    if seen.version.is_some_and(|version| version != meta.resource_version) {
        return Err(Status::conflict(
            &target.resource,
            target.name(),
            "the object has been modified; please apply your changes to the latest version and try again",
        ));
    }
    if seen.uid.as_ref().is_some_and(|uid| *uid != meta.uid) {
        return Err(Status::conflict(
            &target.resource,
            target.name(),
            "Precondition failed: the UID in the request does not match the object's UID",
        ));
    }
    Ok(())
}

/// Parses a `resourceVersion`.
pub(crate) fn parse_version(field: &str, text: &str) -> Result<u64, Status> {
    text.parse()
        .map_err(|_| Status::bad_request(format!("{field}: {text:?} is not a valid resourceVersion")))
}

/// A text field of `metadata`; empty if absent.
pub(crate) fn metadata_text<'a>(body: &'a Value, field: &str) -> &'a str {
    body["metadata"][field].as_str().unwrap_or_default()
}

/// The error for unknown fields.
pub(crate) fn unknown_fields(target: &Target, paths: &[String]) -> Status {
    let causes = paths.iter().map(|path| Cause {
        field: path.clone(),
        reason: CauseReason::UnexpectedField,
        message: format!("unknown field {path:?}"),
    });
    undecodable(target, target.name(), causes.collect())
}

/// As in Kubernetes, unknown fields give 400 and other validation errors 422.
fn undecodable(target: &Target, name: &str, causes: Vec<Cause>) -> Status {
    let Resource { name: kind, .. } = target.resource;
    if !causes.iter().any(|cause| cause.reason == CauseReason::UnexpectedField) {
        return Status::invalid(&target.resource, name, causes);
    }
    let errors: Vec<String> = causes
        .iter()
        .map(|cause| match cause.reason {
            CauseReason::UnexpectedField => format!("unknown field {:?}", cause.field),
            _ => format_cause(cause),
        })
        .collect();
    let (errors, version) = (errors.join(", "), &target.version);
    Status::bad_request(match target.resource.group {
        "guideway.dev" => format!("{kind} {name:?}: {errors}; correct or remove it"),
        // These kinds are Kubernetes' too, and so is the message.
        _ => format!("{kind} in version {version:?} cannot be handled as a {kind}: strict decoding error: {errors}"),
    })
    .about(target.resource.group, kind, name)
    .with_causes(causes)
}
