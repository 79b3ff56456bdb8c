//! Names the nodes in error messages.

use std::fmt::Display;

use crate::raft::shared::Engine;

impl Engine {
    /// The message with the names of members in place of their IDs.
    pub(crate) fn named(&self, message: &dyn Display) -> String {
        self.applied_now().state.with_node_names(message)
    }
}
