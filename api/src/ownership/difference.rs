//! Diffs two versions of an object into field sets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::fields::Fields;
use super::layout::{Layout, is_empty_value};
use super::path::PathElement;

/// The fields that differ between two versions.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) added: Fields,
    pub(super) modified: Fields,
    pub(super) removed: Fields,
}

impl Difference {
    /// Compares two versions.
    pub(super) fn between(before: &Value, after: &Value, layout: &Layout) -> Difference {
        let mut difference = Difference::default();
        difference.compare(Some(before), Some(after), layout, &mut Vec::new());
        difference
    }

    /// The added and modified fields.
    pub(super) fn set(&self) -> Fields {
        self.added.union(&self.modified)
    }

    fn compare(&mut self, before: Option<&Value>, after: Option<&Value>, layout: &Layout, path: &mut Vec<PathElement>) {
        let is_empty = |value: Option<&Value>| value.is_none_or(is_empty_value);
        if is_empty(before) && is_empty(after) && layout.omits_empty() {
            return;
        }
        if layout.is_atomic() || (is_empty(before) && is_empty(after)) || !same_container_type(before, after) {
            match (before, after) {
                (None, Some(_)) => self.added.insert(path),
                (Some(_), None) => self.removed.insert(path),
                (before, after) if before != after => self.modified.insert(path),
                _ => {}
            }
            return;
        }
        let (earlier, later) = (children(before, layout), children(after, layout));
        let elements: BTreeSet<&PathElement> = earlier.keys().chain(later.keys()).collect();
        for element in elements {
            path.push(element.clone());
            let (before, after) = (earlier.get(element).copied(), later.get(element).copied());
            self.compare(before, after, layout.child(element), path);
            path.pop();
        }
        match (before, after) {
            (None, Some(_)) => self.added.insert(path),
            (Some(_), None) => self.removed.insert(path),
            _ => {}
        }
    }
}

/// Whether both values are the same kind of container, or one is absent or null.
fn same_container_type(before: Option<&Value>, after: Option<&Value>) -> bool {
    match (before, after) {
        (Some(before), Some(after)) => {
            before.is_null()
                || after.is_null()
                || (before.is_object() && after.is_object())
                || (before.is_array() && after.is_array())
        }
        _ => true,
    }
}

/// A value's direct children. For duplicate keys, the first item wins.
fn children<'a>(value: Option<&'a Value>, layout: &Layout) -> BTreeMap<PathElement, &'a Value> {
    match value {
        Some(Value::Object(fields)) => fields
            .iter()
            .map(|(name, field)| (PathElement::field(name), field))
            .collect(),
        Some(Value::Array(items)) => {
            let named = items.iter().rev();
            named
                .filter_map(|item| Some((layout.item_element(item)?, item)))
                .collect()
        }
        _ => BTreeMap::new(),
    }
}
