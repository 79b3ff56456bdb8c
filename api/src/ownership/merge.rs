//! Merges an apply configuration into an object.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::layout::{Layout, is_empty_value};
use super::path::PathElement;

/// Merges `config` into `live`. List items follow the order of `config`; an item only in `live` stays before the next
/// shared item.
pub(super) fn merge(live: &Value, config: &Value, layout: &Layout) -> Value {
    if layout.is_atomic() || (is_empty_value(live) && is_empty_value(config)) {
        return config.clone();
    }
    match (live, config) {
        (Value::Object(live), Value::Object(config)) => Value::Object(merge_fields(live, config, layout)),
        (Value::Array(live), Value::Array(config)) => Value::Array(merge_items(live, config, layout)),
        (_, config) => config.clone(),
    }
}

fn merge_fields(live: &Map<String, Value>, config: &Map<String, Value>, layout: &Layout) -> Map<String, Value> {
    let mut merged = live.clone();
    for (name, field) in config {
        match merged.get_mut(name) {
            Some(present) => *present = merge(present, field, layout.child(&PathElement::field(name))),
            None => {
                merged.insert(name.clone(), field.clone());
            }
        }
    }
    merged
}

fn merge_items(live: &[Value], config: &[Value], layout: &Layout) -> Vec<Value> {
    let named = |items: &[Value]| -> Vec<(PathElement, Value)> {
        let named = items.iter();
        named
            .filter_map(|item| Some((layout.item_element(item)?, item.clone())))
            .collect()
    };
    let (live, config) = (named(live), named(config));
    let positions: BTreeMap<&PathElement, usize> = live
        .iter()
        .enumerate()
        .rev()
        .map(|(at, (element, _))| (element, at))
        .collect();
    let wanted: BTreeMap<&PathElement, ()> = config.iter().map(|(element, _)| (element, ())).collect();
    let mut merged = Vec::new();
    let mut next_live = 0;
    for (at, (element, item)) in config.iter().enumerate() {
        let next_shared = config[at..]
            .iter()
            .map(|(element, _)| element)
            .find(|element| positions.contains_key(element));
        while let Some((live_step, live_item)) = live.get(next_live) {
            if !wanted.contains_key(live_step) {
                merged.push(live_item.clone());
            } else if Some(live_step) == next_shared {
                break;
            }
            next_live += 1;
        }
        merged.push(match positions.get(element) {
            Some(position) => merge(&live[*position].1, item, layout.child(element)),
            None => item.clone(),
        });
    }
    let rest = live.into_iter().skip(next_live);
    merged.extend(
        rest.filter(|(element, _)| !wanted.contains_key(element))
            .map(|(_, item)| item),
    );
    merged
}
