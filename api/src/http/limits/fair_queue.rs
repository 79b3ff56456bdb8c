//! A semaphore for each key, and a mutex that serves users in round-robin order.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, Weak};

use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore};

/// Gives each key `PERMITS` of its own, so that a backlog of one key delays no other.
pub(crate) struct KeyedSemaphore<K, const PERMITS: u32> {
    /// Bounded by the requests in progress: idle keys are removed on each call.
    by_key: std::sync::Mutex<BTreeMap<K, Weak<Semaphore>>>,
}

/// Permits of one key, until it is dropped.
pub(crate) struct KeyedPermit {
    _permit: Option<OwnedSemaphorePermit>,
}

/// Each user queues behind their own requests first, and so has at most one in the common queue.
#[derive(Default)]
pub(crate) struct FairQueue {
    users: KeyedSemaphore<String, 1>,
    common: Mutex<()>,
}

/// Exclusive access, until it is dropped.
pub(crate) struct FairGuard<'a> {
    _common: MutexGuard<'a, ()>,
    _own: KeyedPermit,
}

impl<K, const PERMITS: u32> Default for KeyedSemaphore<K, PERMITS> {
    fn default() -> Self {
        KeyedSemaphore {
            by_key: std::sync::Mutex::default(),
        }
    }
}

impl<K: Ord, const PERMITS: u32> KeyedSemaphore<K, PERMITS> {
    /// Waits for `count` permits, or for all if there are fewer.
    pub(crate) async fn acquire(&self, key: K, count: usize) -> KeyedPermit {
        let count = u32::try_from(count).map_or(PERMITS, |count| count.min(PERMITS));
        // Cannot fail: the semaphore is never closed.
        let permit = self.semaphore_of(key).acquire_many_owned(count).await;
        KeyedPermit { _permit: permit.ok() }
    }

    fn semaphore_of(&self, key: K) -> Arc<Semaphore> {
        let mut by_key = self.by_key.lock().unwrap_or_else(PoisonError::into_inner);
        by_key.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = by_key.get(&key).and_then(Weak::upgrade);
        let semaphore = semaphore.unwrap_or_else(|| Arc::new(Semaphore::new(PERMITS as usize)));
        by_key.insert(key, Arc::downgrade(&semaphore));
        semaphore
    }
}

impl FairQueue {
    pub(crate) async fn lock(&self, user: &str) -> FairGuard<'_> {
        let own = self.users.acquire(user.to_owned(), 1).await;
        FairGuard {
            _common: self.common.lock().await,
            _own: own,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn backlog_does_not_delay_other_users() {
        let (queue, order) = (&FairQueue::default(), &std::sync::Mutex::new(String::new()));
        join_all(["a", "a", "a", "b"].map(|user| async move {
            let _guard = queue.lock(user).await;
            tokio::task::yield_now().await;
            order.lock().expect("not poisoned").push_str(user);
        }))
        .await;
        assert_eq!(*order.lock().expect("not poisoned"), "abaa");
    }
}
