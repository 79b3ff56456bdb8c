//! Pins: replicated overrides that map a flow key in a pool to an endpoint, regardless of the table.

mod clients;
pub mod compact;
mod endpoints;
mod oldest;
mod table;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use guideway_resources::meta::UnixMillis;
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use self::clients::ClientPools;
use self::endpoints::{Endpoints, Number};
use crate::flow::FlowKey;
use crate::node::{Incarnation, NodeId};

pub use self::clients::{ClientPool, Replacement};
pub use self::compact::canonical;

/// A compact pool ID that pins use instead of the route's UID. Assigned when the route is created, and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PoolNumber(pub u32);

/// The key of a pin: one flow key in one pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PinKey {
    /// The pool.
    pub pool: PoolNumber,
    /// The 5-tuple or client-IP key.
    pub flow: FlowKey,
}

/// A node incarnation that needs a pin. A pin is removed with its last holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    /// The node that has the session or the affinity entry.
    pub node: NodeId,
    /// The incarnation that requested the pin.
    pub incarnation: Incarnation,
}

/// One holder's reference to a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The pinned endpoint.
    pub endpoint: SocketAddr,
    /// The owner of the hold.
    pub holder: Holder,
    /// Creation order. Of two conflicting holds, the lower serial wins for new sessions.
    pub serial: u64,
}

/// A node's pin updates: the difference between the pins that it needs and those that it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PinBatch {
    /// The reporting node.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// Increases with each batch of an incarnation, from 1; `apply` ignores duplicates. An empty batch signals
    /// progress.
    pub sequence: u64,
    /// At most [`PinBatch::CHANGES`], else the batch is refused.
    #[serde(with = "compact::changes")]
    pub changes: Vec<PinChange>,
    /// The [`Replacement::version`] of some changes, by their position, ascending. The others lose against any other pin of a client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<(u16, u64)>,
}

/// Sets or releases one hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PinChange {
    /// The pin's key.
    pub key: PinKey,
    /// The endpoint to pin; `None` releases the hold.
    pub endpoint: Option<SocketAddr>,
}

impl PinBatch {
    /// Maximum changes per batch; a node splits larger updates.
    pub const CHANGES: usize = 4096;
}

/// All pins of the cluster. Cloning is O(1) and shares everything.
///
/// Holds are grouped by pool and holder: nearly every pin has one holder, and removing a pool or a holder then removes
/// whole groups.
#[derive(Clone, Debug, Default)]
pub struct Pins {
    hold_maps: OrdMap<(PoolNumber, Holder), HoldMap>,
    /// Holders with at least one hold.
    holders: OrdMap<Holder, HolderState>,
    endpoints: Endpoints,
    client_pools: ClientPools,
    /// The last batch sequence number of each node's current incarnation.
    sequences: OrdMap<NodeId, u64>,
    /// The number of pinned keys.
    pins: usize,
    holds: usize,
    /// The last assigned serial.
    serial: u64,
    shed: u64,
    /// Cached eviction candidates; see [`oldest`].
    eviction_queue: Vector<(u64, PinKey, Holder)>,
}

/// The holds of one holder in one pool.
type HoldMap = OrdMap<FlowKey, Held>;

/// The stored form of a hold. There may be a million, so size matters.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
struct Held {
    serial: u64,
    endpoint: Number,
}

/// Comparing serials suffices, because they are unique and holds are immutable.
impl PartialEq for Held {
    fn eq(&self, other: &Held) -> bool {
        let (one, other) = (self.serial, other.serial);
        one == other
    }
}

/// Per-holder state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HolderState {
    holds: usize,
    /// When its node went down, restarted or was removed, which orphaned its holds.
    lost: Option<UnixMillis>,
}

impl Holder {
    /// The lower bound for range queries.
    const MIN: Holder = Holder {
        node: NodeId(0),
        incarnation: Incarnation(0),
    };
}

impl Pins {
    /// Maximum number of holds; beyond it the oldest is evicted and counted. Nearly every pin has one hold.
    pub const MOST: usize = 1_000_000;

    /// The pinned endpoint for new sessions of a key, from the hold with the highest precedence.
    ///
    /// Holds differ only for UDP flows, and for clients below cluster level 9. A session that failed over from a lost node may have
    /// moved since. So holds of live nodes precede orphans, and
    /// recent orphans precede older ones. The oldest hold breaks ties.
    pub fn get(&self, key: &PinKey) -> Option<SocketAddr> {
        if self.hold_maps.is_empty() {
            return None;
        }
        self.endpoints.address(self.first(key)?.endpoint)
    }

    /// Counts the UDP flows pinned to these endpoints, by the node with the winning hold.
    pub fn flows_to(
        &self,
        endpoints: &BTreeSet<SocketAddr>,
        counts: impl Fn(PoolNumber) -> bool,
    ) -> BTreeMap<NodeId, u64> {
        self.count_to(endpoints, false, counts)
    }

