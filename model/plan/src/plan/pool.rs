//! The weighted endpoints behind one route rule, and the table that chooses among them.

mod balancing;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::Table;
use guideway_resources::meta::Uid;
use guideway_resources::probe::{Check, Passive};
use guideway_resources::settings::{Affinity, BackendSettings, QuicSettings};
use serde::{Deserialize, Serialize};

use super::{BackendTls, Phase};
use crate::pin::PoolNumber;

pub use self::balancing::{AffinityGroup, Balancing, Standby};

/// Identity of a pool, stable across edits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PoolId {
    /// uid of the route.
    pub route: Uid,
    /// Index of the rule.
    pub rule: u16,
}

/// The weighted endpoints behind one route rule. See [`Pool::choose`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    /// The pool's stable ID.
    pub id: PoolId,
    /// The compact ID that pins use.
    pub number: PoolNumber,
    /// The session affinity.
    pub affinity: Affinity,
    /// Its settings for affinity by QUIC connection ID, if its policy has that type.
    pub quic: Option<QuicSettings>,
    /// The active generation's table. Its targets are a prefix of `entries`.
    pub table: Arc<Table>,
    /// One entry for each of `table.targets()`, in order, followed by the targets of other tables and by draining and
    /// pending endpoints.
    pub entries: Vec<Entry>,
    /// The prepared table, if it differs from the active one.
    pub prepared: Option<Phase>,
    /// Failover grace tables of recently lost nodes, where they differ; the oldest generation first.
    pub past: Vec<Phase>,
    /// Its algorithm.
    pub balancing: Balancing,
    /// Its standby endpoints, if it has any.
    pub standby: Option<Box<Standby>>,
    /// Its affinity group, if it is in one.
    pub group: Option<Box<AffinityGroup>>,
    /// Whether it leads to a Backend with `singleWriter`. Its sessions then need a lease for as long as they live.
    pub has_single_writer: bool,
    /// The draining entries that still get the new sessions of their clients, ascending.
    pub kept: Vec<u16>,
    /// The index of each endpoint in `entries`.
    pub(super) places: BTreeMap<SocketAddr, u16>,
}

/// A target in a pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entry {
    /// An upstream endpoint.
    Endpoint {
        /// Its address.
        address: SocketAddr,
        /// The object it comes from, such as `Service/default/postgres`.
        origin: String,
        /// Its policy settings, shared among endpoints with equal settings.
        upstream: Arc<Upstream>,
        /// The endpoint's state.
        standing: EndpointPhase,
    },
    /// The share of an invalid backendRef: the session is refused.
    Reject {
        /// The invalid backendRef and its error, for logs.
        origin: String,
    },
}

/// An endpoint's state, which determines the sessions that it accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EndpointPhase {
    /// Accepts new sessions.
    #[default]
    Ready,
    /// Keeps existing sessions, and accepts UDP flows that fail over from another node.
    Draining,
    /// Its remaining sessions are being closed, because its drain has reached the deadline or completed.
    Closing,
    /// Removed without a drain. It accepts nothing, and stays listed until a table without it is active.
    Leaving,
    /// DOWN by the cluster's vote. It accepts nothing, but existing TCP sessions continue.
    Down,
    /// Accepts sessions when no endpoint in the tables responds. Its `Failback` setting decides whether they stay.
    Standby,
}

/// The policy settings for sessions to an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Upstream {
    /// BackendTrafficPolicy.
    pub settings: BackendSettings,
    /// BackendTLSPolicy; applies to every TCP session that is not in Passthrough.
    pub tls: Option<BackendTls>,
    /// The health check, if any.
    pub check: Option<Arc<Check>>,
    /// The passive health check, if any.
    pub passive: Option<Arc<Passive>>,
}

impl Pool {
    /// A pool with one table, in which every endpoint is ready.
    pub fn new(id: PoolId, table: Arc<Table>, entries: Vec<Entry>) -> Pool {
        let pool = Pool {
            id,
            number: PoolNumber::default(),
            affinity: Affinity::default(),
            quic: None,
            table,
            entries,
            prepared: None,
            past: Vec::new(),
            balancing: Balancing::default(),
            standby: None,
            group: None,
            has_single_writer: false,
            kept: Vec::new(),
            places: BTreeMap::new(),
        };
        pool.indexed()
    }

    /// Rebuilds the endpoint index. Call this after changing `entries`.
    pub fn indexed(mut self) -> Pool {
        let entries = self.entries.iter().zip(0u16..);
        let endpoints = entries.filter_map(|(entry, index)| match entry {
            Entry::Endpoint { address, .. } => Some((*address, index)),
            Entry::Reject { .. } => None,
        });
        self.places = endpoints.collect();
        self
    }

    /// All its tables: active, prepared, failover grace and standby.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        let others = self.prepared.iter().chain(&self.past);
        let standby = self.standby.iter().map(|standby| &standby.table);
        std::iter::once(&self.table)
            .chain(others.map(|phase| &phase.table))
            .chain(standby)
    }
}
