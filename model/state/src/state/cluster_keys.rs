//! The replicated record of key rotation.

use super::State;
use crate::cluster_keys::ClusterKeys;

impl State {
    /// The keys in force; `None` until the first rotation begins.
    pub fn cluster_keys(&self) -> Option<&ClusterKeys> {
        self.cluster_keys.as_ref()
    }

    /// How many members have ever been removed.
    pub fn removed_members(&self) -> u64 {
        self.next_node.saturating_sub(self.nodes.len() as u64)
    }

    /// Takes the record only if it is the next step, so that of two concurrent proposals one wins.
    pub(super) fn set_cluster_keys(&mut self, keys: ClusterKeys) {
        if keys.step == self.cluster_keys.as_ref().map_or(0, |known| known.step) + 1 {
            // A join token pins the CA, and one that a removed member has kept would get it the new keys.
            self.join_tokens.clear();
            self.sealing_key = Some(keys.active.sealing.clone());
            self.cluster_keys = Some(keys);
        }
    }
}
