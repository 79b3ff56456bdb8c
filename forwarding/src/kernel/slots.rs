//! The flow table, mapped into this process. The program changes it at any time, so every field is atomic.

use std::ffi::c_void;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::ptr::{NonNull, null_mut};
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64};

use aya::maps::{MapData, MapType};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use crate::abi::Flow;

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
    connect_us: AtomicU32,
    pub(crate) created: AtomicI64,
    pub(crate) carrier: AtomicU32,
    pub(crate) term: AtomicU32,
    scopes: [AtomicU32; 2],
}

const _: () = assert!(size_of::<Slot>() == size_of::<Flow>());

impl Slot {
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
            connect_us: self.connect_us.load(Relaxed),
            created: self.created.load(Relaxed),
            carrier: self.carrier.load(Relaxed),
            term: self.term.load(Relaxed),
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

pub(crate) struct Slots {
    map: OwnedFd,
    start: NonNull<Slot>,
    len: u32,
}

// SAFETY: the mapping belongs to no thread, and is only reached through atomics.
unsafe impl Send for Slots {}
// SAFETY: for the same reason.
unsafe impl Sync for Slots {}

impl Slots {
    /// Maps a flow table; an in-place upgrade also maps that of the previous process.
    pub(crate) fn map(map: OwnedFd) -> io::Result<Slots> {
        let info = MapData::from_fd(map.try_clone()?).and_then(|map| map.info());
        let info = info.map_err(io::Error::other)?;
        if !matches!(info.map_type(), Ok(MapType::Array)) || info.value_size() as usize != size_of::<Slot>() {
            return Err(io::Error::other("the BPF map is not a flow table of this version"));
        }
        let (len, access) = (info.max_entries(), ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: a new mapping at an address that the kernel chooses overlaps nothing.
        let start = unsafe { mmap(null_mut(), bytes(len), access, MapFlags::SHARED, &map, 0) }?;
        let start = NonNull::new(start.cast()).ok_or_else(|| io::Error::other("mmap returned a null pointer"))?;
        Ok(Slots { map, start, len })
    }

    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    pub(crate) fn get(&self, slot: u32) -> Option<&Slot> {
        // SAFETY: the mapping is page-aligned, has `len` slots and lives as long as `self`. Any bit pattern is a valid slot.
        let all = unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.len as usize) };
        all.get(slot as usize)
    }
}

impl AsFd for Slots {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.map.as_fd()
    }
}

impl Drop for Slots {
    fn drop(&mut self) {
        // SAFETY: this is the mapping of `Slots::map`, and no reference into it outlives `self`.
        let _unmapped = unsafe { munmap(self.start.as_ptr().cast::<c_void>(), bytes(self.len)) }.is_ok();
    }
}

fn bytes(slots: u32) -> usize {
    slots as usize * size_of::<Slot>()
}
