//! The part of the inventory that the command line prints: commands, flags, configuration keys and metric names.

use std::process::Command;

use super::interfaces::Inventory;
use crate::{binary, program};

/// Commands that `--help` does not list.
const HIDDEN: [&str; 2] = ["metrics-reference", "openapi-reference"];

/// The sections of `guideway -h` that are no group of commands.
const OTHER_SECTIONS: [&str; 3] = ["Options:", "Getting started:", "Exit codes:"];

/// The standard output of the binary for these arguments.
pub(super) fn printed(arguments: &[&str]) -> String {
    program::must(Command::new(binary::guideway()).args(arguments))
}

/// Every command with its flags, arguments, environment variables and accepted values.
pub(super) fn commands(facts: &mut Inventory) {
    command(facts, &[]);
    for hidden in HIDDEN {
        command(facts, &[hidden]);
    }
}

fn command(facts: &mut Inventory, path: &[&str]) {
    let name = [&["guideway"], path].concat().join(" ");
    facts.insert(format!("command {name}"));
    // The short help has one line for each flag.
    let help = printed(&[path, &["-h"]].concat());
    let (mut section, mut arguments, mut subject) = ("", 0, String::new());
    for line in help.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let Some(first) = words.first() else { continue };
        let is_entry = line.len() - line.trim_start().len() <= 6;
        if *first == "Usage:" {
            add_required(facts, &name, &words);
        } else if !line.starts_with(' ') {
            section = line;
        } else if is_entry && (section == "Commands:" || (path.is_empty() && !OTHER_SECTIONS.contains(&section))) {
            command(facts, &[path, &[first]].concat());
        } else if section == "Arguments:" && is_entry {
            arguments += 1;
            subject = format!("argument {name} #{arguments}");
            facts.insert(subject.clone());
        } else if first.starts_with('-') && is_entry {
            subject = add_flag(facts, &name, line);
        }
        for (label, what) in [("[possible values: ", "accepts"), ("[env: ", "reads")] {
            let listed = line
                .split_once(label)
                .and_then(|(_, rest)| rest.split([']', '=']).next());
            for value in listed.into_iter().flat_map(|listed| listed.split(", ")) {
                facts.insert(format!("{subject} {what} {value}"));
            }
        }
    }
}

/// Adds the short and long form of a flag, and whether it takes a value; returns the fact's subject.
fn add_flag(facts: &mut Inventory, command: &str, line: &str) -> String {
    let signature = line.trim_start().split("  ").next().unwrap_or_default();
    let kind = if signature.contains('<') { "value" } else { "switch" };
    let mut subject = String::new();
    for flag in signature.split([' ', ',']).filter(|word| word.starts_with('-')) {
        subject = format!("flag {command} {flag}");
        facts.insert(format!("{subject}: {kind}"));
    }
    subject
}

/// Flags and arguments that the usage line shows outside brackets.
fn add_required(facts: &mut Inventory, command: &str, usage: &[&str]) {
    let mut arguments = 0;
    for pair in usage.windows(2) {
        if pair[1].starts_with("--") {
            facts.insert(format!("required command {command}: {}", pair[1]));
        } else if pair[1].starts_with('<') && !pair[0].starts_with("--") {
            arguments += 1;
            facts.insert(format!("required command {command}: argument #{arguments}"));
        }
    }
}

/// Every configuration key with the TOML type of its default.
pub(super) fn configuration(facts: &mut Inventory) {
    let mut table = String::new();
    for line in printed(&["check-config", "--explain"]).lines() {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            table = format!("{name}.");
        } else if let Some((key, value)) = line.split_once(" = ").filter(|_| !line.starts_with('#')) {
            let kind = match value.chars().next() {
                Some('"') => "string",
                Some('[') => "array",
                Some('t' | 'f') => "boolean",
                _ => "integer",
            };
            facts.insert(format!("config {table}{key}: {kind}"));
        }
    }
}

/// Every metric with its type and unit, and the labels that the reference lists.
pub(super) fn metrics(facts: &mut Inventory) {
    for line in printed(&["metrics-reference"]).lines() {
        let cells: Vec<&str> = line.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
        let ["", name, kind, unit, ..] = cells.as_slice() else {
            continue;
        };
        if !name.starts_with("guideway_") && !name.starts_with("process_") {
            continue;
        }
        facts.insert(format!("metric {name}: {kind} {unit}").trim_end().to_owned());
        let labels = line
            .split_once("(labels: ")
            .and_then(|(_, rest)| rest.split(')').next());
        for label in labels.into_iter().flat_map(|labels| labels.split(", ")) {
            facts.insert(format!("metric {name} label {label}"));
        }
    }
}
