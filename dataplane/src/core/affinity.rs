//! The client-IP affinity table.
//!
//! ```text
//!            take                 settle (an endpoint accepted)
//!   (none) ───────▶ live, unproven ───────▶ live ◀──── take ──── idle ── its timeout, shed, endpoint left ──▶ (none)
//!     ▲                   │                   └── last release ──▶ ▲
//!     └── last release ───┘
//! ```
//!
//! An entry lives while its client has sessions, and for the pool's timeout afterwards. It keeps its endpoint while
//! that takes new sessions; otherwise the next session reselects. A returning endpoint does not regain its clients,
//! which may have moved through another node meanwhile.

pub(crate) mod handover;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::pin::{PinKey, PoolNumber};
use guideway_plan::plan::{AffinityKind, Choice, KeyKind, NoChoice, Pool, Why};

use crate::core::desired_pins::{Move, PROVEN};
use crate::core::flow_table::FlowTable;
use crate::core::idle_entries::{IdleEntries, NamespaceId};
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;

/// A plan's pools, by pool number.
pub type Pools = BTreeMap<PoolNumber, Arc<Pool>>;

/// A predicate: whether any node, including a lost one, pins a key to another endpoint.
pub type Disputes<'a> = dyn Fn(&PinKey, SocketAddr) -> bool + 'a;

/// One shard of the affinity table.
#[derive(Debug)]
pub struct Affinities {
    clients: Slab<Client>,
    table: FlowTable,
    /// Entries without sessions.
    idle: IdleEntries<Micros>,
    /// The namespace of each pool of the plan.
    pub(crate) namespaces: Arc<BTreeMap<PoolNumber, NamespaceId>>,
    /// Redispatched entries, ordered by when they may be pinned.
    unproven: BTreeSet<(Micros, u32)>,
    capacity: usize,
    shed: u64,
    /// How often an entry has been given an endpoint.
    serial: u64,
    /// Changes to the desired pins, for the caller to drain.
    pub moves: Vec<Move>,
}

#[derive(Debug)]
struct Client {
    key: PinKey,
    namespace: NamespaceId,
    /// The hash for the lookup table.
    hash: u64,
    /// The hash for endpoint selection.
    choice_hash: u64,
    endpoint: SocketAddr,
    /// When it got its endpoint: in an affinity group the newest entry of a client counts.
    serial: u64,
    sessions: u32,
    /// The endpoint has accepted a session of this client, and has not left since.
    settled: bool,
    /// A pin is needed for it.
    needed: bool,
    timeout: Duration,
    /// The expiry time, while idle.
    ends: Micros,
    /// Not pinned before this.
    proven: Option<Micros>,
}

/// An affinity lookup.
#[derive(Clone, Copy, Debug)]
pub struct Asker<'a> {
    /// The pool.
    pub pool: &'a Pool,
    /// The client in that pool.
    pub key: PinKey,
    /// The lookup hash, which is the same for a client in all pools of an affinity group.
    pub hash: u64,
    /// The hash for endpoint selection.
    pub choice_hash: u64,
    /// The client's pinned endpoint, if any.
    pub pinned: Option<SocketAddr>,
}

/// The result of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Taken {
    /// Its endpoint.
    pub choice: Choice,
    /// The entry, which the session must release; `None` if the table was full.
    pub place: Option<Key>,
    /// Whether the entry still needs [`Affinities::settle`].
    pub unsettled: bool,
}

impl Affinities {
    /// Creates an empty shard for up to `capacity` entries.
    pub fn new(capacity: usize) -> Affinities {
        Affinities {
            clients: Slab::default(),
            table: FlowTable::default(),
            idle: IdleEntries::new(),
            namespaces: Arc::default(),
            unproven: BTreeSet::new(),
            capacity,
            shed: 0,
            serial: 0,
            moves: Vec::new(),
        }
    }

    /// Selects the endpoint of a client's new session, and takes a reference to its entry.
    ///
    /// # Errors
    /// No endpoint is available, or an invalid backendRef was selected.
    pub fn take(&mut self, asker: Asker<'_>, now: Micros, disputes: &Disputes<'_>) -> Result<Taken, NoChoice> {
        self.take_with(asker, now, disputes, |choice| choice)
    }

