//! Read-only access to the compiler's inputs.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_maglev::Seed;
use guideway_plan::pin::PoolNumber;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::probe::CheckTarget;
use guideway_resources::resource::Drain;
use guideway_status::view::{Iter, StateView};
use imbl::{OrdMap, OrdSet};

use crate::record::{PoolRecord, WeightedList};

/// Everything that a plan may depend on. The state machine implements it.
pub trait CompilerView: StateView + Sync {
    /// The key of the flow hash.
    fn seed(&self) -> Seed;

    /// All objects.
    fn objects(&self) -> &OrdMap<ObjectKey, Object>;

    /// The agreed addresses of every DNS name.
    fn all_resolved(&self) -> &OrdMap<String, Arc<[IpAddr]>>;

    /// Whether the cluster marks a health-check target down.
    fn is_down(&self, watched: &CheckTarget) -> bool;

    /// The percentage of its weight that the cluster gives an endpoint with an agent; `None` for the whole weight.
    fn agent_weight(&self, watched: &CheckTarget) -> Option<u16>;

    /// The generation of the active tables.
    fn active_generation(&self) -> u64;

    /// The generation that nodes are preparing, if any.
    fn prepared_generation(&self) -> Option<u64>;

    /// A route's pool.
    fn pool(&self, route: &ObjectKey) -> Option<&PoolRecord>;

    /// The number of a route's pool.
    fn pool_number(&self, route: &ObjectKey) -> Option<PoolNumber>;

    /// All pools, by route.
    fn pool_records(&self) -> &OrdMap<ObjectKey, Arc<PoolRecord>>;

    /// Routes whose tables change in the prepared generation.
    fn pools_in_preparation(&self) -> Iter<'_, &ObjectKey>;

    /// Routes that keep tables of earlier generations.
    fn pools_with_past(&self) -> &OrdSet<ObjectKey>;

    /// A pool's earlier targets that are still in a failover grace period, by generation.
    fn past_phases<'a>(&self, record: &'a PoolRecord) -> Vec<(u64, &'a WeightedList)>;

    /// Routes that lead to an endpoint.
    fn routes_of_endpoint(&self, address: SocketAddr) -> BTreeSet<ObjectKey>;

    /// Routes that lead to an endpoint of a Drain.
    fn routes_of_drain(&self, drain: &Drain) -> BTreeSet<ObjectKey>;
}
