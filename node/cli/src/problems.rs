//! Prints problems so that one cause takes one entry, however many objects, conditions and nodes report it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_client::addresses::GROUP;
use guideway_client::list::matching;
use guideway_client::{Client, RequestError};
use guideway_system::text::percent::encoded;
use serde::Serialize;
use serde_json::Value;

use crate::output::first_names;

/// A problem from the traffic statistics.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Problem {
    /// Route, Listener, Namespace or Cluster.
    pub(super) scope: String,
    pub(super) object: String,
    pub(super) reason: String,
    pub(super) message: String,
}

impl Problem {
    pub(super) fn entry(&self) -> [String; 3] {
        [&self.object, &self.reason, &self.message].map(String::clone)
    }
}

/// The problems in the TrafficStats that match a field selector, in one namespace or in all.
pub(super) async fn fetch(
    client: &Client,
    namespace: Option<&str>,
    selector: &str,
) -> Result<Vec<Problem>, RequestError> {
    let place = namespace
        .map(|name| format!("/namespaces/{}", encoded(name)))
        .unwrap_or_default();
    let selector = format!("status.state!=Up,{selector}");
    let items = matching(client, &format!("{GROUP}{place}/trafficstats"), Some(&selector)).await?;
    Ok(items.iter().flat_map(of_stats).collect())
}

/// The problems of one TrafficStats object.
pub(super) fn of_stats(item: &Value) -> impl Iterator<Item = Problem> {
    let (spec, text) = (&item["spec"], |value: &Value| {
        value.as_str().unwrap_or_default().to_owned()
    });
    let listener = ["namespace", "gateway", "name"].map(|part| text(&spec["listener"][part]));
    let object = match spec["scope"].as_str() {
        Some("Route") => format!("{} {}", text(&spec["routeKind"]), text(&spec["route"])),
        Some("Listener") => format!("listener {}", listener.join("/")),
        Some("Namespace") => format!("namespace {}", text(&item["metadata"]["namespace"])),
        _ => "cluster".to_owned(),
    };
    let problems = item["status"]["problems"].as_array().into_iter().flatten();
    problems.map(move |problem| Problem {
        scope: text(&spec["scope"]),
        object: object.clone(),
        reason: text(&problem["reason"]),
        message: text(&problem["message"]),
    })
}

/// One indented line for each cause, from entries of object, reason and message. Further objects with that cause are only named.
pub(super) fn grouped(entries: impl IntoIterator<Item = [String; 3]>) -> String {
    grouped_since(entries.into_iter().map(|entry| (entry, None)))
}

/// Like [`grouped`], with the start of each entry.
pub(super) fn grouped_since<'a>(entries: impl IntoIterator<Item = ([String; 3], Option<&'a str>)>) -> String {
    let (mut groups, mut positions) = (Vec::<([String; 3], BTreeSet<String>)>::new(), BTreeMap::new());
    for ([object, reason, message], since) in entries {
        let mut message = once_for_all_nodes(&message);
        let position = *positions.entry(cause(&message)).or_insert(groups.len());
        message.extend(since.map(|since| format!(" (since {since})")));
        match groups.get_mut(position) {
            Some(([first, ..], others)) => others.extend((*first != object).then_some(object)),
            None => groups.push(([object, reason, message], BTreeSet::new())),
        }
    }
    let mut lines = Vec::new();
    for (entry, others) in groups {
        lines.push(format!("  {}", entry.join(": ")));
        if !others.is_empty() {
            lines.push(format!("    also: {}", first_names(&Vec::from_iter(others))));
        }
    }
    lines
        .iter()
        .map(|line| line.replace(char::is_control, " ") + "\n")
        .collect()
}

/// A message without the listener and the addresses that it is about.
fn cause(message: &str) -> String {
    let unprefixed = message
        .strip_prefix("listener \"")
        .and_then(|rest| rest.split_once("\": "));
    let is_address = |word: &&str| {
        let word = word.trim_end_matches([':', ',', ';']);
        word.parse::<IpAddr>().is_ok() || word.parse::<SocketAddr>().is_ok()
    };
    let message = unprefixed.map_or(message, |(_, rest)| rest);
    // This remedy names its object, and says nothing about the cause.
    let words = message
        .split("; correct that; `guideway describe")
        .next()
        .unwrap_or(message)
        .split(' ');
    Vec::from_iter(words.filter(|word| !is_address(word))).join(" ")
}

/// Shortens `node "a" X; node "b" X` to `node "a" X (also "b")`.
fn once_for_all_nodes(message: &str) -> String {
    let Some((prefix, rest)) = message.split_once("node \"") else {
        return message.to_owned();
    };
    let mut clauses: Vec<(&str, &str, BTreeSet<String>)> = Vec::new();
    for clause in rest.split("; node \"") {
        let Some((node, text)) = clause.split_once('"') else {
            return message.to_owned();
        };
        match clauses.iter_mut().find(|(_, known, _)| cause(known) == cause(text)) {
            Some((first, _, others)) => others.extend((*first != node).then(|| format!("{node:?}"))),
            None => clauses.push((node, text, BTreeSet::new())),
        }
    }
    let clauses = clauses.into_iter().map(
        |(node, text, others)| match Vec::from_iter(others).join(", ").as_str() {
            "" => format!("node {node:?}{text}"),
            others => format!("node {node:?}{text} (also {others})"),
        },
    );
    prefix.to_owned() + &Vec::from_iter(clauses).join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cause_is_printed_once() {
        let busy = |port: u16| {
            format!("node \"a\" cannot bind 192.0.2.1:{port}: in use; node \"b\" cannot bind 192.0.2.2:{port}: in use")
        };
        let entries = [
            ["db", "Programmed", &busy(1)].map(str::to_owned),
            ["db", "Accepted", &busy(1)].map(str::to_owned),
            ["mail", "Programmed", "no\ncertificate"].map(str::to_owned),
            ["web", "Programmed", &busy(2)].map(str::to_owned),
            ["route", "PortNotBound", &format!("listener \"db\": {}", busy(1))].map(str::to_owned),
        ];
        assert_eq!(
            grouped(entries),
            "  db: Programmed: node \"a\" cannot bind 192.0.2.1:1: in use (also \"b\")\n    also: route, web\n  mail: Programmed: no certificate\n"
        );
    }
}
