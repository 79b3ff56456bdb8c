//! A segment's state, for the next process of an in-place upgrade. That process continues the same clock, so the time between
//! snapshot and restore counts as a pause of the node, except that the old process goes on renewing the leases.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use guideway_plan::NodeId;
use serde::{Deserialize, Serialize};

use super::address::snapshot::AddressSnapshot;
use super::{Peer, Segment};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    addresses: BTreeMap<IpAddr, AddressSnapshot>,
    peers: BTreeMap<NodeId, Peer>,
    started: Duration,
    stepped: Duration,
    doubting_until: Duration,
    witness: Option<Duration>,
}

impl Segment {
    pub(crate) fn snapshot(&self) -> Snapshot {
        let addresses = self.addresses.iter().map(|(ip, address)| (*ip, address.snapshot()));
        Snapshot {
            addresses: addresses.collect(),
            peers: self.peers.clone(),
            started: self.started,
            stepped: self.stepped,
            doubting_until: self.doubting_until,
            witness: self.witness,
        }
    }

    /// Call it on a new segment, after [`Segment::set_addresses`]. `is_on_interface` must come from a fresh scan.
    pub(crate) fn restore(&mut self, snapshot: Snapshot, now: Duration, is_on_interface: impl Fn(IpAddr) -> bool) {
        for (ip, saved) in snapshot.addresses {
            if let Some(address) = self.addresses.get_mut(&ip) {
                address.restore(saved, snapshot.stepped);
            }
        }
        (self.peers, self.witness) = (snapshot.peers, snapshot.witness);
        (self.started, self.stepped) = (snapshot.started, snapshot.stepped);
        self.doubting_until = snapshot.doubting_until;
        self.notice_pause(now, is_on_interface);
    }
}
