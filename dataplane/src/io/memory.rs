//! What the process keeps of memory that it does not use.

use rustix::mm::Advice;

/// Has the allocator give back what is free, also after an hour of changes; to be called before there are other threads.
///
/// glibc keeps more the larger the pieces are that have been freed: each thread that has once compiled a plan would hold tens of
/// mebibytes for the next one. Tables are mapped by themselves instead, and a thread keeps a mebibyte.
pub fn give_back() {
    #[cfg(target_env = "gnu")]
    for (option, bytes) in [(libc::M_MMAP_THRESHOLD, 128 << 10), (libc::M_TRIM_THRESHOLD, 1 << 20)] {
        // SAFETY: it sets a number of the allocator's, and no other thread reads it yet.
        let is_set = unsafe { libc::mallopt(option, bytes) } == 1;
        debug_assert!(is_set, "glibc takes these numbers");
    }
}

/// Lets the system have the pages of a buffer until they are written again. What it held is lost.
pub(crate) fn release(buffer: &mut [u8]) {
    let page = rustix::param::page_size();
    let before = buffer.as_ptr().align_offset(page).min(buffer.len());
    let pages = &mut buffer[before..];
    let length = pages.len() - pages.len() % page;
    // SAFETY: whole pages of bytes that nobody else refers to; they are zeros from here on, which bytes may be.
    let released = unsafe { rustix::mm::madvise(pages.as_mut_ptr().cast(), length, Advice::LinuxDontNeed) };
    // Refused where memory is locked, and then it is meant to stay.
    released.ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_around_a_buffer_is_released() {
        let page = rustix::param::page_size();
        for (start, length) in [(1, 0), (1, 100), (7, 3 * page), (page - 1, 5 * page + 2)] {
            let mut all = vec![1_u8; 8 * page];
            release(&mut all[start..start + length]);
            let zeros: Vec<usize> = (0..all.len()).filter(|place| all[*place] == 0).collect();
            assert!(zeros.iter().all(|place| (start..start + length).contains(place)));
            assert!(zeros.len() + 2 * page > length, "{} of {length}", zeros.len());
        }
    }
}
