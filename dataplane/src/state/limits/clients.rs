//! The table of per-client limits, sharded over locks.
//!
//! The clients that listeners limit, over all threads of this node: [`core::bookings`](crate::core::client_limits) in parts with
//! a lock each, asked when a session begins and when it ends.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_maglev::Seed;

use crate::core::bucket::Full;
use crate::core::client_limits::{Allowance, Booker, Bookings, Denied};
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::limits::meter::Meter;

/// Parts with a lock each, at most.
const SHARDS: usize = 64;
/// Clients that a part should have room for, so that a crowded part does not shed what others have room for.
const ROOM: usize = 1024;
/// Clients forgotten under one lock.
const SLICE: usize = 256;

/// The clients of this node.
#[derive(Debug)]
pub(crate) struct SourceTable {
    shards: Box<[Mutex<Bookings<Arc<Meter>>>]>,
    capacity: usize,
    /// Key of the hash under which clients are found: secret, so that nobody can fill one part with sources of his choice.
    seed: Seed,
}

impl SourceTable {
    /// Room for `capacity` clients without sessions, or a few more.
    pub(crate) fn new(capacity: usize) -> SourceTable {
        let count = (capacity / ROOM).clamp(1, SHARDS);
        let each = capacity.div_ceil(count);
        let mut seed = [0; 16];
        for (number, half) in seed.chunks_exact_mut(8).enumerate() {
            half.copy_from_slice(&RandomState::new().hash_one(number).to_ne_bytes());
        }
        SourceTable {
            shards: (0..count).map(|_| Mutex::new(Bookings::new(each))).collect(),
            capacity: each * count,
            seed: Seed(seed),
        }
    }

    /// Clients that are remembered, and those without sessions at most.
    pub(crate) fn figures(&self) -> [usize; 2] {
        let used = (0..self.shards.len()).map(|place| self.shard(place).len()).sum();
        [used, self.capacity]
    }

    /// Counts a session of a client in; gives where it is counted.
    pub(crate) fn enter(&self, booker: Booker, allowance: &Allowance, now: Micros) -> Result<(u64, Key), Denied> {
        let hash = self.hash(booker);
        let place = self.of(hash).enter(booker, hash, allowance, now)?;
        Ok((hash, place))
    }

    /// What the client's datagrams are measured by.
    pub(crate) fn meter(&self, hash: u64, place: Key) -> Option<Arc<Meter>> {
        self.of(hash).kept(place, Arc::default)
    }

    /// Counts a session out. The client's meter says something until `matters`.
    pub(crate) fn leave(&self, hash: u64, place: Key, matters: Full, now: Micros) {
        self.of(hash).leave(place, matters, now);
    }

    fn hash(&self, booker: Booker) -> u64 {
        let mut bytes = [0; 20];
        let octets = match booker.client {
            IpAddr::V4(client) => client.to_ipv6_mapped().octets(),
            IpAddr::V6(client) => client.octets(),
        };
        bytes[..16].copy_from_slice(&octets);
        bytes[16..].copy_from_slice(&booker.scope.to_ne_bytes());
        guideway_maglev::hash(self.seed, &bytes)
    }

    fn of(&self, hash: u64) -> MutexGuard<'_, Bookings<Arc<Meter>>> {
        // The table of a part uses the lower half of the hash.
        self.shard(usize::try_from((hash >> 32) % self.shards.len() as u64).unwrap_or(0))
    }

    fn shard(&self, place: usize) -> MutexGuard<'_, Bookings<Arc<Meter>>> {
        self.shards[place].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Forgets the clients of which nothing is to be remembered.
pub(crate) fn tick(shared: &Shared, now: Micros) {
    let table = &shared.guards.table;
    for place in 0..table.shards.len() {
        let mut more = true;
        while more {
            let mut shard = table.shard(place);
            more = shard.expire(now, SLICE);
            let shed = shard.take_shed();
            drop(shard);
            if shed > 0 {
                shared.metrics.sources_shed.increment(shed);
            }
        }
    }
}
