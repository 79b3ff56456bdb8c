//! Per-client session counts and rate buckets, bounded like a stick table.
//!
//! ```text
//!            enter                        last leave, bucket not full
//!   (none) ────────▶ live ◀──── enter ──── idle ── bucket full again, or shed ──▶ (none)
//!     ▲               │  └───────────────────▲
//!     └── last leave, bucket full
//! ```
//!
//! A client with sessions is never evicted, so those are bounded by the session limit. An idle client is kept until its
//! bucket refills. Beyond `capacity` idle clients, the namespace with the most loses the one that has used the fewest
//! tokens. A flood of new sources therefore evicts its own entries: displacing a throttled client takes the namespace's
//! whole share of sources that each use as many tokens.

use std::net::IpAddr;

use crate::core::bucket::{Bucket, Full, nanos};
use crate::core::flow_table::FlowTable;
use crate::core::idle_entries::{IdleEntries, NamespaceId};
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;

/// One client of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerClient {
    /// The listener, or the port where its listeners have one limit.
    pub scope: u32,
    /// The client's address under its prefix, canonical.
    pub client: IpAddr,
}

/// The limits of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Maximum concurrent sessions.
    pub sessions: Option<u32>,
    /// The rate limit for new sessions.
    pub rate: Option<Bucket>,
}

/// Why a client gets no further session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The connection limit is reached.
    Sessions,
    /// The rate limit is exceeded.
    Rate,
}

/// One shard of the client table. `M` is the caller's per-client data.
#[derive(Debug)]
pub struct ClientTable<M> {
    clients: Slab<Client<M>>,
    table: FlowTable,
    /// Clients without sessions.
    idle: IdleEntries<Full>,
    capacity: usize,
    shed: u64,
}

#[derive(Debug)]
struct Client<M> {
    booker: ListenerClient,
    namespace: NamespaceId,
    /// The hash for the lookup table.
    hash: u64,
    sessions: u32,
    /// When its bucket is full.
    full: Full,
    /// The expiry time, while idle.
    ends: Full,
    kept: Option<M>,
}

impl<M: Clone> ClientTable<M> {
    /// Creates an empty shard for up to `capacity` idle clients.
    pub fn new(capacity: usize) -> ClientTable<M> {
        ClientTable {
            clients: Slab::default(),
            table: FlowTable::default(),
            idle: IdleEntries::new(),
            capacity,
            shed: 0,
        }
    }

    /// Counts a client's new session, and returns the key to pass to [`ClientTable::leave`].
    ///
    /// # Errors
    /// A limit is reached. A rejected session takes no token.
    pub fn enter(
        &mut self,
        booker: ListenerClient,
        hash: u64,
        allowance: &Allowance,
        now: Micros,
    ) -> Result<Key, Denied> {
        self.enter_in(NamespaceId::default(), booker, hash, allowance, now)
    }

    /// As [`ClientTable::enter`], for a listener of `namespace`.
    pub(crate) fn enter_in(
        &mut self,
        namespace: NamespaceId,
        booker: ListenerClient,
        hash: u64,
        allowance: &Allowance,
        now: Micros,
    ) -> Result<Key, Denied> {
        let found = self.find(booker, hash);
        let (sessions, full) = found
            .and_then(|key| self.clients.get(key))
            .map_or((0, 0), |client| (client.sessions, client.full));
        if allowance.sessions.is_some_and(|most| sessions >= most) {
            return Err(Denied::Sessions);
        }
        let full = match &allowance.rate {
            Some(bucket) => bucket.take(full, now, 1).ok_or(Denied::Rate)?,
            None => full,
        };
        let key = found.unwrap_or_else(|| self.insert(namespace, booker, hash));
        if let Some(client) = self.clients.get_mut(key) {
            if client.sessions == 0 {
                self.idle.remove(client.namespace, client.ends, key.index);
            }
            client.sessions += 1;
            client.full = full;
        }
        Ok(key)
    }

    /// A client's data, created on first use.
    pub fn kept(&mut self, place: Key, make: impl FnOnce() -> M) -> Option<M> {
        let client = self.clients.get_mut(place)?;
        Some(client.kept.get_or_insert_with(make).clone())
    }

    /// Counts a closed session. The client's data stays relevant until `matters`.
    pub fn leave(&mut self, place: Key, matters: Full, now: Micros) {
        let Some(client) = self.clients.get_mut(place) else {
            return;
        };
        client.sessions = client.sessions.saturating_sub(1);
        if client.sessions > 0 {
            return;
        }
        client.ends = client.full.max(matters);
        if client.ends <= nanos(now) {
            self.forget(place);
            return;
        }
        self.idle.insert(client.namespace, client.ends, place.index);
        if self.idle.len() > self.capacity
            && let Some(index) = self.idle.victim()
            && let Some(least) = self.clients.key(index)
        {
            self.shed += 1;
            self.forget(least);
        }
    }

    /// Removes up to `most` expired clients; returns whether more may remain.
    pub fn expire(&mut self, now: Micros, most: usize) -> bool {
        let expired = self.idle.expired(nanos(now), most);
        for index in &expired {
            if let Some(key) = self.clients.key(*index) {
                self.forget(key);
            }
        }
        expired.len() == most
    }

    /// The number of tracked clients.
    pub fn len(&self) -> usize {
        self.clients.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Takes the count of early evictions.
    pub(crate) fn take_shed(&mut self) -> u64 {
        std::mem::take(&mut self.shed)
    }

    fn find(&self, booker: ListenerClient, hash: u64) -> Option<Key> {
        let clients = &self.clients;
        let is = |index| clients.tenant(index).is_some_and(|client| client.booker == booker);
        self.table.find(hash, is).and_then(|index| clients.key(index))
    }

    fn insert(&mut self, namespace: NamespaceId, booker: ListenerClient, hash: u64) -> Key {
        let key = self.clients.insert(Client {
            booker,
            namespace,
            hash,
            sessions: 0,
            full: 0,
            ends: 0,
            kept: None,
        });
        self.table.insert(hash, key.index);
        key
    }

    fn forget(&mut self, place: Key) {
        if let Some(client) = self.clients.remove(place) {
            self.idle.remove(client.namespace, client.ends, place.index);
            self.table.remove(client.hash, place.index);
        }
    }
}

#[cfg(test)]
mod tests;
