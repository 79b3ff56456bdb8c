//! Balancing features beyond Maglev tables: other algorithms, standby endpoints and affinity groups.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_maglev::Table;
use guideway_resources::probe::Probe;
use guideway_resources::resource::Failback;
use guideway_resources::settings::{Algorithm, LimitScope};

use crate::flow::FlowKey;
use crate::pin::{PinKey, Pins, PoolNumber};
use crate::plan::{Choice, EndpointPhase, Entry, KeyKind, Pool, Upstream, Why};

/// The algorithm of a pool. Whichever it is, the tables reject the share of invalid backendRefs and order redispatch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Balancing {
    /// The algorithm.
    pub algorithm: Algorithm,
    /// Each datagram is balanced by itself; the algorithm is then round robin.
    pub per_datagram: bool,
    /// Entries with their weights, which are never 0; empty for Maglev.
    pub weights: Vec<(u16, u64)>,
    /// Whose sessions least connections counts.
    pub scope: LimitScope,
}

/// The endpoints of a pool that have `backup: true`.
///
/// Once every primary endpoint of a backendRef is DOWN or drained, its standby endpoints are in the pool's ordinary tables. Until
/// then they are [`EndpointPhase::Standby`], and only redispatch reaches them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standby {
    /// Selects among those that would replace the primary endpoints.
    pub table: Arc<Table>,
    /// Indices into the pool's entries: one for each of `table.targets()`, then the other standby endpoints in priority
    /// order.
    pub entries: Vec<u16>,
    /// The setting of each of `entries`.
    pub failback: BTreeMap<u16, Failback>,
    /// Whether connections go on to them from an endpoint that is at its connection limit.
    pub overflows: bool,
}

/// Routes that keep a client on one server, which is an IP address, across their ports and protocols.
///
/// Their pools hash the same key for a client, and build their tables from addresses without ports. So the targets of such a table
/// are not the endpoints' addresses; the pool's entries are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffinityGroup {
    /// Its name in the policies.
    pub name: String,
    /// The pools of all of its routes, ascending.
    pub pools: Vec<PoolNumber>,
}

impl Balancing {
    /// The selection reason for this algorithm; `None` for Maglev.
    pub fn why(&self) -> Option<Why> {
        match self.algorithm {
            Algorithm::Maglev => None,
            Algorithm::LeastConnections => Some(Why::LeastConnections),
            Algorithm::RoundRobin if self.per_datagram => Some(Why::Datagram),
            Algorithm::RoundRobin => Some(Why::RoundRobin),
        }
    }
}

impl Upstream {
    /// Whether nodes probe the endpoint.
    pub fn has_active_check(&self) -> bool {
        (self.check.as_ref()).is_some_and(|check| !matches!(check.probe, Probe::Sessions | Probe::Agent))
    }
}

