//! The proxied UDP flows of the whole cluster, by client address and by QUIC connection ID.
//!
//! Workers publish a flow when it opens or learns an ID, and withdraw it when it closes. They look here only for a
//! datagram that has no flow. The [`stream`] carries this node's records to its peers, and the records of a lost peer
//! stay for their idle timeout ([`origins`]).
//!
//! Locks nest only in this order: origins, a shard of flows, then a shard of IDs or a worker's superseded flows.

pub(crate) mod id_index;
mod origins;
pub(crate) mod stream;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_maglev::Seed;
use guideway_plan::flow::FlowKey;
use guideway_plan::pin::PoolNumber;
use serde::{Deserialize, Serialize};

use self::id_index::IdIndex;
use self::origins::Origins;
use self::stream::Log;
use crate::core::quic::FlowIds;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::io::clock::Clock;
use crate::telemetry::metrics::node::NodeMetrics;

/// The number of independently locked shards.
const SHARDS: usize = 64;
/// Flows of other nodes plus their connection IDs. Beyond it, new ones are discarded and counted.
const CAPACITY: usize = 2_000_000;
/// Superseded flows that wait for one worker. Beyond it, only pins reveal that a flow is stale.
const MAX_SUPERSEDED: usize = 1 << 16;
/// The origin of this node's records.
const OWN: u32 = 0;

/// The table of replicated UDP flows.
#[derive(Debug)]
pub struct FlowReplicas {
    clock: Clock,
    seed: Seed,
    shards: Box<[Mutex<Shard>]>,
    pub(crate) ids: IdIndex,
    origins: Mutex<Origins>,
    log: Log,
    own_flows: AtomicUsize,
    /// The part of [`CAPACITY`] in use.
    used: AtomicUsize,
    /// One for each worker.
    superseded: Box<[Superseded]>,
    metrics: NodeMetrics,
}

type Shard = BTreeMap<RecordKey, Record>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RecordKey {
    /// Of `flow`. It comes first, so that a search compares one integer for each key that it passes.
    hash: u64,
    flow: FlowKey,
    origin: u32,
    slot: Slot,
}

/// Identifies a flow within its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Slot {
    worker: u16,
    index: u32,
    generation: u32,
}

#[derive(Debug)]
struct Record {
    replica: Replica,
    /// Whether any peer may have this own record, and so needs to hear of its end.
    is_sent: bool,
}

/// What another node needs to continue a flow.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Replica {
    pub(crate) pool: PoolNumber,
    pub(crate) endpoint: SocketAddr,
    /// When the endpoint was selected, by this node's clock. The stream carries the age instead.
    #[serde(skip)]
    pub(crate) selected: Micros,
    pub(crate) idle_seconds: u32,
    pub(crate) quic: Option<Arc<QuicState>>,
}

/// The QUIC state of a flow, as it passes between nodes and between processes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct QuicState {
    /// The server name of its first connection.
    pub(crate) name: Option<Arc<str>>,
    /// The ALPN protocols that this connection offered.
    pub(crate) protocols: Option<Arc<str>>,
    pub(crate) ids: FlowIds,
}

/// A worker's flows for which another node has selected a different endpoint, each with the time of that selection.
#[derive(Debug, Default)]
struct Superseded {
    has_any: AtomicBool,
    flows: Mutex<Vec<(Key, Micros)>>,
}

impl FlowReplicas {
    pub(crate) fn new(workers: usize, clock: Clock, metrics: NodeMetrics) -> FlowReplicas {
        metrics.flow_replicas_capacity.set(CAPACITY as f64);
        let seed = super::random_seed();
        FlowReplicas {
            clock,
            seed,
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            ids: IdIndex::new(seed),
            origins: Mutex::default(),
            log: Log::default(),
            own_flows: AtomicUsize::new(0),
            used: AtomicUsize::new(0),
            superseded: (0..workers).map(|_| Superseded::default()).collect(),
            metrics,
        }
    }

    /// Whether it holds any flow of another node.
    pub fn has_records_of_peers(&self) -> bool {
        self.used.load(Ordering::Relaxed) > 0
    }

    /// Adds or updates a flow of this node.
    pub(crate) fn publish(&self, flow: FlowKey, slot: Slot, mut replica: Replica) {
        let key = self.key(flow, OWN, slot);
        let mut shard = self.shard(&key);
        self.ids.add(&flow, &replica);
        match shard.entry(key) {
            Entry::Occupied(mut entry) => {
                let record = entry.get_mut();
                self.ids.remove(&flow, &record.replica);
                replica.selected = replica.selected.max(record.replica.selected);
                record.replica = replica;
            }
            Entry::Vacant(entry) => {
                let is_sent = false;
                entry.insert(Record { replica, is_sent });
                self.own_flows.fetch_add(1, Ordering::Relaxed);
            }
        }
        drop(shard);
        self.log.push(flow, slot, false);
    }

    /// Removes a flow of this node, if it is published.
    pub(crate) fn withdraw(&self, flow: FlowKey, slot: Slot) {
        let key = self.key(flow, OWN, slot);
        let Some(record) = self.shard(&key).remove(&key) else {
            return;
        };
        self.ids.remove(&flow, &record.replica);
        self.own_flows.fetch_sub(1, Ordering::Relaxed);
        if record.is_sent {
            self.log.push(flow, slot, true);
        }
    }

