//! The proxied TCP connections on floating addresses, as a node lists them and as its peers know them. Pure.
//!
//! If the node is lost, a peer tells their clients (`engine/tickles.rs`). They travel in the replication stream like flows: first a snapshot,
//! then a log of changes. The proxy lists only those that have lasted a moment, so short connections cause no traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_accounting::handover::ProxiedConnection;
use guideway_plan::change_log::ChangeLog;
use guideway_plan::diagnosis::Subject;
use guideway_plan::plan::ListenerName;
use serde::{Deserialize, Serialize};

use crate::abi;
use crate::lifetime::SECOND;

/// The connections of one node. The clients of further ones are not told of its loss.
const MAX_CONNECTIONS: usize = 1 << 20;
/// Changes that the log keeps, and for how long at least. A reader that falls further behind starts again with a snapshot.
const LOG_CHANGES: usize = 65_536;
const LOG_AGE: i64 = 5 * SECOND;
/// Changes in one response, and as many entries of a snapshot.
const BATCH: usize = 4096;

/// The addresses and ports of a connection. The order groups them by the listener's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Connection {
    local: (abi::Address, u16),
    client: (abi::Address, u16),
}

impl Connection {
    pub(crate) fn new(client: SocketAddr, local: SocketAddr) -> Connection {
        let [client, local] = [client, local].map(|socket| (abi::address(socket.ip()), socket.port()));
        Connection { local, client }
    }

    /// The client, and the address that it has connected to.
    pub(crate) fn ends(&self) -> [SocketAddr; 2] {
        [self.client, self.local].map(|(address, port)| SocketAddr::new(Ipv6Addr::from(address).to_canonical(), port))
    }
}

/// A reader's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// Identifies the process that lists the connections.
    pub(crate) list: u64,
    position: u64,
    /// The last connection of an incomplete snapshot.
    snapshot: Option<Connection>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Update {
    /// Whether it begins a snapshot.
    is_new: bool,
    /// Each with whether it is open.
    changes: Vec<(Connection, bool)>,
    next: Cursor,
    pub(crate) has_more: bool,
}

/// This node's connections, shared with the proxy's workers. The lock is held for one batch at most, except in an upgrade.
#[derive(Clone)]
pub(crate) struct SharedList(Arc<Mutex<List>>);

impl SharedList {
    pub(crate) fn new(id: u64) -> SharedList {
        SharedList(Arc::new(Mutex::new(List { id, ..List::default() })))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, List> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, List>> {
        self.0.try_lock().ok()
    }
}

#[derive(Default)]
pub(crate) struct List {
    id: u64,
    /// Each with a reference to its route's entry in `routes`; `None` for those of a previous process.
    open: BTreeMap<Connection, Option<Arc<()>>>,
    /// The references to an entry count the route's connections.
    routes: BTreeMap<(Arc<ListenerName>, Arc<str>), Arc<()>>,
    pub(crate) floating: BTreeSet<IpAddr>,
    /// Each with whether it is open.
    log: ChangeLog<(Connection, bool), LOG_CHANGES>,
    has_inherited: bool,
    /// When unused routes were last dropped.
    trimmed: i64,
}

impl List {
    pub(crate) fn apply(&mut self, change: &ProxiedConnection) {
        let connection = Connection::new(change.client, change.local);
        let [client, local] = connection.ends().map(|end| end.ip());
        if !change.is_open {
            self.remove(connection);
        } else if self.floating.contains(&local) && client != local {
            let route = (Arc::clone(&change.listener), Arc::clone(&change.route));
            let route = Arc::clone(self.routes.entry(route).or_default());
            self.insert(connection, Some(route));
        }
    }

    fn insert(&mut self, connection: Connection, route: Option<Arc<()>>) {
        if let Some(known) = self.open.get_mut(&connection) {
            *known = route.or(known.take());
        } else if self.open.len() < MAX_CONNECTIONS {
            self.open.insert(connection, route);
            self.log.push((connection, true));
        }
    }

    fn remove(&mut self, connection: Connection) {
        if self.open.remove(&connection).is_some() {
            self.log.push((connection, false));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// The cursor of a reader that has everything.
    pub(crate) fn end(&self) -> Cursor {
        Cursor {
            list: self.id,
            position: self.log.end(),
            snapshot: None,
        }
    }

    /// Drops old changes and unused routes.
    pub(crate) fn trim(&mut self, now: i64) {
        self.log.mark(now);
        self.log.drop_until(now - LOG_AGE);
        if now >= self.trimmed + LOG_AGE {
            self.trimmed = now;
            self.routes.retain(|_, route| Arc::strong_count(route) > 1);
        }
    }

    pub(crate) fn counts(&self) -> BTreeMap<Subject, u64> {
        let used = self.routes.iter().filter(|(_, count)| Arc::strong_count(count) > 1);
        let counts = used.map(|((listener, route), count)| {
            let (listener, route) = ((**listener).clone(), route.to_string());
            (Subject { listener, route }, Arc::strong_count(count) as u64 - 1)
        });
        counts.collect()
    }

    pub(crate) fn read(&self, cursor: Option<Cursor>) -> Update {
        let end = self.end();
        let resumed = cursor.filter(|cursor| cursor.list == self.id && self.log.has(cursor.position));
        let mut next = resumed.unwrap_or(end);
        let mut changes = self.log.since(next.position, BATCH);
        next.position += changes.len() as u64;
        if resumed.is_none() || next.snapshot.is_some() {
            let rest = (
                next.snapshot.map_or(Bound::Unbounded, Bound::Excluded),
                Bound::Unbounded,
            );
            let part = Vec::from_iter(
                self.open
                    .range(rest)
                    .take(BATCH)
                    .map(|(connection, _)| (*connection, true)),
            );
            next.snapshot = part.get(BATCH - 1).map(|(last, _)| *last);
            changes.extend(part);
        }
        Update {
            is_new: resumed.is_none(),
            changes,
            next,
            has_more: next != end,
        }
    }

    /// For the next process of an upgrade, which leaves TLS sessions in this one.
    pub(crate) fn export(&self) -> Vec<u8> {
        let append = |bytes, connection| postcard::to_extend(connection, bytes).unwrap_or_default();
        self.open.keys().fold(Vec::new(), append)
    }

    /// Takes the result of [`List::export`].
    pub(crate) fn import(&mut self, mut bytes: &[u8]) {
        while let Ok((connection, rest)) = postcard::take_from_bytes(bytes) {
            self.insert(connection, None);
            (self.has_inherited, bytes) = (true, rest);
        }
    }

    pub(crate) fn has_inherited(&self) -> bool {
        self.has_inherited
    }

    /// Removes the connections that were left in previous processes.
    pub(crate) fn forget_inherited(&mut self) {
        let (inherited, own) = (std::mem::take(&mut self.open).into_iter()).partition(|(_, route)| route.is_none());
        self.open = own;
        BTreeMap::into_keys(inherited).for_each(|connection| self.log.push((connection, false)));
        self.has_inherited = false;
    }
}

/// A peer's connections.
#[derive(Debug, Default)]
pub(crate) struct Replica {
    pub(crate) cursor: Option<Cursor>,
    pub(crate) open: BTreeSet<Connection>,
}

impl Replica {
    pub(crate) fn apply(&mut self, update: Update) {
        if update.is_new {
            self.open.clear();
        }
        for (connection, is_open) in update.changes {
            if !is_open {
                self.open.remove(&connection);
            } else if self.open.len() < MAX_CONNECTIONS {
                self.open.insert(connection);
            }
        }
        self.cursor = Some(update.next);
    }
}

#[cfg(test)]
mod tests;
