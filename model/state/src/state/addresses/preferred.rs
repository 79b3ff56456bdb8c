//! Addresses that meet a request before a free one does: the object's previous address, and one that it may share by MetalLB's sharing key.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::mirror::previous_addresses;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{IpFamily, Service};
use guideway_status::requests::family_of;

use crate::state::State;

const SHARING_KEY: &str = "allow-shared-ip";

impl State {
    /// The previous addresses of a Gateway or Service that are in a pool.
    pub(super) fn reclaimable(&self, user: &ObjectKey) -> impl Iterator<Item = IpAddr> {
        let object = self.get(user).filter(|_| self.level >= level::METALLB_MIGRATION);
        let annotated = object.into_iter().flat_map(|object| previous_addresses(object.meta()));
        // The history is long, so it is searched only for a Gateway that lacks an address.
        let lacks = user.kind == Kind::Gateway && !self.match_requests(user).unmet.is_empty();
        let remembered = if lacks { self.remembered_addresses(user) } else { &[] };
        let previous = annotated.chain(remembered.iter().copied());
        previous.filter(|address| self.address_pool_of(*address).is_some())
    }

    /// The preferred address for a request of an object that already has `held`.
    pub(super) fn preferred_address(
        &self,
        user: &ObjectKey,
        pool: Option<&str>,
        family: Option<IpFamily>,
        held: &BTreeSet<IpAddr>,
    ) -> Option<IpAddr> {
        let fits = |address: &IpAddr| {
            !held.contains(address)
                && family.is_none_or(|family| family == family_of(*address))
                && self.may_assign(user, *address, pool)
        };
        let all = &self.index.allocations.all;
        let is_available = |address: &IpAddr| {
            !all.contains(address) || self.may_share(user, *address) || self.has_free_ports(user, *address)
        };
        let previous = self.reclaimable(user).filter(is_available).find(fits);
        previous.or_else(|| {
            self.sharing_service(user)?;
            all.iter()
                .copied()
                .filter(|address| self.may_share(user, *address))
                .find(fits)
        })
    }

    /// A pool without `autoAssign` counts too: the user could have named it.
    pub(super) fn may_assign(&self, user: &ObjectKey, address: IpAddr, named_pool: Option<&str>) -> bool {
        self.address_pool_of(address).is_some_and(|pool| {
            named_pool.is_none_or(|name| name == pool.metadata.name)
                && self.check_exact(user, address).is_ok()
                && (self.assignable_ranges(pool, user).iter()).any(|range| range.contains(address))
        })
    }

    /// A Service that has a sharing key, with the key.
    fn sharing_service(&self, user: &ObjectKey) -> Option<(&Service, &str)> {
        match self.get(user) {
            Some(Object::Service(service)) if self.level >= level::METALLB_MIGRATION => {
                Some((service, service.metallb_annotation(SHARING_KEY)?))
            }
            _ => None,
        }
    }

    /// Whether all users of an allocated address are Services with this one's sharing key and none of its ports.
    fn may_share(&self, user: &ObjectKey, address: IpAddr) -> bool {
        let Some(((service, key), floating)) = self.sharing_service(user).zip(self.floating_address(address)) else {
            return false;
        };
        let has_port =
            |port, protocol| (service.spec.ports.iter()).any(|own| own.port == port && own.protocol == protocol);
        floating.status.users.iter().all(|other| {
            self.sharing_service(&other.key()).is_some_and(|(other, other_key)| {
                other_key == key && !other.spec.ports.iter().any(|port| has_port(port.port, port.protocol))
            })
        })
    }
}
