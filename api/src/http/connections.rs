//! The bounded table of open connections. When it is full an idle one is closed, so that idle clients cannot lock
//! others out.
//!
//! A connection is in use while it carries a request or watch that holds a slot, and those slots are shared fairly
//! between users.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::http::client_address::limit_key;

/// A connection this young is not closed: it may not have sent its first request yet.
const MIN_AGE: Duration = Duration::from_secs(1);

/// How often a full table is searched for an idle connection.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);

/// Owned by the accept loop.
pub(crate) struct Connections {
    capacity: usize,
    slots: Arc<Semaphore>,
    /// Oldest first. Closed ones are removed at twice the capacity.
    open: Vec<Weak<Connection>>,
}

/// One open connection.
#[derive(Debug)]
pub(crate) struct Connection {
    address: IpAddr,
    accepted: Instant,
    uses: AtomicUsize,
    used_cookie: AtomicBool,
    evicted: Notify,
}

/// Keeps a connection from being evicted.
#[derive(Debug)]
pub(crate) struct InUse(Weak<Connection>);

impl Connections {
    pub(crate) fn new(capacity: usize) -> Connections {
        Connections {
            capacity,
            slots: Arc::new(Semaphore::new(capacity)),
            open: Vec::new(),
        }
    }

    /// Waits for room for a new connection. The semaphore is never closed, so the slot is always there.
    pub(crate) async fn admit(&mut self, address: IpAddr) -> (Arc<Connection>, Option<OwnedSemaphorePermit>) {
        let slot = loop {
            if self.slots.available_permits() == 0 {
                self.evict();
            }
            if let Ok(slot) = timeout(SEARCH_INTERVAL, Arc::clone(&self.slots).acquire_owned()).await {
                break slot.ok();
            }
        };
        if self.open.len() >= self.capacity.saturating_mul(2) {
            self.open.retain(|connection| connection.strong_count() > 0);
        }
        let connection = Arc::new(Connection {
            address: limit_key(address),
            accepted: Instant::now(),
            uses: AtomicUsize::new(0),
            used_cookie: AtomicBool::new(false),
            evicted: Notify::new(),
        });
        self.open.push(Arc::downgrade(&connection));
        (connection, slot)
    }

    /// Closes the oldest idle connection of the address that has the most.
    fn evict(&mut self) {
        let mut by_address: BTreeMap<IpAddr, (usize, usize)> = BTreeMap::new();
        for (index, connection) in self.open.iter().enumerate() {
            if let Some(idle) = connection.upgrade().filter(|connection| connection.is_idle()) {
                by_address.entry(idle.address).or_insert((0, index)).0 += 1;
            }
        }
        let chosen = by_address
            .into_values()
            .max_by_key(|(count, oldest)| (*count, Reverse(*oldest)));
        if let Some(connection) = chosen.and_then(|(_, oldest)| self.open.remove(oldest).upgrade()) {
            connection.evicted.notify_one();
        }
    }
}

impl Connection {
    pub(crate) fn in_use(self: &Arc<Self>) -> InUse {
        self.uses.fetch_add(1, Ordering::Relaxed);
        InUse(Arc::downgrade(self))
    }

    pub(crate) fn note_cookie(&self) {
        self.used_cookie.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_used_cookie(&self) -> bool {
        self.used_cookie.load(Ordering::Relaxed)
    }

    /// Completes when the connection must make room.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
    }

    fn is_idle(&self) -> bool {
        self.uses.load(Ordering::Relaxed) == 0 && self.accepted.elapsed() >= MIN_AGE
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if let Some(connection) = self.0.upgrade() {
            connection.uses.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
