//! Mutations of the pin table. The state machine decides when to make them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use guideway_resources::meta::UnixMillis;

use super::compact::Row;
use super::endpoints::Number;
use super::{Held, Holder, PinKey, Pins, PoolNumber, Shelf, Tally};
use crate::node::NodeId;

impl Pins {
    /// The last batch sequence number of a node's current incarnation; 0 before the first.
    #[doc(hidden)]
    pub fn sequence(&self, node: NodeId) -> u64 {
        self.sequences.get(&node).copied().unwrap_or(0)
    }

    /// Records a batch's sequence number. Returns false for a duplicate.
    #[doc(hidden)]
    pub fn see(&mut self, node: NodeId, sequence: u64) -> bool {
        let new = sequence > self.sequence(node);
        if new {
            self.sequences.insert(node, sequence);
        }
        new
    }

    /// Resets the sequence number of a restarted or removed node.
    #[doc(hidden)]
    pub fn forget_sequence(&mut self, node: NodeId) {
        self.sequences.remove(&node);
    }

    /// Adds a hold. `lost` is when the holder's node was lost, if it is. The same endpoint again changes nothing.
    #[doc(hidden)]
    pub fn hold(&mut self, key: PinKey, endpoint: SocketAddr, holder: Holder, lost: Option<UnixMillis>) {
        self.hold_of(key, endpoint, holder, lost, Pins::MOST);
    }

    /// Like `hold`, with an explicit capacity.
    pub(super) fn hold_of(
        &mut self,
        key: PinKey,
        endpoint: SocketAddr,
        holder: Holder,
        lost: Option<UnixMillis>,
        most: usize,
    ) {
        match self.held(&key, holder) {
            Some(before) if before == endpoint => return,
            Some(_) => self.release(&key, holder),
            None => {}
        }
        self.serial = self.serial.saturating_add(1);
        self.put(key, endpoint, holder, self.serial);
        if let Some(tally) = self.holders.get_mut(&holder)
            && tally.lost != lost
        {
            tally.lost = lost;
        }
        self.shed_beyond(most);
    }

    /// Inserts a hold that does not exist yet.
    #[doc(hidden)]
    pub fn put(&mut self, key: PinKey, endpoint: SocketAddr, holder: Holder, serial: u64) {
        if !self.is_held_beside(&key, holder) {
            self.pins += 1;
        }
        let endpoint = self.endpoints.take(key.pool, endpoint);
        let shelf = self.shelves.entry((key.pool, holder)).or_default();
        shelf.insert(key.flow, Held { serial, endpoint });
        let tally = self.holders.entry(holder).or_insert(Tally { holds: 0, lost: None });
        tally.holds += 1;
        self.holds += 1;
    }

    /// Removes a hold, if it exists.
    #[doc(hidden)]
    pub fn release(&mut self, key: &PinKey, holder: Holder) {
        let place = (key.pool, holder);
        let Some(shelf) = self.shelves.get_mut(&place) else {
            return;
        };
        let Some(held) = shelf.remove(&key.flow) else {
            return;
        };
        if shelf.is_empty() {
            self.shelves.remove(&place);
        }
        self.endpoints.give_back(held.endpoint, 1);
        self.discount(holder, 1);
        if !self.is_held_beside(key, holder) {
            self.pins -= 1;
        }
    }

    /// Marks the holds of a lost node as orphans.
    #[doc(hidden)]
    pub fn orphan(&mut self, holder: Holder, time: UnixMillis) {
        if let Some(tally) = self.holders.get_mut(&holder)
            && tally.lost.is_none()
        {
            tally.lost = Some(time);
        }
    }

    /// Clears the orphan mark when a holder's node is live again.
    #[doc(hidden)]
    pub fn adopt(&mut self, holder: Holder) {
        if let Some(tally) = self.holders.get_mut(&holder) {
            tally.lost = None;
        }
    }

