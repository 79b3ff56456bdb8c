//! Names of nodes and routes, for responses and warnings.

use std::collections::BTreeSet;

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
use guideway_resources::meta::Uid;
use guideway_state::State;

/// A member's name, or its ID if it was removed.
pub(crate) fn node_name(state: &State, id: NodeId) -> String {
    match state.node(id) {
        Some(record) => record.facts.name.clone(),
        None => id.to_string(),
    }
}

/// `TCP` or `UDP`.
pub(crate) fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
    }
}

/// The UID of a member's `Node` object. Node IDs are never reused.
pub(crate) fn uid(id: NodeId) -> Uid {
    Uid(format!("node-{id}"))
}

/// The end of the warning for a session list that lacks a node.
pub(crate) const MISSING: &str = "their sessions are missing";

/// The warning that names the nodes which an answer lacks: those that did not respond, and those that are down and were not asked.
pub(crate) fn unresponsive_warning(state: &State, silent: &[NodeId], consequence: &str) -> Option<String> {
    unresponsive_warning_among(state, silent, |_, _| true, consequence)
}

/// The same for an answer that concerns only the nodes whose ID and name satisfy `is_wanted`.
pub(crate) fn unresponsive_warning_among(
    state: &State,
    silent: &[NodeId],
    is_wanted: impl Fn(NodeId, &str) -> bool,
    consequence: &str,
) -> Option<String> {
    let down = (state.serving_nodes()).filter(|(_, record)| !record.live && record.incarnation.is_some());
    let missing = BTreeSet::from_iter(down.map(|(node, _)| node).chain(silent.iter().copied()));
    let named = missing.into_iter().map(|node| (node, node_name(state, node)));
    let names = Vec::from_iter(
        named
            .filter(|(node, name)| is_wanted(*node, name))
            .map(|(_, name)| name),
    );
    (!names.is_empty()).then(|| format!("no response from {}: {consequence}", names.join(", ")))
}
