//! Names of nodes and routes, for responses and warnings.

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

/// The warning that names the nodes that did not respond.
pub(crate) fn unresponsive_warning(state: &State, nodes: &[NodeId], consequence: &str) -> Option<String> {
    let names: Vec<String> = nodes.iter().map(|node| node_name(state, *node)).collect();
    (!names.is_empty()).then(|| format!("no response from {}: {consequence}", names.join(", ")))
}
