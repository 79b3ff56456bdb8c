//! Keeps tenants apart in address allocation: ExposurePolicies, the address quota, and pools that forbid sharing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::quota::RuntimeMeasure;
use guideway_resources::resource::{AddressRange, AddressSharing, GatewayAddress, IpAddressPool, Service, ServiceType};
use guideway_status::exposure::{allocatable, policies};
use guideway_status::requests::{Request, requests};

use crate::outcome::Refusal;
use crate::state::State;

impl State {
    /// Checks a create or replace before it is proposed, at a level whose allocation ignores ExposurePolicies.
    ///
    /// Released levels are frozen, so `apply` cannot make this check. From [`level::TENANT_ISOLATION`]
    /// on, the check accepts everything.
    ///
    /// # Errors
    /// The object adds a request for a free address, and could get one that its namespace's policies do not allow.
    pub fn check_address_requests(&self, object: &Object) -> Result<(), Refusal> {
        let namespace = &object.meta().namespace;
        if self.level >= level::TENANT_ISOLATION {
            return Ok(());
        }
        let Some(policy) = policies(self, Some(namespace)).find(|policy| policy.spec.addresses.is_some()) else {
            return Ok(());
        };
        let key = object.key();
        let mut before = self.get(&key).map(free_requests).unwrap_or_default();
        for request in free_requests(object) {
            if let Some(position) = before.iter().position(|stored| *stored == request) {
                before.swap_remove(position);
            } else if let Request::Free { pool, .. } = &request
                && !self.stays_within_policies(&key, pool.as_deref())
            {
                let message = format!(
                    "it asks for any free address, which could be outside spec.addresses of ExposurePolicy {:?}; name an allowed \
                     address, or ask an administrator to run `guideway cluster finalize`",
                    policy.metadata.name
                );
                return Err(Refusal::Forbidden { key, message });
            }
        }
        Ok(())
    }

    /// Whether the user's ExposurePolicies allow every address that a request for a free one could get.
    fn stays_within_policies(&self, user: &ObjectKey, pool: Option<&str>) -> bool {
        let Ok(pools) = self.candidate_pools(user, pool) else {
            // Such a Gateway listens on the nodes' addresses. Anything else waits for a pool that is not known yet.
            return user.kind == Kind::Gateway && pool.is_none();
        };
        pools.iter().flat_map(|pool| &pool.spec.addresses).all(|range| {
            let parts = allocatable(self, &user.namespace, range);
            parts.iter().any(|part| part.size() == range.size())
        })
    }

    /// The ranges of a pool from which a user may get a free address.
    pub(super) fn assignable_ranges(&self, pool: &IpAddressPool, user: &ObjectKey) -> Vec<AddressRange> {
        if self.level < level::TENANT_ISOLATION {
            return pool.spec.addresses.clone();
        }
        let ranges = pool.spec.addresses.iter();
        ranges
            .flat_map(|range| allocatable(self, &user.namespace, range))
            .collect()
    }

    /// The distinct addresses that are allocated to a namespace's Gateways and Services.
    pub(in crate::state) fn addresses_of_namespace(&self, namespace: &str) -> BTreeSet<IpAddr> {
        let mut addresses = BTreeSet::new();
        for kind in [Kind::Gateway, Kind::Service] {
            let first = (Name::new(namespace, "").key(kind), IpAddr::from(Ipv4Addr::UNSPECIFIED));
            let uses = self.index.allocations.of_user.range(first..);
            let own = uses.take_while(|(user, _)| user.kind == kind && user.namespace == namespace);
            addresses.extend(own.map(|(_, address)| *address));
        }
        addresses
    }

