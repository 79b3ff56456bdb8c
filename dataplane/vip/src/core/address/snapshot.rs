//! One address's part of a segment's snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::floating::{HookReport, Ownership};
use serde::{Deserialize, Serialize};

use super::{Address, Hook, Phase, Seen};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::core) struct AddressSnapshot {
    phase: Phase,
    peers: BTreeMap<NodeId, Seen>,
    epoch: u32,
    last_owner: Option<(Ownership, Duration)>,
    owned: Option<Duration>,
    acknowledged: Duration,
    announced: Option<Duration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hook: Option<HookReport>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    retained: bool,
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
            hook: self.provider.report(),
            retained: self.provider.is_retained,
        }
    }

    pub(in crate::core) fn restore(&mut self, snapshot: AddressSnapshot, now: Duration) {
        self.provider.hook = snapshot.hook.map(|report| Hook::new(report, now));
        self.provider.is_retained = snapshot.retained;
        (self.phase, self.peers) = (snapshot.phase, snapshot.peers);
        self.epoch = self.epoch.max(snapshot.epoch);
        (self.last_owner, self.owned) = (snapshot.last_owner, snapshot.owned);
        (self.acknowledged, self.announced) = (snapshot.acknowledged, snapshot.announced);
    }
}
