//! Counts the process's open file descriptors.
//!
//! Since Linux 6.2 the count is the size of `/proc/self/fd`. Older kernels report 0, and the directory must be listed,
//! which takes about a second for a million entries. So the more entries a listing has, the longer its result is used.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const DIRECTORY: &str = "/proc/self/fd";
/// How long a listing is used, for each of its entries: 2 000 entries are listed in a second on average.
const REUSE_PER_ENTRY: Duration = Duration::from_micros(500);

/// How many file descriptors the process has open; `None` without `/proc`. Before Linux 6.2 the result may be old: by a
/// second for each 2 000 descriptors.
pub fn open_descriptors() -> Option<u64> {
    static COUNTER: Counter = Counter::new();
    let last = || Some(COUNTER.listed.load(Ordering::Relaxed)).filter(|count| *count > 0);
    COUNTER.fresh().or_else(last)
}

/// Counts, and limits the rate of listings.
#[derive(Debug)]
pub(super) struct Counter {
    next_listing: Mutex<Option<Instant>>,
    is_invalid: AtomicBool,
    listed: AtomicU64,
}

impl Counter {
    pub(super) const fn new() -> Counter {
        Counter {
            next_listing: Mutex::new(None),
            is_invalid: AtomicBool::new(false),
            listed: AtomicU64::new(0),
        }
    }

    /// The count of this moment; `None` without `/proc`, or if it takes a listing and none is due.
    pub(super) fn fresh(&self) -> Option<u64> {
        match std::fs::metadata(DIRECTORY).ok()?.len() {
            0 => self.list(Instant::now()),
            open => Some(open),
        }
    }

    /// Makes the next listing due at once. Does not block.
    pub(super) fn invalidate(&self) {
        self.is_invalid.store(true, Ordering::Relaxed);
    }

    fn list(&self, now: Instant) -> Option<u64> {
        let mut next = self.next_listing.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_invalid.swap(false, Ordering::Relaxed) && next.is_some_and(|next| now < next) {
            return None;
        }
        // A process without a free descriptor cannot list, and must try again.
        *next = None;
        let count = u32::try_from(std::fs::read_dir(DIRECTORY).ok()?.count()).ok()?;
        *next = Some(now + REUSE_PER_ENTRY * count);
        self.listed.store(count.into(), Ordering::Relaxed);
        Some(count.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_listings_are_rate_limited() {
        let open = |_| std::fs::File::open("/dev/null").expect("a file");
        let _held: Vec<_> = (0..500).map(open).collect();
        let (counter, start) = (Counter::new(), Instant::now());
        let count = counter.list(start).expect("the first listing");
        assert!(count > 500, "{count}");
        assert_eq!(counter.list(start + REUSE_PER_ENTRY * 500), None);
        let due = start + REUSE_PER_ENTRY * u32::try_from(count).expect("few");
        assert!(counter.list(due).is_some());
        assert_eq!(counter.list(due), None);
        counter.invalidate();
        assert!(counter.list(due).is_some());
    }
}