    /// Checks that a namespace's quotas have room for these addresses, beside those that it has.
    pub(super) fn check_address_quota(&self, namespace: &str, wanted: &BTreeSet<IpAddr>) -> Result<(), String> {
        let limits = self.quotas(namespace).filter_map(|quota| {
            let limit = quota.runtime_limit(RuntimeMeasure::Addresses)?;
            Some((limit, &quota.metadata.name))
        });
        let Some((limit, name)) = limits.min().filter(|_| self.level >= level::TENANT_ISOLATION) else {
            return Ok(());
        };
        let held = self.addresses_of_namespace(namespace);
        if wanted.is_subset(&held) || held.union(wanted).count() as u64 <= limit {
            return Ok(());
        }
        Err(format!(
            "exceeded quota: {name}, limited: {}={limit}; share or release an address of the namespace, or ask an administrator \
             to raise the quota",
            RuntimeMeasure::Addresses.name()
        ))
    }

    /// The namespaces whose Gateways and Services have an address.
    pub(super) fn namespaces_of_address(&self, address: IpAddr) -> BTreeSet<String> {
        let users = self.floating_address(address).into_iter();
        let users = users.flat_map(|floating| &floating.status.users);
        let mut namespaces = BTreeSet::new();
        for user in users {
            if !namespaces.contains(&user.namespace) && user.key().kind != Kind::IpAddressPool {
                namespaces.insert(user.namespace.clone());
            }
        }
        namespaces
    }

    /// Describes an existing use of a pool's addresses that its `sharing` forbids.
    pub(super) fn forbidden_sharing(&self, pool: &IpAddressPool) -> Option<String> {
        let uses = self.index.allocations.of_user.iter();
        let uses = uses.filter(|(user, address)| user.kind != Kind::IpAddressPool && pool.contains(*address));
        let mut namespaces: BTreeMap<IpAddr, BTreeSet<String>> = BTreeMap::new();
        for (user, address) in uses {
            let others = namespaces.entry(*address).or_default();
            if let Err(problem) = check_sharing(pool, *address, &user.namespace, others) {
                return Some(format!("{user} has {address}: {problem}"));
            }
            others.insert(user.namespace.clone());
        }
        None
    }
}

/// Checks that `namespace` may listen on an address of a pool that the namespaces in `users` have.
///
/// The message does not name them, because a tenant reads it.
pub(super) fn check_sharing(
    pool: &IpAddressPool,
    address: IpAddr,
    namespace: &str,
    users: &BTreeSet<String>,
) -> Result<(), String> {
    let holder = match pool.spec.sharing {
        AddressSharing::SameNamespace if pool.spec.api_address == Some(address) => "the API",
        AddressSharing::SameNamespace if users.iter().any(|user| user != namespace) => "another namespace",
        AddressSharing::SameNamespace | AddressSharing::AllNamespaces => return Ok(()),
    };
    Err(format!(
        "{address} belongs to {holder}, and IPAddressPool {:?} has sharing: SameNamespace; choose another address",
        pool.metadata.name
    ))
}

/// The requests for a free address that an object would make once it is stored.
fn free_requests(object: &Object) -> Vec<Request> {
    let free = |pool| Request::Free {
        pool,
        family: None,
        optional: false,
    };
    match object {
        Object::Gateway(gateway) if gateway.spec.addresses.is_empty() => vec![free(None)],
        Object::Gateway(gateway) => {
            let entries = gateway.spec.addresses.iter();
            let open =
                entries.filter(|entry| entry.value.is_none() || entry.address_type == GatewayAddress::NAMED_ADDRESS);
            open.map(|entry| free(entry.value.clone())).collect()
        }
        Object::Service(service) => {
            let class = service.spec.load_balancer_class.as_ref();
            let is_ours = service.spec.service_type == ServiceType::LoadBalancer
                && class.is_none_or(|class| class == Service::LOAD_BALANCER_CLASS);
            let mut all = requests(service, level::FLOATING_ADDRESSES).unwrap_or_default();
            all.retain(|request| is_ours && matches!(request, Request::Free { .. }));
            all
        }
        _ => Vec::new(),
    }
}
