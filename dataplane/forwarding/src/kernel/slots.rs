//! The flow table, mapped into this process. The program changes it at any time, so every field is atomic.

use std::cmp::Ordering;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64};

use super::mapped::{Atomic, MappedArray};
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, LEASED, Mapping, flag};

/// A [`Flow`] in the table.
#[repr(C)]
pub(crate) struct Slot {
    mapping: [AtomicU64; 12],
    pub(crate) flags: AtomicU32,
    pub(crate) ifindex: AtomicU32,
    pub(crate) seen: AtomicI64,
    pub(crate) bytes: [AtomicU64; 2],
    pub(crate) packets: [AtomicU64; 2],
    pub(crate) sequence: [AtomicU32; 2],
    pub(crate) ack: AtomicU32,
    pub(crate) sample: AtomicU32,
    pub(crate) created: AtomicI64,
    pub(crate) carrier: AtomicU32,
    pub(crate) term: AtomicU32,
    scopes: [AtomicU32; 2],
}

const _: () = assert!(size_of::<Slot>() == size_of::<Flow>());

impl Slot {
    /// Only for the endpoint of an affinity entry. The program prefers the pin to that, so it follows no partly written address.
    pub(crate) fn overwrite(&self, mapping: Mapping) {
        let words: [u64; 12] = bytemuck::cast(mapping);
        self.mapping
            .iter()
            .zip(words)
            .for_each(|(word, value)| word.store(value, Relaxed));
    }

    #[inline]
    pub(crate) fn first_word(&self) -> u64 {
        self.mapping[0].load(Relaxed)
    }

    /// Inverts the mapping's bit [`LEASED`].
    pub(crate) fn set_leased(&self) {
        let bit = Mapping {
            why: LEASED,
            ..Mapping::default()
        };
        for (word, bits) in self.mapping.iter().zip(bytemuck::cast::<_, [u64; 12]>(bit)) {
            word.fetch_or(bits, Relaxed);
        }
    }

    /// Writes the difference between a copy and its later state. What the program has changed meanwhile stays.
    pub(crate) fn write_changes(&self, before: &Flow, after: &Flow) {
        for side in [FROM_CLIENT, FROM_ENDPOINT] {
            match after.bytes[side].cmp(&before.bytes[side]) {
                Ordering::Greater => _ = self.bytes[side].fetch_max(after.bytes[side], Relaxed),
                Ordering::Less => self.bytes[side].store(after.bytes[side], Relaxed),
                Ordering::Equal => {}
            }
            if after.packets[side] != before.packets[side] {
                self.packets[side].fetch_max(after.packets[side], Relaxed);
            }
        }
        if after.seen != before.seen {
            self.seen.fetch_max(after.seen, Relaxed);
        }
        let numbers = |flow: &Flow| {
            let term = bytemuck::cast(flow.term);
            [flow.sequence[0], flow.sequence[1], flow.ack, flow.carrier, term]
        };
        let words = [
            &self.sequence[0],
            &self.sequence[1],
            &self.ack,
            &self.carrier,
            &self.term,
        ];
        for ((word, before), after) in words.into_iter().zip(numbers(before)).zip(numbers(after)) {
            if before != after {
                word.store(after, Relaxed);
            }
        }
        // The program ends a handshake itself, because it keeps the budget of half-open flows.
        let cleared = before.flags & !after.flags & !(flag::HALF_OPEN | flag::UNVERIFIED_ACK);
        let mut added = after.flags & !before.flags;
        if cleared != 0 {
            self.flags.fetch_and(!cleared, Relaxed);
            // The next request may have passed meanwhile.
            if self.bytes[FROM_CLIENT].load(Relaxed) > after.bytes[FROM_CLIENT] {
                added |= cleared & flag::REQUESTED;
            }
        }
        if added != 0 {
            self.flags.fetch_or(added, Relaxed);
        }
    }

    #[inline]
    pub(crate) fn read(&self) -> Flow {
        Flow {
            flags: self.flags.load(Acquire),
            mapping: bytemuck::cast(load(&self.mapping)),
            ifindex: self.ifindex.load(Relaxed),
            seen: self.seen.load(Relaxed),
            bytes: load(&self.bytes),
            packets: load(&self.packets),
            sequence: [self.sequence[0].load(Relaxed), self.sequence[1].load(Relaxed)],
            ack: self.ack.load(Relaxed),
            sample: self.sample.load(Relaxed),
            created: self.created.load(Relaxed),
            carrier: self.carrier.load(Relaxed),
            term: bytemuck::cast(self.term.load(Relaxed)),
            listener: self.scopes[0].load(Relaxed),
            route: self.scopes[1].load(Relaxed),
        }
    }
}

/// A plain loop, because `array::map` is not inlined here.
#[inline]
fn load<const N: usize>(words: &[AtomicU64; N]) -> [u64; N] {
    let mut values = [0; N];
    for (value, word) in values.iter_mut().zip(words) {
        *value = word.load(Relaxed);
    }
    values
}

// SAFETY: it is `repr(C)`, and has only atomic integers.
unsafe impl Atomic for Slot {}

/// A flow table; an in-place upgrade also maps that of the previous process.
pub(crate) type Slots = MappedArray<Slot>;
