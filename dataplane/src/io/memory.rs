//! Returns unused memory to the system.

use rustix::mm::Advice;

/// Makes the allocator return freed memory promptly. Call before starting other threads.
///
/// glibc raises its thresholds after large frees, so each thread that has compiled a plan would retain tens of MiB.
/// With fixed thresholds, tables get their own mappings and a thread retains 1 MiB.
pub fn give_back() {
    #[cfg(target_env = "gnu")]
    for (option, bytes) in [(libc::M_MMAP_THRESHOLD, 128 << 10), (libc::M_TRIM_THRESHOLD, 1 << 20)] {
        // SAFETY: this sets an allocator parameter, and no other thread exists yet.
        let is_set = unsafe { libc::mallopt(option, bytes) } == 1;
        debug_assert!(is_set, "glibc accepts these thresholds");
    }
}

/// Returns the free pages inside the heap to the system. Otherwise glibc returns only those at its end.
pub fn trim() {
    // SAFETY: `malloc_trim` is thread-safe and has no preconditions.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Returns a buffer's pages to the system, discarding its contents.
pub(crate) fn release(buffer: &mut [u8]) {
    let page = rustix::param::page_size();
    let before = buffer.as_ptr().align_offset(page).min(buffer.len());
    let pages = &mut buffer[before..];
    let length = pages.len() - pages.len() % page;
    // SAFETY: the range is whole pages of an exclusively borrowed byte slice, for which zeros are valid.
    let released = unsafe { rustix::mm::madvise(pages.as_mut_ptr().cast(), length, Advice::LinuxDontNeed) };
    // Fails for locked memory, which is meant to stay resident.
    released.ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_stays_within_buffer() {
        let page = rustix::param::page_size();
        for (start, length) in [(1, 0), (1, 100), (7, 3 * page), (page - 1, 5 * page + 2)] {
            let mut all = vec![1_u8; 8 * page];
            release(&mut all[start..start + length]);
            let zeros: Vec<usize> = (0..all.len()).filter(|index| all[*index] == 0).collect();
            assert!(zeros.iter().all(|index| (start..start + length).contains(index)));
            assert!(zeros.len() + 2 * page > length, "{} of {length}", zeros.len());
        }
    }
}
