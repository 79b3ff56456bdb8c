//! Which endpoint a flow key goes to: pin, then grace, then table. The same on every node, in the data plane and where the
//! API explains it.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::Table;
use guideway_resources::resource::Failback;
use guideway_resources::settings::{AffinityKind, Algorithm, Replication};
use serde::{Deserialize, Serialize};

use super::{Entry, Pool, Standing};
use crate::flow::FlowKey;
use crate::node::{Protocol, SocketKey};
use crate::pin::PinKey;

/// A table of another generation than the active one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Phase {
    /// The generation.
    pub generation: u64,
    /// Its table.
    pub table: Arc<Table>,
    /// For each of `table.targets()` its place in the pool's entries.
    pub entries: Vec<u16>,
}

/// What sort of session a key stands for: what a change of tables, and the loss of a node, can do to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// A relayed TCP session under 5-tuple affinity: its socket holds it, and it cannot come back elsewhere.
    Relayed,
    /// A UDP flow under 5-tuple affinity: it can go on through another node.
    Flow,
    /// An entry of client-IP affinity: the client's next session may come through another node.
    Client,
}

/// Where a key goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// Index into the pool's entries; always an endpoint.
    pub entry: u16,
    /// Why there.
    pub why: Why,
}

/// Why a key goes to its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Why {
    /// The active table says so.
    Table,
    /// The active table names an endpoint that takes nothing new: the prepared table says so, or it is the next along.
    Leaving,
    /// A pin says so.
    Pin,
    /// The client has an affinity entry on this node.
    Affinity,
    /// A node was lost, and the table that it last had says so.
    Grace,
    /// The chosen endpoint could not be reached.
    Redispatch,
    /// It is a standby endpoint, and no primary endpoint answered or was up.
    Standby,
    /// It was the endpoint's turn on this node.
    RoundRobin,
    /// This node had the fewest sessions there, relative to the weight.
    LeastConnections,
    /// The flow carries this endpoint's share of a sender's datagrams.
    Datagram,
}

/// Why a key goes nowhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoChoice {
    /// Nothing in the pool takes new sessions.
    #[error("the pool has no endpoint that takes new sessions")]
    NoEndpoint,
    /// The share of an invalid backendRef was chosen.
    #[error("the weighted choice fell on an invalid backendRef")]
    Rejected,
}

impl KeyKind {
    /// Whether sessions of this sort can need pins, and follow them.
    pub fn is_pinned(self) -> bool {
        match self {
            KeyKind::Relayed => false,
            KeyKind::Flow | KeyKind::Client => true,
        }
    }
}

impl Pool {
    /// What is hashed for a client that comes to a listener on `socket`.
    pub fn flow_key(&self, socket: SocketKey, client: SocketAddr) -> FlowKey {
        match self.affinity.kind {
            AffinityKind::FiveTuple => FlowKey::five_tuple(socket.protocol, socket.port, client),
            AffinityKind::ClientIp {
                v4_prefix, v6_prefix, ..
            } => {
                let prefix = if client.ip().to_canonical().is_ipv4() {
                    v4_prefix
                } else {
                    v6_prefix
                };
                if self.group.is_some() {
                    // One key for all listeners; no listener has port 0.
                    return FlowKey::client_ip(Protocol::Tcp, 0, client.ip(), prefix);
                }
                FlowKey::client_ip(socket.protocol, socket.port, client.ip(), prefix)
            }
        }
    }

    /// What sort of session the keys of this pool stand for.
    pub fn key_kind(&self, protocol: Protocol) -> KeyKind {
        match (self.affinity.kind, protocol) {
            (AffinityKind::ClientIp { .. }, _) => KeyKind::Client,
            (AffinityKind::FiveTuple, Protocol::Udp) => KeyKind::Flow,
            (AffinityKind::FiveTuple, Protocol::Tcp) => KeyKind::Relayed,
        }
    }