    /// Counts the clients that affinity pins to these endpoints, once for each pool, by the node with the winning hold.
    pub fn clients_to(
        &self,
        endpoints: &BTreeSet<SocketAddr>,
        counts: impl Fn(PoolNumber) -> bool,
    ) -> BTreeMap<NodeId, u64> {
        self.count_to(endpoints, true, counts)
    }

    fn count_to(
        &self,
        endpoints: &BTreeSet<SocketAddr>,
        wants_clients: bool,
        counts: impl Fn(PoolNumber) -> bool,
    ) -> BTreeMap<NodeId, u64> {
        let mut flows = BTreeMap::new();
        for (&(pool, holder), hold_map) in &self.hold_maps {
            let numbers = endpoints
                .iter()
                .filter_map(|address| self.endpoints.number(pool, *address));
            let numbers: BTreeSet<Number> = numbers.collect();
            if numbers.is_empty() || !counts(pool) {
                continue;
            }
            // Client-IP keys sort last. A count of flows skips them, since there may be a million.
            let has_port = |flow: &FlowKey| flow.parts().is_some_and(|parts| parts.client_port.is_some());
            let holds = hold_map.iter().take_while(|(flow, _)| wants_clients || has_port(flow));
            for (&flow, held) in holds.filter(|(flow, _)| flow.is_client_ip() == wants_clients) {
                let endpoint = held.endpoint;
                if numbers.contains(&endpoint) && self.first(&PinKey { pool, flow }) == Some(held) {
                    *flows.entry(holder.node).or_default() += 1;
                }
            }
        }
        flows
    }

    /// Whether any hold on `key` has a different endpoint.
    pub fn is_disputed(&self, key: &PinKey, endpoint: SocketAddr) -> bool {
        let mut held = self
            .hold_maps_of(key.pool)
            .filter_map(|(_, hold_map)| hold_map.get(&key.flow));
        held.any(|held| self.endpoints.address(held.endpoint) != Some(endpoint))
    }

    /// All holds on a key, in order of precedence.
    pub fn holds_of(&self, key: &PinKey) -> Vec<Hold> {
        let hold_maps = self.hold_maps_of(key.pool);
        let held = hold_maps.filter_map(|(holder, hold_map)| Some((holder, *hold_map.get(&key.flow)?)));
        self.as_holds(held)
    }

    /// The endpoint to which `holder` has pinned `key`.
    pub fn held(&self, key: &PinKey, holder: Holder) -> Option<SocketAddr> {
        let held = self.hold_maps.get(&(key.pool, holder))?.get(&key.flow)?;
        self.endpoints.address(held.endpoint)
    }

    /// The number of pins.
    pub fn len(&self) -> usize {
        self.pins
    }

    /// Whether there are no pins.
    pub fn is_empty(&self) -> bool {
        self.pins == 0
    }

    /// The number of holds. It exceeds the number of pins if several nodes hold the same key.
    pub fn holds(&self) -> usize {
        self.holds
    }

    /// The number of holds of one holder.
    pub fn holds_by(&self, holder: Holder) -> usize {
        self.holders.get(&holder).map_or(0, |holder_state| holder_state.holds)
    }

    /// When a holder's node was lost, if it still has holds. These orphans expire later.
    pub fn lost(&self, holder: Holder) -> Option<UnixMillis> {
        self.holders.get(&holder)?.lost
    }

    /// The total number of holds evicted from the full table.
    pub fn shed(&self) -> u64 {
        self.shed
    }

