//! Node names for log lines.

use guideway_consensus::Consensus;
use guideway_plan::NodeId;

/// The name of a member, or its ID if this node's state does not have it.
pub(crate) fn node_name(consensus: &Consensus, node: NodeId) -> String {
    let state = consensus.state();
    state
        .node(node)
        .map_or_else(|| node.to_string(), |record| record.facts.name.clone())
}
