//! Which addresses an object asks for, and which of its requests are met.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_resources::generated;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AddressSharing, Gateway, GatewayAddress, IpAddressPool, IpFamily, PoolPurpose};
use guideway_status::addresses::usable_value;
use guideway_status::condition::enumerate;
use guideway_status::requests::{self, Request, family_of};
use guideway_status::view::StateView;

use super::isolation::check_sharing;
use crate::state::State;

/// An object's requests, compared with its allocations.
#[derive(Debug, Default)]
pub(crate) struct Matched {
    /// Allocated addresses that meet a request.
    pub(crate) kept: BTreeSet<IpAddr>,
    /// Requested addresses that are in no pool.
    pub(crate) external: BTreeSet<IpAddr>,
    pub(crate) unmet: Vec<Request>,
}

impl State {
    fn requests(&self, user: &ObjectKey) -> Vec<Request> {
        if self.level < level::FLOATING_ADDRESSES {
            return Vec::new();
        }
        match self.get(user) {
            Some(Object::Gateway(gateway)) if self.is_ours(&gateway.spec.gateway_class_name) => {
                self.gateway_requests(user, gateway)
            }
            Some(Object::Service(service)) if self.exposes(service) => {
                requests::requests(service, self.level).unwrap_or_default()
            }
            Some(Object::IpAddressPool(pool)) if pool.spec.purpose == PoolPurpose::Source => {
                let addresses = pool.spec.addresses.iter().flat_map(|range| range.addresses());
                addresses.take(IpAddressPool::MAX_SOURCES).map(Request::Exact).collect()
            }
            Some(Object::IpAddressPool(pool)) => pool.spec.api_address.map(Request::Exact).into_iter().collect(),
            _ => Vec::new(),
        }
    }

    fn gateway_requests(&self, key: &ObjectKey, gateway: &Gateway) -> Vec<Request> {
        if generated::generator(&gateway.metadata).is_some() {
            return Vec::new();
        }
        let free = |pool| Request::Free {
            pool,
            family: None,
            optional: false,
        };
        let automatic = self.auto_assigned.contains(key).then(|| free(None));
        if gateway.spec.addresses.is_empty() {
            return automatic.into_iter().collect();
        }
        let requests =
            gateway
                .spec
                .addresses
                .iter()
                .filter_map(|address| match (address.address_type.as_str(), &address.value) {
                    (GatewayAddress::IP_ADDRESS, None) => automatic.clone(),
                    (GatewayAddress::IP_ADDRESS, Some(_)) => usable_value(address).map(Request::Exact),
                    (GatewayAddress::NAMED_ADDRESS, Some(pool)) => Some(free(Some(pool.clone()))),
                    _ => None,
                });
        requests.collect()
    }

    /// Whether a Gateway takes from a pool where it would otherwise listen on the nodes' data address.
    pub(crate) fn is_auto_assigned(&self, key: &ObjectKey) -> bool {
        self.auto_assigned.contains(key)
    }

    /// Pairs an object's requests with the addresses that it has, the most specific request first.
    pub(crate) fn match_requests(&self, user: &ObjectKey) -> Matched {
        let mut requests = self.requests(user);
        requests.sort_by_key(|request| match request {
            Request::Exact(_) => 0,
            Request::Free { pool: Some(_), .. } => 1,
            Request::Free { .. } => 2,
        });
        let mut spare: BTreeSet<IpAddr> = self.addresses_of_user(user).collect();
        let mut matched = Matched::default();
        for request in requests {
            let found = match &request {
                Request::Exact(address) if matched.kept.contains(address) => continue,
                Request::Exact(address) if self.address_pool_of(*address).is_none() => {
                    matched.external.insert(*address);
                    continue;
                }
                Request::Exact(address) => spare.get(address).copied(),
                Request::Free { pool, family, .. } => spare.iter().copied().find(|address| {
                    let own = self.address_pool_of(*address).map(|own| &own.metadata.name);
                    (pool.is_none() || pool.as_ref() == own)
                        && family.is_none_or(|family| family == family_of(*address))
                }),
            };
            match found {
                Some(address) => {
                    spare.remove(&address);
                    matched.kept.insert(address);
                }
                None => matched.unmet.push(request),
            }
        }
        matched
    }

