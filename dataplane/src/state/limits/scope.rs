//! Session counts and rates of a listener, route or port.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use guideway_plan::node::SocketKey;
use guideway_plan::plan::{ListenerName, PoolId};

use crate::core::bucket::Bucket;
use crate::core::time::Micros;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScopeKey {
    /// The sessions of a listener.
    Listener(SocketKey, ListenerName),
    /// The sessions of a route, over all listeners.
    Route(PoolId),
    /// The sessions of a TLS port that have not been routed yet.
    Port(SocketKey),
    /// The connections of the listeners that have an accept limit, by its namespace and name.
    Accept(String, String),
}

/// The session count and rate bucket of one scope.
#[derive(Debug)]
pub(crate) struct Scope {
    /// A unique ID, used in the per-client table.
    pub(crate) number: u32,
    sessions: AtomicU64,
    full: AtomicU64,
}

impl Scope {
    /// Counts a session, unless there are already `max`.
    pub(crate) fn enter(scope: &Arc<Scope>, max: u32) -> Option<Arc<Scope>> {
        if scope.sessions.fetch_add(1, Ordering::AcqRel) >= u64::from(max) {
            scope.leave();
            return None;
        }
        Some(Arc::clone(scope))
    }

    pub(crate) fn leave(&self) {
        self.sessions.fetch_sub(1, Ordering::AcqRel);
    }

    pub(crate) fn has_token(&self, bucket: &Bucket, now: Micros) -> bool {
        bucket.take(self.full.load(Ordering::Acquire), now, 1).is_some()
    }

    /// Takes one token; returns whether there was one.
    pub(crate) fn take(&self, bucket: &Bucket, now: Micros) -> bool {
        let taken = |full| bucket.take(full, now, 1);
        self.full.try_update(Ordering::AcqRel, Ordering::Acquire, taken).is_ok()
    }
}

/// Every scope that a thread or a session has.
#[derive(Debug, Default)]
pub(crate) struct Scopes(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    scopes: BTreeMap<ScopeKey, Weak<Scope>>,
    last: u32,
}

impl Scopes {
    /// The scope of a key, the same for all workers. Asked once for each listener and route of a plan.
    pub(crate) fn scope(&self, key: ScopeKey) -> Arc<Scope> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(scope) = known.scopes.get(&key).and_then(Weak::upgrade) {
            return scope;
        }
        known.scopes.retain(|_, scope| scope.strong_count() > 0);
        known.last = known.last.wrapping_add(1);
        let scope = Arc::new(Scope {
            number: known.last,
            sessions: AtomicU64::new(0),
            full: AtomicU64::new(0),
        });
        known.scopes.insert(key, Arc::downgrade(&scope));
        scope
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use guideway_plan::plan::Rate;
    use guideway_plan::values::Uid;

    use super::*;

    fn route(uid: &str) -> ScopeKey {
        ScopeKey::Route(PoolId {
            route: Uid(uid.to_owned()),
            rule: 0,
        })
    }

    #[test]
    fn scopes_are_shared_and_freed() {
        let scopes = Scopes::default();
        let (one, other) = (scopes.scope(route("a")), scopes.scope(route("a")));
        assert!(Arc::ptr_eq(&one, &other));
        let first = Scope::enter(&one, 1).expect("the first");
        assert!(Scope::enter(&other, 1).is_none());
        first.leave();
        assert!(Scope::enter(&other, 1).is_some());
        drop((one, other, first));
        assert_ne!(scopes.scope(route("b")).number, 1);
        assert_eq!(scopes.0.lock().expect("scopes").scopes.len(), 1);
    }

    #[test]
    fn threads_share_one_rate_bucket() {
        let scopes = Scopes::default();
        let scope = scopes.scope(route("a"));
        let bucket = Bucket::new(&Rate {
            amount: 1,
            period: Duration::from_secs(1),
            burst: 100,
        });
        let taken: usize = std::thread::scope(|threads| {
            let take = || (0..100).filter(|_| scope.take(&bucket, Micros(0))).count();
            let each = [threads.spawn(take), threads.spawn(take)];
            each.into_iter().map(|thread| thread.join().expect("a thread")).sum()
        });
        assert_eq!(taken, 100);
    }
}
