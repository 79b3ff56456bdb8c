//! The peers that records come from, and the expiry of a lost peer's records.
//!
//! An origin is one replication session of one peer. It is lost when the peer starts another session, or is down and
//! silent. Its records then stay until their flows resume elsewhere or would have timed out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::pin::PoolNumber;

use super::{FlowReplicas, OWN, RecordKey, Shard, lock};
use crate::core::time::Micros;

/// Longer than the interval of a peer's keepalives.
const SILENCE: Duration = Duration::from_secs(3);

/// The origins that may have records, by number.
#[derive(Debug, Default)]
pub(super) struct Origins {
    all: BTreeMap<u32, Origin>,
    last_number: u32,
}

#[derive(Debug)]
struct Origin {
    node: NodeId,
    session: u64,
    /// Of its latest batch.
    sequence: u64,
    heard: Micros,
    is_lost: bool,
}

impl Origins {
    /// The origin of a batch; `None` if the batch is out of order, or its session is not known and it does not start one.
    pub(super) fn accept(
        &mut self,
        node: NodeId,
        (session, sequence): (u64, u64),
        starts: bool,
        now: Micros,
    ) -> Option<u32> {
        let mut all = self.all.iter_mut();
        if let Some((number, origin)) = all.find(|(_, origin)| (origin.node, origin.session) == (node, session)) {
            if origin.is_lost || sequence <= origin.sequence {
                return None;
            }
            (origin.sequence, origin.heard) = (sequence, now);
            return Some(*number);
        }
        if !starts {
            return None;
        }
        for earlier in self.all.values_mut().filter(|origin| origin.node == node) {
            earlier.is_lost = true;
        }
        self.last_number = self.last_number.checked_add(1).unwrap_or(OWN + 1);
        let origin = Origin {
            node,
            session,
            sequence,
            heard: now,
            is_lost: false,
        };
        self.all.insert(self.last_number, origin);
        Some(self.last_number)
    }
}

impl FlowReplicas {
    /// Removes the records of lost peers whose flows have resumed or timed out. Call it about once a second. While there
    /// are such peers, it reads the whole table.
    pub fn expire(&self, is_live: impl Fn(NodeId) -> bool) {
        self.expire_at(is_live, self.clock.now());
    }

    pub(super) fn expire_at(&self, is_live: impl Fn(NodeId) -> bool, now: Micros) {
        let mut lost = BTreeMap::new();
        for (number, origin) in &mut lock(&self.origins).all {
            origin.is_lost |= !is_live(origin.node) && now.since(origin.heard) > SILENCE;
            if origin.is_lost {
                lost.insert(*number, now.since(origin.heard).saturating_sub(SILENCE));
            }
        }
        if lost.is_empty() {
            return;
        }
        let mut remaining = BTreeSet::new();
        for shard in &self.shards {
            let mut shard = lock(shard);
            let mut ended = Vec::new();
            for (key, record) in shard.iter() {
                let Some(silence) = lost.get(&key.origin) else { continue };
                let has_timed_out = silence.as_secs() >= u64::from(record.replica.idle_seconds);
                if has_timed_out || has_resumed(&shard, key, |origin| lost.contains_key(&origin)) {
                    ended.push(*key);
                } else {
                    remaining.insert(key.origin);
                }
            }
            ended.iter().for_each(|key| self.remove(&mut shard, key));
        }
        (lock(&self.origins).all).retain(|number, _| !lost.contains_key(number) || remaining.contains(number));
        self.report_usage();
    }

    /// The endpoints of the flows of lost peers that have not resumed, which no node lists as sessions.
    pub fn orphaned_endpoints(&self, is_live: impl Fn(NodeId) -> bool) -> BTreeSet<(PoolNumber, SocketAddr)> {
        let origins = lock(&self.origins);
        let lost = origins
            .all
            .iter()
            .filter(|(_, origin)| origin.is_lost || !is_live(origin.node));
        let lost: BTreeSet<u32> = lost.map(|(number, _)| *number).collect();
        drop(origins);
        let mut endpoints = BTreeSet::new();
        for shard in self.shards.iter().filter(|_| !lost.is_empty()) {
            let shard = lock(shard);
            let is_lost = |origin: u32| lost.contains(&origin);
            let orphans = shard
                .iter()
                .filter(|(key, _)| is_lost(key.origin) && !has_resumed(&shard, key, is_lost));
            endpoints.extend(orphans.map(|(_, record)| (record.replica.pool, record.replica.endpoint)));
        }
        endpoints
    }
}

/// Whether a record's flow goes on at an origin that is not lost.
fn has_resumed(shard: &Shard, key: &RecordKey, is_lost: impl Fn(u32) -> bool) -> bool {
    let Some(orphan) = shard.get(key).map(|record| &record.replica) else {
        return false;
    };
    let mut records = shard.range(key.range(OWN..=u32::MAX));
    records.any(|(other, record)| {
        let replica = &record.replica;
        // An earlier record may be one that the client left behind on its way to the lost node.
        let is_later = replica.selected >= orphan.selected;
        let is_same = (replica.pool, replica.endpoint) == (orphan.pool, orphan.endpoint);
        !is_lost(other.origin) && (is_same || (is_later && replica.contradicts(orphan)))
    })
}
