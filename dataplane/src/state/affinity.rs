//! The node's client-IP affinity table: a sharded [`core::affinity`](crate::core::affinity), consulted once per new
//! session.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_plan::Plan;
use guideway_plan::flow::FlowKey;
use guideway_plan::plan::{AffinityKind, Choice, NoChoice, Pool};

use crate::core::affinity::handover::AffinityEntry;
use crate::core::affinity::{Affinities, Asker, Pools};
use crate::core::idle_entries::NamespaceId;
use crate::core::selection::Attempt;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::schedulers::Counted;

/// The maximum number of shards.
const SHARDS: usize = 64;
/// Minimum entries per shard, so that uneven hashing does not cause early evictions.
const ROOM: usize = 1024;
/// Entries processed per lock acquisition.
const SLICE: u32 = 256;

/// The affinity entries of this node.
#[derive(Debug)]
pub(crate) struct Affinity {
    shards: Box<[Mutex<Affinities>]>,
    capacity: usize,
}

/// A session's reference to its affinity entry and its least-connections count, released on drop.
#[derive(Debug)]
pub(crate) struct AffinityRef {
    shared: Arc<Shared>,
    hash: u64,
    slot: Option<Key>,
    unsettled: bool,
    counted: Option<Counted>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Scan {
    shard: usize,
    slot: u32,
}

impl Affinity {
    /// The capacity is rounded up to a multiple of the shard count.
    pub(crate) fn new(capacity: usize) -> Affinity {
        let count = (capacity / ROOM).clamp(1, SHARDS);
        let each = capacity.div_ceil(count);
        Affinity {
            shards: (0..count).map(|_| Mutex::new(Affinities::new(each))).collect(),
            capacity: each * count,
        }
    }

    /// Notes the namespaces of a plan's pools. The workers must get the plan only afterwards.
    pub(crate) fn adopt(&self, plan: &Plan) {
        let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
        let sticky = routes.filter(|route| matches!(route.pool.affinity.kind, AffinityKind::ClientIp { .. }));
        let namespaces = sticky.map(|route| (route.pool.number, NamespaceId::of(&route.namespace)));
        let namespaces: Arc<BTreeMap<_, _>> = Arc::new(namespaces.collect());
        for slot in 0..self.shards.len() {
            self.shard(slot).namespaces = Arc::clone(&namespaces);
        }
    }

    /// The number of entries and the capacity.
    pub(crate) fn usage(&self) -> [usize; 2] {
        let used = (0..self.shards.len()).map(|slot| self.shard(slot).len()).sum();
        [used, self.capacity]
    }

    fn of(&self, hash: u64) -> MutexGuard<'_, Affinities> {
        // A shard's table uses the lower half of the hash.
        self.shard(usize::try_from((hash >> 32) % self.shards.len() as u64).unwrap_or(0))
    }

    fn shard(&self, slot: usize) -> MutexGuard<'_, Affinities> {
        self.shards[slot].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Selects the first attempt by the client's affinity entry, creating the entry if needed.
pub(crate) fn take(
    shared: &Arc<Shared>,
    pool: &Pool,
    flow: FlowKey,
    choice_hash: u64,
    now: Micros,
) -> Result<(Attempt, Option<Box<AffinityRef>>), NoChoice> {
    take_with(shared, pool, flow, choice_hash, now, |choice| choice)
}

/// As [`take`]. If no entry decides, `select` makes the final choice out of that of pins and tables.
pub(crate) fn take_with(
    shared: &Arc<Shared>,
    pool: &Pool,
    flow: FlowKey,
    choice_hash: u64,
    now: Micros,
    select: impl FnOnce(Choice) -> Choice,
) -> Result<(Attempt, Option<Box<AffinityRef>>), NoChoice> {
    let key = pool.pin_key(flow);
    // A client has a separate entry per pool, but the entries of an affinity group must share a shard.
    let salt = if pool.group.is_some() { 0 } else { key.pool.0 };
    let hash = choice_hash ^ u64::from(salt).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let asker = Asker {
        pool,
        key,
        hash,
        choice_hash,
        pinned: pool.pinned_in_group(flow, choice_hash, |key| shared.pinned(key)),
    };
    let mut shard = shared.affinity.of(hash);
    let taken = shard.take_with(asker, now, &shared.disputes(), select);
    publish_pin_changes(shared, &mut shard);
    drop(shard);
    let taken = taken?;
    let affinity_ref = taken.place.map(|slot| {
        Box::new(AffinityRef {
            shared: Arc::clone(shared),
            hash,
            slot: Some(slot),
            unsettled: taken.unsettled,
            counted: None,
        })
    });
    Ok((Attempt::first(taken.choice), affinity_ref))
}

impl AffinityRef {
    /// Attaches a least-connections count, creating the reference if needed.
    pub(crate) fn counting(
        affinity_ref: Option<Box<AffinityRef>>,
        shared: &Arc<Shared>,
        counted: Counted,
    ) -> Box<AffinityRef> {
        let mut affinity_ref = affinity_ref.unwrap_or_else(|| {
            Box::new(AffinityRef {
                shared: Arc::clone(shared),
                hash: 0,
                slot: None,
                unsettled: false,
                counted: None,
            })
        });
        affinity_ref.counted = Some(counted);
        affinity_ref
    }