    /// The Gateway API's reason and a message, if an object lacks an address that it needs.
    pub(crate) fn address_shortfall(&self, user: &ObjectKey) -> Option<(&'static str, String)> {
        let matched = self.match_requests(user);
        let mut needed = matched.unmet.iter();
        let request = needed.find(|request| !matches!(request, Request::Free { optional: true, .. }))?;
        let message = self
            .choose_address(user, request, &matched.kept)
            .err()
            .unwrap_or_else(|| {
                let limit = State::FLOATING_ADDRESSES_KEPT;
                format!("the cluster has reached its limit of {limit} floating addresses; share or release one")
            });
        Some(match request {
            Request::Exact(_) => ("AddressNotUsable", message),
            Request::Free { .. } => ("AddressNotAssigned", message),
        })
    }

    /// The address that would meet a request of an object that already has `held`, or why there is none.
    pub(super) fn choose_address(
        &self,
        user: &ObjectKey,
        request: &Request,
        held: &BTreeSet<IpAddr>,
    ) -> Result<IpAddr, String> {
        let address = self.find_address(user, request, held)?;
        self.check_address_quota(&user.namespace, &BTreeSet::from([address]))?;
        Ok(address)
    }

    fn find_address(&self, user: &ObjectKey, request: &Request, held: &BTreeSet<IpAddr>) -> Result<IpAddr, String> {
        let (pool, family) = match request {
            Request::Exact(address) => return self.check_exact(user, *address).map(|()| *address),
            Request::Free { pool, family, .. } => (pool.as_deref(), *family),
        };
        let is_held = |family| held.iter().any(|address| family_of(*address) == family);
        if matches!(request, Request::Free { optional: true, .. }) && family.is_some_and(is_held) {
            return Err("it already has an address of the preferred family".to_owned());
        }
        if let Some(address) = self.preferred_address(user, pool, family, held) {
            return Ok(address);
        }
        if let Some(address) = self.address_to_join(user, pool, held)? {
            return Ok(address);
        }
        let pools = self.candidate_pools(user, pool)?;
        let assignable: Vec<_> = pools
            .iter()
            .flat_map(|pool| self.assignable_ranges(pool, user))
            .collect();
        let ranges = || assignable.iter();
        // IPv4 first, and IPv6 for a second request. An exhausted family is reported: clients may not reach the other one.
        let family = family.unwrap_or_else(|| {
            let has = |family| ranges().any(|range| family_of(range.first()) == family);
            let from_these = || {
                held.iter()
                    .filter(|address| pools.iter().any(|pool| pool.contains(**address)))
            };
            let wants_v6 = from_these().next().is_some() && from_these().all(IpAddr::is_ipv4);
            if !has(IpFamily::IPv4) || (wants_v6 && has(IpFamily::IPv6)) {
                IpFamily::IPv6
            } else {
                IpFamily::IPv4
            }
        });
        let of_family = ranges().filter(|range| family_of(range.first()) == family);
        let unallocated = of_family.flat_map(|range| {
            let mut allocated = self.index.allocations.all.range(range.first()..).peekable();
            (range.addresses()).filter(move |address| allocated.next_if_eq(&address).is_none())
        });
        let mut free = unallocated.filter(|address| self.node_with_address(|own| own == *address).is_none());
        let shared = || {
            let ports = self.wanted_ports(user)?;
            let mut used = self.index.allocations.all.iter().copied().filter(|address| {
                family_of(*address) == family
                    && !held.contains(address)
                    && ranges().any(|range| range.contains(*address))
            });
            used.find(|address| ports.are_free_on(*address) && self.check_exact(user, *address).is_ok())
        };
        free.next().or_else(shared).ok_or_else(|| {
            let names: Vec<String> = pools.iter().map(|pool| format!("{:?}", pool.metadata.name)).collect();
            let family = if family == IpFamily::IPv4 { "IPv4" } else { "IPv6" };
            let names = enumerate(&names, ", ");
            let is_whole = ranges().eq(pools.iter().flat_map(|pool| &pool.spec.addresses));
            if is_whole && self.level >= level::SHARED_ADDRESSES && user.kind == Kind::Gateway {
                format!(
                    "IPAddressPool {names} has no free {family} address, and none to share on which these ports are free; choose \
                     another port, or add addresses to the pool"
                )
            } else if is_whole {
                format!("IPAddressPool {names} has no free {family} address; add addresses to the pool, or release one")
            } else {
                format!(
                    "IPAddressPool {names} has no free {family} address that the namespace's ExposurePolicy allows; release one, \
                     or ask an administrator"
                )
            }
        })
    }

