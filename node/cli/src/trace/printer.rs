//! Prints a trace: events on standard output, and the nodes' states and losses on standard error.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use guideway_client::warn;
use guideway_system::text::{stdout, terminal};
use serde_json::Value;

use crate::Output;
use crate::wait::report;

pub(super) struct Printer {
    output: Output,
    limit: u64,
    printed: u64,
    lost: u64,
    is_closed: bool,
    /// Each node's last state.
    states: BTreeMap<String, String>,
    /// The nodes that may have missed events.
    incomplete: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

impl Printer {
    pub(super) fn new(output: Output, limit: u64) -> Printer {
        Printer {
            output,
            limit,
            printed: 0,
            lost: 0,
            is_closed: false,
            states: BTreeMap::new(),
            incomplete: BTreeSet::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Prints one response's status and warnings.
    pub(super) fn print(&mut self, (status, warnings): &(Value, Vec<String>)) -> io::Result<()> {
        warnings.iter().for_each(|warning| self.warn_once(warning.clone()));
        self.note_nodes(items(&status["nodes"]));
        let room = usize::try_from(self.limit - self.printed).unwrap_or(usize::MAX);
        let mut lines = String::new();
        for event in items(&status["events"]).iter().take(room) {
            lines +=
                &(self.output.stream_item(event)).unwrap_or_else(|| format!("{}\n", terminal::field(&line(event))));
            self.printed += 1;
        }
        self.is_closed |= !stdout::write(&lines)?;
        Ok(())
    }

    pub(super) fn warn_once(&mut self, warning: String) {
        if self.warnings.insert(warning.clone()) {
            warn(&[warning]);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.printed >= self.limit
    }

    pub(super) fn takes_more(&self) -> bool {
        !self.is_full() && !self.is_closed
    }

    /// Whether a node has refused the trace, and none runs it.
    pub(super) fn is_refused(&self) -> bool {
        self.nodes_in("Tracing").is_empty() && !self.nodes_in("Refused").is_empty()
    }

    pub(super) fn summarize(&self, ending: &str) {
        let (printed, lost) = (self.printed, self.lost);
        let noun = if printed == 1 { "event" } else { "events" };
        let mut summary = format!("trace ended {ending}: {printed} {noun}, {lost} lost");
        let mut incomplete = self.incomplete.clone();
        incomplete.extend(self.nodes_in("Unresponsive"));
        if !incomplete.is_empty() {
            summary += &format!("; incomplete on {}", Vec::from_iter(incomplete).join(", "));
        }
        report(&summary);
    }

    fn note_nodes(&mut self, nodes: &[Value]) {
        let tracing = self.nodes_in("Tracing");
        for node in nodes {
            let (name, state) = (text(&node["name"]), text(&node["state"]));
            let before = self.states.insert(name.to_owned(), state.to_owned());
            if state != "Tracing" && before.as_deref() != Some(state) {
                warn(&[format!("{name}: {}", text(&node["message"]))]);
            }
            // A node that was only slow has kept its events, provided that it had the trace.
            if state != "Tracing" && (state != "Unresponsive" || before.is_none()) {
                self.incomplete.insert(name.to_owned());
            }
            if let Some(lost @ 1..) = node["lost"].as_u64() {
                self.lost += lost;
                warn(&[format!(
                    "{name}: {lost} events lost; use --skip-data or a narrower --client"
                )]);
            }
        }
        let now = self.nodes_in("Tracing");
        if now != tracing && !now.is_empty() {
            report(&format!("tracing on {}", now.join(", ")));
        }
    }

    fn nodes_in(&self, wanted: &str) -> Vec<String> {
        let nodes = self.states.iter().filter(|(_, state)| *state == wanted);
        nodes.map(|(name, _)| name.clone()).collect()
    }
}

/// `>` marks a packet from the client, and `<` one from the endpoint.
fn line(event: &Value) -> String {
    let time = text(&event["time"]).split_once('T').map_or("", |(_, time)| time);
    let packet = &event["packet"];
    let mut summary = match text(&packet["from"]) {
        "" => String::new(),
        "client" => format!("> {}", text(&packet["type"])),
        _ => format!("< {}", text(&packet["type"])),
    };
    if let Some(bytes @ 1..) = packet["bytes"].as_u64() {
        summary += &format!(" {bytes}B");
    }
    let [node, protocol, client, message] = ["node", "protocol", "client", "message"].map(|field| text(&event[field]));
    let path = event["forwarding"].as_str().unwrap_or("-");
    format!("{time} {node} {protocol} {client} {path:<5} {summary:<16} {message}")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
