//! Mutations of the pin table. The state machine decides when to make them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use guideway_resources::meta::UnixMillis;

use super::compact::Row;
use super::endpoints::Number;
use super::{Held, HoldMap, Holder, HolderState, PinKey, Pins, PoolNumber};
use crate::node::NodeId;

impl Pins {
    /// The last batch sequence number of a node's current incarnation; 0 before the first.
    pub fn sequence(&self, node: NodeId) -> u64 {
        self.sequences.get(&node).copied().unwrap_or(0)
    }

    /// Records a batch's sequence number. Returns false for a duplicate.
    pub fn record_sequence(&mut self, node: NodeId, sequence: u64) -> bool {
        let new = sequence > self.sequence(node);
        if new {
            self.sequences.insert(node, sequence);
        }
        new
    }

    /// Resets the sequence number of a restarted or removed node.
    pub fn forget_sequence(&mut self, node: NodeId) {
        self.sequences.remove(&node);
    }

    /// Adds a hold. `lost` is when the holder's node was lost, if it is. The same endpoint again changes nothing.
    pub fn hold(&mut self, key: PinKey, endpoint: SocketAddr, holder: Holder, lost: Option<UnixMillis>) {
        self.hold_with_capacity(key, endpoint, holder, lost, Pins::MOST);
    }

    /// Like `hold`, with an explicit capacity.
    pub(super) fn hold_with_capacity(
        &mut self,
        key: PinKey,
        endpoint: SocketAddr,
        holder: Holder,
        lost: Option<UnixMillis>,
        limit: usize,
    ) {
        match self.held(&key, holder) {
            Some(before) if before == endpoint => return,
            Some(_) => self.release(&key, holder),
            None => {}
        }
        self.serial = self.serial.saturating_add(1);
        self.put(key, endpoint, holder, self.serial);
        if let Some(holder_state) = self.holders.get_mut(&holder)
            && holder_state.lost != lost
        {
            holder_state.lost = lost;
        }
        self.evict_beyond(limit);
    }

    /// Inserts a hold that does not exist yet.
    pub fn put(&mut self, key: PinKey, endpoint: SocketAddr, holder: Holder, serial: u64) {
        if !self.has_other_holder(&key, holder) {
            self.pins += 1;
        }
        let endpoint = self.endpoints.take(key.pool, endpoint);
        let hold_map = self.hold_maps.entry((key.pool, holder)).or_default();
        hold_map.insert(key.flow, Held { serial, endpoint });
        let holder_state = self
            .holders
            .entry(holder)
            .or_insert(HolderState { holds: 0, lost: None });
        holder_state.holds += 1;
        self.holds += 1;
    }

    /// Removes a hold, if it exists.
    pub fn release(&mut self, key: &PinKey, holder: Holder) {
        let map_key = (key.pool, holder);
        let Some(hold_map) = self.hold_maps.get_mut(&map_key) else {
            return;
        };
        let Some(held) = hold_map.remove(&key.flow) else {
            return;
        };
        if hold_map.is_empty() {
            self.hold_maps.remove(&map_key);
        }
        self.endpoints.release(held.endpoint, 1);
        self.reduce_hold_count(holder, 1);
        if !self.has_other_holder(key, holder) {
            self.pins -= 1;
        }
    }

    /// Marks the holds of a lost node as orphans.
    pub fn orphan(&mut self, holder: Holder, time: UnixMillis) {
        if let Some(holder_state) = self.holders.get_mut(&holder)
            && holder_state.lost.is_none()
        {
            holder_state.lost = Some(time);
        }
    }

    /// Clears the orphan mark when a holder's node is live again.
    pub fn adopt(&mut self, holder: Holder) {
        if let Some(holder_state) = self.holders.get_mut(&holder) {
            holder_state.lost = None;
        }
    }

