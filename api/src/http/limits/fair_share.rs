//! Shares a bounded number of slots between users.
//!
//! The rule is the dynamic threshold of shared packet buffers, with a factor of 1: a user gets a slot only while
//! holding fewer than are free. One user alone gets half, and each further one finds room. An eighth of the slots is
//! reserved for administrators, who may also take any other free slot.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::http::connections::InUse;

/// The slots of one limit.
#[derive(Debug)]
pub(crate) struct FairShare {
    capacity: usize,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    /// Only users who hold a slot, so it is no larger than the capacity.
    by_user: BTreeMap<String, usize>,
}

/// A slot, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    usage: Arc<Mutex<Usage>>,
    user: String,
    _connection: Option<InUse>,
}

/// Why there is no slot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Exhausted {
    /// All of the node's slots are taken. Holds the capacity.
    Node(usize),
    /// The user holds this many, and the rest is kept for others.
    Share(usize),
}

impl FairShare {
    pub(crate) fn new(capacity: usize) -> FairShare {
        FairShare {
            capacity,
            usage: Arc::default(),
        }
    }

    /// `is_administrator` is called only for a user beyond their share.
    pub(crate) fn acquire(
        &self,
        user: &str,
        connection: Option<InUse>,
        is_administrator: impl FnOnce() -> bool,
    ) -> Result<Permit, Exhausted> {
        match self.take(user, self.capacity / 8, true) {
            Err(Exhausted::Share(_)) if is_administrator() => self.take(user, 0, false),
            taken => taken,
        }?;
        Ok(Permit {
            usage: Arc::clone(&self.usage),
            user: user.to_owned(),
            _connection: connection,
        })
    }

    fn take(&self, user: &str, reserved: usize, is_shared: bool) -> Result<(), Exhausted> {
        let mut usage = lock(&self.usage);
        let free = self.capacity - usage.total;
        let held = usage.by_user.get(user).copied().unwrap_or_default();
        if free == 0 {
            return Err(Exhausted::Node(self.capacity));
        }
        if is_shared && held >= free.saturating_sub(reserved) {
            return Err(Exhausted::Share(held));
        }
        usage.total += 1;
        usage.by_user.insert(user.to_owned(), held + 1);
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = lock(&self.usage);
        usage.total -= 1;
        if let Some(held) = usage.by_user.remove(&self.user).filter(|held| *held > 1) {
            usage.by_user.insert(std::mem::take(&mut self.user), held - 1);
        }
    }
}

fn lock(usage: &Mutex<Usage>) -> MutexGuard<'_, Usage> {
    usage.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_remains_for_others_and_administrators() {
        let slots = FairShare::new(64);
        let grab = |user: &str, is_administrator: bool| -> Vec<Permit> {
            std::iter::from_fn(|| slots.acquire(user, None, || is_administrator).ok()).collect()
        };
        let held = ["a", "b", "c", "d", "e", "f", "g"].map(|user| grab(user, false));
        assert_eq!(held.each_ref().map(Vec::len), [28, 14, 7, 4, 2, 1, 0]);
        let reserved = grab("root", true);
        assert_eq!(reserved.len(), 8);
        assert_eq!(slots.acquire("root", None, || true).err(), Some(Exhausted::Node(64)));
        drop((held, reserved));
        assert!(lock(&slots.usage).by_user.is_empty());
    }
}