    /// What a pin of this key is called.
    pub fn pin_key(&self, flow: FlowKey) -> PinKey {
        PinKey {
            pool: self.number,
            flow,
        }
    }

    /// Where a new session goes whose key has this hash, and this pin.
    ///
    /// # Errors
    /// It goes nowhere.
    pub fn choose(&self, kind: KeyKind, hash: u64, pinned: Option<SocketAddr>) -> Result<Choice, NoChoice> {
        if kind.is_pinned() {
            if let Some(entry) = pinned.and_then(|address| self.entry(address))
                && self.takes_pinned(kind, entry)
            {
                return Ok(Choice { entry, why: Why::Pin });
            }
            if let Some(entry) = self.by_past(hash) {
                let why = if self.table.choose(hash) == Some(entry) {
                    Why::Table
                } else {
                    Why::Grace
                };
                return Ok(Choice { entry, why });
            }
        }
        self.by_tables(hash)
    }

    /// Where a new session goes by the active table alone, endpoints excepted that take nothing new.
    ///
    /// # Errors
    /// It goes nowhere.
    pub fn by_tables(&self, hash: u64) -> Result<Choice, NoChoice> {
        let entry = self.table.choose(hash);
        if let Some(entry) = entry {
            if self.is_reject(entry) {
                return Err(NoChoice::Rejected);
            }
            if self.is_ready(entry) && !self.is_coming_back(entry) {
                return Ok(Choice { entry, why: Why::Table });
            }
        }
        let along = || self.table.candidates(hash).find(|entry| self.is_ready(*entry));
        let prepared = self.by_prepared(hash);
        // It may have been made when there was nobody. Somebody may have come since.
        let named = prepared.filter(|entry| !self.is_reject(*entry) || self.prepares_endpoints());
        let entry = named.or_else(along).or_else(|| self.by_address(hash));
        match entry.or(prepared) {
            Some(entry) if self.is_reject(entry) => Err(NoChoice::Rejected),
            Some(entry) => Ok(Choice {
                entry,
                why: Why::Leaving,
            }),
            None => Err(NoChoice::NoEndpoint),
        }
    }

    /// Whether there is no table but the active one. Then what that one chose needs no pin.
    pub fn has_one_table(&self) -> bool {
        self.prepared.is_none() && self.past.is_empty()
    }

    /// Whether a session of this hash at `endpoint` must be pinned: a node that does not know it could send it elsewhere,
    /// by the active table, by the prepared one once that is active, or by one of a lost node until its grace ends; or
    /// every entry is replicated. Endpoints that are gone need no pin: their sessions are chosen anew.
    pub fn needs_pin(&self, kind: KeyKind, hash: u64, endpoint: SocketAddr) -> bool {
        if !kind.is_pinned() {
            return false;
        }
        let Some(entry) = self.entry(endpoint).filter(|entry| self.serves(*entry)) else {
            return false;
        };
        if self.balancing.algorithm != Algorithm::Maglev {
            // No other node can repeat the selection. Datagrams that are balanced one by one have no endpoint to keep.
            return !self.balancing.per_datagram;
        }
        if kind == KeyKind::Client && self.affinity.replication == Replication::Always {
            return true;
        }
        // What tables name counts, whether it takes new sessions or not: it may do so again, a later table say who stands in
        // for it, or an older one end.
        let others = self.past.iter().chain(&self.prepared);
        let mut named = others
            .filter_map(|phase| phase.choose(hash))
            .chain(self.table.choose(hash));
        let now = self.by_tables(hash).ok().map(|choice| choice.entry);
        now != Some(entry) || named.any(|named| named != entry)
    }

    /// The place of an endpoint; `None` if the pool does not know it.
    pub fn entry(&self, endpoint: SocketAddr) -> Option<u16> {
        self.places.get(&endpoint).copied()
    }