    /// The pools in which there are orphans, each with a holder and when it was lost.
    pub fn orphans(&self) -> impl Iterator<Item = (PoolNumber, Holder, UnixMillis)> + '_ {
        let any = self.holders.values().any(|holder_state| holder_state.lost.is_some());
        let hold_maps = any.then(|| self.hold_maps.keys()).into_iter().flatten();
        hold_maps.filter_map(|(pool, holder)| Some((*pool, *holder, self.lost(*holder)?)))
    }

    /// Removes all holds of a holder in a pool.
    pub fn remove_holder(&mut self, pool: PoolNumber, holder: Holder) {
        let Some(hold_map) = self.hold_maps.remove(&(pool, holder)) else {
            return;
        };
        let mut by_endpoint: BTreeMap<Number, usize> = BTreeMap::new();
        for held in hold_map.values() {
            *by_endpoint.entry(held.endpoint).or_default() += 1;
        }
        for (endpoint, holds) in by_endpoint {
            self.endpoints.release(endpoint, holds);
        }
        self.reduce_hold_count(holder, hold_map.len());
        self.pins -= self.count_exclusive_keys(pool, &hold_map);
    }

    /// Removes all pins of a pool.
    pub fn remove_pool(&mut self, pool: PoolNumber) {
        let hold_maps: Vec<Holder> = self.hold_maps_of(pool).map(|(holder, _)| holder).collect();
        self.endpoints.forget_pool(pool);
        self.client_pools.remove(pool);
        for holder in hold_maps {
            let Some(hold_map) = self.hold_maps.remove(&(pool, holder)) else {
                continue;
            };
            self.reduce_hold_count(holder, hold_map.len());
            self.pins -= self.count_exclusive_keys(pool, &hold_map);
        }
    }

    /// The pinned endpoints of a pool.
    pub fn endpoints_of(&self, pool: PoolNumber) -> Vec<SocketAddr> {
        self.endpoints.of_pool(pool).collect()
    }

    /// Removes a pool's pins to these endpoints, in one pass over the pool.
    pub fn remove_endpoints(&mut self, pool: PoolNumber, addresses: &[SocketAddr]) {
        let numbers = addresses
            .iter()
            .filter_map(|address| self.endpoints.number(pool, *address));
        let numbers: BTreeSet<Number> = numbers.collect();
        if numbers.is_empty() {
            return;
        }
        let mut ending: Vec<(PinKey, Holder)> = Vec::new();
        for (holder, hold_map) in self.hold_maps_of(pool) {
            let here = hold_map.iter().filter(|(_, held)| numbers.contains(&held.endpoint));
            ending.extend(here.map(|(flow, _)| (PinKey { pool, flow: *flow }, holder)));
        }
        for (key, holder) in ending {
            self.release(&key, holder);
        }
    }

    /// Counts the keys among already removed holds that no other holder in the pool has.
    fn count_exclusive_keys(&self, pool: PoolNumber, hold_map: &HoldMap) -> usize {
        let others: Vec<&HoldMap> = self.hold_maps_of(pool).map(|(_, hold_map)| hold_map).collect();
        if others.is_empty() {
            return hold_map.len();
        }
        let alone = |flow: &&_| others.iter().all(|other| !other.contains_key(*flow));
        hold_map.keys().filter(alone).count()
    }

    /// Whether another holder has a key.
    fn has_other_holder(&self, key: &PinKey, holder: Holder) -> bool {
        let mut others = self.hold_maps_of(key.pool).filter(|(other, _)| *other != holder);
        others.any(|(_, hold_map)| hold_map.contains_key(&key.flow))
    }

    /// Reduces a holder's hold count, and removes the holder at zero.
    fn reduce_hold_count(&mut self, holder: Holder, holds: usize) {
        self.holds -= holds;
        if let Some(holder_state) = self.holders.get_mut(&holder) {
            holder_state.holds -= holds;
            if holder_state.holds == 0 {
                self.holders.remove(&holder);
            }
        }
    }

    /// Holders with at least one hold.
    pub fn holders(&self) -> impl Iterator<Item = Holder> + '_ {
        self.holders.keys().copied()
    }

    /// The number of the last batch that was applied for each node.
    pub fn sequences(&self) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        self.sequences.iter().map(|(node, sequence)| (*node, *sequence))
    }

    /// The serial of the newest hold that was ever made. Every later hold has a greater one.
    pub fn last_serial(&self) -> u64 {
        self.serial
    }

    /// Restores the counters from a snapshot, after its holds have been inserted.
    pub fn restore(&mut self, serial: u64, shed: u64, sequences: Vec<(NodeId, u64)>) {
        self.serial = serial;
        self.shed = shed;
        self.sequences = sequences.into_iter().collect();
    }

    /// One page of a holder's holds after the cursor `after`, in key order.
    pub fn rows(&self, holder: Holder, after: Option<PinKey>, limit: usize) -> Vec<Row> {
        let pool = after.map_or(PoolNumber(0), |key| key.pool);
        let start = Bound::Included((pool, Holder::MIN));
        let hold_maps = self.hold_maps.range((start, Bound::Unbounded));
        let hold_maps = hold_maps.filter(|((_, other), _)| *other == holder);
        let rows = hold_maps.flat_map(|((pool, _), hold_map)| {
            let start = match after {
                Some(after) if after.pool == *pool => Bound::Excluded(after.flow),
                _ => Bound::Unbounded,
            };
            hold_map.range((start, Bound::Unbounded)).filter_map(|(flow, held)| {
                let key = PinKey {
                    pool: *pool,
                    flow: *flow,
                };
                Some((key, self.endpoints.address(held.endpoint)?, held.serial))
            })
        });
        rows.take(limit).collect()
    }
}
