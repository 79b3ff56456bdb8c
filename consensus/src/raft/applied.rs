//! The replicated state as applied on this node. It stays available while Raft is stopped.

use std::sync::Arc;

use guideway_plan::NodeId;
use guideway_state::state::Applied;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct AppliedState(Arc<watch::Sender<Applied>>);

impl AppliedState {
    /// A cheap clone. A borrow would block the state machine, and a second borrow could then deadlock.
    pub(crate) fn current(&self) -> Applied {
        self.0.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Applied> {
        self.0.subscribe()
    }

    /// The channel on which the state machine publishes.
    pub(super) fn sender(&self) -> Arc<watch::Sender<Applied>> {
        self.0.clone()
    }

    /// The member's name, or `node ID` if it is unknown.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let state = self.current().state;
        state
            .node(node)
            .map_or_else(|| format!("node {node}"), |record| record.facts.name.clone())
    }

    /// The member's name, or its ID if it is unknown, for a message that already says "node".
    pub(crate) fn name_or_id(&self, node: NodeId) -> String {
        let state = self.current().state;
        state
            .node(node)
            .map_or_else(|| node.to_string(), |record| record.facts.name.clone())
    }
}
