//! Encodes pools and ACLs as the tables that the program reads. Pure.
//!
//! Each row holds what the proxy would select for it, after drains, health and this node's routes, so the program needs one lookup.

mod rows;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{Algorithm, EndpointPhase, Entry, KeyKind, LimitScope, Pool, SourceFilter, Why};

use self::rows::RowInputs;
use crate::abi::{self, CHUNK_BYTES, TableHeader, endpoint_flag};
use crate::cluster_limits::{ClusterShare, counts_replicas};
use crate::kernel::Chunk;

/// A row has 14 bits for its endpoint, and two for the reason.
const NO_ENDPOINT: u16 = 0x3fff;
const REJECTED: u16 = 0x3ffe;
pub(crate) const MAX_ENDPOINTS: usize = REJECTED as usize;

/// Each further try costs the client a retransmission timeout, so standby endpoints come after this many.
const PRIMARY_TRIES: usize = 3;

/// The reasons by their numbers in the program.
pub(crate) const WHYS: [Why; 9] = [
    Why::Table,
    Why::Leaving,
    Why::Grace,
    Why::Redispatch,
    Why::Pin,
    Why::Affinity,
    Why::RoundRobin,
    Why::LeastConnections,
    Why::Standby,
];

/// The node-local inputs of a table. Sets hold indexes into the pool's entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalView {
    pub(crate) kind: KeyKind,
    /// The endpoints to which the node can forward.
    pub(crate) usable: BTreeSet<u16>,
    /// The endpoints to which the node has no route. They stay in the table, so that their clients are redispatched but keep their affinity.
    pub(crate) unreachable: BTreeSet<u16>,
    /// The endpoints that fail this node's checks. They get no new flow while there are others.
    pub(crate) avoided: BTreeSet<u16>,
    /// Of the endpoints' cluster-wide limits.
    pub(crate) share: ClusterShare,
}

/// A pool's table before its rows are computed, which takes a millisecond. Pools with equal layouts can share a table.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Layout {
    /// Encoded, as [`abi::Entry`].
    entries: Vec<u8>,
    primary_tries: u32,
    last_primary: u32,
    turns: Vec<u16>,
    /// Set unless the algorithm is Maglev, because the program keeps one position in the schedule for each table.
    owner: Option<PoolNumber>,
    rows: RowInputs,
}

impl Layout {
    /// `pool` is the one that the layout was made from.
    pub(crate) fn encode(&self, pool: &Pool) -> Vec<Chunk> {
        let header = TableHeader {
            primary_tries: self.primary_tries,
            last_primary: self.last_primary,
            ..TableHeader::default()
        };
        encode(header, &self.entries, &self.rows.compute(pool), &self.turns)
    }
}

pub(crate) fn of_pool(pool: &Pool, reach: &LocalView) -> Layout {
    let sorted: BTreeMap<SocketAddr, u16> = (reach.usable.union(&reach.unreachable))
        .filter_map(|entry| Some((pool.address(*entry)?, *entry)))
        .collect();
    let mut indexes = vec![NO_ENDPOINT; pool.entries.len()];
    for (entry, index) in sorted.values().zip(0..) {
        indexes[usize::from(*entry)] = index;
    }
    let ready = || {
        sorted
            .values()
            .copied()
            .filter(|entry| pool.is_ready(*entry) && reach.usable.contains(entry))
    };
    let is_healthy = |entry: &u16| reach.usable.contains(entry) && !reach.avoided.contains(entry);
    let mut chain: Vec<u16> = ready().filter(is_healthy).collect();
    let standby: Vec<u16> = pool.standby_candidates(0).filter(is_healthy).collect();
    if chain.is_empty() && standby.is_empty() {
        chain.extend(ready());
    }
    let primaries = chain.len();
    chain.extend(standby);
    let index = |entry: &u16| indexes[usize::from(*entry)];
    let weights: BTreeMap<u16, u64> = pool.balancing.weights.iter().copied().collect();
    let scale = weights.values().max().map_or(1, |most| most.div_ceil(u32::MAX.into()));
    let mut entries: Vec<abi::Entry> = (sorted.iter())
        .map(|(address, entry)| encode_endpoint(pool, reach, *address, *entry))
        .collect();
    for (place, entry) in chain.iter().enumerate() {
        let encoded = &mut entries[usize::from(index(entry))];
        if chain.len() > 1 {
            encoded.fallback = index(&chain[(place + 1) % chain.len()]);
        }
        let weight = weights.get(entry).map_or(0, |weight| weight.div_ceil(scale));
        encoded.weight = u32::try_from(weight).unwrap_or(u32::MAX);
    }
    let has_standby = (1..chain.len()).contains(&primaries);
    let takers = if primaries > 0 {
        &chain[..primaries]
    } else {
        &chain[..chain.len().min(1)]
    };
    Layout {
        entries: bytemuck::cast_slice(&entries).to_vec(),
        primary_tries: if has_standby {
            length(primaries.min(PRIMARY_TRIES))
        } else {
            u32::MAX
        },
        last_primary: chain[..primaries].last().map_or(NO_ENDPOINT, index).into(),
        turns: turns(pool, &chain[..primaries], &indexes),
        owner: (pool.balancing.algorithm != Algorithm::Maglev).then_some(pool.number),
        rows: RowInputs::new(pool, reach.kind, takers.to_vec(), indexes),
    }
}

