//! A worker's flow records, with their lookup table and timers.

use std::collections::BTreeMap;
use std::ops::Deref;

use guideway_maglev::Seed;

use crate::core::flow_id::FlowId;
use crate::core::flow_table::FlowTable;
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;
use crate::core::wheel::Wheel;
use crate::udp::record::Record;

/// Keeps the slab, the hash table and the timer wheel consistent. Dereferences to the slab for read access.
#[derive(Debug)]
pub(super) struct FlowStore {
    records: Slab<Record>,
    table: FlowTable,
    wheel: Wheel,
    /// The key of the table's hash.
    seed: Seed,
    /// The QUIC flows that share a client socket, except the one with the plain ID.
    siblings: BTreeMap<FlowId, Key>,
}

impl FlowStore {
    pub(super) fn new(seed: Seed, now: Micros) -> FlowStore {
        FlowStore {
            records: Slab::default(),
            table: FlowTable::default(),
            wheel: Wheel::new(now),
            seed,
            siblings: BTreeMap::new(),
        }
    }

    pub(super) fn find(&self, id: FlowId, hash: u64) -> Option<Key> {
        let matches = |index| self.records.tenant(index).is_some_and(|record| record.id == id);
        self.table.find(hash, matches).and_then(|index| self.records.key(index))
    }

    /// The QUIC flows whose IDs were split from `id`.
    pub(super) fn siblings(&self, id: FlowId) -> impl Iterator<Item = Key> {
        self.siblings.range(id..=id.split(u16::MAX)).map(|(_, key)| *key)
    }

    #[inline]
    pub(super) fn has_siblings(&self, id: FlowId) -> bool {
        !self.siblings.is_empty() && self.siblings(id).next().is_some()
    }

    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut Record> {
        self.records.get_mut(key)
    }

    /// Adds a flow and arms its idle timer. An imported flow keeps its `previous_key` if that slot is free.
    pub(super) fn insert(&mut self, record: Record, previous_key: Option<Key>) -> Key {
        let (hash, deadline) = (record.id.hash(self.seed), record.flow.deadline());
        let sibling = (record.quic.is_some() && record.id.is_split()).then_some(record.id);
        let key = match previous_key {
            Some(key) => self.records.insert_at(key, record),
            None => self.records.insert(record),
        };
        self.table.insert(hash, key.index);
        self.siblings.extend(sibling.map(|id| (id, key)));
        self.wheel.arm(&mut self.records, key.index, deadline);
        key
    }

    pub(super) fn remove(&mut self, key: Key) -> Option<Record> {
        self.wheel.disarm(&mut self.records, key.index);
        let record = self.records.remove(key)?;
        self.table.remove(record.id.hash(self.seed), key.index);
        if record.id.is_split() {
            self.siblings.remove(&record.id);
        }
        Some(record)
    }

    pub(super) fn rearm(&mut self, key: Key, deadline: Micros) {
        self.wheel.disarm(&mut self.records, key.index);
        self.wheel.arm(&mut self.records, key.index, deadline);
    }

    /// Disarms and returns the next slot whose timer has fired.
    pub(super) fn take_due(&mut self, now: Micros) -> Option<u32> {
        self.wheel.take(&mut self.records, now)
    }

    pub(super) fn next_deadline(&self) -> Option<Micros> {
        self.wheel.next_deadline()
    }

    /// Keeps new flows from reusing the old process's session IDs.
    pub(super) fn skip_keys(&mut self, used: (u32, u32)) {
        self.records.skip_keys(used);
    }

    /// Frees the slots that a burst has left.
    pub(super) fn tidy(&mut self, now: Micros) {
        self.records.tidy(now);
    }
}

impl Deref for FlowStore {
    type Target = Slab<Record>;

    fn deref(&self) -> &Slab<Record> {
        &self.records
    }
}
