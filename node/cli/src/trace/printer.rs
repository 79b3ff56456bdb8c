//! Prints a trace: events on standard output, and the nodes' states and losses on standard error.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use guideway_client::warn;
use guideway_system::text::{stdout, terminal};
use guideway_wire::packet_trace::{EventEntry, NodeEntry, NodeState, TraceStatus};

use crate::Output;
use crate::wait::report;

pub(super) struct Printer {
    output: Output,
    limit: u64,
    printed: u64,
    lost: u64,
    is_closed: bool,
    /// Each node's last state.
    states: BTreeMap<String, NodeState>,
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
    pub(super) fn print(&mut self, (status, warnings): &(TraceStatus, Vec<String>)) -> io::Result<()> {
        warnings.iter().for_each(|warning| self.warn_once(warning.clone()));
        self.note_nodes(&status.nodes);
        let room = usize::try_from(self.limit - self.printed).unwrap_or(usize::MAX);
        let mut lines = String::new();
        for event in status.events.iter().take(room) {
            lines += &(self.output.stream_item(&serde_json::json!(event)))
                .unwrap_or_else(|| format!("{}\n", terminal::field(&line(event))));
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
        self.nodes_in(NodeState::Tracing).is_empty() && !self.nodes_in(NodeState::Refused).is_empty()
    }

    pub(super) fn summarize(&self, ending: &str) {
        let (printed, lost) = (self.printed, self.lost);
        let noun = if printed == 1 { "event" } else { "events" };
        let mut summary = format!("trace ended {ending}: {printed} {noun}, {lost} lost");
        let mut incomplete = self.incomplete.clone();
        incomplete.extend(self.nodes_in(NodeState::Unresponsive));
        if !incomplete.is_empty() {
            summary += &format!("; incomplete on {}", Vec::from_iter(incomplete).join(", "));
        }
        report(&summary);
    }

    fn note_nodes(&mut self, nodes: &[NodeEntry]) {
        let tracing = self.nodes_in(NodeState::Tracing);
        for node in nodes {
            let (name, state) = (node.name.as_str(), node.state);
            let before = self.states.insert(name.to_owned(), state);
            if state != NodeState::Tracing && before != Some(state) {
                warn(&[format!("{name}: {}", node.message.as_deref().unwrap_or_default())]);
            }
            // A node that was only slow has kept its events, provided that it had the trace.
            if state != NodeState::Tracing && (state != NodeState::Unresponsive || before.is_none()) {
                self.incomplete.insert(name.to_owned());
            }
            if let lost @ 1.. = node.lost {
                self.lost += lost;
                warn(&[format!(
                    "{name}: {lost} events lost; use --skip-data or a narrower --client"
                )]);
            }
        }
        let now = self.nodes_in(NodeState::Tracing);
        if now != tracing && !now.is_empty() {
            report(&format!("tracing on {}", now.join(", ")));
        }
    }

    fn nodes_in(&self, wanted: NodeState) -> Vec<String> {
        let nodes = self.states.iter().filter(|(_, state)| **state == wanted);
        nodes.map(|(name, _)| name.clone()).collect()
    }
}

/// `>` marks a packet from the client, and `<` one from the endpoint.
fn line(event: &EventEntry) -> String {
    let time = event.time.split_once('T').map_or("", |(_, time)| time);
    let mut summary = String::new();
    if let Some(packet) = &event.packet {
        let direction = if packet.from == "client" { '>' } else { '<' };
        summary = format!("{direction} {}", packet.kind);
        if packet.bytes > 0 {
            summary += &format!(" {}B", packet.bytes);
        }
    }
    let EventEntry {
        node, client, message, ..
    } = event;
    let protocol = guideway_wire::name_of(event.protocol);
    let path = event.forwarding.as_deref().unwrap_or("-");
    format!("{time} {node} {protocol} {client} {path:<5} {summary:<16} {message}")
}
