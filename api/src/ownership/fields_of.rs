//! The fields that a value sets.

use serde_json::Value;

use super::fields::Fields;
use super::layout::{Layout, is_empty_value};
use super::path::PathElement;

/// The fields that `value` sets: its leaves, the items of its lists, keys of maps, and
/// objects that are there but empty.
pub(super) fn fields_of(value: &Value, layout: &Layout) -> Fields {
    let mut found = Fields::default();
    collect(value, layout, &mut Vec::new(), &mut found);
    found
}

fn collect(value: &Value, layout: &Layout, path: &mut Vec<PathElement>, found: &mut Fields) {
    match (layout, value) {
        (Layout::Struct(_) | Layout::Map(_), Value::Object(fields)) => {
            for (name, field) in fields {
                let element = PathElement::field(name);
                let child = layout.child(&element);
                let own = (is_empty_value(field) && !child.omits_empty()) || !layout.names(&element);
                path.push(element);
                collect(field, child, path, found);
                if own {
                    found.insert(path);
                }
                path.pop();
            }
        }
        (Layout::Keyed(_, items), Value::Array(list)) => {
            for item in list {
                if let Some(element) = layout.item_element(item) {
                    path.push(element);
                    collect(item, items, path, found);
                    found.insert(path);
                    path.pop();
                }
            }
        }
        (Layout::Set, Value::Array(list)) => {
            for element in list.iter().filter_map(|item| layout.item_element(item)) {
                path.push(element);
                found.insert(path);
                path.pop();
            }
        }
        (_, Value::Null) if !layout.is_atomic() => {}
        _ => found.insert(path),
    }
}