    /// All pins in key order, each with its holds in order of precedence.
    pub fn iter(&self) -> impl Iterator<Item = (PinKey, Vec<Hold>)> + '_ {
        self.iter_after(None)
    }

    /// The pins after the cursor `after`, in key order. The cost is proportional to the items yielded.
    pub fn iter_after(&self, after: Option<PinKey>) -> impl Iterator<Item = (PinKey, Vec<Hold>)> + '_ {
        let mut pool = Some(after.map_or(PoolNumber(0), |key| key.pool));
        let mut start = after.map_or(Bound::Unbounded, |key| Bound::Excluded(key.flow));
        let pools = std::iter::from_fn(move || {
            let from = (pool?, Holder::MIN);
            let ((found, _), _) = self.hold_maps.range((Bound::Included(from), Bound::Unbounded)).next()?;
            let begin = std::mem::replace(&mut start, Bound::Unbounded);
            let begin = if Some(*found) == pool { begin } else { Bound::Unbounded };
            pool = found.0.checked_add(1).map(PoolNumber);
            Some((*found, begin))
        });
        pools.flat_map(|(pool, begin)| self.in_pool(pool, begin))
    }

    /// Whether any lookup may differ from `before`, because holds or lost nodes have changed.
    pub fn differ_from(&self, before: &Pins) -> bool {
        let lost = |pins: &Pins| -> Vec<(Holder, UnixMillis)> {
            let lost = pins
                .holders
                .iter()
                .filter_map(|(holder, holder_state)| Some((*holder, holder_state.lost?)));
            lost.collect()
        };
        lost(self) != lost(before)
            || self.client_pools != before.client_pools
            || self.differing(before).next().is_some()
    }

    /// Keys whose holds differ from `before`. A key with several holders may repeat. The cost is proportional to the
    /// difference if the tables share structure.
    pub fn differing<'a>(&'a self, before: &'a Pins) -> impl Iterator<Item = PinKey> + 'a {
        self.differing_hold_maps(before).flat_map(|(_, keys)| keys)
    }

    /// Keys whose hold by `holder` differs from `before`. The cost is proportional to the difference if the tables
    /// share structure.
    pub fn differing_of<'a>(&'a self, before: &'a Pins, holder: Holder) -> impl Iterator<Item = PinKey> + 'a {
        let hold_maps = self.differing_hold_maps(before);
        hold_maps
            .filter(move |(other, _)| *other == holder)
            .flat_map(|(_, keys)| keys)
    }

    fn differing_hold_maps<'a>(&'a self, before: &'a Pins) -> impl Iterator<Item = (Holder, Vec<PinKey>)> + 'a {
        before.hold_maps.diff(&self.hold_maps).map(|difference| {
            let (pool, holder, flows): (_, _, Vec<FlowKey>) = match difference {
                DiffItem::Add((pool, holder), hold_map) | DiffItem::Remove((pool, holder), hold_map) => {
                    (*pool, *holder, hold_map.keys().copied().collect())
                }
                DiffItem::Update {
                    old: (_, old),
                    new: ((pool, holder), new),
                } => {
                    let flows = old.diff(new).map(|difference| match difference {
                        DiffItem::Add(flow, _)
                        | DiffItem::Remove(flow, _)
                        | DiffItem::Update { new: (flow, _), .. } => *flow,
                    });
                    (*pool, *holder, flows.collect())
                }
            };
            let keys = flows.into_iter().map(|flow| PinKey { pool, flow });
            (holder, keys.collect())
        })
    }

    /// The hold with the highest precedence.
    fn first(&self, key: &PinKey) -> Option<&Held> {
        let held = self.hold_maps_of(key.pool);
        let held = held.filter_map(|(holder, hold_map)| Some((holder, hold_map.get(&key.flow)?)));
        let (_, first) = held.min_by_key(|(holder, held)| self.precedence(*holder, held.serial))?;
        Some(first)
    }

    fn hold_maps_of(&self, pool: PoolNumber) -> impl Iterator<Item = (Holder, &HoldMap)> {
        let start = Bound::Included((pool, Holder::MIN));
        self.hold_maps
            .range((start, Bound::Unbounded))
            .take_while(move |((other, _), _)| *other == pool)
            .map(|((_, holder), hold_map)| (*holder, hold_map))
    }

    /// The pins of one pool, merged across holders.
    fn in_pool(&self, pool: PoolNumber, start: Bound<FlowKey>) -> impl Iterator<Item = (PinKey, Vec<Hold>)> + '_ {
        let hold_maps = self.hold_maps_of(pool);
        let mut rows: Vec<_> = hold_maps
            .map(|(holder, hold_map)| (holder, hold_map.range((start, Bound::Unbounded)).peekable()))
            .collect();
        std::iter::from_fn(move || {
            let heads = rows
                .iter_mut()
                .filter_map(|(_, row)| row.peek().map(|(flow, _)| **flow));
            let flow = heads.min()?;
            let here = rows.iter_mut().filter_map(|(holder, row)| {
                let (_, held) = row.next_if(|(other, _)| **other == flow)?;
                Some((*holder, *held))
            });
            let here: Vec<(Holder, Held)> = here.collect();
            Some((PinKey { pool, flow }, self.as_holds(here.into_iter())))
        })
    }

    fn as_holds(&self, held: impl Iterator<Item = (Holder, Held)>) -> Vec<Hold> {
        let holds = held.filter_map(|(holder, held)| {
            Some(Hold {
                endpoint: self.endpoints.address(held.endpoint)?,
                holder,
                serial: held.serial,
            })
        });
        let mut holds: Vec<Hold> = holds.collect();
        holds.sort_by_key(|hold| self.precedence(hold.holder, hold.serial));
        holds
    }

    /// The sort key of a hold; the lowest wins.
    fn precedence(&self, holder: Holder, serial: u64) -> (Reverse<UnixMillis>, u64) {
        (Reverse(self.lost(holder).unwrap_or(UnixMillis(u64::MAX))), serial)
    }
}

/// Builds a single-holder table, for data planes that run without a cluster.
impl FromIterator<(PinKey, SocketAddr)> for Pins {
    fn from_iter<T: IntoIterator<Item = (PinKey, SocketAddr)>>(pins: T) -> Pins {
        let mut table = Pins::default();
        for (key, endpoint) in pins {
            table.hold(key, endpoint, Holder::MIN, None);
        }
        table
    }
}

#[cfg(test)]
mod tests;