impl Pool {
    /// Whether a connection leaves an endpoint that is at its connection limit, instead of queueing there.
    pub fn overflows(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| standby.overflows)
    }

    /// Whether selection uses only the pool's own pins and tables.
    pub fn is_plain(&self) -> bool {
        self.balancing.algorithm == Algorithm::Maglev && self.standby.is_none() && self.group.is_none()
    }

    /// The address of an entry; `None` if it is not an endpoint.
    pub fn address(&self, entry: u16) -> Option<SocketAddr> {
        match self.entries.get(usize::from(entry))? {
            Entry::Endpoint { address, .. } => Some(*address),
            Entry::Reject { .. } => None,
        }
    }

    /// The failback setting of a standby endpoint, in the tables or not; `None` for any other entry.
    pub fn failback(&self, entry: u16) -> Option<Failback> {
        self.standby.as_ref()?.failback.get(&entry).copied()
    }

    /// Whether an entry is a standby endpoint that only redispatch reaches.
    pub fn is_standby(&self, entry: u16) -> bool {
        self.endpoint_phase(entry) == Some(EndpointPhase::Standby)
    }

    /// The entries that a session tries, in this order, when no endpoint of the tables answers.
    pub fn standby_candidates(&self, hash: u64) -> impl Iterator<Item = u16> {
        let candidates = self.standby.iter().flat_map(move |standby| {
            let hashed = standby.table.candidates(hash).map(usize::from);
            let indices = hashed.chain(standby.table.targets().len()..standby.entries.len());
            indices.filter_map(move |index| standby.entries.get(index).copied())
        });
        candidates.filter(|entry| self.is_standby(*entry))
    }

    /// Whether client-IP affinity sends new sessions of its clients to an entry.
    pub fn keeps_clients(&self, entry: u16) -> bool {
        self.is_ready(entry)
            || (self.is_standby(entry) && self.serves(entry))
            || self.kept.binary_search(&entry).is_ok()
    }

    /// The same choice, with the reason [`Why::Standby`] if the tables or the algorithm selected a standby endpoint.
    pub fn naming_standby(&self, choice: Choice) -> Choice {
        let is_kept = matches!(choice.why, Why::Pin | Why::Affinity);
        match self.failback(choice.entry) {
            Some(_) if !is_kept => Choice {
                why: Why::Standby,
                ..choice
            },
            Some(_) | None => choice,
        }
    }

    /// The entry on `server` that accepts sticky clients. Of several ports, the first table candidate wins.
    pub fn entry_on(&self, server: IpAddr, hash: u64) -> Option<u16> {
        let ports = SocketAddr::new(server, 0)..=SocketAddr::new(server, u16::MAX);
        let entries = self.places.range(ports).map(|(_, entry)| *entry);
        let entries: Vec<u16> = entries.filter(|entry| self.keeps_clients(*entry)).collect();
        if entries.len() > 1
            && let Some(entry) = self.table.candidates(hash).find(|entry| entries.contains(entry))
        {
            return Some(entry);
        }
        entries.first().copied()
    }

    /// The endpoint that pins send a key to: that of this pool's pin, or else the one on the server of the first pin in its
    /// affinity group that this pool can follow.
    pub fn pinned_in_group(
        &self,
        flow: FlowKey,
        hash: u64,
        pinned: impl Fn(&PinKey) -> Option<SocketAddr>,
    ) -> Option<SocketAddr> {
        let own = pinned(&self.pin_key(flow));
        let Some(group) = &self.group else { return own };
        let entry = own.and_then(|endpoint| self.entry(endpoint));
        if entry.is_some_and(|entry| self.keeps_clients(entry)) {
            return own;
        }
        let mut endpoints = group.pools.iter().filter_map(|&pool| pinned(&PinKey { pool, flow }));
        let followed = endpoints.find_map(|endpoint| self.entry_on(endpoint.ip(), hash));
        followed.and_then(|entry| self.address(entry)).or(own)
    }

    /// The entry to which a client is pinned, if this pool can follow that. `replaces` is the
    /// [`Replacement::version`](crate::pin::Replacement::version) of the node's own choice, or 0; such a choice yields only to a later pin.
    pub fn committed_entry(&self, flow: FlowKey, hash: u64, pins: &Pins, replaces: u64) -> Option<u16> {
        let is_later = |key: &PinKey| replaces == 0 || pins.version(key) > Some(replaces);
        let pinned = self.pinned_in_group(flow, hash, |key| pins.get(key).filter(|_| is_later(key)))?;
        self.entry(pinned).filter(|entry| self.keeps_clients(*entry))
    }

    /// Whether a client at `endpoint` needs a pin, because a table or a hold would send it elsewhere.
    pub fn client_needs_pin(&self, flow: FlowKey, hash: u64, pins: &Pins, endpoint: SocketAddr) -> bool {
        self.needs_pin(KeyKind::Client, hash, endpoint) || pins.is_disputed(&self.pin_key(flow), endpoint)
    }

    /// Whether any endpoint has an active health check. Then only the cluster's verdict moves a client, and a redispatch does not.
    pub fn has_active_check(&self) -> bool {
        self.entries.iter().any(|entry| match entry {
            Entry::Endpoint { upstream, .. } => upstream.has_active_check(),
            Entry::Reject { .. } => false,
        })
    }
}
