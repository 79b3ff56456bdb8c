//! Keeps keys valid through an in-place upgrade, because they are part of session IDs.

use super::{CHUNK, Chunk, Key, NONE, Slab, WORD};

impl<T> Slab<T> {
    /// The number of slots, and a generation that none of them has reached.
    pub(crate) fn used_keys(&self) -> (u32, u32) {
        let generations = self.chunks.iter().flat_map(|chunk| {
            let slots = chunk.slots.iter().map(|slot| slot.generation);
            slots.chain([chunk.generation])
        });
        (self.slots(), generations.max().unwrap_or(0).wrapping_add(1))
    }

    /// Continues after the [`Slab::used_keys`] of another slab, so that none of its keys is given out again. Takes no
    /// memory for slots.
    pub(crate) fn skip_keys(&mut self, (slots, generation): (u32, u32)) {
        while self.slots() < slots {
            self.chunks.push(Chunk {
                generation,
                ..Chunk::default()
            });
        }
        self.room.resize(self.chunks.len().div_ceil(WORD), 0);
    }

    /// Inserts under `key` if that slot exists and is free, and otherwise anywhere.
    pub(crate) fn insert_at(&mut self, key: Key, value: T) -> Key {
        let (number, offset) = (key.index as usize / CHUNK, key.index as usize % CHUNK);
        if number >= self.chunks.len() || self.tenant(key.index).is_some() {
            return self.insert(value);
        }
        let chunk = &mut self.chunks[number];
        if chunk.slots.is_empty() {
            chunk.map();
            self.room[number / WORD] |= 1 << (number % WORD);
            self.empty += 1;
            self.mapped += 1;
        }
        let next = chunk.slots[offset].next_free;
        if chunk.free as usize == offset {
            chunk.free = next;
        } else {
            let mut previous = chunk.free as usize;
            while chunk.slots[previous].next_free as usize != offset {
                previous = chunk.slots[previous].next_free as usize;
            }
            chunk.slots[previous].next_free = next;
        }
        let slot = &mut chunk.slots[offset];
        (slot.generation, slot.value) = (key.generation, Some(value));
        self.empty -= usize::from(chunk.occupied == 0);
        chunk.occupied += 1;
        chunk.empty_since = None;
        if chunk.free == NONE {
            self.room[number / WORD] &= !(1 << (number % WORD));
        }
        self.occupied += 1;
        key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_keys_stay_valid_and_dead_keys_are_not_reused() {
        let mut old = Slab::default();
        let keys: Vec<Key> = (0..1000).map(|value| old.insert(value)).collect();
        let (live, dead): (Vec<Key>, Vec<Key>) =
            keys.into_iter().partition(|key| key.index % 3 == 1 || key.index < 256);
        for key in &dead {
            old.remove(*key);
        }
        let mut new = Slab::default();
        new.skip_keys(old.used_keys());
        for key in live.iter().rev() {
            assert_eq!(new.insert_at(*key, key.index), *key);
        }
        assert_ne!(new.insert_at(live[0], 0), live[0], "the slot is taken");
        for _ in 0..1000 {
            new.insert(0);
        }
        assert_eq!(new.len(), live.len() + 1001);
        assert!(live.iter().all(|key| new.get(*key) == Some(&key.index)));
        assert!(dead.iter().all(|key| new.get(*key).is_none()));
    }
}
