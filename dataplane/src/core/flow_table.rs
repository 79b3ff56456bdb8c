//! A hash table from flow hash to slab index, with open addressing and linear probing.
//!
//! A slot holds the hash's lower half and the index, so a lookup usually touches one cache line and one flow. Removal
//! shifts entries back instead of leaving tombstones, so churn does not slow the table down.

/// The initial number of slots.
const FIRST: usize = 64;
const EMPTY: u32 = u32::MAX;

/// Indexes of flows by hash.
#[derive(Debug)]
pub struct FlowTable {
    slots: Box<[Slot]>,
    used: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    hash: u32,
    /// `EMPTY` if there is none.
    index: u32,
}

const VACANT: Slot = Slot { hash: 0, index: EMPTY };

impl Default for FlowTable {
    fn default() -> Self {
        FlowTable {
            slots: vec![VACANT; FIRST].into_boxed_slice(),
            used: 0,
        }
    }
}

impl FlowTable {
    /// Finds the index with this hash for which `is` returns `true`.
    pub fn find(&self, hash: u64, mut is: impl FnMut(u32) -> bool) -> Option<u32> {
        let hash = short(hash);
        let mut position = self.home(hash);
        loop {
            let slot = self.slots[position];
            if slot.index == EMPTY {
                return None;
            }
            if slot.hash == hash && is(slot.index) {
                return Some(slot.index);
            }
            position = self.after(position);
        }
    }

    /// Inserts an index, which must not be present.
    pub fn insert(&mut self, hash: u64, index: u32) {
        // At most seven slots in eight are used: searches stay short, and there always is an empty one to end them.
        if (self.used + 1) * 8 > self.slots.len() * 7 {
            self.resize(self.slots.len() * 2);
        }
        self.put(Slot {
            hash: short(hash),
            index,
        });
        self.used += 1;
    }

    /// Removes an index if it is present under `hash`.
    pub fn remove(&mut self, hash: u64, index: u32) {
        let wanted = Slot {
            hash: short(hash),
            index,
        };
        let mut position = self.home(wanted.hash);
        while self.slots[position] != wanted {
            if self.slots[position].index == EMPTY {
                return;
            }
            position = self.after(position);
        }
        self.close_gap(position);
        self.used -= 1;
        if self.slots.len() > FIRST && self.used * 8 < self.slots.len() {
            self.resize(self.slots.len() / 2);
        }
    }

    /// Indexes held.
    pub fn len(&self) -> usize {
        self.used
    }

    /// Whether nothing is held.
    pub fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Backward-shift deletion: moves later entries toward their home slots.
    fn close_gap(&mut self, mut gap: usize) {
        let mask = self.slots.len() - 1;
        let mut position = self.after(gap);
        while self.slots[position].index != EMPTY {
            let from_home = position.wrapping_sub(self.home(self.slots[position].hash)) & mask;
            let from_gap = position.wrapping_sub(gap) & mask;
            if from_home >= from_gap {
                self.slots[gap] = self.slots[position];
                gap = position;
            }
            position = self.after(position);
        }
        self.slots[gap] = VACANT;
    }

    fn put(&mut self, slot: Slot) {
        let mut position = self.home(slot.hash);
        while self.slots[position].index != EMPTY {
            position = self.after(position);
        }
        self.slots[position] = slot;
    }

    fn resize(&mut self, count: usize) {
        let old = std::mem::replace(&mut self.slots, vec![VACANT; count].into_boxed_slice());
        for slot in old.into_iter().filter(|slot| slot.index != EMPTY) {
            self.put(slot);
        }
    }

    fn home(&self, hash: u32) -> usize {
        hash as usize & (self.slots.len() - 1)
    }

    fn after(&self, position: usize) -> usize {
        (position + 1) & (self.slots.len() - 1)
    }
}

/// The half of the hash that is kept.
fn short(hash: u64) -> u32 {
    u32::try_from(hash & u64::from(u32::MAX)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Few hashes and many steps, so that runs collide, wrap around and are taken apart in every order.
    #[test]
    fn random_operations_match_reference_map() {
        for (hashes, indexes) in [(7, 40), (100, 400), (100_000, 4000)] {
            let mut table = FlowTable::default();
            let mut oracle: BTreeMap<u32, u64> = BTreeMap::new();
            let mut state = 88_172_645_463_325_252u64;
            for _ in 0..40_000 {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                let index = u32::try_from(state % indexes).expect("small");
                // Homes at the end of the table wrap around.
                let hash = ((state >> 32) % hashes).wrapping_sub(3);
                match oracle.remove(&index) {
                    Some(hash) => {
                        assert_eq!(table.find(hash, |found| found == index), Some(index));
                        table.remove(hash, index);
                        assert_eq!(table.find(hash, |found| found == index), None);
                    }
                    None => {
                        table.remove(hash, index);
                        table.insert(hash, index);
                        oracle.insert(index, hash);
                    }
                }
                assert_eq!(table.len(), oracle.len());
            }
            for (index, hash) in &oracle {
                assert_eq!(table.find(*hash, |found| found == *index), Some(*index));
            }
            for (index, hash) in oracle {
                table.remove(hash, index);
            }
            assert!(table.is_empty() && table.slots.iter().all(|slot| *slot == VACANT));
            assert_eq!(table.slots.len(), FIRST);
        }
    }
}
