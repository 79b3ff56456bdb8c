//! A chunked slab. Chunks never move, so growth copies nothing. Inserts use the first chunk with a free slot, so later
//! chunks drain after a burst, and a chunk that stays empty is unmapped.

mod upgrade;
use std::time::Duration;

use crate::core::time::Micros;
use crate::pages::Pages;

/// Slots in one chunk.
const CHUNK: usize = 256;
/// How long a chunk stays empty before its memory is given back.
const UNMAP_AFTER: Duration = Duration::from_secs(10);
/// The interval between scans for empty chunks.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum chunks unmapped per call, because unmapping delays traffic.
const MAX_UNMAPS: usize = 8;
/// Bits per bitmap word.
const WORD: usize = 64;
/// End of a free list.
const NONE: u32 = u32::MAX;

/// A slot index with a generation, so that a stale key finds nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The slot.
    pub index: u32,
    /// Incremented on each removal; wraps after 2^32.
    pub generation: u32,
}

/// Values in chunks of slots.
#[derive(Debug)]
pub struct Slab<T> {
    chunks: Vec<Chunk<T>>,
    /// One bit per chunk, set if it is mapped and has a free slot.
    room: Vec<u64>,
    occupied: usize,
    /// The number of mapped chunks.
    mapped: usize,
    /// The number of mapped chunks that are empty.
    empty: usize,
    /// The time of the next scan.
    next_scan: Micros,
}

#[derive(Debug)]
struct Chunk<T> {
    /// Empty while unmapped.
    slots: Pages<Slot<T>>,
    free: u32,
    occupied: u32,
    /// The initial generation after remapping, so that stale keys stay invalid.
    generation: u32,
    /// When it was first seen empty, if it has been ever since.
    empty_since: Option<Micros>,
}

#[derive(Debug)]
struct Slot<T> {
    generation: u32,
    next_free: u32,
    value: Option<T>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Slab {
            chunks: Vec::new(),
            room: Vec::new(),
            occupied: 0,
            mapped: 0,
            empty: 0,
            next_scan: Micros::default(),
        }
    }
}

impl<T> Slab<T> {
    /// Puts `value` into a free slot.
    pub fn insert(&mut self, value: T) -> Key {
        let number = self.first_room().unwrap_or_else(|| self.grow());
        let chunk = &mut self.chunks[number];
        let offset = chunk.free;
        let slot = &mut chunk.slots[offset as usize];
        slot.value = Some(value);
        let generation = slot.generation;
        chunk.free = slot.next_free;
        self.empty -= usize::from(chunk.occupied == 0);
        chunk.occupied += 1;
        chunk.empty_since = None;
        if chunk.free == NONE {
            self.room[number / WORD] &= !(1 << (number % WORD));
        }
        self.occupied += 1;
        let index = u32::try_from(number * CHUNK).unwrap_or(NONE) + offset;
        Key { index, generation }
    }

    /// The value; `None` if the key is stale.
    pub fn get(&self, key: Key) -> Option<&T> {
        let slot = self.slot(key.index)?;
        slot.value.as_ref().filter(|_| slot.generation == key.generation)
    }

