//! The client-IP affinity table: a cache of the committed pins, and the clients that need one.
//!
//! An entry lives while its client has sessions, and for the pool's timeout afterwards. The node uses its own choice at once, and
//! proposes it if a table would select another endpoint. A committed pin overwrites it. An entry loses its endpoint when that is ruled
//! out, and does not get it back, since the client may have moved through another node meanwhile.

pub(crate) mod upgrade;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::pin::{PinKey, Pins, PoolNumber, Replacement};
use guideway_plan::plan::{AffinityKind, Choice, KeyKind, NoChoice, Pool, Why};

use crate::core::desired_pins::Move;
use crate::core::flow_table::FlowTable;
use crate::core::idle_entries::{IdleEntries, NamespaceId};
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;

/// A plan's pools, by pool number.
pub type Pools = BTreeMap<PoolNumber, Arc<Pool>>;

/// One shard of the affinity table.
#[derive(Debug)]
pub struct Affinities {
    clients: Slab<Client>,
    table: FlowTable,
    /// Entries without sessions.
    idle: IdleEntries<Micros>,
    /// The pools of the latest plan that have client-IP affinity.
    pub pools: Arc<Pools>,
    /// The namespace of each of them.
    pub(crate) namespaces: Arc<BTreeMap<PoolNumber, NamespaceId>>,
    capacity: usize,
    shed: u64,
    /// How often an entry has been given an endpoint.
    serial: u64,
    /// Changes to the desired pins, for the caller to drain.
    pub moves: Vec<Move>,
    /// Requests to move pinned clients, for the caller to drain after `moves`.
    pub replacements: Vec<Replacement>,
}

#[derive(Debug)]
struct Client {
    key: PinKey,
    namespace: NamespaceId,
    /// The hash for endpoint selection.
    hash: u64,
    /// The hash for the lookup table.
    lookup_hash: u64,
    /// `None` once it is ruled out.
    endpoint: Option<SocketAddr>,
    /// [`Pins::eligible_since`] of the endpoint; 0 if unknown.
    eligible_since: u64,
    /// The [`Replacement::version`] of a redispatch that is not committed yet; otherwise 0.
    replaces: u64,
    /// When it got its endpoint: in an affinity group without a pin, the newest entry of a client counts.
    serial: u64,
    sessions: u32,
    needs_pin: bool,
    timeout: Duration,
    /// The expiry time, while idle.
    ends: Micros,
}

/// A client in a pool.
#[derive(Clone, Copy, Debug)]
pub struct Lookup<'a> {
    /// The pool.
    pub pool: &'a Pool,
    /// The client.
    pub key: PinKey,
    /// The hash of its flow key.
    pub hash: u64,
}

