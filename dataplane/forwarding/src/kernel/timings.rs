//! The measurements of the flows, mapped into this process.

use std::sync::atomic::{AtomicU16, AtomicU32};

use super::mapped::{Atomic, MappedArray};
use crate::abi::{RESPONSES, Timing};

/// A [`Timing`] in the table.
#[repr(C)]
pub(crate) struct TimingSlot {
    pub(crate) connect_us: AtomicU32,
    pub(crate) rtt_us: [AtomicU32; 2],
    pub(crate) retransmits: [AtomicU32; 2],
    gap_end: [AtomicU32; 2],
    pub(crate) answered: AtomicU32,
    pub(crate) responses: [AtomicU16; RESPONSES],
    pub(crate) longest: AtomicU16,
    pub(crate) written: AtomicU16,
    pub(crate) read: AtomicU16,
    pub(crate) counted_retransmits: [AtomicU16; 2],
    turns: AtomicU16,
    pub(crate) is_tls: AtomicU32,
}

const _: () = assert!(size_of::<TimingSlot>() == size_of::<Timing>());

// SAFETY: it is `repr(C)`, and has only atomic integers.
unsafe impl Atomic for TimingSlot {}

pub(crate) type Timings = MappedArray<TimingSlot>;