    /// The mutable value; `None` if the key is stale.
    pub fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let slot = self.slot_mut(key.index)?;
        if slot.generation == key.generation {
            slot.value.as_mut()
        } else {
            None
        }
    }

    /// The mutable value in a slot, of any generation.
    pub fn tenant_mut(&mut self, index: u32) -> Option<&mut T> {
        self.slot_mut(index)?.value.as_mut()
    }

    /// The value in a slot, of any generation.
    pub fn tenant(&self, index: u32) -> Option<&T> {
        self.slot(index)?.value.as_ref()
    }

    /// The key of an occupied slot.
    pub fn key(&self, index: u32) -> Option<Key> {
        let slot = self.slot(index)?;
        slot.value.as_ref().map(|_| Key {
            index,
            generation: slot.generation,
        })
    }

    /// Removes a value and invalidates its key.
    pub fn remove(&mut self, key: Key) -> Option<T> {
        let (number, offset) = (key.index as usize / CHUNK, key.index as usize % CHUNK);
        let chunk = self.chunks.get_mut(number)?;
        let slot = chunk.slots.get_mut(offset)?;
        if slot.generation != key.generation {
            return None;
        }
        let value = slot.value.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        slot.next_free = chunk.free;
        chunk.free = u32::try_from(offset).unwrap_or(NONE);
        chunk.occupied -= 1;
        self.empty += usize::from(chunk.occupied == 0);
        self.room[number / WORD] |= 1 << (number % WORD);
        self.occupied -= 1;
        Some(value)
    }

    /// Unmaps a few chunks that have been empty for a while. Call periodically; it is cheap if there are none.
    pub(crate) fn tidy(&mut self, now: Micros) {
        if self.empty == 0 || now < self.next_scan {
            return;
        }
        let mut unmapped = 0;
        for (number, chunk) in self.chunks.iter_mut().enumerate() {
            if chunk.occupied > 0 || chunk.slots.is_empty() {
                continue;
            }
            let since = *chunk.empty_since.get_or_insert(now);
            if since.after(UNMAP_AFTER) <= now && unmapped < MAX_UNMAPS {
                chunk.unmap();
                self.room[number / WORD] &= !(1 << (number % WORD));
                unmapped += 1;
            }
        }
        self.empty -= unmapped;
        self.mapped -= unmapped;
        self.next_scan = if unmapped == MAX_UNMAPS {
            now
        } else {
            now.after(SCAN_INTERVAL)
        };
    }

    /// The size of a slot, including its metadata.
    pub const SLOT_BYTES: usize = size_of::<Slot<T>>();

    /// Bytes of memory that the slots take, free ones included.
    pub fn bytes(&self) -> usize {
        self.mapped * CHUNK * Self::SLOT_BYTES
    }

    /// Values held.
    pub fn len(&self) -> usize {
        self.occupied
    }

    /// Whether nothing is held.
    pub fn is_empty(&self) -> bool {
        self.occupied == 0
    }

    /// The number of slots, including free ones: the bound for [`Slab::key`].
    pub fn slots(&self) -> u32 {
        u32::try_from(self.chunks.len() * CHUNK).unwrap_or(NONE)
    }

    /// The first mapped chunk with a free slot.
    fn first_room(&self) -> Option<usize> {
        let (position, word) = self.room.iter().enumerate().find(|(_, word)| **word != 0)?;
        Some(position * WORD + word.trailing_zeros() as usize)
    }

    /// Maps the first unmapped chunk, or a new one.
    fn grow(&mut self) -> usize {
        let given_back = self.chunks.iter().position(|chunk| chunk.slots.is_empty());
        let number = given_back.unwrap_or(self.chunks.len());
        if number == self.chunks.len() {
            self.chunks.push(Chunk::default());
            self.room.resize(number / WORD + 1, 0);
        }
        self.chunks[number].map();
        self.room[number / WORD] |= 1 << (number % WORD);
        self.empty += 1;
        self.mapped += 1;
        number
    }

    fn slot(&self, index: u32) -> Option<&Slot<T>> {
        self.chunks
            .get(index as usize / CHUNK)?
            .slots
            .get(index as usize % CHUNK)
    }

    fn slot_mut(&mut self, index: u32) -> Option<&mut Slot<T>> {
        let chunk = self.chunks.get_mut(index as usize / CHUNK)?;
        chunk.slots.get_mut(index as usize % CHUNK)
    }
}

impl<T> Default for Chunk<T> {
    fn default() -> Self {
        Chunk {
            slots: Pages::default(),
            free: NONE,
            occupied: 0,
            generation: 0,
            empty_since: None,
        }
    }
}