impl Lookup<'_> {
    /// The hash for the lookup table. A client has an entry for each pool, but those of an affinity group must share a shard.
    pub(crate) fn lookup_hash(&self) -> u64 {
        let salt = if self.pool.group.is_some() { 0 } else { self.key.pool.0 };
        self.hash ^ u64::from(salt).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl Affinities {
    /// Creates an empty shard for up to `capacity` entries.
    pub fn new(capacity: usize) -> Affinities {
        Affinities {
            clients: Slab::default(),
            table: FlowTable::default(),
            idle: IdleEntries::new(),
            pools: Arc::default(),
            namespaces: Arc::default(),
            capacity,
            shed: 0,
            serial: 0,
            moves: Vec::new(),
            replacements: Vec::new(),
        }
    }

    /// Selects the endpoint of a client's new session: by its pin, else by its entry, else by `select`, which gets the tables' choice.
    /// Returns it with the entry, which the session must release; `None` if the table was full.
    ///
    /// # Errors
    /// No endpoint is available, or an invalid backendRef was selected.
    pub fn acquire(
        &mut self,
        lookup: Lookup<'_>,
        now: Micros,
        pins: &Pins,
        select: impl FnOnce(Choice) -> Choice,
    ) -> Result<(Choice, Option<Key>), NoChoice> {
        let Lookup { pool, key, hash } = lookup;
        if let Some(slot) = self.find(&lookup, key.pool).filter(|slot| self.has_expired(*slot, now)) {
            self.remove(slot);
        }
        let found = self.find(&lookup, key.pool);
        let replaces = found
            .and_then(|slot| self.clients.get(slot))
            .map_or(0, |client| client.replaces);
        let cached = self.newest_in_group(&lookup, now, pins);
        let committed = pool.committed_entry(key.flow, hash, pins, replaces);
        let choice = match committed.or(cached) {
            Some(entry) if cached == Some(entry) => Choice {
                entry,
                why: Why::Affinity,
            },
            Some(entry) => Choice { entry, why: Why::Pin },
            None => select(pool.choose(KeyKind::Client, hash, None)?),
        };
        let endpoint = pool.address(choice.entry).ok_or(NoChoice::NoEndpoint)?;
        let slot = found.or_else(|| self.insert(&lookup));
        if let Some((slot, client)) = slot.and_then(|slot| Some((slot, self.clients.get_mut(slot)?))) {
            if client.sessions == 0 && found.is_some() {
                self.idle.remove(client.namespace, client.ends, slot.index);
            }
            client.sessions += 1;
            client.timeout = timeout(pool);
            if committed.is_some() || client.endpoint != Some(endpoint) {
                client.replaces = 0;
            }
            self.assign(slot, Some((pool, endpoint)), pins);
        }
        Ok((choice, slot))
    }

    /// Records that a session was redispatched from its entry's endpoint to another. Unless the pool has an active health check, that
    /// moves the client on all nodes.
    pub fn redispatch(&mut self, slot: Key, [from, to]: [SocketAddr; 2], pins: &Pins) {
        let Some(client) = self
            .clients
            .get_mut(slot)
            .filter(|client| client.endpoint == Some(from) && from != to)
        else {
            return;
        };
        let pool = self.pools.get(&client.key.pool).cloned();
        if let Some(pool) = pool.filter(|pool| keeps(pool, to) && !pool.has_active_check()) {
            client.replaces = pins.last_serial();
            self.assign(slot, Some((&pool, to)), pins);
        }
    }

    /// Releases a session's reference to its entry.
    pub fn release(&mut self, slot: Key, now: Micros) {
        let Some(client) = self.clients.get_mut(slot) else {
            return;
        };
        client.sessions = client.sessions.saturating_sub(1);
        if client.sessions > 0 {
            return;
        }
        if client.endpoint.is_none() {
            return self.remove(slot);
        }
        client.ends = now.after(client.timeout);
        self.idle.insert(client.namespace, client.ends, slot.index);
    }

    /// Removes up to `most` expired entries; returns whether more may remain.
    pub fn expire(&mut self, now: Micros, most: usize) -> bool {
        let expired = self.idle.expired(now, most);
        for index in &expired {
            if let Some(key) = self.clients.key(*index) {
                self.remove(key);
            }
        }
        expired.len() == most
    }

    /// Brings a client's entries in a pool and its affinity group up to date, after its pin has changed.
    pub fn follow_pin(&mut self, lookup: Lookup<'_>, pins: &Pins) {
        for pool in group(lookup.pool) {
            if let Some(slot) = self.find(&lookup, *pool) {
                self.refresh(slot, pins);
            }
        }
    }

    /// Brings `count` slots from `start` up to date, after the pools have changed. Returns the next slot.
    pub fn scan(&mut self, start: u32, count: u32, pins: &Pins) -> Option<u32> {
        let slots = self.clients.slots();
        let end = slots.min(start.saturating_add(count));
        for index in start..end {
            if let Some(slot) = self.clients.key(index) {
                self.refresh(slot, pins);
            }
        }
        (end < slots).then_some(end)
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.clients.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Takes the count of entries evicted or not created because the table was full.
    pub(crate) fn take_shed(&mut self) -> u64 {
        std::mem::take(&mut self.shed)
    }

    /// Finds the client's entry in a pool of the group.
    fn find(&self, lookup: &Lookup<'_>, pool: PoolNumber) -> Option<Key> {
        let key = PinKey { pool, ..lookup.key };
        let is = |index| self.clients.tenant(index).is_some_and(|client| client.key == key);
        self.clients.key(self.table.find(lookup.lookup_hash(), is)?)
    }

    fn has_expired(&self, slot: Key, now: Micros) -> bool {
        self.clients
            .get(slot)
            .is_none_or(|client| client.sessions == 0 && client.ends <= now)
    }

    /// The endpoint on the server of the client's newest entry in the pool or its affinity group, of those that the pool can follow.
    fn newest_in_group(&self, lookup: &Lookup<'_>, now: Micros, pins: &Pins) -> Option<u16> {
        let pool = lookup.pool;
        let followed = group(pool).iter().filter_map(|number| {
            let client = self.clients.get(
                self.find(lookup, *number)
                    .filter(|slot| !self.has_expired(*slot, now))?,
            )?;
            let endpoint = client.valid_endpoint(pins)?;
            // The pool's own entry also names the port.
            let same = pool
                .entry(endpoint)
                .filter(|entry| *number == pool.number && pool.keeps_clients(*entry));
            let entry = same.or_else(|| {
                pool.group
                    .as_ref()
                    .and_then(|_| pool.entry_on(endpoint.ip(), lookup.hash))
            })?;
            Some((client.serial, entry))
        });
        followed.max().map(|(_, entry)| entry)
    }

    /// Inserts an entry without an endpoint. A full table evicts an idle entry, and fails if there is none.
    fn insert(&mut self, lookup: &Lookup<'_>) -> Option<Key> {
        if self.clients.len() >= self.capacity {
            self.shed += 1;
            let victim = self.clients.key(self.idle.victim()?)?;
            self.remove(victim);
        }
        let slot = self.clients.insert(Client {
            key: lookup.key,
            namespace: self.namespaces.get(&lookup.key.pool).copied().unwrap_or_default(),
            hash: lookup.hash,
            lookup_hash: lookup.lookup_hash(),
            endpoint: None,
            eligible_since: 0,
            replaces: 0,
            serial: 0,
            sessions: 0,
            needs_pin: false,
            timeout: timeout(lookup.pool),
            ends: Micros(0),
        });
        self.table.insert(lookup.lookup_hash(), slot.index);
        Some(slot)
    }

    fn remove(&mut self, slot: Key) {
        let Some(client) = self.clients.remove(slot) else {
            return;
        };
        self.table.remove(client.lookup_hash, slot.index);
        self.idle.remove(client.namespace, client.ends, slot.index);
        self.moves.extend(client.desired_pin().map(|endpoint| Move {
            key: client.key,
            from: Some(endpoint),
            to: None,
        }));
    }

    /// Overwrites an entry with its pin, or takes away an endpoint that is ruled out. An idle entry ends with that.
    fn refresh(&mut self, slot: Key, pins: &Pins) {
        let Some(client) = self.clients.get_mut(slot) else {
            return;
        };
        let pool = self.pools.get(&client.key.pool).cloned();
        let target = pool.as_deref().and_then(|pool| {
            let cached = client.valid_endpoint(pins).filter(|endpoint| keeps(pool, *endpoint));
            let committed = pool.committed_entry(client.key.flow, client.hash, pins, client.replaces);
            if committed.is_some() || cached.is_none() {
                client.replaces = 0;
            }
            Some((pool, committed.and_then(|entry| pool.address(entry)).or(cached)?))
        });
        if target.is_none() && client.sessions == 0 {
            self.remove(slot);
        } else {
            self.assign(slot, target, pins);
        }
    }

    /// Sets an entry's endpoint, and requests, moves or releases its pin.
    fn assign(&mut self, slot: Key, target: Option<(&Pool, SocketAddr)>, pins: &Pins) {
        let Some(client) = self.clients.get_mut(slot) else {
            return;
        };
        let (key, hash, from) = (client.key, client.hash, client.desired_pin());
        let endpoint = target.map(|(_, endpoint)| endpoint);
        if client.endpoint != endpoint {
            self.serial += 1;
            (client.endpoint, client.serial, client.eligible_since) = (endpoint, self.serial, 0);
        }
        if let Some(since) = endpoint.and_then(|endpoint| pins.eligible_since(key.pool, endpoint)) {
            client.eligible_since = since;
        }
        client.needs_pin = target.is_some_and(|(pool, endpoint)| {
            // The other routes of the group must find this server too.
            let mut siblings = group(pool)
                .iter()
                .filter(|number| **number != key.pool)
                .filter_map(|number| {
                    let sibling = self.pools.get(number)?;
                    Some((sibling, sibling.address(sibling.entry_on(endpoint.ip(), hash)?)?))
                });
            pool.client_needs_pin(key.flow, hash, pins, endpoint)
                || siblings.any(|(sibling, endpoint)| sibling.client_needs_pin(key.flow, hash, pins, endpoint))
        });
        let (to, version) = (client.desired_pin(), client.replaces);
        if version > 0 && pins.is_versioned(&key) {
            self.replacements
                .extend(to.map(|endpoint| Replacement { key, endpoint, version }));
        }
        self.moves.extend((from != to).then_some(Move { key, from, to }));
    }
}

impl Client {
    fn desired_pin(&self) -> Option<SocketAddr> {
        self.endpoint.filter(|_| self.needs_pin)
    }

    /// Its endpoint, unless that has been ruled out and has come back without this node noticing.
    fn valid_endpoint(&self, pins: &Pins) -> Option<SocketAddr> {
        let since = pins.eligible_since(self.key.pool, self.endpoint?);
        self.endpoint
            .filter(|_| self.eligible_since == 0 || since.is_none_or(|since| since == self.eligible_since))
    }
}

/// The pools of a pool's affinity group, or else the pool itself.
fn group(pool: &Pool) -> &[PoolNumber] {
    pool.group
        .as_ref()
        .map_or(std::slice::from_ref(&pool.number), |group| &group.pools)
}

fn keeps(pool: &Pool, endpoint: SocketAddr) -> bool {
    pool.entry(endpoint).is_some_and(|entry| pool.keeps_clients(entry))
}

fn timeout(pool: &Pool) -> Duration {
    match pool.affinity.kind {
        AffinityKind::ClientIp { timeout, .. } => timeout,
        AffinityKind::FiveTuple => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests;