    /// The pools in which there are orphans, each with a holder and when it was lost.
    #[doc(hidden)]
    pub fn orphans(&self) -> impl Iterator<Item = (PoolNumber, Holder, UnixMillis)> + '_ {
        let any = self.holders.values().any(|tally| tally.lost.is_some());
        let shelves = any.then(|| self.shelves.keys()).into_iter().flatten();
        shelves.filter_map(|(pool, holder)| Some((*pool, *holder, self.lost(*holder)?)))
    }

    /// Removes all holds of a holder in a pool.
    #[doc(hidden)]
    pub fn end_shelf(&mut self, pool: PoolNumber, holder: Holder) {
        let Some(shelf) = self.shelves.remove(&(pool, holder)) else {
            return;
        };
        let mut by_endpoint: BTreeMap<Number, usize> = BTreeMap::new();
        for held in shelf.values() {
            *by_endpoint.entry(held.endpoint).or_default() += 1;
        }
        for (endpoint, holds) in by_endpoint {
            self.endpoints.give_back(endpoint, holds);
        }
        self.discount(holder, shelf.len());
        self.pins -= self.alone(pool, &shelf);
    }

    /// Removes all pins of a pool.
    #[doc(hidden)]
    pub fn end_pool(&mut self, pool: PoolNumber) {
        let shelves: Vec<Holder> = self.shelves_of(pool).map(|(holder, _)| holder).collect();
        self.endpoints.forget_pool(pool);
        for holder in shelves {
            let Some(shelf) = self.shelves.remove(&(pool, holder)) else {
                continue;
            };
            self.discount(holder, shelf.len());
            self.pins -= self.alone(pool, &shelf);
        }
    }

    /// The pinned endpoints of a pool.
    #[doc(hidden)]
    pub fn endpoints_of(&self, pool: PoolNumber) -> Vec<SocketAddr> {
        self.endpoints.of_pool(pool).collect()
    }

    /// Removes a pool's pins to these endpoints, in one pass over the pool.
    #[doc(hidden)]
    pub fn end_endpoints(&mut self, pool: PoolNumber, addresses: &[SocketAddr]) {
        let numbers = addresses
            .iter()
            .filter_map(|address| self.endpoints.number(pool, *address));
        let numbers: BTreeSet<Number> = numbers.collect();
        if numbers.is_empty() {
            return;
        }
        let mut ending: Vec<(PinKey, Holder)> = Vec::new();
        for (holder, shelf) in self.shelves_of(pool) {
            let here = shelf.iter().filter(|(_, held)| numbers.contains(&held.endpoint));
            ending.extend(here.map(|(flow, _)| (PinKey { pool, flow: *flow }, holder)));
        }
        for (key, holder) in ending {
            self.release(&key, holder);
        }
    }

    /// Counts the keys among already removed holds that no other holder in the pool has.
    fn alone(&self, pool: PoolNumber, shelf: &Shelf) -> usize {
        let others: Vec<&Shelf> = self.shelves_of(pool).map(|(_, shelf)| shelf).collect();
        if others.is_empty() {
            return shelf.len();
        }
        let alone = |flow: &&_| others.iter().all(|other| !other.contains_key(*flow));
        shelf.keys().filter(alone).count()
    }

    /// Whether another holder has a key.
    fn is_held_beside(&self, key: &PinKey, holder: Holder) -> bool {
        let mut others = self.shelves_of(key.pool).filter(|(other, _)| *other != holder);
        others.any(|(_, shelf)| shelf.contains_key(&key.flow))
    }

    /// Reduces a holder's hold count, and removes the holder at zero.
    fn discount(&mut self, holder: Holder, holds: usize) {
        self.holds -= holds;
        if let Some(tally) = self.holders.get_mut(&holder) {
            tally.holds -= holds;
            if tally.holds == 0 {
                self.holders.remove(&holder);
            }
        }
    }

    /// Holders with at least one hold.
    #[doc(hidden)]
    pub fn holders(&self) -> impl Iterator<Item = Holder> + '_ {
        self.holders.keys().copied()
    }

    #[doc(hidden)]
    pub fn sequences(&self) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        self.sequences.iter().map(|(node, sequence)| (*node, *sequence))
    }

    /// The serial of the newest hold that was ever made. Every later hold has a greater one.
    pub fn last_serial(&self) -> u64 {
        self.serial
    }

    /// Restores the counters from a snapshot, after its holds have been inserted.
    #[doc(hidden)]
    pub fn restore(&mut self, serial: u64, shed: u64, sequences: Vec<(NodeId, u64)>) {
        self.serial = serial;
        self.shed = shed;
        self.sequences = sequences.into_iter().collect();
    }

    /// One page of a holder's holds after the cursor `after`, in key order.
    #[doc(hidden)]
    pub fn rows(&self, holder: Holder, after: Option<PinKey>, most: usize) -> Vec<Row> {
        let pool = after.map_or(PoolNumber(0), |key| key.pool);
        let start = Bound::Included((pool, Holder::LEAST));
        let shelves = self.shelves.range((start, Bound::Unbounded));
        let shelves = shelves.filter(|((_, other), _)| *other == holder);
        let rows = shelves.flat_map(|((pool, _), shelf)| {
            let start = match after {
                Some(after) if after.pool == *pool => Bound::Excluded(after.flow),
                _ => Bound::Unbounded,
            };
            shelf.range((start, Bound::Unbounded)).filter_map(|(flow, held)| {
                let key = PinKey {
                    pool: *pool,
                    flow: *flow,
                };
                Some((key, self.endpoints.address(held.endpoint)?, held.serial))
            })
        });
        rows.take(most).collect()
    }
}
