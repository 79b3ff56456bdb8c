//! Gives the service that has exactly some parts.
//!
//! It reads a candidate from the parts, and keeps it only if [`expand`] gives those parts again. So it cannot lose a setting.

mod candidate;

use std::sync::Arc;

use guideway_resources::meta::Uid;
use guideway_resources::object::spec_equal;
use guideway_resources::resource::{
    BackendTrafficPolicySpec, ClientTrafficPolicySpec, ExposedService, ExposedServiceSpec,
};
use guideway_resources::{Kind, Object, ObjectKey};
use serde::Deserialize;
use serde_json::{Value, json};

use self::candidate::Parts;
use crate::{Naming, expand, listeners, settings};

/// Why no service has exactly these parts.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// A part that the service would have does not exist.
    #[error("{0} is missing")]
    Missing(ObjectKey),
    /// The service would not have this object.
    #[error("a service has no part like {0}")]
    Surplus(ObjectKey),
    /// A part has a value that the service cannot give it.
    #[error("no field of a service gives {part} its {field}")]
    Different {
        /// The part.
        part: ObjectKey,
        /// The first path that differs.
        field: String,
    },
    /// The parts' settings break a rule of services.
    #[error("it would be invalid: {0}")]
    Invalid(String),
}

/// The shortest service that expands to `parts`. `base` has its metadata, and the spelling of the fields whose meaning stays.
///
/// # Errors
/// There is no such service.
pub fn collapse(base: &ExposedService, parts: &[&Object]) -> Result<ExposedService, Mismatch> {
    let unchanged = ExposedService {
        metadata: Parts::of(&base.metadata, parts)?.metadata(&base.metadata),
        spec: base.spec.clone(),
    };
    if mismatch(&unchanged, parts).is_none() {
        return Ok(unchanged);
    }
    let mut service = shortest(base, parts)?;
    let Ok(earlier) = expand(base, Naming::Fields) else {
        return Ok(service);
    };
    if let Ok(before) = shortest(base, &Vec::from_iter(&earlier.parts)) {
        let respelt = ExposedService {
            metadata: service.metadata.clone(),
            spec: with_changes(&base.spec, &before.spec, &service.spec),
        };
        if mismatch(&respelt, parts).is_none() {
            service = respelt;
        }
    }
    Ok(service)
}

/// Like [`collapse`] for a service that exists only as its parts. Its UID and its age are those of its Gateway, and its version is the
/// newest of any part.
///
/// # Errors
/// There is no such service.
pub fn collapse_unstored(key: &ObjectKey, parts: &[&Object]) -> Result<ExposedService, Mismatch> {
    let mut base = ExposedService::default();
    let metadata = &mut base.metadata;
    metadata.namespace.clone_from(&key.namespace);
    metadata.name.clone_from(&key.name);
    metadata.generation = 1;
    for part in parts {
        let of_part = part.meta();
        metadata.resource_version = metadata.resource_version.max(of_part.resource_version);
        if part.kind() == Kind::Gateway {
            metadata.uid = Uid(format!("exposedservice-{}", of_part.uid.0));
            metadata.creation_timestamp = of_part.creation_timestamp;
        }
    }
    shortest(&base, parts)
}

/// How `parts` differ from those of a service, if they do.
pub fn mismatch(service: &ExposedService, parts: &[&Object]) -> Option<Mismatch> {
    let wanted = match expand(service, Naming::Fields) {
        Ok(expansion) => expansion.parts,
        Err(error) => return Some(Mismatch::Invalid(error.to_string())),
    };
    for part in &wanted {
        let key = part.key();
        match parts.iter().find(|found| found.key() == key) {
            None if has_no_settings(part) => {}
            None => return Some(Mismatch::Missing(key)),
            Some(found) if is_same_part(found, part) => {}
            Some(found) => {
                let field = different_field(found, part);
                return Some(Mismatch::Different { part: key, field });
            }
        }
    }
    let is_wanted = |found: &Object| wanted.iter().any(|part| part.key() == found.key());
    let surplus = parts.iter().find(|found| !is_wanted(found) && !has_no_settings(found));
    surplus.map(|found| Mismatch::Surplus(found.key()))
}

/// The path of the first setting in which two versions of a part differ.
pub(crate) fn different_field(one: &Object, other: &Object) -> String {
    let [one, other] = [one, other].map(|part| normalized(part).encode("")["spec"].take());
    first_difference(&one, &other, "spec")
}

/// Whether two versions of a part configure the same.
pub(crate) fn is_same_part(one: &Object, other: &Object) -> bool {
    spec_equal(one, other) || spec_equal(&normalized(one), &normalized(other))
}

