//! Finds endpoints by QUIC connection ID and by QUIC-LB server ID.
//!
//! An ID can have several claims, and none replaces another. So neither a client nor another tenant's endpoint can divert
//! a connection by claiming its ID.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard};

use guideway_maglev::Seed;
use guideway_plan::flow::FlowKey;
use guideway_plan::pin::PoolNumber;

use super::{Replica, SHARDS, lock, shard_index};
use crate::core::quic::{ConnectionId, Header};

/// Shorter connection IDs are too likely to collide, and count only at their own flow's address.
const MIN_ID_BYTES: usize = 4;
/// Claims returned for one ID.
const MAX_CLAIMS: usize = 16;

/// The IDs of all flows in the table.
#[derive(Debug)]
pub(crate) struct IdIndex {
    seed: Seed,
    shards: Box<[Mutex<Shard>]>,
    /// By [`IdKind`], a bit for each length that has occurred. A short header does not say how long its ID is.
    lengths: [AtomicU32; 2],
}

/// The latest record that makes a claim, and how many do.
type Shard = BTreeMap<Claim, (Replica, usize)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum IdKind {
    Connection,
    Server,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    port: u16,
    kind: IdKind,
    id: ConnectionId,
    /// `None` only as the start of a range.
    target: Option<(PoolNumber, SocketAddr)>,
}

impl IdIndex {
    pub(super) fn new(seed: Seed) -> IdIndex {
        IdIndex {
            seed,
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            lengths: Default::default(),
        }
    }

    /// A record for each endpoint on a listener port that has this packet's connection ID.
    pub(crate) fn by_connection_id(&self, port: u16, header: Header<'_>) -> Vec<Replica> {
        let bytes = header.destination();
        let lengths = self.lengths(IdKind::Connection);
        let lengths = lengths.filter(|length| matches!(header, Header::Short(_)) || *length == bytes.len());
        let ids = lengths.filter_map(|length| ConnectionId::new(bytes.get(..length)?));
        self.find(port, IdKind::Connection, ids)
    }

    /// A record for each endpoint on a listener port that has this packet's server ID.
    pub(crate) fn by_server_id(&self, port: u16, header: Header<'_>) -> Vec<Replica> {
        let lengths = self.lengths(IdKind::Server);
        let ids = lengths.filter_map(|length| ConnectionId::server_id(header.destination(), length - 1));
        self.find(port, IdKind::Server, ids)
    }

    pub(super) fn add(&self, flow: &FlowKey, replica: &Replica) {
        for claim in claims(flow, replica) {
            self.lengths[claim.kind as usize].fetch_or(1 << claim.id.as_bytes().len(), Ordering::Relaxed);
            let mut shard = self.shard(&claim.id);
            let count = shard.get(&claim).map_or(0, |(_, count)| *count);
            shard.insert(claim, (replica.clone(), count + 1));
        }
    }

    pub(super) fn remove(&self, flow: &FlowKey, replica: &Replica) {
        for claim in claims(flow, replica) {
            if let Entry::Occupied(mut entry) = self.shard(&claim.id).entry(claim) {
                entry.get_mut().1 -= 1;
                if entry.get().1 == 0 {
                    entry.remove();
                }
            }
        }
    }

    fn find(&self, port: u16, kind: IdKind, ids: impl Iterator<Item = ConnectionId>) -> Vec<Replica> {
        let mut found = Vec::new();
        for id in ids {
            let start = Claim {
                port,
                kind,
                id,
                target: None,
            };
            let shard = self.shard(&id);
            let claims = shard.range(start..).take(MAX_CLAIMS);
            let claims = claims.take_while(|(claim, _)| {
                Claim {
                    target: None,
                    ..**claim
                } == start
            });
            found.extend(claims.map(|(_, (replica, _))| replica.clone()));
        }
        found
    }

    /// Longest first.
    fn lengths(&self, kind: IdKind) -> impl Iterator<Item = usize> {
        let lengths = self.lengths[kind as usize].load(Ordering::Relaxed);
        (1..=ConnectionId::MAX_LENGTH)
            .rev()
            .filter(move |length| lengths >> length & 1 == 1)
    }

    fn shard(&self, id: &ConnectionId) -> MutexGuard<'_, Shard> {
        lock(&self.shards[shard_index(guideway_maglev::hash(self.seed, id.as_bytes()))])
    }
}

fn claims<'a>(flow: &'a FlowKey, replica: &'a Replica) -> impl Iterator<Item = Claim> + 'a {
    replica.quic.iter().flat_map(move |quic| {
        let port = flow.parts().map_or(0, |parts| parts.listener_port);
        let issued = quic
            .ids
            .issued()
            .iter()
            .filter(|id| id.as_bytes().len() >= MIN_ID_BYTES);
        let issued = issued.map(|id| (IdKind::Connection, *id));
        let ids = issued.chain(quic.ids.server_id().map(|id| (IdKind::Server, id)));
        let target = Some((replica.pool, replica.endpoint));
        ids.map(move |(kind, id)| Claim { port, kind, id, target })
    })
}
