//! Applies defaults inside atomic values, which would otherwise differ from the stored value whenever a client omits a
//! default. Granular fields are defaulted when the merged object is decoded, and those defaults have no owner.

use serde_json::{Map, Value};

use super::layout::{Atomic, Layout, StructFields, is_empty_value};
use super::path::PathElement;

/// Applies defaults to every atomic value within `value`.
pub(super) fn default_atomic_values(value: &mut Value, layout: &Layout) {
    match (layout, value) {
        (Layout::Atomic(_), value) => fill(value, layout),
        (Layout::Struct(_) | Layout::Map(_), Value::Object(fields)) => {
            for (name, field) in fields {
                default_atomic_values(field, layout.child(&PathElement::field(name)));
            }
        }
        (Layout::Keyed(_, items), Value::Array(list)) => {
            list.iter_mut().for_each(|item| default_atomic_values(item, items))
        }
        _ => {}
    }
}

/// Replaces each atomic value of a configuration with the live one, if that is what it is once decoding has filled in its defaults.
pub(crate) fn keep_equivalent_values(config: &mut Value, (live, defaulted): (&Value, &Value), layout: &Layout) {
    match (layout, config) {
        (Layout::Atomic(_), value) if !live.is_null() && live == defaulted => value.clone_from(live),
        (Layout::Struct(_) | Layout::Map(_), Value::Object(fields)) => {
            for (name, field) in fields {
                let layout = layout.child(&PathElement::field(name));
                keep_equivalent_values(field, (&live[name], &defaulted[name]), layout);
            }
        }
        _ => {}
    }
}

/// Fills in defaults at every depth.
fn fill(value: &mut Value, layout: &Layout) {
    match (layout, value) {
        (Layout::Struct(named) | Layout::Atomic(Atomic::Struct(named)), Value::Object(fields)) => {
            fill_fields(fields, named);
        }
        (Layout::Map(values), Value::Object(entries)) => entries.values_mut().for_each(|entry| fill(entry, values)),
        (Layout::Keyed(_, items) | Layout::Atomic(Atomic::List(items)), Value::Array(list)) => {
            list.iter_mut().for_each(|item| fill(item, items));
        }
        _ => {}
    }
}

fn fill_fields(fields: &mut Map<String, Value>, named: &StructFields) {
    for (name, field) in named {
        match (fields.get_mut(name), &field.default) {
            (Some(present), _) => fill(present, &field.layout),
            // The API leaves empty arrays and maps out.
            (None, Some(default)) if !is_empty_value(default) => {
                fields.insert(name.clone(), default.clone());
            }
            (None, _) => {}
        }
    }
}