    pub(super) fn check_exact(&self, user: &ObjectKey, address: IpAddr) -> Result<(), String> {
        if let Some((node, _)) = self.node_with_address(|own| own == address) {
            return Err(format!("{address} is the own address of node {node:?}; choose another"));
        }
        let pool = self
            .address_pool_of(address)
            .filter(|_| user.kind != Kind::IpAddressPool);
        let Some(pool) = pool else { return Ok(()) };
        self.check_pool_admits(pool, user)?;
        if pool.spec.sharing == AddressSharing::AllNamespaces {
            return Ok(());
        }
        check_sharing(pool, address, &user.namespace, &self.namespaces_of_address(address))
    }

    /// The names of the pools that a Gateway without addresses could take from, if there are several and no priority decides.
    pub fn tied_address_pools(&self, gateway: &ObjectKey) -> Option<Vec<&str>> {
        let pools = self.candidate_pools(gateway, None).ok()?;
        let first = pools
            .iter()
            .take_while(|pool| pool.spec.priority == pools[0].spec.priority);
        Some(Vec::from_iter(first.map(|pool| pool.metadata.name.as_str()))).filter(|names| names.len() > 1)
    }

    /// The names of the pools from which a namespace's Gateways may ask for an address.
    pub(in crate::state) fn assignable_pools(&self, namespace: &str) -> Vec<String> {
        let gateway = Name::new(namespace, "").key(Kind::Gateway);
        let pools = (self.address_pools()).filter(|pool| self.check_pool_assigns(pool, &gateway).is_ok());
        pools.map(|pool| pool.metadata.name.clone()).collect()
    }

    /// The named pool, or those with `autoAssign` that admit the user, by priority.
    pub(super) fn candidate_pools(
        &self,
        user: &ObjectKey,
        name: Option<&str>,
    ) -> Result<Vec<&Arc<IpAddressPool>>, String> {
        let mut pools = self.address_pools();
        if let Some(name) = name {
            let pool = pools.find(|pool| pool.metadata.name == name);
            let pool = pool.ok_or_else(|| format!("there is no IPAddressPool {name:?}; create it, or name another"))?;
            return self.check_pool_assigns(pool, user).map(|()| vec![pool]);
        }
        let pools = pools.filter(|pool| pool.spec.auto_assign && self.check_pool_assigns(pool, user).is_ok());
        let mut pools: Vec<_> = pools.collect();
        pools.sort_by_key(|pool| (pool.spec.priority.is_none(), pool.spec.priority));
        if pools.is_empty() {
            return Err(format!(
                "no IPAddressPool with autoAssign admits namespace {:?}; create one, or ask for a specific pool or address",
                user.namespace
            ));
        }
        Ok(pools)
    }

    /// Checks that a user may get some address of a pool without naming it.
    fn check_pool_assigns(&self, pool: &IpAddressPool, user: &ObjectKey) -> Result<(), String> {
        self.check_pool_admits(pool, user)?;
        if self.level >= level::TENANT_ISOLATION && self.assignable_ranges(pool, user).is_empty() {
            return Err(format!(
                "the namespace's ExposurePolicy allows no address of IPAddressPool {:?}; name another pool, or ask an administrator",
                pool.metadata.name
            ));
        }
        Ok(())
    }

    pub(super) fn check_pool_admits(&self, pool: &IpAddressPool, user: &ObjectKey) -> Result<(), String> {
        let name = &pool.metadata.name;
        if pool.spec.purpose == PoolPurpose::Source {
            return Err(format!(
                "IPAddressPool {name:?} has purpose Source, so listeners cannot use its addresses"
            ));
        }
        match (&pool.spec.namespace_selector, self.namespace(&user.namespace)) {
            (Some(selector), Some(namespace)) if !selector.matches(&namespace.metadata.labels) => Err(format!(
                "the namespaceSelector of IPAddressPool {name:?} does not match namespace {:?}",
                user.namespace
            )),
            _ => Ok(()),
        }
    }
}
