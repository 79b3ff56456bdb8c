//! Keeps sites and their redirect on one address: one that names none joins the others.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound;

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::condition::enumerate;

use crate::state::State;

/// Begins the message of a site that cannot join the others.
pub(crate) const SEVERAL_SITE_ADDRESSES: &str = "the other sites are on several addresses";

impl State {
    /// The address of the sites that a Gateway joins, if it is one and there are any.
    pub(super) fn address_to_join(
        &self,
        user: &ObjectKey,
        pool: Option<&str>,
        held: &BTreeSet<IpAddr>,
    ) -> Result<Option<IpAddr>, String> {
        if !self.is_site(user) {
            return Ok(None);
        }
        match self.joinable_addresses(user, pool, held).as_slice() {
            several @ [_, _, ..] => {
                let several = enumerate(several, ", ");
                Err(format!(
                    "{SEVERAL_SITE_ADDRESSES}: {several}; name the one for this site"
                ))
            }
            found => Ok(found.first().copied()),
        }
    }

    /// Whether an address user is the Gateway of a stored service that has hostnames, or redirects.
    pub(super) fn is_site(&self, user: &ObjectKey) -> bool {
        let service = self.get(&Name::of_key(user).key(Kind::ExposedService));
        user.kind == Kind::Gateway && matches!(service, Some(Object::ExposedService(service)) if service.spec.is_site())
    }

    /// Updates the index for the addresses that a Gateway has.
    pub(super) fn index_site(&mut self, gateway: &ObjectKey) {
        let is_site = self.is_site(gateway);
        for address in Vec::from_iter(self.addresses_of_user(gateway)) {
            match is_site {
                true => self.index.allocations.sites.insert((address, gateway.clone())),
                false => self.index.allocations.sites.remove(&(address, gateway.clone())),
            };
        }
    }

    /// The addresses that a site could join in `pool`, or in any, if it has `held` already. They are those of its namespace's sites,
    /// or else those of the sites in the address pool that it would take from. All have one family, IPv4 first.
    fn joinable_addresses(&self, site: &ObjectKey, pool: Option<&str>, held: &BTreeSet<IpAddr>) -> Vec<IpAddr> {
        let mut found = Vec::from_iter(self.site_addresses().filter(|address| {
            held.iter().all(|own| own.is_ipv4() != address.is_ipv4()) && self.may_assign(site, *address, pool)
        }));
        if found.iter().any(|address| self.has_site_of(&site.namespace, *address)) {
            found.retain(|address| self.has_site_of(&site.namespace, *address));
        } else {
            let pools = self.candidate_pools(site, pool).unwrap_or_default();
            found.retain(|address| pools.first().is_some_and(|pool| pool.contains(*address)));
        }
        if found.iter().any(IpAddr::is_ipv4) {
            found.retain(IpAddr::is_ipv4);
        }
        found
    }

    /// Whether a namespace has a site or a redirect on a floating address.
    pub fn has_sites(&self, namespace: &str) -> bool {
        self.site_addresses()
            .any(|address| self.has_site_of(namespace, address))
    }

    /// The addresses that have a site, ascending.
    fn site_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let sites = &self.index.allocations.sites;
        let first_from = |start: Bound<(IpAddr, ObjectKey)>| Some(sites.range((start, Bound::Unbounded)).next()?.0);
        let first = first_from(Bound::Included((Ipv4Addr::UNSPECIFIED.into(), ObjectKey::default())));
        // No namespace sorts after this one.
        let last_site = Name::new("~", "").key(Kind::Gateway);
        std::iter::successors(first, move |address| {
            first_from(Bound::Excluded((*address, last_site.clone())))
        })
    }

    fn has_site_of(&self, namespace: &str, address: IpAddr) -> bool {
        let first = (address, Name::new(namespace, "").key(Kind::Gateway));
        let found = self.index.allocations.sites.range(first..).next();
        found.is_some_and(|(other, site)| *other == address && site.namespace == namespace)
    }
}
