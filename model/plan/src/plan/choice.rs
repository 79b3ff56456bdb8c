//! Endpoint selection for a flow key: pin, then failover grace table, then active table. The data plane and the API's
//! route review share this code, and every node gets the same result.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::Table;
use guideway_resources::resource::Failback;
use guideway_resources::settings::{AffinityKind, Algorithm, Replication};
use serde::{Deserialize, Serialize};

use super::{EndpointPhase, Entry, Pool};
use crate::flow::FlowKey;
use crate::node::{Protocol, SocketKey};
use crate::pin::PinKey;

/// A table of a prepared or past generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Phase {
    /// The generation.
    pub generation: u64,
    /// Its table.
    pub table: Arc<Table>,
    /// The index in the pool's entries of each of `table.targets()`.
    pub entries: Vec<u16>,
}

/// The type of session behind a key, which determines how table changes and node failures affect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// A proxied TCP session under 5-tuple affinity. It is tied to its socket, and cannot fail over.
    Relayed,
    /// A UDP flow under 5-tuple affinity. It can fail over to another node.
    Flow,
    /// An entry of client-IP affinity: the client's next session may come through another node.
    Client,
}

/// The endpoint selected for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// Index into the pool's entries; always an endpoint.
    pub entry: u16,
    /// The reason for the selection.
    pub why: Why,
}

/// Why an endpoint was selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Why {
    /// The active table selected it.
    Table,
    /// The active table's endpoint accepts no new sessions, so the prepared table or the next candidate was used.
    Leaving,
    /// A pin selected it.
    Pin,
    /// The client has an affinity entry on this node.
    Affinity,
    /// A lost node's last table selected it, during the failover grace period.
    Grace,
    /// The chosen endpoint could not be reached.
    Redispatch,
    /// It is a standby endpoint, and no primary endpoint answered or was up.
    Standby,
    /// This node's round robin selected it.
    RoundRobin,
    /// This node had the fewest sessions there, relative to the weight.
    LeastConnections,
    /// The flow carries this endpoint's share of a sender's datagrams.
    Datagram,
    /// Another node had this UDP flow there.
    Replica,
    /// The QUIC connection ID belongs to this endpoint.
    ConnectionId,
}

