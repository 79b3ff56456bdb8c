//! The counters that admission control shares between workers.

pub(crate) mod accept;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod endpoint_slots;
pub(crate) mod meter;
pub(crate) mod scope;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_accounting::FairShare;
use guideway_plan::NodeId;
use guideway_plan::plan::{BackendSettings, ClientPrefix, LimitScope, PoolId};

use crate::core::cluster_limits::LimitKey;
use crate::state::limits::clients::SourceTable;
use crate::state::limits::cluster::ClusterState;
use crate::state::limits::endpoint_slots::{EndpointLimit, Endpoints};
use crate::state::limits::scope::Scopes;

/// Node-wide admission counters.
#[derive(Debug)]
pub(crate) struct SharedLimits {
    pub(crate) table: SourceTable,
    pub(crate) scopes: Scopes,
    endpoints: Endpoints,
    /// The sessions that wait at any endpoint.
    waiting_for_slots: std::sync::atomic::AtomicU64,
    pub(crate) cluster: ClusterState,
    pub(crate) fair_share: Arc<FairShare>,
}

impl SharedLimits {
    /// Tracks about `sources` clients without sessions.
    pub(crate) fn new(sources: usize, node: NodeId) -> SharedLimits {
        SharedLimits {
            table: SourceTable::new(sources),
            scopes: Scopes::default(),
            endpoints: Endpoints::default(),
            waiting_for_slots: 0.into(),
            cluster: ClusterState::new(node),
            fair_share: Arc::default(),
        }
    }

    /// An endpoint's connection limit, if it has one. Its counts are shared by all workers.
    pub(crate) fn endpoint_limit(
        &self,
        pool: &PoolId,
        endpoint: SocketAddr,
        settings: &BackendSettings,
    ) -> Option<EndpointLimit> {
        let max = settings.max_connections?;
        let is_for_cluster = settings.max_connections_scope == LimitScope::Cluster;
        let key = is_for_cluster.then(|| LimitKey::Endpoint(pool.clone(), endpoint));
        Some(EndpointLimit {
            slots: self.endpoints.slots(pool, endpoint),
            max,
            max_waiting: settings.max_waiting,
            cluster: self.cluster.chain(key),
        })
    }
}

/// Masks an address to its client prefix. IPv4-mapped addresses count as IPv4.
pub(crate) fn masked(address: IpAddr, prefix: ClientPrefix) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            let cut = 32_u32.saturating_sub(u32::from(prefix.v4));
            let mask = u32::MAX.checked_shl(cut).unwrap_or(0);
            IpAddr::V4((address.to_bits() & mask).into())
        }
        IpAddr::V6(address) => {
            let cut = 128_u32.saturating_sub(u32::from(prefix.v6));
            let mask = u128::MAX.checked_shl(cut).unwrap_or(0);
            IpAddr::V6((address.to_bits() & mask).into())
        }
    }
}
