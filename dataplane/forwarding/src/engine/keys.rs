//! The record keys in an in-place upgrade.
//!
//! The replication stream distributes them. A peer whose stream is interrupted cannot learn a new key, and would take the upgraded node
//! for dead and pass it no second chances. So the key survives the upgrade, and so do the keys of such peers.

use aya::maps::MapError;
use guideway_plan::NodeId;
use serde::{Deserialize, Serialize};

use super::peers::Peer;
use super::{Engine, Inputs, Program, upgrade_sections};
use crate::stream::Status;

/// More records than the previous process sends until it is replaced. Under one key no sequence number may repeat.
const SEQUENCE_GAP: u64 = 1 << 32;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct RecordKey {
    key: [u64; 2],
    sequence: u64,
}

#[derive(Serialize, Deserialize)]
struct Keys {
    own: Option<RecordKey>,
    disconnected: Vec<(NodeId, Status)>,
}

/// Whether the process that exported these keys has loaded the program.
pub(crate) fn exporter_has_program(bytes: &[u8]) -> bool {
    upgrade_sections::decode::<Keys>(bytes).is_some_and(|keys| keys.own.is_some())
}

impl Engine {
    pub(crate) fn export_keys(&self) -> Vec<u8> {
        let own = self.running.as_ref().map(|running| RecordKey {
            key: running.program.record_key,
            sequence: running.program.kernel.state().sequence,
        });
        let disconnected = (self.inputs.disconnected()).map(|(node, peer)| (node, peer.status.clone()));
        let disconnected = disconnected.collect();
        upgrade_sections::encode(&Keys { own, disconnected })
    }

    pub(crate) fn import_keys(&mut self, bytes: &[u8]) {
        let Some(keys) = upgrade_sections::decode::<Keys>(bytes) else {
            return;
        };
        self.inherited_key = keys.own;
        for (node, status) in keys.disconnected {
            self.inputs.peers.entry(node).or_default().status = status;
        }
    }
}

impl Inputs {
    fn disconnected(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let peers = self.peers.iter().map(|(node, peer)| (*node, peer));
        peers.filter(|(_, peer)| !peer.is_connected && peer.status.is_running)
    }
}

impl Program {
    /// Call it before the program is attached. Any peer's stream may be interrupted before this process has pulled it.
    pub(super) fn inherit_keys(&mut self, inputs: &Inputs, own: RecordKey) -> Result<(), MapError> {
        self.record_key = own.key;
        self.kernel.set_sequence(own.sequence.saturating_add(SEQUENCE_GAP))?;
        (inputs.peers.iter()).try_for_each(|(node, peer)| self.program_sender(*node, peer, true))
    }
}
