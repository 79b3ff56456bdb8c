//! One address's part of a segment's snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::floating::Ownership;
use serde::{Deserialize, Serialize};

use super::{Address, Phase, Seen};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::core) struct AddressSnapshot {
    phase: Phase,
    peers: BTreeMap<NodeId, Seen>,
    epoch: u32,
    last_owner: Option<(Ownership, Duration)>,
    owned: Option<Duration>,
    acknowledged: Duration,
    announced: Option<Duration>,
}

impl Address {
    pub(in crate::core) fn snapshot(&self) -> AddressSnapshot {
        AddressSnapshot {
            phase: self.phase,
            peers: self.peers.clone(),
            epoch: self.epoch,
            last_owner: self.last_owner,
            owned: self.owned,
            acknowledged: self.acknowledged,
            announced: self.announced,
        }
    }

    pub(in crate::core) fn restore(&mut self, snapshot: AddressSnapshot) {
        (self.phase, self.peers) = (snapshot.phase, snapshot.peers);
        self.epoch = self.epoch.max(snapshot.epoch);
        (self.last_owner, self.owned) = (snapshot.last_owner, snapshot.owned);
        (self.acknowledged, self.announced) = (snapshot.acknowledged, snapshot.announced);
    }
}
