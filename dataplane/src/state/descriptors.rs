//! How many descriptors the process may have, and how many of them are promised to sessions.
//!
//! A session is promised its two descriptors before its client is accepted. What may be promised is what
//! `RLIMIT_NOFILE` leaves beside everything else in the process, and that is measured: the descriptors that are open,
//! less those that sessions hold. Between two measurements others may open more; a margin is left for that, and a thread
//! that still finds none has a socket in reserve (see the driver).

mod count;

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::count::Counter;
pub use self::count::open_descriptors;
use crate::state::WorkerHandle;

/// What a TCP session needs: a socket toward the client, one toward the endpoint.
pub(crate) const OF_SESSION: u64 = 2;
/// What a UDP flow needs: a socket toward the endpoint.
pub(crate) const OF_FLOW: u64 = 1;
/// Left for everything else in the process even while it has fewer, but no more than a quarter of the limit.
const KEPT: u64 = 400;
/// Left beside what everything else was measured to have: a 64th of the limit, within these bounds.
const MARGIN: std::ops::RangeInclusive<u64> = 4..=64;
/// Descriptors that the kernel's table has room for from the start, at 8 bytes each.
const TABLE: u64 = 1 << 18;

/// How many descriptors the process may have, and who has them.
#[derive(Debug)]
pub(crate) struct Descriptors {
    limit: u64,
    /// Open, and not held by a session, when last measured.
    others: AtomicU64,
    promised: AtomicU64,
    counter: Counter,
}

impl Descriptors {
    /// Raises the soft limit to the hard one.
    pub(crate) fn of_this_process() -> Descriptors {
        let limit = getrlimit(Resource::Nofile);
        let raised = Rlimit {
            current: limit.maximum,
            ..limit
        };
        let allowed = match setrlimit(Resource::Nofile, raised) {
            Ok(()) => limit.maximum,
            Err(errno) => {
                tracing::warn!(%errno, "failed to raise the file descriptor limit (RLIMIT_NOFILE) to its hard limit");
                limit.current
            }
        };
        let allowed = allowed.unwrap_or(u64::MAX);
        grow_table(allowed.min(TABLE));
        Descriptors::new(allowed)
    }

    fn new(limit: u64) -> Descriptors {
        Descriptors {
            limit,
            others: AtomicU64::new(0),
            promised: AtomicU64::new(0),
            counter: Counter::new(),
        }
    }

    /// Descriptors that sessions may have, all together.
    pub(crate) fn room(&self) -> u64 {
        let margin = (self.limit / 64).clamp(*MARGIN.start(), *MARGIN.end());
        let measured = self.others.load(Ordering::Relaxed).saturating_add(margin);
        self.limit.saturating_sub(measured.max(KEPT.min(self.limit / 4)))
    }

    /// Those of them that are not promised.
    pub(crate) fn spare(&self) -> u64 {
        self.room().saturating_sub(self.promised.load(Ordering::Relaxed))
    }

    /// Promises `count`, if there is room.
    pub(crate) fn promise(&self, count: u64) -> bool {
        let promised = self.promised.fetch_add(count, Ordering::AcqRel) + count <= self.room();
        if !promised {
            self.release(count);
        }
        promised
    }

    /// Counts descriptors that are open already, whether or not there is room.
    pub(crate) fn take(&self, count: u64) {
        self.promised.fetch_add(count, Ordering::AcqRel);
    }

    /// Takes a promise back.
    pub(crate) fn release(&self, count: u64) {
        self.promised.fetch_sub(count, Ordering::AcqRel);
    }

    /// Looks how many there are beside those that sessions hold. Without a new count the last finding stays.
    pub(crate) fn measure(&self, seats: &[WorkerHandle]) {
        if let Some(open) = self.counter.fresh() {
            self.others.store(open.saturating_sub(held(seats)), Ordering::Relaxed);
        }
    }

    /// The process was refused a descriptor, so as many are open as may be.
    pub(crate) fn exhausted(&self, seats: &[WorkerHandle]) {
        self.others
            .store(self.limit.saturating_sub(held(seats)), Ordering::Relaxed);
        self.counter.invalidate();
    }
}

/// Has the kernel make room for so many descriptors now. It doubles its table when that is full, and in a process with threads
/// whoever opens one meanwhile waits for milliseconds: relay threads, just when clients come in numbers.
fn grow_table(descriptors: u64) {
    let last = i32::try_from(descriptors).unwrap_or(i32::MAX) - 1;
    // If this fails the table grows when it has to.
    drop(rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last));
}

fn held(seats: &[WorkerHandle]) -> u64 {
    seats.iter().map(WorkerHandle::held).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_the_process_has_its_share_and_what_it_was_measured_to_have() {
        assert_eq!(Descriptors::new(20_000).room(), 19_600);
        assert_eq!(Descriptors::new(256).room(), 192);
        let descriptors = Descriptors::new(20_000);
        descriptors.others.store(4000, Ordering::Relaxed);
        assert_eq!(descriptors.room(), 15_936);
        descriptors.others.store(30_000, Ordering::Relaxed);
        assert_eq!(descriptors.room(), 0);
    }

    #[test]
    fn no_more_is_promised_than_there_is_room_for() {
        let descriptors = Descriptors::new(100);
        let promised = (0..).take_while(|_| descriptors.promise(OF_SESSION)).count();
        assert_eq!(promised, 37);
        descriptors.release(OF_SESSION);
        assert!(descriptors.promise(OF_SESSION) && !descriptors.promise(OF_SESSION));
    }

    #[test]
    fn the_table_has_its_size_before_the_first_client() {
        let limit = Descriptors::of_this_process().limit;
        let status = std::fs::read_to_string("/proc/self/status").expect("status");
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:"));
        let size: u64 = size.expect("FDSize").trim().parse().expect("a number");
        assert!(size >= limit.min(TABLE), "{size} of {limit}");
    }

    #[test]
    fn what_others_hold_is_measured() {
        let descriptors = Descriptors::new(20_000);
        let holders: Vec<_> = (0..30)
            .map(|_| std::fs::File::open("/dev/null").expect("file"))
            .collect();
        descriptors.measure(&[]);
        assert!(descriptors.others.load(Ordering::Relaxed) >= 30 + 3);
        drop(holders);
        descriptors.exhausted(&[]);
        assert_eq!(descriptors.room(), 0);
    }
}