/// Why no endpoint was selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoChoice {
    /// No endpoint accepts new sessions.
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
    /// The flow key of a client on the listener at `socket`.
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

    /// The kind of this pool's keys for a protocol.
    pub fn key_kind(&self, protocol: Protocol) -> KeyKind {
        match (self.affinity.kind, protocol) {
            (AffinityKind::ClientIp { .. }, _) => KeyKind::Client,
            (AffinityKind::FiveTuple, Protocol::Udp) => KeyKind::Flow,
            (AffinityKind::FiveTuple, Protocol::Tcp) => KeyKind::Relayed,
        }
    }

    /// The pin key of a flow in this pool.
    pub fn pin_key(&self, flow: FlowKey) -> PinKey {
        PinKey {
            pool: self.number,
            flow,
        }
    }

    /// Selects the endpoint for a new session, given its key's hash and pin.
    ///
    /// # Errors
    /// If no endpoint is available, or the hash falls in a rejected share.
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

    /// Selects by the active table, ignoring pins and skipping endpoints that accept no new sessions.
    ///
    /// # Errors
    /// If no endpoint is available, or the hash falls in a rejected share.
    pub fn by_tables(&self, hash: u64) -> Result<Choice, NoChoice> {
        let entry = self.table.choose(hash);
        if let Some(entry) = entry {
            if self.is_reject(entry) {
                return Err(NoChoice::Rejected);
            }
            if self.is_ready(entry) && !self.is_readded(entry) {
                return Ok(Choice { entry, why: Why::Table });
            }
        }
        let along = || self.table.candidates(hash).find(|entry| self.is_ready(*entry));
        let prepared = self.by_prepared(hash);
        // The prepared table may date from when the pool was empty, and endpoints may have been added since.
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

    /// Whether the active table is the only one, in which case its selections need no pin.
    pub fn has_one_table(&self) -> bool {
        self.prepared.is_none() && self.past.is_empty()
    }

    /// Whether a session with this hash at `endpoint` needs a pin. It does if all entries are replicated, or if another
    /// node could select a different endpoint by the active, the prepared or a failover grace table. Sessions of
    /// removed endpoints need no pin, because they are rebalanced.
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
        // Compare with each table's own endpoint, even if that accepts no new sessions: it may become ready again, a
        // later table may change its substitute, or an older table may expire.
        let others = self.past.iter().chain(&self.prepared);
        let mut named = others
            .filter_map(|phase| phase.choose(hash))
            .chain(self.table.choose(hash));
        let now = self.by_tables(hash).ok().map(|choice| choice.entry);
        now != Some(entry) || named.any(|named| named != entry)
    }

    /// The entry index of an endpoint; `None` if it is not in the pool.
    pub fn entry(&self, endpoint: SocketAddr) -> Option<u16> {
        self.places.get(&endpoint).copied()
    }

    /// Whether an entry is an endpoint that takes new sessions.
    pub fn is_ready(&self, entry: u16) -> bool {
        self.endpoint_phase(entry) == Some(EndpointPhase::Ready)
    }

    /// Whether an entry is an endpoint that sees the client's address through NAT or the proxy.
    pub fn preserves_client_address(&self, entry: u16) -> bool {
        matches!(self.entries.get(usize::from(entry)), Some(Entry::Endpoint { upstream, .. }) if upstream.settings.preserves_client_address)
    }

    /// Whether an entry keeps its existing sessions.
    pub fn serves(&self, entry: u16) -> bool {
        match self.endpoint_phase(entry) {
            Some(EndpointPhase::Ready | EndpointPhase::Draining | EndpointPhase::Closing) => true,
            Some(EndpointPhase::Standby) => self.failback(entry) == Some(Failback::Keep),
            Some(EndpointPhase::Leaving | EndpointPhase::Down) | None => false,
        }
    }

    /// The state of an entry; `None` if it is not an endpoint.
    pub fn endpoint_phase(&self, entry: u16) -> Option<EndpointPhase> {
        match self.entries.get(usize::from(entry))? {
            Entry::Endpoint { standing, .. } => Some(*standing),
            Entry::Reject { .. } => None,
        }
    }

    /// A flow that fails over follows its pin to a draining endpoint, and a new session does only if the drain keeps
    /// affinity. Once the drain closes sessions, flows stop following too, or a closed flow would reopen with its next
    /// datagram.
    fn takes_pinned(&self, kind: KeyKind, entry: u16) -> bool {
        match self.endpoint_phase(entry) {
            Some(EndpointPhase::Ready) => true,
            Some(EndpointPhase::Draining) => kind == KeyKind::Flow || self.keeps_clients(entry),
            Some(EndpointPhase::Standby) => self.serves(entry),
            Some(EndpointPhase::Closing | EndpointPhase::Leaving | EndpointPhase::Down) | None => false,
        }
    }

    /// Whether an endpoint was re-added after the prepared table dropped it. It accepts new sessions only with the
    /// following table, so that sessions placed elsewhere in the meantime are pinned first.
    fn is_readded(&self, entry: u16) -> bool {
        let prepared = self.prepared.as_ref();
        prepared.is_some_and(|prepared| !prepared.entries.contains(&entry))
    }

    /// Selects any ready endpoint, even one in no table yet: endpoints that replace the whole pool may have to wait for
    /// their generation.
    fn by_address(&self, hash: u64) -> Option<u16> {
        let count = u64::try_from(self.ready().count()).unwrap_or(u64::MAX);
        let index = hash.checked_rem(count)?;
        self.ready().nth(usize::try_from(index).ok()?)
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

    /// Selects a ready endpoint by the failover grace tables, oldest first.
    fn by_past(&self, hash: u64) -> Option<u16> {
        let mut past = self.past.iter().filter_map(|phase| phase.choose(hash));
        past.find(|entry| self.is_ready(*entry))
    }

    /// Selects by the prepared table, skipping endpoints that have since stopped accepting sessions.
    fn by_prepared(&self, hash: u64) -> Option<u16> {
        let phase = self.prepared.as_ref()?;
        let first = phase.choose(hash)?;
        if self.is_reject(first) || self.is_ready(first) {
            return Some(first);
        }
        let mut along = phase
            .table
            .candidates(hash)
            .filter_map(|target| phase.entry_index(target));
        along.find(|entry| self.is_ready(*entry))
    }
}

impl Phase {
    /// The entry of a hash.
    pub fn choose(&self, hash: u64) -> Option<u16> {
        self.entry_index(self.table.choose(hash)?)
    }

    fn entry_index(&self, target: u16) -> Option<u16> {
        self.entries.get(usize::from(target)).copied()
    }
}

#[cfg(test)]
mod tests;
