//! An inventory of what a binary offers to programs, one fact a line, taken from the outside.
//!
//! A later binary is compatible if it has every line of a released inventory, and no new `required` line about something that
//! the release had.
//!
//! A release's file has only the additions to the inventory of the release before. A requirement is the only fact that may go
//! away, and its removal is the line `no longer required ...`.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::{cli, openapi, runtime};

/// File of the additions in a release's directory.
pub const FILE: &str = "interfaces.txt";

/// Precedes a fact that the release before had.
const REMOVED: &str = "no longer ";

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

/// The whole inventory of the latest recorded release up to a version.
pub fn of_version(version: &[u32]) -> Inventory {
    let directories = super::directories().into_iter();
    let mut facts = Inventory::new();
    for directory in directories.take_while(|directory| super::version(directory).as_slice() <= version) {
        let additions = std::fs::read_to_string(directory.join(FILE)).expect("an inventory");
        apply(&mut facts, &additions);
    }
    facts
}

/// Writes the file of the binary under test into the new directory of a release, given the inventory of the release before.
pub fn record(into: &Path, previous: &Inventory) {
    let current = inventory();
    assert_eq!(
        breaks(previous, &current),
        Vec::<String>::new(),
        "the release is incompatible"
    );
    std::fs::write(into.join(FILE), additions(previous, &current)).expect("written");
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

fn additions(previous: &Inventory, current: &Inventory) -> String {
    let added = current.difference(previous).map(|fact| format!("{fact}\n"));
    let removed = previous.difference(current).map(|fact| format!("{REMOVED}{fact}\n"));
    added.chain(removed).collect()
}

/// The inverse of [`additions`].
fn apply(facts: &mut Inventory, additions: &str) {
    for line in additions.lines() {
        let has_changed = match line.strip_prefix(REMOVED) {
            Some(fact) => fact.starts_with("required ") && facts.remove(fact),
            None => facts.insert(line.to_owned()),
        };
        assert!(has_changed, "not an addition to the release before: {line}");
    }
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
    fn additions_restore_the_inventory_without_a_dropped_requirement() {
        let mut facts = of(&["command a", "required command a: --x"]);
        let next = of(&["command a", "command b"]);
        let file = additions(&facts, &next);
        assert_eq!(file, "command b\nno longer required command a: --x\n");
        apply(&mut facts, &file);
        assert_eq!(facts, next);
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
