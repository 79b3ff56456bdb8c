//! Limits how fast a tenant can rotate the audit files.
//!
//! The quota has no clock; the writer thread ends each window.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Windows in a day: a tenant needs that long to displace all files.
const WINDOWS: u64 = 144;
/// Enough to create and delete the 1 000 objects of the default quota, however small the files are.
const MIN_BYTES: u64 = 2 << 20;

/// The bytes that each group `tenant:NAME` has logged in the current window.
#[derive(Debug)]
pub(super) struct Quota {
    max_bytes: u64,
    written: Mutex<BTreeMap<String, u64>>,
}

impl Quota {
    /// `capacity` is the size of all files together.
    pub(super) fn new(capacity: u64) -> Quota {
        Quota {
            max_bytes: (capacity / WINDOWS).max(MIN_BYTES),
            written: Mutex::default(),
        }
    }

    pub(super) fn is_spent(&self, tenant: &str) -> bool {
        self.lock().get(tenant).is_some_and(|bytes| *bytes >= self.max_bytes)
    }

    pub(super) fn charge(&self, tenant: String, bytes: usize) {
        *self.lock().entry(tenant).or_default() += bytes as u64;
    }

    pub(super) fn end_window(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
