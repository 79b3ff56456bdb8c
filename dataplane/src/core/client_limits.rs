//! Per-client session counts and rate buckets, bounded like a stick table.
//!
//! ```text
//!            enter                        last leave, bucket not full
//!   (none) ────────▶ live ◀──── enter ──── idle ── bucket full again, or shed ──▶ (none)
//!     ▲               │  └───────────────────▲
//!     └── last leave, bucket full
//! ```
//!
//! A client that has sessions is never forgotten, and there are no more of those than there may be sessions. One without
//! sessions matters only until its bucket is full again; of these there are at most `capacity`, and beyond it the one is
//! forgotten whose bucket is full soonest, which has used the least of its rate. So a flood of new sources, each with a
//! connection or two, sheds the sources of the flood. To have a client forgotten that has used up its rate, each of
//! `capacity` other sources has to use up as much.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::core::bucket::{Bucket, Full, nanos};
use crate::core::flow_table::FlowTable;
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;

/// One client of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Booker {
    /// The listener, or the port where its listeners have one limit.
    pub scope: u32,
    /// The client's address under its prefix, canonical.
    pub client: IpAddr,
}

/// What a client may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Sessions at a time.
    pub sessions: Option<u32>,
    /// New sessions in a time.
    pub rate: Option<Bucket>,
}

/// Why a client gets no further session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// It has as many as it may.
    Sessions,
    /// Too many have begun in too short a time.
    Rate,
}

/// The clients of some of the hashes. `M` is what whoever asks keeps with a client.
#[derive(Debug)]
pub struct Bookings<M> {
    clients: Slab<Client<M>>,
    table: FlowTable,
    /// Those without a session, by the moment at which they are forgotten.
    idle: BTreeSet<(Full, u32)>,
    capacity: usize,
    shed: u64,
}

#[derive(Debug)]
struct Client<M> {
    booker: Booker,
    /// Finds it in the table.
    hash: u64,
    sessions: u32,
    /// When its bucket is full.
    full: Full,
    /// While it is idle: when it is forgotten.
    ends: Full,
    kept: Option<M>,
}

impl<M: Clone> Bookings<M> {
    /// No clients yet, and at most `capacity` without sessions.
    pub fn new(capacity: usize) -> Bookings<M> {
        Bookings {
            clients: Slab::default(),
            table: FlowTable::default(),
            idle: BTreeSet::new(),
            capacity,
            shed: 0,
        }
    }

    /// Counts a new session of a client in; gives the client's place, which has to leave when the session ends.
    ///
    /// # Errors
    /// It may not have another session. A refused one takes nothing of its rate.
    pub fn enter(&mut self, booker: Booker, hash: u64, allowance: &Allowance, now: Micros) -> Result<Key, Denied> {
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
        let key = found.unwrap_or_else(|| self.insert(booker, hash));
        if let Some(client) = self.clients.get_mut(key) {
            if client.sessions == 0 {
                self.idle.remove(&(client.ends, key.index));
            }
            client.sessions += 1;
            client.full = full;
        }
        Ok(key)
    }

    /// What is kept with a client, made if there is none yet.
    pub fn kept(&mut self, place: Key, make: impl FnOnce() -> M) -> Option<M> {
        let client = self.clients.get_mut(place)?;
        Some(client.kept.get_or_insert_with(make).clone())
    }

    /// A session of a client is over. What is kept with it says something until `matters`.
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
        self.idle.insert((client.ends, place.index));
        if self.idle.len() > self.capacity
            && let Some((_, index)) = self.idle.first().copied()
            && let Some(least) = self.clients.key(index)
        {
            self.shed += 1;
            self.forget(least);
        }
    }

    /// Forgets clients of which nothing is to be remembered, `most` at most; gives whether there may be more.
    pub fn expire(&mut self, now: Micros, most: usize) -> bool {
        let now = nanos(now);
        for _ in 0..most {
            match self.idle.first() {
                Some((ends, index)) if *ends <= now => match self.clients.key(*index) {
                    Some(key) => self.forget(key),
                    None => return false,
                },
                Some(_) | None => return false,
            }
        }
        true
    }

    /// Clients that are remembered.
    pub fn len(&self) -> usize {
        self.clients.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Clients that were forgotten before their time since this was last asked.
    pub fn take_shed(&mut self) -> u64 {
        std::mem::take(&mut self.shed)
    }

    fn find(&self, booker: Booker, hash: u64) -> Option<Key> {
        let clients = &self.clients;
        let is = |index| clients.tenant(index).is_some_and(|client| client.booker == booker);
        self.table.find(hash, is).and_then(|index| clients.key(index))
    }

    fn insert(&mut self, booker: Booker, hash: u64) -> Key {
        let key = self.clients.insert(Client {
            booker,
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
            self.idle.remove(&(client.ends, place.index));
            self.table.remove(client.hash, place.index);
        }
    }
}

#[cfg(test)]
mod tests;
