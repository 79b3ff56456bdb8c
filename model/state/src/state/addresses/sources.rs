//! NAT source addresses. Every address of a pool with purpose Source is allocated, and has a home node that alone allocates its ports.

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_plan::node::NodeId;
use guideway_resources::resource::PoolPurpose;

use crate::state::State;

impl State {
    /// Each source address with its home node. The members take turns, in each address family.
    pub fn source_addresses(&self) -> BTreeMap<IpAddr, NodeId> {
        let pools = self
            .address_pools()
            .filter(|pool| pool.spec.purpose == PoolPurpose::Source);
        let pools: Vec<_> = pools.collect();
        if pools.is_empty() {
            return BTreeMap::new();
        }
        let all = || self.index.allocations.all.iter().copied();
        let homes = [true, false].into_iter().flat_map(|is_ipv4| {
            let family = all().filter(move |address| address.is_ipv4() == is_ipv4);
            let sources = family.filter(|address| pools.iter().any(|pool| pool.contains(*address)));
            let members: Vec<NodeId> = self.serving_nodes().map(|(node, _)| node).collect();
            sources.zip(members.into_iter().cycle())
        });
        homes.collect()
    }

    /// The home node of a source address.
    pub(crate) fn home_of(&self, address: IpAddr) -> Option<NodeId> {
        self.address_pool_of(address)
            .filter(|pool| pool.spec.purpose == PoolPurpose::Source)?;
        self.source_addresses().remove(&address)
    }
}