impl<T> Chunk<T> {
    fn map(&mut self) {
        let generation = self.generation;
        self.slots = Pages::new(CHUNK, |offset| Slot {
            generation,
            next_free: match offset + 1 {
                CHUNK => NONE,
                next => u32::try_from(next).unwrap_or(NONE),
            },
            value: None,
        });
        self.free = 0;
    }

    fn unmap(&mut self) {
        let latest = self.slots.iter().map(|slot| slot.generation).max();
        self.generation = latest.unwrap_or(self.generation);
        self.slots = Pages::default();
        (self.free, self.empty_since) = (NONE, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_key_finds_nothing() {
        let mut slab = Slab::default();
        let first = slab.insert("first");
        assert_eq!(slab.remove(first), Some("first"));
        let second = slab.insert("second");
        assert_eq!(second.index, first.index);
        assert_eq!(slab.get_mut(first), None);
        assert_eq!(slab.get(first), None);
        assert_eq!(slab.remove(first), None);
        assert_eq!(slab.get_mut(second), Some(&mut "second"));
        assert_eq!(
            (slab.get(second), slab.tenant(second.index)),
            (Some(&"second"), Some(&"second"))
        );
        assert_eq!(slab.key(second.index), Some(second));
        assert_eq!(slab.key(first.index + 1), None);
    }

    #[test]
    fn addresses_are_stable_and_slots_reused() {
        let mut slab = Slab::default();
        let keys: Vec<Key> = (0..CHUNK * 3).map(|value| slab.insert(value)).collect();
        let position = std::ptr::from_ref(slab.tenant_mut(keys[5].index).expect("tenant"));
        for value in 0..CHUNK * 5 {
            slab.insert(value);
        }
        assert_eq!(
            position,
            std::ptr::from_ref(slab.tenant_mut(keys[5].index).expect("tenant"))
        );
        let slots = slab.slots();
        for key in &keys {
            assert!(slab.remove(*key).is_some());
        }
        for value in 0..keys.len() {
            slab.insert(value);
        }
        assert_eq!(slab.slots(), slots);
        assert_eq!(slab.len(), CHUNK * 8);
    }

    #[test]
    fn unmapped_chunks_keep_keys_stale() {
        let mut slab = Slab::default();
        let early = slab.insert(0);
        let small = slab.bytes();
        let burst: Vec<Key> = (1..CHUNK * 41).map(|value| slab.insert(value)).collect();
        let peak = slab.bytes();
        assert_eq!(peak, 41 * small);
        for key in &burst {
            slab.remove(*key);
        }
        let mut now = Micros::default().after(UNMAP_AFTER);
        slab.tidy(now);
        assert_eq!(slab.bytes(), peak, "it has just become empty");
        now = now.after(UNMAP_AFTER);
        slab.tidy(now);
        assert_eq!(slab.bytes(), peak - MAX_UNMAPS * small, "unmapping is incremental");
        for _ in 0..40 / MAX_UNMAPS {
            slab.tidy(now);
        }
        assert_eq!((slab.bytes(), slab.len()), (small, 1));
        assert_eq!(slab.get(early), Some(&0));
        assert!(
            burst
                .iter()
                .all(|key| slab.get(*key).is_none() && slab.key(key.index).is_none())
        );

        let again: Vec<Key> = (1..CHUNK * 41).map(|value| slab.insert(value)).collect();
        assert_eq!(slab.bytes(), peak);
        assert!(
            burst.iter().all(|key| slab.get(*key).is_none()),
            "stale keys stay invalid"
        );
        assert!(again.iter().all(|key| slab.get(*key).is_some()));
    }

    #[test]
    fn reused_chunk_stays_mapped() {
        let mut slab = Slab::default();
        let mut now = Micros::default();
        for round in 0..10 {
            let key = slab.insert(round);
            slab.tidy(now);
            slab.remove(key);
            slab.tidy(now);
            now = now.after(UNMAP_AFTER / 2);
            assert!(slab.bytes() > 0);
        }
        slab.tidy(now.after(UNMAP_AFTER));
        assert_eq!(slab.bytes(), 0);
    }
}