    /// As [`Affinities::take`]. If no entry decides, `select` makes the final choice out of that of pins and tables.
    ///
    /// # Errors
    /// As [`Affinities::take`].
    pub fn take_with(
        &mut self,
        asker: Asker<'_>,
        now: Micros,
        disputes: &Disputes<'_>,
        select: impl FnOnce(Choice) -> Choice,
    ) -> Result<Taken, NoChoice> {
        let found = self.find(&asker, now);
        let own = found.and_then(|key| asker.pool.entry(self.clients.get(key)?.endpoint));
        let own = own.filter(|entry| asker.pool.keeps_clients(*entry));
        let choice = match self.newest_in_group(&asker, now).or(own) {
            Some(entry) => Choice {
                entry,
                why: Why::Affinity,
            },
            None => select(asker.pool.choose(KeyKind::Client, asker.choice_hash, asker.pinned)?),
        };
        let endpoint = asker.pool.address(choice.entry).ok_or(NoChoice::NoEndpoint)?;
        if let Some(key) = found
            && let Some(client) = self.clients.get_mut(key)
        {
            if client.sessions == 0 {
                self.idle.remove(client.namespace, client.ends, key.index);
            }
            client.sessions += 1;
            client.timeout = timeout(asker.pool);
            if endpoint != client.endpoint {
                client.settled = false;
                self.move_to(key, endpoint);
                self.update_pin(key, Some(asker.pool), disputes);
            }
            let unsettled = self.clients.get(key).is_some_and(|client| !client.settled);
            return Ok(Taken {
                choice,
                place: Some(key),
                unsettled,
            });
        }
        let place = self.insert(&asker, endpoint, disputes);
        Ok(Taken {
            choice,
            place,
            unsettled: place.is_some(),
        })
    }

    /// Records that an endpoint accepted a session. A redispatch moves the entry, unless the client has other sessions
    /// at its confirmed endpoint.
    pub fn settle(&mut self, place: Key, endpoint: SocketAddr, redispatched: bool, now: Micros) {
        let Some(client) = self.clients.get_mut(place) else {
            return;
        };
        if client.endpoint == endpoint {
            client.settled = true;
        } else if redispatched && (!client.settled || client.sessions == 1) {
            client.settled = true;
            self.move_to(place, endpoint);
            let proven = now.after(PROVEN);
            if let Some(client) = self.clients.get_mut(place) {
                client.proven = Some(proven);
                self.unproven.insert((proven, place.index));
            }
        }
    }

