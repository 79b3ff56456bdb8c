//! An array in its own memory mapping, which is unmapped on drop. The heap allocator could not release it while higher
//! allocations live.

use std::alloc::{Layout, handle_alloc_error};
use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};

use rustix::mm::{self, MapFlags, ProtFlags};

/// A fixed-length array; empty by default.
#[derive(Debug)]
pub(crate) struct Pages<T> {
    first: NonNull<T>,
    length: usize,
}

// SAFETY: it owns its values, and nothing else points to them.
unsafe impl<T: Send> Send for Pages<T> {}

impl<T> Default for Pages<T> {
    fn default() -> Self {
        Pages {
            first: NonNull::dangling(),
            length: 0,
        }
    }
}

impl<T> Pages<T> {
    /// Builds each value from its index. Aborts when out of memory, like any allocation.
    pub(crate) fn new(length: usize, make: impl Fn(usize) -> T) -> Pages<T> {
        let layout = Layout::array::<T>(length).unwrap_or_else(|error| panic!("{length} values: {error}"));
        if layout.size() == 0 {
            return Pages::default();
        }
        // SAFETY: the kernel chooses the address, so no existing mapping is affected.
        let mapped = unsafe {
            mm::mmap_anonymous(
                ptr::null_mut(),
                layout.size(),
                ProtFlags::READ | ProtFlags::WRITE,
                MapFlags::PRIVATE,
            )
        };
        let Some(first) = mapped.ok().and_then(|address| NonNull::new(address.cast::<T>())) else {
            handle_alloc_error(layout)
        };
        for position in 0..length {
            // SAFETY: there is room for `length` values, and a page begins at a multiple of any alignment.
            unsafe { first.add(position).write(make(position)) };
        }
        Pages { first, length }
    }
}

impl<T> Deref for Pages<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        // SAFETY: `length` values were written there, or it is 0.
        unsafe { std::slice::from_raw_parts(self.first.as_ptr(), self.length) }
    }
}

impl<T> DerefMut for Pages<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        // SAFETY: `length` values are initialized, and `&mut self` guarantees exclusive access.
        unsafe { std::slice::from_raw_parts_mut(self.first.as_ptr(), self.length) }
    }
}

impl<T> Drop for Pages<T> {
    fn drop(&mut self) {
        let bytes = size_of_val::<[T]>(self);
        if bytes == 0 {
            return;
        }
        // SAFETY: the values are dropped once and never accessed again.
        unsafe { ptr::drop_in_place::<[T]>(&raw mut **self) };
        // SAFETY: mapped with this length, and empty now.
        let unmapped = unsafe { mm::munmap(self.first.as_ptr().cast(), bytes) };
        debug_assert!(unmapped.is_ok(), "{unmapped:?}");
    }
}