    /// The records that other nodes have for a client's address and a listener port, the latest selection first.
    pub(crate) fn of_flow(&self, flow: FlowKey) -> Vec<Replica> {
        if !self.has_records_of_peers() {
            return Vec::new();
        }
        let key = self.key(flow, OWN, Slot::default());
        let shard = self.shard(&key);
        let records = shard.range(key.range(OWN + 1..=u32::MAX));
        let mut replicas: Vec<Replica> = records.map(|(_, record)| record.replica.clone()).collect();
        replicas.sort_by_key(|replica| std::cmp::Reverse(replica.selected));
        replicas
    }

    /// Takes a worker's flows for which another node has selected a different endpoint, and when it did.
    #[inline]
    pub(crate) fn take_superseded(&self, worker: usize) -> Option<Vec<(Key, Micros)>> {
        let superseded = self
            .superseded
            .get(worker)
            .filter(|own| own.has_any.load(Ordering::Relaxed))?;
        let mut flows = lock(&superseded.flows);
        superseded.has_any.store(false, Ordering::Relaxed);
        Some(std::mem::take(&mut *flows))
    }

    /// Adds, updates or removes a record of a peer.
    fn store(&self, key: RecordKey, replica: Option<Replica>) {
        let mut shard = self.shard(&key);
        let Some(replica) = replica else {
            return self.remove(&mut shard, &key);
        };
        let needed = self.used.load(Ordering::Relaxed) + replica.weight();
        if needed > CAPACITY && needed > CAPACITY + shard.get(&key).map_or(0, |record| record.replica.weight()) {
            return self.metrics.flow_replicas_shed.increment(1);
        }
        self.used.fetch_add(replica.weight(), Ordering::Relaxed);
        self.ids.add(&key.flow, &replica);
        // With Layer 2 addresses, most nodes have no flow of their own.
        if self.own_flows.load(Ordering::Relaxed) > 0 {
            let own = shard.range(key.range(OWN..=OWN));
            own.filter(|(_, record)| replica.contradicts(&record.replica))
                .for_each(|(own, _)| self.supersede(own.slot, replica.selected));
        }
        let is_sent = false;
        if let Some(earlier) = shard.insert(key, Record { replica, is_sent }) {
            self.release(&key, &earlier);
        }
    }

    /// Removes a record of a peer.
    fn remove(&self, shard: &mut Shard, key: &RecordKey) {
        if let Some(record) = shard.remove(key) {
            self.release(key, &record);
        }
    }

    /// Frees the IDs and the capacity of a peer's record that has left its shard.
    fn release(&self, key: &RecordKey, record: &Record) {
        self.ids.remove(&key.flow, &record.replica);
        self.used.fetch_sub(record.replica.weight(), Ordering::Relaxed);
    }

    fn supersede(&self, slot: Slot, selected: Micros) {
        let Some(superseded) = self.superseded.get(usize::from(slot.worker)) else {
            return;
        };
        let mut flows = lock(&superseded.flows);
        if flows.len() < MAX_SUPERSEDED {
            let Slot { index, generation, .. } = slot;
            flows.push((Key { index, generation }, selected));
            superseded.has_any.store(true, Ordering::Relaxed);
        }
    }

    fn key(&self, flow: FlowKey, origin: u32, slot: Slot) -> RecordKey {
        let hash = flow.hash(self.seed);
        RecordKey {
            hash,
            flow,
            origin,
            slot,
        }
    }

    fn shard(&self, key: &RecordKey) -> MutexGuard<'_, Shard> {
        lock(&self.shards[shard_index(key.hash)])
    }

    fn report_usage(&self) {
        self.metrics
            .flow_replicas_used
            .set(self.used.load(Ordering::Relaxed) as f64);
    }
}

impl Slot {
    pub(crate) fn new(worker: usize, key: Key) -> Slot {
        Slot {
            worker: u16::try_from(worker).unwrap_or(u16::MAX),
            index: key.index,
            generation: key.generation,
        }
    }
}

impl RecordKey {
    /// The keys of the same flow's records from these origins.
    fn range(self, origins: RangeInclusive<u32>) -> RangeInclusive<RecordKey> {
        let key = |origin, worker, index| RecordKey {
            origin,
            slot: Slot {
                worker,
                index,
                generation: index,
            },
            ..self
        };
        key(*origins.start(), 0, 0)..=key(*origins.end(), u16::MAX, u32::MAX)
    }
}

impl Replica {
    /// Its share of [`CAPACITY`].
    fn weight(&self) -> usize {
        1 + self.quic.as_ref().map_or(0, |quic| quic.ids.issued().len())
    }

    /// Whether the two cannot both be current. One QUIC client socket may well use several endpoints.
    fn contradicts(&self, other: &Replica) -> bool {
        self.pool == other.pool && self.endpoint != other.endpoint && self.quic.is_none() && other.quic.is_none()
    }
}

fn shard_index(hash: u64) -> usize {
    usize::try_from(hash % SHARDS as u64).unwrap_or(0)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