    /// Whether an entry is an endpoint that takes new sessions.
    pub fn is_ready(&self, entry: u16) -> bool {
        self.standing(entry) == Some(Standing::Ready)
    }

    /// Whether living sessions of an entry stay with it.
    pub fn serves(&self, entry: u16) -> bool {
        match self.standing(entry) {
            Some(Standing::Ready | Standing::Draining | Standing::Closing) => true,
            Some(Standing::Standby) => self.failback(entry) == Some(Failback::Keep),
            Some(Standing::Leaving | Standing::Down) | None => false,
        }
    }

    /// The standing of an entry; `None` if it is no endpoint.
    pub fn standing(&self, entry: u16) -> Option<Standing> {
        match self.entries.get(usize::from(entry))? {
            Entry::Endpoint { standing, .. } => Some(*standing),
            Entry::Reject { .. } => None,
        }
    }

    /// A flow that comes over follows its pin to an endpoint that is being drained; a new session never goes there. Nor does a
    /// flow once sessions are closed there: one that was closed would be back with its next datagram.
    fn takes_pinned(&self, kind: KeyKind, entry: u16) -> bool {
        match self.standing(entry) {
            Some(Standing::Ready) => true,
            Some(Standing::Draining) => kind == KeyKind::Flow,
            Some(Standing::Standby) => self.serves(entry),
            Some(Standing::Closing | Standing::Leaving | Standing::Down) | None => false,
        }
    }

    /// Whether an endpoint had left, so that the prepared table is without it, and is wanted again. It takes new sessions again with
    /// the table after that: what was chosen elsewhere meanwhile gets its pins first.
    fn is_coming_back(&self, entry: u16) -> bool {
        let prepared = self.prepared.as_ref();
        prepared.is_some_and(|prepared| !prepared.entries.contains(&entry))
    }

    /// One of the endpoints that take new sessions, whichever table will have them: those that replace all there were may have to wait
    /// for a generation of their own.
    fn by_address(&self, hash: u64) -> Option<u16> {
        let count = u64::try_from(self.ready().count()).unwrap_or(u64::MAX);
        let place = hash.checked_rem(count)?;
        self.ready().nth(usize::try_from(place).ok()?)
    }

    /// The endpoints that take new sessions, in the order of their addresses, which is the same on all nodes.
    pub fn ready(&self) -> impl Iterator<Item = u16> {
        self.places.values().copied().filter(|entry| self.is_ready(*entry))
    }

    /// Whether the prepared table has an endpoint.
    fn prepares_endpoints(&self) -> bool {
        let mut entries = self.prepared.iter().flat_map(|phase| &phase.entries);
        entries.any(|entry| !self.is_reject(*entry))
    }

    fn is_reject(&self, entry: u16) -> bool {
        matches!(self.entries.get(usize::from(entry)), Some(Entry::Reject { .. }))
    }

    /// What the tables of lost nodes say, the oldest first; of endpoints that still take new sessions.
    fn by_past(&self, hash: u64) -> Option<u16> {
        let mut past = self.past.iter().filter_map(|phase| phase.choose(hash));
        past.find(|entry| self.is_ready(*entry))
    }

    /// What the prepared table says; of endpoints that have begun to leave since, the next along.
    fn by_prepared(&self, hash: u64) -> Option<u16> {
        let phase = self.prepared.as_ref()?;
        let first = phase.choose(hash)?;
        if self.is_reject(first) || self.is_ready(first) {
            return Some(first);
        }
        let mut along = phase.table.candidates(hash).filter_map(|target| phase.place(target));
        along.find(|entry| self.is_ready(*entry))
    }
}

impl Phase {
    /// The entry of a hash.
    pub fn choose(&self, hash: u64) -> Option<u16> {
        self.place(self.table.choose(hash)?)
    }

    fn place(&self, target: u16) -> Option<u16> {
        self.entries.get(usize::from(target)).copied()
    }
}

#[cfg(test)]
mod tests;
