//! A mutex that serves users in round-robin order.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, Weak};

use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};

/// Each user queues behind their own requests first, and so has at most one in the common queue.
#[derive(Default)]
pub(crate) struct FairQueue {
    /// Bounded by the requests in progress: idle users are removed on each call.
    users: std::sync::Mutex<BTreeMap<String, Weak<Mutex<()>>>>,
    common: Mutex<()>,
}

/// Exclusive access, until it is dropped.
pub(crate) struct FairGuard<'a> {
    _common: MutexGuard<'a, ()>,
    _own: OwnedMutexGuard<()>,
}

impl FairQueue {
    pub(crate) async fn lock(&self, user: &str) -> FairGuard<'_> {
        let own = self.queue_of(user).lock_owned().await;
        FairGuard {
            _common: self.common.lock().await,
            _own: own,
        }
    }

    fn queue_of(&self, user: &str) -> Arc<Mutex<()>> {
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        users.retain(|_, queue| queue.strong_count() > 0);
        let queue = users.get(user).and_then(Weak::upgrade).unwrap_or_default();
        users.insert(user.to_owned(), Arc::downgrade(&queue));
        queue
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
