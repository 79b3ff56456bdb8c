//! The fields of a stored object that a service manages, according to `metadata.managedFields`.

use guideway_resources::meta::ObjectMeta;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{APPLY_MANAGER, LABEL, MANAGER};

/// The `FieldsV1` sets of the service's fields in `spec`.
#[derive(Default)]
pub(crate) struct Applied(Vec<Value>);

impl Applied {
    pub(crate) fn of(metadata: &ObjectMeta) -> Applied {
        let managers = std::iter::once(MANAGER).chain(is_exported(metadata).then_some(APPLY_MANAGER));
        let sets = managers.filter_map(|manager| fields_of(metadata, manager)?.get_mut("f:spec").map(Value::take));
        Applied(sets.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, field: &str) -> bool {
        self.0.iter().any(|set| set.get(format!("f:{field}")).is_some())
    }

    pub(crate) fn has_listener(&self, name: &str) -> bool {
        let key = format!("k:{}", json!({ "name": name }));
        self.0.iter().any(|set| set["f:listeners"].get(&key).is_some())
    }

    /// The patch that would apply these fields of `spec` again.
    pub(crate) fn patch(&self, spec: &impl Serialize) -> Value {
        extract(&json!(spec), &self.0)
    }
}

/// The `FieldsV1` set of a manager.
pub(crate) fn fields_of(metadata: &ObjectMeta, manager: &str) -> Option<Value> {
    let entry = metadata.managed_fields.iter().find(|entry| entry.manager == manager)?;
    Some(entry.fields.to_json())
}

/// Whether `guideway apply` has written the whole object, with the service's label, as it does from an export.
pub(crate) fn is_exported(metadata: &ObjectMeta) -> bool {
    fields_of(metadata, APPLY_MANAGER)
        .is_some_and(|set| set["f:metadata"]["f:labels"].get(format!("f:{LABEL}")).is_some())
}

/// Whether a field manager other than those of the service has written a part of `spec`.
pub(crate) fn has_other_managers(metadata: &ObjectMeta) -> bool {
    metadata.managed_fields.iter().any(|entry| {
        let is_own = entry.manager == MANAGER || (entry.manager == APPLY_MANAGER && is_exported(metadata));
        !is_own && entry.fields.to_json().get("f:spec").is_some()
    })
}

/// The fields of `value` that one of the `FieldsV1` sets lists. Lists are taken whole.
fn extract(value: &Value, sets: &[Value]) -> Value {
    let Value::Object(fields) = value else {
        return value.clone();
    };
    let listed = fields.iter().filter_map(|(name, field)| {
        let inner = Vec::from_iter(sets.iter().filter_map(|set| set.get(format!("f:{name}")).cloned()));
        (!inner.is_empty()).then(|| (name.clone(), extract(field, &inner)))
    });
    Value::Object(listed.collect())
}
