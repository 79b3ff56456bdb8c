//! Prunes fields that a manager no longer applies and no other manager owns.

use serde_json::Value;

use super::fields::Fields;
use super::fields_of::fields_of;
use super::layout::{Layout, is_empty_value};
use super::path::PathElement;

/// Removes the fields in `last`, the manager's previous set, that are no longer `owned` by any manager. A list item is
/// removed when the item itself loses its last owner. Emptied containers become null.
pub(super) fn prune(merged: &Value, last: &Fields, owned: &Fields, layout: &Layout) -> Value {
    if last.is_empty() {
        return merged.clone();
    }
    let named = |fields: &Fields| fields.with_named_fields(layout);
    let all = named(&fields_of(merged, layout));
    let last = named(last);
    let without_last = remove(merged, &last, layout);
    let kept = named(&fields_of(&without_last, layout)).union(&named(owned));
    let with_owned = remove(merged, &all.difference(&kept), layout);
    let kept = named(&fields_of(&with_owned, layout));
    remove(merged, &all.difference(&kept).intersection(&last), layout)
}

/// Removes the given fields. An emptied container becomes null.
fn remove(value: &Value, to_remove: &Fields, layout: &Layout) -> Value {
    if layout.is_atomic() {
        return value.clone();
    }
    match value {
        Value::Object(fields) => {
            let left = fields.iter().filter_map(|(name, field)| {
                let element = PathElement::field(name);
                if to_remove.has(&element) {
                    return None;
                }
                let left = match to_remove.child(&element) {
                    Some(child) => remove(field, child, layout.child(&element)),
                    None => field.clone(),
                };
                Some((name.clone(), left))
            });
            null_if_empty(value, Value::Object(left.collect()))
        }
        Value::Array(items) => {
            let left = items.iter().filter_map(|item| {
                let Some(element) = layout.item_element(item) else {
                    return Some(item.clone());
                };
                if to_remove.has(&element) {
                    return None;
                }
                match to_remove.child(&element) {
                    Some(child) => Some(remove(item, child, layout.child(&element))).filter(|left| !left.is_null()),
                    None => Some(item.clone()),
                }
            });
            null_if_empty(value, Value::Array(left.collect()))
        }
        scalar => scalar.clone(),
    }
}

fn null_if_empty(before: &Value, left: Value) -> Value {
    if is_empty_value(&left) && !is_empty_value(before) {
        Value::Null
    } else {
        left
    }
}

/// Drops null fields, as the API does when it reads an object.
pub(super) fn without_null(value: Value) -> Value {
    match value {
        Value::Object(fields) => Value::Object(
            fields
                .into_iter()
                .filter(|(_, field)| !field.is_null())
                .map(|(name, field)| (name, without_null(field)))
                .collect(),
        ),
        Value::Array(items) => items.into_iter().map(without_null).collect(),
        scalar => scalar,
    }
}
