//! The file descriptor budget.
//!
//! A session reserves two descriptors before its client is accepted. The budget is `RLIMIT_NOFILE` minus the measured
//! use by the rest of the process. A margin covers growth between measurements, and each worker has spare sockets in
//! case that is not enough.

mod count;

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::count::Counter;
pub use self::count::open_descriptors;
use crate::state::WorkerHandle;

/// File descriptors per TCP session: the client socket and the endpoint socket.
pub(crate) const PER_SESSION: u64 = 2;
/// File descriptors per UDP flow: the endpoint socket.
pub(crate) const PER_FLOW: u64 = 1;
/// The minimum left for the rest of the process, capped at a quarter of the limit.
const MIN_FOR_OTHERS: u64 = 400;
/// The margin on top of the measured use: 1/64 of the limit, within these bounds.
const MARGIN: std::ops::RangeInclusive<u64> = 4..=64;
/// The preallocated size of the kernel's descriptor table, at 8 bytes per entry.
const TABLE: u64 = 1 << 18;

/// The process's descriptor limit and its use.
#[derive(Debug)]
pub(crate) struct Descriptors {
    limit: u64,
    /// Open, and not held by a session, when last measured.
    others: AtomicU64,
    reserved: AtomicU64,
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
            reserved: AtomicU64::new(0),
            counter: Counter::new(),
        }
    }

    /// The total budget for sessions.
    pub(crate) fn room(&self) -> u64 {
        let margin = (self.limit / 64).clamp(*MARGIN.start(), *MARGIN.end());
        let measured = self.others.load(Ordering::Relaxed).saturating_add(margin);
        self.limit
            .saturating_sub(measured.max(MIN_FOR_OTHERS.min(self.limit / 4)))
    }

    /// The unreserved part of the budget.
    pub(crate) fn spare(&self) -> u64 {
        self.room().saturating_sub(self.reserved.load(Ordering::Relaxed))
    }

    /// Reserves `count` descriptors if the budget allows.
    pub(crate) fn reserve(&self, count: u64) -> bool {
        let reserved = self.reserved.fetch_add(count, Ordering::AcqRel) + count <= self.room();
        if !reserved {
            self.release(count);
        }
        reserved
    }

    /// Counts descriptors that are open already, whether or not there is room.
    pub(crate) fn take(&self, count: u64) {
        self.reserved.fetch_add(count, Ordering::AcqRel);
    }

    pub(crate) fn release(&self, count: u64) {
        self.reserved.fetch_sub(count, Ordering::AcqRel);
    }

    /// Measures the descriptors not held by sessions. Keeps the last value if no fresh count is available.
    pub(crate) fn measure(&self, workers: &[WorkerHandle]) {
        if let Some(open) = self.counter.fresh() {
            self.others.store(open.saturating_sub(held(workers)), Ordering::Relaxed);
        }
    }

    /// Records `EMFILE`, which means that the process is at its limit.
    pub(crate) fn exhausted(&self, workers: &[WorkerHandle]) {
        self.others
            .store(self.limit.saturating_sub(held(workers)), Ordering::Relaxed);
        self.counter.invalidate();
    }
}

/// Grows the kernel's descriptor table up front. Growing it on demand blocks a multithreaded process's opens for
/// milliseconds, which would stall workers during a connection burst.
fn grow_table(descriptors: u64) {
    let last = i32::try_from(descriptors).unwrap_or(i32::MAX) - 1;
    // If this fails the table grows when it has to.
    drop(rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last));
}

fn held(workers: &[WorkerHandle]) -> u64 {
    workers.iter().map(WorkerHandle::held).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_excludes_other_descriptors() {
        assert_eq!(Descriptors::new(20_000).room(), 19_600);
        assert_eq!(Descriptors::new(256).room(), 192);
        let descriptors = Descriptors::new(20_000);
        descriptors.others.store(4000, Ordering::Relaxed);
        assert_eq!(descriptors.room(), 15_936);
        descriptors.others.store(30_000, Ordering::Relaxed);
        assert_eq!(descriptors.room(), 0);
    }

    #[test]
    fn reservations_stay_within_budget() {
        let descriptors = Descriptors::new(100);
        let reserved = (0..).take_while(|_| descriptors.reserve(PER_SESSION)).count();
        assert_eq!(reserved, 37);
        descriptors.release(PER_SESSION);
        assert!(descriptors.reserve(PER_SESSION) && !descriptors.reserve(PER_SESSION));
    }

    #[test]
    fn descriptor_table_is_preallocated() {
        let limit = Descriptors::of_this_process().limit;
        let status = std::fs::read_to_string("/proc/self/status").expect("status");
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:"));
        let size: u64 = size.expect("FDSize").trim().parse().expect("a number");
        assert!(size >= limit.min(TABLE), "{size} of {limit}");
    }

    #[test]
    fn other_descriptors_are_measured() {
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
