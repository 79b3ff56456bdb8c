//! Shares a bounded number of slots between users.
//!
//! The rule is the dynamic threshold of shared packet buffers, with a factor of 1: a user gets a slot only while
//! holding fewer than are free. One user alone gets half, and each further one finds room. An eighth of the slots is
//! reserved for administrators, who may also take any other free slot. The users of a tenant together get four fifths.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_plan::fair;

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
    by_tenant: BTreeMap<String, usize>,
}

/// A slot, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    usage: Arc<Mutex<Usage>>,
    user: String,
    tenant: Option<String>,
    _connection: Option<InUse>,
}

/// Why there is no slot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Exhausted {
    /// All of the node's slots are taken. Holds the capacity.
    Node(usize),
    /// The user holds this many, and the rest is kept for others.
    Share(usize),
    /// The same for the user's tenant.
    Tenant(usize),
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
        owner @ (user, tenant): (&str, Option<&str>),
        connection: Option<InUse>,
        is_administrator: impl Fn() -> bool,
    ) -> Result<Permit, Exhausted> {
        match self.take(owner, self.capacity / 8, true) {
            Err(Exhausted::Share(_) | Exhausted::Tenant(_)) if is_administrator() => self.take(owner, 0, false),
            taken => taken,
        }?;
        Ok(Permit {
            usage: Arc::clone(&self.usage),
            user: user.to_owned(),
            tenant: tenant.map(str::to_owned),
            _connection: connection,
        })
    }

    fn take(&self, (user, tenant): (&str, Option<&str>), reserved: usize, is_shared: bool) -> Result<(), Exhausted> {
        let mut usage = lock(&self.usage);
        let free = self.capacity - usage.total;
        let held = usage.by_user.get(user).copied().unwrap_or_default();
        if free == 0 {
            return Err(Exhausted::Node(self.capacity));
        }
        if is_shared && held >= free.saturating_sub(reserved) {
            return Err(Exhausted::Share(held));
        }
        if let Some(tenant) = tenant {
            let held = usage.by_tenant.get(tenant).copied().unwrap_or_default();
            if is_shared && !fair::admits(held, free.saturating_sub(reserved)) {
                return Err(Exhausted::Tenant(held));
            }
            usage.by_tenant.insert(tenant.to_owned(), held + 1);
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
        release(&mut usage.by_user, std::mem::take(&mut self.user));
        if let Some(tenant) = self.tenant.take() {
            release(&mut usage.by_tenant, tenant);
        }
    }
}

fn release(counts: &mut BTreeMap<String, usize>, key: String) {
    if let Some(held) = counts.remove(&key).filter(|held| *held > 1) {
        counts.insert(key, held - 1);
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
            std::iter::from_fn(|| slots.acquire((user, None), None, || is_administrator).ok()).collect()
        };
        let held = ["a", "b", "c", "d", "e", "f", "g"].map(|user| grab(user, false));
        assert_eq!(held.each_ref().map(Vec::len), [28, 14, 7, 4, 2, 1, 0]);
        let reserved = grab("root", true);
        assert_eq!(reserved.len(), 8);
        assert_eq!(
            slots.acquire(("root", None), None, || true).err(),
            Some(Exhausted::Node(64))
        );
        drop((held, reserved));
        assert!(lock(&slots.usage).by_user.is_empty());
    }

    #[test]
    fn many_users_of_a_tenant_leave_room_for_another() {
        let slots = FairShare::new(64);
        let grab = |user: &str, tenant: &str| -> Vec<Permit> {
            std::iter::from_fn(|| slots.acquire((user, Some(tenant)), None, || false).ok()).collect()
        };
        let held = ["a", "b", "c", "d", "e", "f"].map(|user| grab(user, "shop"));
        assert_eq!(held.each_ref().map(Vec::len), [28, 14, 3, 0, 0, 0]);
        assert_eq!(grab("g", "bank").len(), 6);
        drop(held);
        assert!(lock(&slots.usage).by_tenant.is_empty());
    }
}
