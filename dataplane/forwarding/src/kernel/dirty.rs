//! The bitmap of the slots that the next sweep must read. Reading all of them would cost a cache miss for every idle flow.
//!
//! The BPF program and the QUIC workers set a slot's dirty bit after writing the slot. The engine may set it first, because it holds the
//! forwarder's lock. The sweep clears the bit before it reads the slot.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use super::mapped::MappedArray;

pub(crate) struct DirtySlots(MappedArray<AtomicU64>);

impl DirtySlots {
    /// Slots in a word of the bitmap.
    pub(crate) const WORD: u32 = u64::BITS;

    pub(super) fn map(map: OwnedFd) -> io::Result<DirtySlots> {
        MappedArray::map(map).map(DirtySlots)
    }

    pub(crate) fn mark(&self, slot: u32) {
        if let Some(word) = self.0.get(slot / Self::WORD) {
            word.fetch_or(1 << (slot % Self::WORD), Release);
        }
    }

    /// Clears and returns the marks of the word that begins with this slot.
    pub(crate) fn take(&self, first: u32) -> u64 {
        let word = self.0.get(first / Self::WORD).filter(|word| word.load(Relaxed) != 0);
        word.map_or(0, |word| word.swap(0, Acquire))
    }
}