    /// Releases a session's reference to its entry.
    pub fn release(&mut self, place: Key, now: Micros) {
        let Some(client) = self.clients.get_mut(place) else {
            return;
        };
        client.sessions = client.sessions.saturating_sub(1);
        if client.sessions > 0 {
            return;
        }
        if !client.settled {
            self.remove(place);
            return;
        }
        client.ends = now.after(client.timeout);
        self.idle.insert(client.namespace, client.ends, place.index);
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

    /// Evaluates the redispatched entries that have lived long enough to be pinned.
    pub fn prove(&mut self, now: Micros, pools: &Pools, disputes: &Disputes<'_>) {
        while let Some((proven, index)) = self.unproven.first().copied()
            && proven <= now
        {
            self.unproven.pop_first();
            let Some(key) = self.clients.key(index) else { continue };
            let Some(client) = self.clients.get_mut(key) else {
                continue;
            };
            client.proven = None;
            let pool = pools.get(&client.key.pool);
            self.update_pin(key, pool.map(Arc::as_ref), disputes);
        }
    }

    /// Scans `count` slots from `start` against a new plan: updates pins, and removes idle entries whose endpoint is
    /// gone. Returns the next slot.
    pub fn walk(&mut self, start: u32, count: u32, pools: &Pools, disputes: &Disputes<'_>) -> Option<u32> {
        let slots = self.clients.slots();
        let end = slots.min(start.saturating_add(count));
        for index in start..end {
            let Some(key) = self.clients.key(index) else { continue };
            let Some(client) = self.clients.get_mut(key) else {
                continue;
            };
            if let Some(proven) = client.proven.take() {
                self.unproven.remove(&(proven, index));
            }
            let pool = pools.get(&client.key.pool).map(Arc::as_ref);
            let pool = pool.filter(|pool| keeps(pool, client.endpoint));
            client.settled &= pool.is_some();
            if client.sessions == 0 && pool.is_none() {
                self.remove(key);
            } else {
                self.update_pin(key, pool, disputes);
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
    pub fn take_shed(&mut self) -> u64 {
        std::mem::take(&mut self.shed)
    }

    /// Finds a client's unexpired entry.
    fn find(&mut self, asker: &Asker<'_>, now: Micros) -> Option<Key> {
        let clients = &self.clients;
        let is = |index| clients.tenant(index).is_some_and(|client| client.key == asker.key);
        let key = self.table.find(asker.hash, is).and_then(|index| clients.key(index))?;
        let client = clients.get(key)?;
        if client.sessions == 0 && client.ends <= now {
            self.remove(key);
            return None;
        }
        Some(key)
    }

    /// The endpoint on the server of the client's newest entry in the pool's affinity group, of those that the pool can
    /// follow.
    fn newest_in_group(&self, asker: &Asker<'_>, now: Micros) -> Option<u16> {
        let group = asker.pool.group.as_ref()?;
        let followed = group.pools.iter().filter_map(|&pool| {
            let key = PinKey { pool, ..asker.key };
            let is = |index| self.clients.tenant(index).is_some_and(|client| client.key == key);
            let client = self.clients.tenant(self.table.find(asker.hash, is)?)?;
            if client.sessions == 0 && client.ends <= now {
                return None;
            }
            // The pool's own entry also names the port.
            let same = asker.pool.entry(client.endpoint).filter(|_| key == asker.key);
            let entry = same.filter(|entry| asker.pool.keeps_clients(*entry));
            let entry = entry.or_else(|| asker.pool.entry_on(client.endpoint.ip(), asker.choice_hash))?;
            Some((client.serial, entry))
        });
        followed.max().map(|(_, entry)| entry)
    }

    /// Inserts an entry. A full table evicts an idle entry, and fails if there is none.
    fn insert(&mut self, asker: &Asker<'_>, endpoint: SocketAddr, disputes: &Disputes<'_>) -> Option<Key> {
        if self.clients.len() >= self.capacity {
            self.shed += 1;
            let victim = self.clients.key(self.idle.victim()?)?;
            self.remove(victim);
        }
        self.serial += 1;
        let key = self.clients.insert(Client {
            key: asker.key,
            namespace: self.namespace(asker.key.pool),
            hash: asker.hash,
            choice_hash: asker.choice_hash,
            endpoint,
            serial: self.serial,
            sessions: 1,
            settled: false,
            needed: false,
            timeout: timeout(asker.pool),
            ends: Micros(0),
            proven: None,
        });
        self.table.insert(asker.hash, key.index);
        self.update_pin(key, Some(asker.pool), disputes);
        Some(key)
    }

    fn namespace(&self, pool: PoolNumber) -> NamespaceId {
        self.namespaces.get(&pool).copied().unwrap_or_default()
    }

    fn remove(&mut self, key: Key) {
        let Some(client) = self.clients.remove(key) else { return };
        self.table.remove(client.hash, key.index);
        self.idle.remove(client.namespace, client.ends, key.index);
        if let Some(proven) = client.proven {
            self.unproven.remove(&(proven, key.index));
        }
        if client.needed {
            self.moves.push(Move {
                key: client.key,
                from: Some(client.endpoint),
                to: None,
            });
        }
    }

    /// Changes an entry's endpoint and releases its pin.
    fn move_to(&mut self, key: Key, endpoint: SocketAddr) {
        let Some(client) = self.clients.get_mut(key) else {
            return;
        };
        self.serial += 1;
        client.serial = self.serial;
        let before = std::mem::replace(&mut client.endpoint, endpoint);
        if let Some(proven) = client.proven.take() {
            self.unproven.remove(&(proven, key.index));
        }
        if std::mem::take(&mut client.needed) {
            self.moves.push(Move {
                key: client.key,
                from: Some(before),
                to: None,
            });
        }
    }

    /// Updates an entry's pin. It needs one if a table or another node's pin selects a different endpoint.
    fn update_pin(&mut self, key: Key, pool: Option<&Pool>, disputes: &Disputes<'_>) {
        let Some(client) = self.clients.get_mut(key) else {
            return;
        };
        let needs = |pool: &Pool| {
            pool.needs_pin(KeyKind::Client, client.choice_hash, client.endpoint)
                || disputes(&client.key, client.endpoint)
        };
        let needed = pool.filter(|pool| keeps(pool, client.endpoint)).is_some_and(needs);
        if needed != client.needed {
            client.needed = needed;
            let [from, to] = if needed {
                [None, Some(client.endpoint)]
            } else {
                [Some(client.endpoint), None]
            };
            self.moves.push(Move {
                key: client.key,
                from,
                to,
            });
        }
    }
}

/// Whether an endpoint keeps its clients. A pin to one that takes no new sessions is never followed, and would hide a
/// newer pin of another node.
fn keeps(pool: &Pool, endpoint: SocketAddr) -> bool {
    let takes_new = || pool.entry(endpoint).is_some_and(|entry| pool.keeps_clients(entry));
    matches!(pool.affinity.kind, AffinityKind::ClientIp { .. }) && takes_new()
}

fn timeout(pool: &Pool) -> Duration {
    match pool.affinity.kind {
        AffinityKind::ClientIp { timeout, .. } => timeout,
        AffinityKind::FiveTuple => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests;