    /// Records which endpoint accepted the session.
    pub(crate) fn confirm(&mut self, endpoint: SocketAddr, redispatched: bool, now: Micros) {
        if let Some(counted) = &mut self.counted {
            counted.confirm(endpoint);
        }
        let Some(slot) = self.slot else { return };
        if !self.unsettled && !redispatched {
            return;
        }
        self.unsettled = false;
        let mut shard = self.shared.affinity.of(self.hash);
        shard.settle(slot, endpoint, redispatched, now);
        publish_pin_changes(&self.shared, &mut shard);
    }
}

impl Drop for AffinityRef {
    fn drop(&mut self) {
        let Some(slot) = self.slot else { return };
        let now = self.shared.clock.now();
        let mut shard = self.shared.affinity.of(self.hash);
        shard.release(slot, now);
        publish_pin_changes(&self.shared, &mut shard);
    }
}

/// Expires entries, and makes deferred pin decisions for redispatched ones.
pub(crate) fn tick(shared: &Shared, pools: &Pools, now: Micros) {
    for slot in 0..shared.affinity.shards.len() {
        let mut more = true;
        while more {
            let mut shard = shared.affinity.shard(slot);
            more = shard.expire(now, SLICE as usize);
            shard.prove(now, pools, &shared.disputes());
            publish_pin_changes(shared, &mut shard);
            let shed = shard.take_shed();
            if shed > 0 {
                shared.metrics.affinity_shed.increment(shed);
            }
        }
    }
}

/// Scans one slice of entries against a new plan; returns the next cursor.
pub(crate) fn scan(shared: &Shared, pools: &Pools, from: Scan) -> Option<Scan> {
    let mut shard = shared.affinity.shard(from.shard);
    let next = shard.walk(from.slot, SLICE, pools, &shared.disputes());
    publish_pin_changes(shared, &mut shard);
    let shards = shared.affinity.shards.len();
    match next {
        Some(slot) => Some(Scan { slot, ..from }),
        None if from.shard + 1 < shards => Some(Scan {
            shard: from.shard + 1,
            slot: 0,
        }),
        None => None,
    }
}

/// Publishes pin changes under the shard's lock, so that each key's changes stay in order.
fn publish_pin_changes(shared: &Shared, shard: &mut Affinities) {
    for change in shard.moves.drain(..) {
        shared.update_pin(change);
    }
}

/// The entries of one shard, for an in-place upgrade; `None` beyond the last shard.
pub(crate) fn export(shared: &Shared, shard: usize) -> Option<Vec<AffinityEntry>> {
    (shard < shared.affinity.shards.len()).then(|| shared.affinity.shard(shard).export(shared.clock.now()))
}

/// Adds the entries of the old process.
pub(crate) fn restore(shared: &Shared, pools: &Pools, entries: &[AffinityEntry]) {
    for entry in entries {
        let mut shard = shared.affinity.of(entry.hash);
        shard.restore(entry, pools, &shared.disputes());
        publish_pin_changes(shared, &mut shard);
    }
}
