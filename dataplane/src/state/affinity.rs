//! The node's client-IP affinity table: a sharded [`core::affinity`](crate::core::affinity), consulted once per new
//! session.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwapOption;
use guideway_maglev::Seed;
use guideway_plan::Plan;
use guideway_plan::flow::FlowKey;
use guideway_plan::pin::Pins;
use guideway_plan::plan::{AffinityKind, Choice, Listener, NoChoice, Pool, Route};

use crate::core::affinity::upgrade::AffinityEntry;
use crate::core::affinity::{Affinities, Lookup, Pools};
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
    /// The seed and the pools with client-IP affinity of the latest plan.
    plan: ArcSwapOption<(Seed, Arc<Pools>)>,
}

/// A session's reference to its affinity entry and its least-connections count, released on drop.
#[derive(Debug)]
pub(crate) struct AffinityRef {
    shared: Arc<Shared>,
    hash: u64,
    /// The entry, and the endpoint that it gave the session.
    slot: Option<(Key, SocketAddr)>,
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
            plan: ArcSwapOption::empty(),
        }
    }

    /// Notes a plan's pools and their namespaces. The workers must get the plan only afterwards.
    pub(crate) fn adopt(&self, plan: &Plan) {
        let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
        let sticky = routes.filter(|route| is_sticky(route));
        let (pools, namespaces): (Pools, BTreeMap<_, _>) = sticky
            .map(|route| {
                (
                    (route.pool.number, Arc::clone(&route.pool)),
                    (route.pool.number, NamespaceId::of(&route.namespace)),
                )
            })
            .unzip();
        let (pools, namespaces) = (Arc::new(pools), Arc::new(namespaces));
        for slot in 0..self.shards.len() {
            let mut shard = self.shard(slot);
            (shard.pools, shard.namespaces) = (Arc::clone(&pools), Arc::clone(&namespaces));
        }
        self.plan.store(Some(Arc::new((plan.seed, pools))));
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

fn is_sticky(route: &Route) -> bool {
    matches!(route.pool.affinity.kind, AffinityKind::ClientIp { .. })
}

/// Whether a listener has a route with client-IP affinity.
pub(crate) fn is_used_by(listener: &Listener) -> bool {
    listener.service.routes().into_iter().any(is_sticky)
}

/// Selects the first attempt by the client's pin or entry, or else by `select`, which gets the tables' choice.
pub(crate) fn acquire(
    shared: &Arc<Shared>,
    pool: &Pool,
    (flow, hash): (FlowKey, u64),
    now: Micros,
    select: impl FnOnce(Choice) -> Choice,
) -> Result<(Attempt, Option<Box<AffinityRef>>), NoChoice> {
    let key = pool.pin_key(flow);
    let lookup = Lookup { pool, key, hash };
    let hash = lookup.lookup_hash();
    let (choice, slot) = update(shared, shared.affinity.of(hash), |shard, pins| {
        shard.acquire(lookup, now, pins, select)
    })?;
    let affinity_ref = slot.zip(pool.address(choice.entry)).map(|slot| {
        Box::new(AffinityRef {
            shared: Arc::clone(shared),
            hash,
            slot: Some(slot),
            counted: None,
        })
    });
    Ok((Attempt::first(choice), affinity_ref))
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
                counted: None,
            })
        });
        affinity_ref.counted = Some(counted);
        affinity_ref
    }

    /// Records which endpoint accepted the session.
    pub(crate) fn confirm(&mut self, endpoint: SocketAddr, redispatched: bool) {
        if let Some(counted) = &mut self.counted {
            counted.confirm(endpoint);
        }
        if let Some((slot, chosen)) = self.slot.filter(|_| redispatched) {
            let shard = self.shared.affinity.of(self.hash);
            update(&self.shared, shard, |shard, pins| {
                shard.redispatch(slot, [chosen, endpoint], pins)
            });
        }
    }
}

impl Drop for AffinityRef {
    fn drop(&mut self) {
        let Some((slot, _)) = self.slot else { return };
        let now = self.shared.clock.now();
        update(&self.shared, self.shared.affinity.of(self.hash), |shard, _| {
            shard.release(slot, now)
        });
    }
}

/// Expires entries.
pub(crate) fn tick(shared: &Shared, now: Micros) {
    for slot in 0..shared.affinity.shards.len() {
        let expire = |shard: &mut Affinities, _: &Pins| {
            shared.metrics.affinity_shed.increment(shard.take_shed());
            shard.expire(now, SLICE as usize)
        };
        while update(shared, shared.affinity.shard(slot), expire) {}
    }
}

/// Overwrites the entries whose pins differ from `before`.
pub(crate) fn follow_pins(shared: &Shared, pins: &Pins, before: &Pins) {
    let plan = shared.affinity.plan.load_full();
    let Some((seed, pools)) = plan.as_deref().filter(|(_, pools)| !pools.is_empty()) else {
        return;
    };
    for key in pins.differing(before) {
        if let Some(pool) = pools.get(&key.pool) {
            let hash = key.flow.hash(*seed);
            let lookup = Lookup { pool, key, hash };
            update(shared, shared.affinity.of(lookup.lookup_hash()), |shard, pins| {
                shard.follow_pin(lookup, pins)
            });
        }
    }
}

/// Scans one slice of entries against a new plan; returns the next cursor.
pub(crate) fn scan(shared: &Shared, from: Scan) -> Option<Scan> {
    match update(shared, shared.affinity.shard(from.shard), |shard, pins| {
        shard.scan(from.slot, SLICE, pins)
    }) {
        Some(slot) => Some(Scan { slot, ..from }),
        None if from.shard + 1 < shared.affinity.shards.len() => Some(Scan {
            shard: from.shard + 1,
            slot: 0,
        }),
        None => None,
    }
}

/// Reads the pins and publishes changes under the shard's lock. So an entry misses no commit, and each key's changes stay in order.
fn update<T>(
    shared: &Shared,
    mut shard: MutexGuard<'_, Affinities>,
    work: impl FnOnce(&mut Affinities, &Pins) -> T,
) -> T {
    let result = work(&mut shard, &shared.pins.load());
    shard.moves.drain(..).for_each(|change| shared.update_pin(change));
    shard
        .replacements
        .drain(..)
        .for_each(|replacement| shared.replace_pin(replacement));
    result
}

/// The entries of one shard, for an in-place upgrade; `None` beyond the last shard.
pub(crate) fn export(shared: &Shared, shard: usize) -> Option<Vec<AffinityEntry>> {
    (shard < shared.affinity.shards.len()).then(|| shared.affinity.shard(shard).export(shared.clock.now()))
}

/// Adds the entries of the old process.
pub(crate) fn restore(shared: &Shared, entries: &[AffinityEntry]) {
    for entry in entries {
        update(shared, shared.affinity.of(entry.hash), |shard, pins| {
            shard.restore(entry, pins)
        });
    }
}