/// Whether an object is a traffic policy with nothing but its targets, which is the same as none.
pub fn has_no_settings(object: &Object) -> bool {
    match object {
        Object::BackendTrafficPolicy(policy) => {
            let empty = BackendTrafficPolicySpec {
                target_refs: policy.spec.target_refs.clone(),
                ..BackendTrafficPolicySpec::default()
            };
            policy.spec == empty
        }
        Object::ClientTrafficPolicy(policy) => {
            let empty = ClientTrafficPolicySpec {
                target_refs: policy.spec.target_refs.clone(),
                ..ClientTrafficPolicySpec::default()
            };
            policy.spec == empty
        }
        _ => false,
    }
}

/// A part without what does not configure it: orders that have no meaning, and the request to renew a certificate.
fn normalized(part: &Object) -> Object {
    let mut part = part.clone();
    match &mut part {
        Object::Gateway(gateway) => {
            let listeners = &mut Arc::make_mut(gateway).spec.listeners;
            listeners.sort_by(|one, other| one.name.cmp(&other.name));
        }
        Object::Backend(backend) => Arc::make_mut(backend)
            .spec
            .endpoints
            .sort_by_key(|endpoint| endpoint.backup),
        Object::AcmeCertificate(certificate) => Arc::make_mut(certificate).spec.renew_at = None,
        _ => {}
    }
    part
}

fn first_difference(one: &Value, other: &Value, path: &str) -> String {
    let (Value::Object(ones), Value::Object(others)) = (one, other) else {
        return path.to_owned();
    };
    match ones.keys().chain(others.keys()).find(|name| one[name] != other[name]) {
        Some(name) => first_difference(&one[name], &other[name], &format!("{path}.{name}")),
        None => path.to_owned(),
    }
}

fn shortest(base: &ExposedService, objects: &[&Object]) -> Result<ExposedService, Mismatch> {
    let parts = Parts::of(&base.metadata, objects)?;
    let mut service = ExposedService {
        metadata: parts.metadata(&base.metadata),
        spec: parts.own_fields(),
    };
    listeners::annotate(&mut service, &parts.listener_names());
    if mismatch(&service, objects).is_none() {
        return Ok(service);
    }
    parts.add_other_settings(&mut service.spec);
    listeners::annotate(&mut service, &parts.listener_names());
    if let Some(found) = mismatch(&service, objects) {
        // The short form of a check implies settings, such as the server name of its TLS, that this check may lack.
        let mut without_short_form = service.clone();
        without_short_form.spec.check = None;
        // The policy may have another type of probe than the Backend, which then has the default one.
        let mut with_default_check = service.clone();
        with_default_check.spec.backend.shift_remove("healthCheck");
        let mut others = [without_short_form, with_default_check].into_iter();
        service = others.find(|other| mismatch(other, objects).is_none()).ok_or(found)?;
    }
    for field in ExposedServiceSpec::EMBEDDED {
        remove_defaults(&mut service, field, objects);
    }
    Ok(service)
}

/// Removes the setting at a path if the parts stay the same, and otherwise tries those inside it.
fn remove_defaults(service: &mut ExposedService, path: &str, parts: &[&Object]) {
    let Value::Object(mut spec) = json!(service.spec) else {
        return;
    };
    let inner = match settings::get(&spec, path) {
        Some(Value::Object(fields)) => Vec::from_iter(fields.keys().cloned()),
        Some(_) => Vec::new(),
        None => return,
    };
    settings::remove(&mut spec, path);
    if let Ok(spec) = ExposedServiceSpec::deserialize(Value::Object(spec)) {
        let longer = std::mem::replace(&mut service.spec, spec);
        if mismatch(service, parts).is_none() {
            return;
        }
        service.spec = longer;
    }
    for name in inner {
        remove_defaults(service, &format!("{path}.{name}"), parts);
    }
}

/// `written`, with the fields that differ between `before` and `after`.
fn with_changes(
    written: &ExposedServiceSpec,
    before: &ExposedServiceSpec,
    after: &ExposedServiceSpec,
) -> ExposedServiceSpec {
    let [mut spec, before, changed] = [written, before, after].map(|spec| json!(spec));
    let names = [&before, &changed].into_iter().filter_map(Value::as_object).flatten();
    for (name, _) in names {
        if before[name] != changed[name] {
            spec[name] = changed[name].clone();
        }
    }
    if let Value::Object(fields) = &mut spec {
        fields.retain(|_, value| !value.is_null());
    }
    ExposedServiceSpec::deserialize(spec).unwrap_or_else(|_| after.clone())
}
