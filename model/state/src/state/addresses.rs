//! Floating addresses in the replicated state: pools, allocation, and what nodes report.
//!
//! An allocation is a `FloatingAddress` object whose `status.users` names the Gateways, Services and pools that hold it. Nothing here
//! runs below [`level::FLOATING_ADDRESSES`].

mod admit;
mod allocate;
mod isolation;
mod preferred;
mod reports;
pub(crate) mod requests;
pub(crate) mod services;
mod sharing;
pub(crate) mod sites;
mod sources;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::ApiCertificate;
use guideway_resources::resource::{Announce, FloatingAddress, IpAddressPool};
use guideway_status::exposure::own_addresses;

use super::State;

impl State {
    /// Maximum floating addresses in a cluster; a user that needs another waits with a condition. Heartbeats carry them
    /// all.
    pub(crate) const FLOATING_ADDRESSES_KEPT: usize = 1024;

    /// Maximum number of IPAddressPools; more are refused.
    pub(crate) const ADDRESS_POOLS_KEPT: usize = 64;

    /// Every IPAddressPool, by name.
    pub fn address_pools(&self) -> impl Iterator<Item = &Arc<IpAddressPool>> {
        let all = self.list(Kind::IpAddressPool, None, None);
        all.filter_map(|object| match object {
            Object::IpAddressPool(pool) => Some(pool),
            _ => None,
        })
    }

    /// The pool that contains an address. Pools do not overlap.
    pub fn address_pool_of(&self, address: IpAddr) -> Option<&Arc<IpAddressPool>> {
        self.address_pools().find(|pool| pool.contains(address))
    }

    /// The object of an allocated address.
    pub fn floating_address(&self, address: IpAddr) -> Option<&Arc<FloatingAddress>> {
        if !self.index.allocations.all.contains(&address) {
            return None;
        }
        match self.objects.get(&address_key(address)) {
            Some(Object::FloatingAddress(floating)) => Some(floating),
            _ => None,
        }
    }

    /// Whether the nodes themselves announce this address, by Layer 2, BGP or a hook.
    pub fn is_announced(&self, address: IpAddr) -> bool {
        self.index.allocations.all.contains(&address)
            && (self.address_pool_of(address)).is_some_and(|pool| pool.spec.announce != Announce::None)
    }

    /// The floating addresses of the API.
    pub fn api_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.address_pools().filter_map(|pool| pool.spec.api_address)
    }

    /// The operator's certificates for the API, each with its pool's `apiAddress`, in the order of the pools' names.
    pub fn api_certificates(&self) -> impl Iterator<Item = (&ApiCertificate, Option<IpAddr>)> {
        (self.address_pools()).filter_map(|pool| Some((pool.spec.api_certificate.as_ref()?, pool.spec.api_address)))
    }

    /// The addresses that are allocated to a Gateway, Service or pool, ascending.
    pub(crate) fn addresses_of_user(&self, user: &ObjectKey) -> impl Iterator<Item = IpAddr> + use<'_> {
        let all = (user.clone(), Ipv4Addr::UNSPECIFIED.into())..=(user.clone(), Ipv6Addr::from_bits(u128::MAX).into());
        self.index.allocations.of_user.range(all).map(|(_, address)| *address)
    }

    /// The member whose own address this is.
    fn node_with_address(&self, matches: impl Fn(IpAddr) -> bool) -> Option<(&str, IpAddr)> {
        self.nodes().find_map(|(_, node)| {
            let facts = &node.facts;
            Some((facts.name.as_str(), own_addresses(facts).find(|own| matches(*own))?))
        })
    }
}

pub(crate) fn address_key(address: IpAddr) -> ObjectKey {
    Name::new("", &address.to_string()).key(Kind::FloatingAddress)
}