/// The round robin schedule over the healthy endpoints; empty for Maglev.
fn turns(pool: &Pool, healthy: &[u16], indexes: &[u16]) -> Vec<u16> {
    if pool.balancing.algorithm == Algorithm::Maglev {
        return Vec::new();
    }
    let healthy: BTreeSet<&u16> = healthy.iter().collect();
    let weights = pool
        .balancing
        .weights
        .iter()
        .filter(|(entry, weight)| *weight > 0 && healthy.contains(entry));
    let weights: Vec<(u16, u64)> = weights
        .map(|(entry, weight)| (indexes[usize::from(*entry)], *weight))
        .collect();
    schedule::round_robin(&weights)
}

fn encode_endpoint(pool: &Pool, reach: &LocalView, address: SocketAddr, entry: u16) -> abi::Entry {
    let settings = match &pool.entries[usize::from(entry)] {
        Entry::Endpoint { upstream, .. } => Some(&upstream.settings),
        Entry::Reject { .. } => None,
    };
    let limit = settings.and_then(|settings| match settings.max_connections_scope {
        LimitScope::Node => settings.max_connections,
        LimitScope::Cluster => settings.max_connections.map(|limit| reach.share.of_limit(limit)),
    });
    let may_wait = settings.is_some_and(|settings| settings.max_waiting > 0);
    let flags = [
        (pool.keeps_clients(entry), endpoint_flag::READY),
        (
            pool.endpoint_phase(entry) == Some(EndpointPhase::Draining),
            endpoint_flag::DRAINING,
        ),
        (may_wait, endpoint_flag::WAITS),
        (pool.failback(entry).is_some(), endpoint_flag::STANDBY),
        (
            reach.avoided.contains(&entry) || reach.unreachable.contains(&entry),
            endpoint_flag::AVOIDED,
        ),
        (
            settings.is_some_and(|settings| counts_replicas(pool, settings)),
            endpoint_flag::COUNTS_REPLICAS,
        ),
    ];
    abi::Entry {
        address: abi::address(address.ip()),
        port: address.port().to_be_bytes(),
        fallback: NO_ENDPOINT,
        flags: flags
            .into_iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, flag)| flag)
            .sum(),
        weight: 0,
        limit: limit.unwrap_or(0),
    }
}

pub(crate) fn of_acl(filter: &SourceFilter, is_ipv4: bool) -> Vec<Chunk> {
    let (admits, boundaries): (bool, Vec<IpAddr>) = filter.boundaries(is_ipv4);
    let entries = boundaries.into_iter().map(|boundary| abi::Entry {
        address: abi::address(boundary),
        ..abi::Entry::default()
    });
    let header = TableHeader {
        admits: admits.into(),
        ..TableHeader::default()
    };
    encode(header, bytemuck::cast_slice(&Vec::from_iter(entries)), &[], &[])
}

/// A table that selects and admits nothing.
pub(crate) fn empty() -> Vec<Chunk> {
    encode(TableHeader::default(), &[], &[], &[])
}

fn encode(header: TableHeader, entry_bytes: &[u8], rows: &[u16], turns: &[u16]) -> Vec<Chunk> {
    let header = TableHeader {
        entries: length(entry_bytes.len() / size_of::<abi::Entry>()),
        rows: length(rows.len()),
        turns: length(turns.len()),
        first_row_chunk: 1 + length(entry_bytes.len().div_ceil(CHUNK_BYTES)),
        ..header
    };
    let rows = [rows, turns].concat();
    let sections = [bytemuck::bytes_of(&header), entry_bytes, bytemuck::cast_slice(&rows)];
    let parts = sections.into_iter().flat_map(|section| section.chunks(CHUNK_BYTES));
    let padded = parts.map(|part| {
        let mut chunk = [0; CHUNK_BYTES];
        chunk[..part.len()].copy_from_slice(part);
        chunk
    });
    padded.collect()
}

fn length(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
