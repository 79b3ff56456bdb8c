//! Refuses writes that would take a working address away, or that touch objects which the cluster manages.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_resources::generated;
use guideway_resources::kind::Kind;
use guideway_resources::object::{Object, ObjectKey, spec_equal};
use guideway_resources::resource::{FloatingAddress, IpAddressPool};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_status::condition::enumerate;

use super::isolation::check_sharing;
use crate::outcome::Refusal;
use crate::state::State;

impl State {
    /// Checks a create (`stored` is `None`) or a replace.
    pub(in crate::state) fn admit_addresses(&self, object: &Object, stored: Option<&Object>) -> Result<(), Refusal> {
        // Labels and annotations of a generated object are the user's, so that an export can be applied again.
        let is_altered = |stored: &&Object| {
            !spec_equal(stored, object) || stored.meta().owner_references != object.meta().owner_references
        };
        stored.filter(is_altered).map_or(Ok(()), check_not_generated)?;
        let cause = match (object, stored) {
            (Object::IpAddressPool(_), None) if self.address_pools().count() >= State::ADDRESS_POOLS_KEPT => {
                return Err(Refusal::TooMany {
                    what: "IPAddressPools".to_owned(),
                    limit: State::ADDRESS_POOLS_KEPT as u64,
                });
            }
            (Object::IpAddressPool(pool), Some(Object::IpAddressPool(old))) => self.check_pool(pool, Some(old)),
            (Object::IpAddressPool(pool), _) => self.check_pool(pool, None),
            (Object::FloatingAddress(new), Some(Object::FloatingAddress(old))) => self.check_move(new, old),
            (Object::FloatingAddress(_), _) => return Err(managed_address(object.key())),
            _ => Ok(()),
        };
        cause.map_err(|cause| Refusal::Invalid {
            key: object.key(),
            causes: vec![cause],
        })
    }

    /// Checks a delete.
    pub(in crate::state) fn admit_address_deletion(&self, stored: &Object) -> Result<(), Refusal> {
        match stored {
            Object::FloatingAddress(_) => Err(managed_address(stored.key())),
            Object::IpAddressPool(pool) => match self.uses_of(|address| pool.contains(address)) {
                None => Ok(()),
                Some(uses) => Err(Refusal::Forbidden {
                    key: stored.key(),
                    message: format!(
                        "the pool is in use: {uses}; delete these objects or give them other addresses first"
                    ),
                }),
            },
            _ => check_not_generated(stored),
        }
    }

    fn check_pool(&self, pool: &IpAddressPool, old: Option<&IpAddressPool>) -> Result<(), Cause> {
        let is_new = |address| pool.contains(address) && old.is_none_or(|old| !old.contains(address));
        for (index, range) in pool.spec.addresses.iter().enumerate() {
            let field = format!("spec.addresses[{index}]");
            let others = self
                .address_pools()
                .filter(|other| other.metadata.name != pool.metadata.name);
            for other in others {
                if let Some(theirs) = other.spec.addresses.iter().find(|theirs| theirs.overlaps(range)) {
                    let name = &other.metadata.name;
                    let message =
                        format!("{range} overlaps {theirs} of IPAddressPool {name:?}; pools must not overlap");
                    return Err(forbidden(&field, message));
                }
            }
            if let Some((node, own)) = self.node_with_address(|own| range.contains(own) && is_new(own)) {
                let message = format!("{range} includes {own}, the own address of node {node:?}; leave it out");
                return Err(forbidden(&field, message));
            }
        }
        self.check_current_listeners(pool, &is_new)?;
        self.check_api_address(pool)?;
        self.check_preferred_nodes(pool, old)?;
        if let Some(problem) = self.forbidden_sharing(pool) {
            return Err(forbidden("spec.sharing", problem));
        }
        old.map_or(Ok(()), |old| self.check_pool_change(pool, old))
    }

    /// Objects that already listen on an address must be able to keep it when a pool takes it over.
    fn check_current_listeners(&self, pool: &IpAddressPool, is_new: &impl Fn(IpAddr) -> bool) -> Result<(), Cause> {
        let mut total = self.index.allocations.all.clone();
        let mut namespaces: BTreeMap<IpAddr, BTreeSet<String>> = BTreeMap::new();
        let mut adopted: BTreeMap<String, BTreeSet<IpAddr>> = BTreeMap::new();
        let users = [Kind::Gateway, Kind::Service].into_iter();
        for user in users.flat_map(|kind| self.list(kind, None, None)).map(Object::key) {
            for address in self.match_requests(&user).external.into_iter().filter(|ip| is_new(*ip)) {
                total.insert(address);
                let sharing = namespaces.entry(address).or_default();
                sharing.insert(user.namespace.clone());
                let wanted = adopted.entry(user.namespace.clone()).or_default();
                wanted.insert(address);
                let admitted = self
                    .check_pool_admits(pool, &user)
                    .and_then(|()| check_sharing(pool, address, &user.namespace, sharing))
                    .and_then(|()| self.check_address_quota(&user.namespace, wanted));
                let problem = admitted.err().or_else(|| {
                    let limit = State::FLOATING_ADDRESSES_KEPT;
                    (total.len() > limit).then(|| format!("a cluster has at most {limit} floating addresses"))
                });
                if let Some(problem) = problem {
                    let message = format!("{user} listens on {address} and would lose it: {problem}");
                    return Err(forbidden("spec.addresses", message));
                }
            }
        }
        Ok(())
    }

