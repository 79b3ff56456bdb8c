//! A BPF array, mapped into this process.

use std::ffi::c_void;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::ptr::{NonNull, null_mut};
use std::sync::atomic::AtomicU64;

use aya::maps::{MapData, MapType};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

/// A value that the program may change at any time.
///
/// # Safety
/// It must consist of atomic integers, and its size must be a multiple of eight bytes.
pub(crate) unsafe trait Atomic: Sync {}

// SAFETY: it is one.
unsafe impl Atomic for AtomicU64 {}

pub(crate) struct MappedArray<T: Atomic> {
    map: OwnedFd,
    start: NonNull<T>,
    len: u32,
}

// SAFETY: the mapping belongs to no thread, and is only reached through atomics.
unsafe impl<T: Atomic> Send for MappedArray<T> {}
// SAFETY: for the same reason.
unsafe impl<T: Atomic> Sync for MappedArray<T> {}

impl<T: Atomic> MappedArray<T> {
    pub(crate) fn map(map: OwnedFd) -> io::Result<Self> {
        let info = MapData::from_fd(map.try_clone()?).and_then(|map| map.info());
        let info = info.map_err(io::Error::other)?;
        if !matches!(info.map_type(), Ok(MapType::Array)) || info.value_size() as usize != size_of::<T>() {
            return Err(io::Error::other("the BPF map is not a flow table of this version"));
        }
        let (len, access) = (info.max_entries(), ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: a new mapping at an address that the kernel chooses overlaps nothing.
        let start = unsafe { mmap(null_mut(), Self::bytes(len), access, MapFlags::SHARED, &map, 0) }?;
        let start = NonNull::new(start.cast()).ok_or_else(|| io::Error::other("mmap returned a null pointer"))?;
        Ok(MappedArray { map, start, len })
    }

    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    pub(crate) fn get(&self, index: u32) -> Option<&T> {
        // SAFETY: the mapping is page-aligned, has `len` values and lives as long as `self`. Any bit pattern is a valid value.
        let all = unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.len as usize) };
        all.get(index as usize)
    }

    fn bytes(len: u32) -> usize {
        len as usize * size_of::<T>()
    }
}

impl<T: Atomic> AsFd for MappedArray<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.map.as_fd()
    }
}

impl<T: Atomic> Drop for MappedArray<T> {
    fn drop(&mut self) {
        // SAFETY: this is the mapping of `MappedArray::map`, and no reference into it outlives `self`.
        let _unmapped = unsafe { munmap(self.start.as_ptr().cast::<c_void>(), Self::bytes(self.len)) }.is_ok();
    }
}
