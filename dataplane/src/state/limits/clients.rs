//! The node's per-client limits: a sharded [`client_limits`](crate::core::client_limits) table, consulted when a
//! session opens and closes.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_maglev::Seed;

use crate::core::bucket::Full;
use crate::core::client_limits::{Allowance, ClientTable, Denied, ListenerClient};
use crate::core::idle_entries::NamespaceId;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::limits::meter::Meter;

/// The maximum number of shards.
const SHARDS: usize = 64;
/// Minimum clients per shard, so that uneven hashing does not cause early evictions.
const ROOM: usize = 1024;
/// Clients expired per lock acquisition.
const SLICE: usize = 256;

/// The clients of this node.
#[derive(Debug)]
pub(crate) struct SourceTable {
    shards: Box<[Mutex<ClientTable<Arc<Meter>>>]>,
    capacity: usize,
    /// The hash key. It is secret, so that an attacker cannot target one shard.
    seed: Seed,
}

impl SourceTable {
    /// `capacity` bounds the clients without sessions, and is rounded up to a multiple of the shard count.
    pub(crate) fn new(capacity: usize) -> SourceTable {
        let count = (capacity / ROOM).clamp(1, SHARDS);
        let each = capacity.div_ceil(count);
        let mut seed = [0; 16];
        for (number, half) in seed.as_chunks_mut().0.iter_mut().enumerate() {
            *half = RandomState::new().hash_one(number).to_ne_bytes();
        }
        SourceTable {
            shards: (0..count).map(|_| Mutex::new(ClientTable::new(each))).collect(),
            capacity: each * count,
            seed: Seed(seed),
        }
    }

    /// The number of tracked clients, and the capacity for those without sessions.
    pub(crate) fn usage(&self) -> [usize; 2] {
        let used = (0..self.shards.len()).map(|slot| self.shard(slot).len()).sum();
        [used, self.capacity]
    }

    /// Counts a client's new session; returns the hash and key of its entry.
    pub(crate) fn enter(
        &self,
        namespace: NamespaceId,
        client_key: ListenerClient,
        allowance: &Allowance,
        now: Micros,
    ) -> Result<(u64, Key), Denied> {
        let hash = self.hash(client_key);
        let slot = self.of(hash).enter_in(namespace, client_key, hash, allowance, now)?;
        Ok((hash, slot))
    }

    /// The client's datagram rate meter.
    pub(crate) fn meter(&self, hash: u64, slot: Key) -> Option<Arc<Meter>> {
        self.of(hash).kept(slot, Arc::default)
    }

    /// Counts a closed session. The entry is kept at least until `keep_until`, when its meter has refilled.
    pub(crate) fn leave(&self, hash: u64, slot: Key, keep_until: Full, now: Micros) {
        self.of(hash).leave(slot, keep_until, now);
    }

    fn hash(&self, client_key: ListenerClient) -> u64 {
        let mut bytes = [0; 20];
        let octets = match client_key.client {
            IpAddr::V4(client) => client.to_ipv6_mapped().octets(),
            IpAddr::V6(client) => client.octets(),
        };
        bytes[..16].copy_from_slice(&octets);
        bytes[16..].copy_from_slice(&client_key.scope.to_ne_bytes());
        guideway_maglev::hash(self.seed, &bytes)
    }

    fn of(&self, hash: u64) -> MutexGuard<'_, ClientTable<Arc<Meter>>> {
        // A shard's table uses the lower half of the hash.
        self.shard(usize::try_from((hash >> 32) % self.shards.len() as u64).unwrap_or(0))
    }

    fn shard(&self, slot: usize) -> MutexGuard<'_, ClientTable<Arc<Meter>>> {
        self.shards[slot].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Expires idle clients whose buckets have refilled.
pub(crate) fn tick(shared: &Shared, now: Micros) {
    let table = &shared.guards.table;
    for slot in 0..table.shards.len() {
        let mut more = true;
        while more {
            let mut shard = table.shard(slot);
            more = shard.expire(now, SLICE);
            let shed = shard.take_shed();
            drop(shard);
            if shed > 0 {
                shared.metrics.sources_shed.increment(shed);
            }
        }
    }
}