    fn check_api_address(&self, pool: &IpAddressPool) -> Result<(), Cause> {
        let (all, limit) = (&self.index.allocations.all, State::FLOATING_ADDRESSES_KEPT);
        let Some(address) = pool.spec.api_address.filter(|address| !all.contains(address)) else {
            return Ok(());
        };
        let message = match self.node_with_address(|own| own == address) {
            Some((node, _)) => format!("{address} is the own address of node {node:?}; choose another"),
            None if all.len() >= limit => format!("a cluster has at most {limit} floating addresses; release one"),
            None => return Ok(()),
        };
        Err(forbidden("spec.apiAddress", message))
    }

    /// A name may stay after its node has been removed, so that the pool can still be edited.
    fn check_preferred_nodes(&self, pool: &IpAddressPool, old: Option<&IpAddressPool>) -> Result<(), Cause> {
        let known = old.and_then(|old| old.spec.placement.as_ref());
        let names = pool.spec.placement.iter().flat_map(|new| &new.preferred_nodes);
        for (index, name) in names.enumerate() {
            if self.node_named(name).is_none() && known.is_none_or(|old| !old.preferred_nodes.contains(name)) {
                let message = format!("there is no node {name:?}; `guideway status` lists the nodes");
                return Err(forbidden(&format!("spec.placement.preferredNodes[{index}]"), message));
            }
        }
        Ok(())
    }

    fn check_pool_change(&self, pool: &IpAddressPool, old: &IpAddressPool) -> Result<(), Cause> {
        let refuse = |field, change: &str, affected: &dyn Fn(IpAddr) -> bool| {
            self.uses_of(|address| old.contains(address) && affected(address))
                .map_or(Ok(()), |uses| {
                    let message = format!("must not {change}: {uses}; give these objects other addresses first");
                    Err(forbidden(field, message))
                })
        };
        refuse("spec.addresses", "drop addresses in use", &|address| {
            !pool.contains(address)
        })?;
        if pool.spec.purpose != old.spec.purpose {
            refuse("spec.purpose", "change while addresses are in use", &|_| true)?;
        }
        // A wrong setting can be corrected as long as nothing works through it.
        let is_held = |address| (self.floating_address(address)).is_some_and(|held| !held.status.nodes.is_empty());
        if pool.spec.announce != old.spec.announce {
            refuse("spec.announce", "change while nodes announce addresses", &is_held)?;
        }
        if pool.spec.interface != old.spec.interface {
            refuse("spec.interface", "change while nodes announce addresses", &is_held)?;
        }
        Ok(())
    }

    /// Describes the Gateways and Services that use the selected addresses.
    fn uses_of(&self, selected: impl Fn(IpAddr) -> bool) -> Option<String> {
        let uses = self.index.allocations.of_user.iter();
        let uses = uses.filter(|(user, address)| user.kind != Kind::IpAddressPool && selected(*address));
        let uses: Vec<String> = uses.map(|(user, address)| format!("{user} has {address}")).collect();
        (!uses.is_empty()).then(|| enumerate(&uses, ", "))
    }

    fn check_move(&self, new: &FloatingAddress, old: &FloatingAddress) -> Result<(), Cause> {
        let Some(name) = new.spec.move_to.as_ref().filter(|_| new.spec != old.spec) else {
            return Ok(());
        };
        let status = &old.status;
        if status.owner.as_ref() == Some(name) {
            return Ok(());
        }
        let pool = old.address().and_then(|address| self.address_pool_of(address));
        let is_placed = pool.is_some_and(|pool| pool.spec.placement.is_some());
        let message = match self.node_named(name).zip(old.address()) {
            _ if !status.announce.has_owner() => "only a Layer2 address has an owner and can move".to_owned(),
            _ if is_placed => format!(
                "spec.placement of IPAddressPool {:?} decides the owner; change its preferredNodes, or drain the owner",
                status.pool
            ),
            _ if status.home.is_some() => {
                "a NAT source address stays with its home node; drain that node instead".to_owned()
            }
            None => format!("there is no node {name:?}; `guideway status` lists the nodes"),
            Some((node, address)) => match self.ineligibility(node, address) {
                Some(why) => format!("node {name:?} cannot take the address: {why}"),
                None if status.owner.is_none() => {
                    "the address has no owner yet; see its condition Announced".to_owned()
                }
                None => return Ok(()),
            },
        };
        Err(forbidden("spec.moveTo", message))
    }
}

fn check_not_generated(stored: &Object) -> Result<(), Refusal> {
    match generated::generator(stored.meta()) {
        None => Ok(()),
        Some(service) => Err(Refusal::Forbidden {
            key: stored.key(),
            message: format!("it is generated from {service}; change or delete the Service instead"),
        }),
    }
}

fn managed_address(key: ObjectKey) -> Refusal {
    let message =
        "the cluster creates and deletes FloatingAddresses; ask for an address, or release it, in a Gateway or Service";
    Refusal::Forbidden {
        key,
        message: message.to_owned(),
    }
}

fn forbidden(field: &str, message: String) -> Cause {
    Cause {
        field: field.to_owned(),
        reason: CauseReason::FieldValueForbidden,
        message,
    }
}
