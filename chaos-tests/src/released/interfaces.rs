//! An inventory of what a binary offers to programs, one fact a line, taken from the outside.
//!
//! A later binary is compatible if it has every line of the last release's inventory, and no new `required` line about something
//! that the release had.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;

use super::{cli, openapi, runtime};
use crate::repository;

/// Facts, sorted.
pub type Inventory = BTreeSet<String>;

/// Takes the inventory of the binary under test.
pub fn inventory() -> Inventory {
    let mut facts = Inventory::new();
    cli::commands(&mut facts);
    cli::configuration(&mut facts);
    cli::metrics(&mut facts);
    openapi::describe(&mut facts);
    runtime::observe(&mut facts);
    facts
}

/// The inventory of the last release.
pub fn released() -> Inventory {
    let facts = std::fs::read_to_string(file()).expect("an inventory");
    facts.lines().map(str::to_owned).collect()
}

/// Replaces the last release's inventory with that of the binary under test.
pub fn record() {
    let lines = String::from_iter(inventory().iter().map(|fact| format!("{fact}\n")));
    std::fs::write(file(), lines).expect("written");
}

fn file() -> PathBuf {
    repository::root().join("chaos-tests/released/interfaces.txt")
}

/// The incompatible differences between a released inventory and the current one.
pub fn breaks(released: &Inventory, current: &Inventory) -> Vec<String> {
    let gone = released
        .difference(current)
        .filter(|fact| !fact.starts_with("required "));
    let mut breaks: Vec<String> = gone.map(|fact| format!("gone or changed: {fact}")).collect();
    for fact in current.difference(released) {
        let owner = fact.strip_prefix("required ").and_then(|rest| rest.rsplit_once(": "));
        if owner.is_some_and(|(owner, _)| released.contains(owner)) {
            breaks.push(format!("newly {fact}"));
        }
    }
    breaks
}

/// Adds the path and JSON type of every value in a document. A null says nothing about the type.
pub(super) fn add_shape(facts: &mut Inventory, path: &str, value: &Value) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items
                .iter()
                .for_each(|item| add_shape(facts, &format!("{path}[]"), item));
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                add_shape(facts, &format!("{path}.{name}"), field);
            }
            "object"
        }
    };
    facts.insert(format!("{path}: {kind}"));
}

/// The elements of a JSON array; none for anything else.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A JSON string; empty for anything else.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(facts: &[&str]) -> Inventory {
        facts.iter().map(|fact| (*fact).to_owned()).collect()
    }

    #[test]
    fn removals_type_changes_and_new_requirements_break_and_additions_do_not() {
        let released = of(&["command a", "required command a: --x", "schema K.n: integer"]);
        let grown = of(&[
            "command a",
            "command b",
            "required command b: --y",
            "schema K.n: integer",
        ]);
        assert_eq!(breaks(&released, &grown), Vec::<String>::new());
        let broken = of(&["command a", "required command a: --y", "schema K.n: string"]);
        assert_eq!(
            breaks(&released, &broken),
            ["gone or changed: schema K.n: integer", "newly required command a: --y"]
        );
    }
}
