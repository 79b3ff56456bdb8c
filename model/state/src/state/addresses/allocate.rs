//! Allocates and releases addresses after a command, before the rest of the state is derived from them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_resources::generated;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::Uid;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AddressUser, Announce, Drained, FloatingAddress, GatewayAddress, PoolPurpose};
use guideway_status::index::Precedence;
use guideway_status::requests::Request;

use super::address_key;
use crate::state::State;
use crate::state::batch::Batch;
use crate::state::reconcile::Events;

impl State {
    /// Brings allocations and generated objects in line with the objects in `batch`.
    pub(in crate::state) fn allocate_addresses(&mut self, batch: &mut Batch, events: &mut Events) {
        if self.level < level::FLOATING_ADDRESSES {
            return;
        }
        let (mut users, mut retry) = self.affected_users(batch, events);
        // Releases first, so that a waiting user gets the address in the same command.
        for user in &users {
            retry |= self.release_unrequested(batch, user, events);
        }
        if retry {
            users.extend(self.index.allocations.waiting.iter().cloned());
        }
        let mut users: Vec<ObjectKey> = users.into_iter().collect();
        // The users that can get an earlier address back come first, and then the oldest.
        users.sort_by_cached_key(|user| {
            let can_reclaim = self.reclaimable(user).next().is_some();
            (Reverse(can_reclaim), self.get(user).map(Precedence::of_object))
        });
        // Allocate requested addresses first, so that automatic assignment cannot take them.
        for exact in [true, false] {
            for user in &users {
                self.meet_requests(batch, user, exact, events);
            }
        }
        for user in users {
            if user.kind == Kind::Service {
                self.generate_for_service(batch, &user);
            }
            let was_waiting = self.index.allocations.waiting.remove(&user).is_some();
            if self.update_waiting(&user) || was_waiting || events.finalized {
                events.readdressed.insert(user);
            }
        }
    }

    /// The users whose requests may have changed, and whether to retry waiting users.
    fn affected_users(&mut self, batch: &Batch, events: &mut Events) -> (BTreeSet<ObjectKey>, bool) {
        let (mut users, mut retry, mut everyone) = (BTreeSet::new(), events.members, events.finalized);
        for (key, before) in batch.touched() {
            let is_gone = self.get(&key).is_none();
            retry |= is_gone && key.name.starts_with(generated::NAME_PREFIX);
            // Both decide which nodes may announce an address, and how.
            if key.kind == Kind::IpAddressPool || self.may_drain_node(&key, before.as_ref()) {
                events.floating.extend(self.index.allocations.all.iter());
                events.locality.extend(self.index.allocations.all.iter());
            }
            if matches!(key.kind, Kind::Gateway | Kind::ListenerSet) {
                retry |= self.may_help_waiting(&key, before.as_ref());
                if let Some(object) = self.objects.get(&key) {
                    self.index.link_ports(object);
                }
            }
            match key.kind {
                Kind::Gateway | Kind::Service => {
                    self.decide_auto_assignment(&key, before.as_ref());
                    users.insert(key);
                }
                Kind::ExposedService => self.index_site(&Name::of_key(&key).key(Kind::Gateway)),
                Kind::IpAddressPool => {
                    everyone = true;
                    users.insert(key);
                }
                Kind::GatewayClass => {
                    let gateways = self.index.gateways_of_class.of(&key.name);
                    users.extend(gateways.map(|gateway| gateway.key(Kind::Gateway)));
                }
                Kind::Namespace => retry = true,
                Kind::ExposurePolicy | Kind::ResourceQuota => retry |= self.level >= level::TENANT_ISOLATION,
                _ => {}
            }
        }
        if everyone {
            users.extend(self.possible_users());
        }
        (users, retry)
    }

    /// Whether the write of a Gateway or ListenerSet may let a waiting Gateway share an address. A new Gateway frees no port, and only
    /// other sites join it.
    fn may_help_waiting(&self, owner: &ObjectKey, before: Option<&Object>) -> bool {
        if self.level < level::SHARED_SITES || owner.kind != Kind::Gateway || before.is_some() {
            return self.level >= level::SHARED_ADDRESSES;
        }
        let mut waiting = self.index.allocations.waiting.iter();
        self.is_site(owner) && waiting.any(|user| self.is_site(user))
    }

    /// Whether a changed object is or was the Drain of a node. Older levels treat every Drain as one.
    fn may_drain_node(&self, key: &ObjectKey, before: Option<&Object>) -> bool {
        if self.level < level::INDEPENDENT_USERS {
            return key.kind == Kind::Drain;
        }
        before.into_iter().chain(self.get(key)).any(|object| match object {
            Object::Drain(drain) => matches!(drain.spec.target.drained(), Some(Drained::Node(_))),
            _ => false,
        })
    }

    fn possible_users(&self) -> Vec<ObjectKey> {
        let kinds = [Kind::Gateway, Kind::Service, Kind::IpAddressPool].into_iter();
        kinds
            .flat_map(|kind| self.list(kind, None, None).map(Object::key))
            .collect()
    }

    /// Records whether an object gets an address without asking for one. This is decided when the object is written, so that a
    /// later pool or upgrade neither moves a Gateway nor exposes a Service.
    fn decide_auto_assignment(&mut self, key: &ObjectKey, before: Option<&Object>) {
        let was = self.auto_assigned.contains(key);
        let is = match (before, self.get(key)) {
            (_, None) => false,
            (None, Some(Object::Service(_))) => true,
            (Some(Object::Gateway(old)), Some(Object::Gateway(new))) if old.spec.addresses == new.spec.addresses => was,
            (_, Some(Object::Gateway(gateway))) => {
                let holds = self.addresses_of_user(key).next().is_some();
                let returns = before.is_some() && !self.remembered_addresses(key).is_empty();
                let is_open = |address: &GatewayAddress| address.value.is_none();
                let asks = match gateway.spec.addresses.as_slice() {
                    [] => before.is_none() || was || holds || returns,
                    addresses => addresses.iter().any(is_open),
                };
                let joins = || self.address_to_join(key, None, &BTreeSet::new()) != Ok(None);
                asks && (holds || self.candidate_pools(key, None).is_ok() || joins())
            }
            _ => was,
        };
        if is {
            self.auto_assigned.insert(key.clone());
        } else {
            self.auto_assigned.remove(key);
        }
    }

    /// Returns whether an address was released.
    fn release_unrequested(&mut self, batch: &mut Batch, user: &ObjectKey, events: &mut Events) -> bool {
        let mut kept = self.match_requests(user).kept;
        if let Some(restored) = self.restored_addresses(batch, user) {
            kept.retain(|address| restored.contains(address));
        }
        let held = self.addresses_of_user(user);
        let released: Vec<IpAddr> = held.filter(|address| !kept.contains(address)).collect();
        for address in &released {
            self.set_use(batch, user, *address, false, events);
        }
        !released.is_empty()
    }

    fn meet_requests(&mut self, batch: &mut Batch, user: &ObjectKey, exact: bool, events: &mut Events) {
        let mut matched = self.match_requests(user);
        matched
            .unmet
            .retain(|request| matches!(request, Request::Exact(_)) == exact);
        for request in matched.unmet {
            let Ok(address) = self.choose_address(user, &request, &matched.kept) else {
                continue;
            };
            let all = &self.index.allocations.all;
            if all.contains(&address) || all.len() < State::FLOATING_ADDRESSES_KEPT {
                matched.kept.insert(address);
                self.set_use(batch, user, address, true, events);
            }
        }
    }

    /// Adds a user to an address or removes one. The FloatingAddress exists while it has users.
    fn set_use(&mut self, batch: &mut Batch, user: &ObjectKey, address: IpAddr, uses: bool, events: &mut Events) {
        let is_new = self.floating_address(address).is_none();
        if is_new {
            let mut floating = FloatingAddress::default();
            floating.metadata.name = address.to_string();
            let uid = Uid(format!("address-{address}-{}", self.revision));
            self.insert_new(batch, Object::FloatingAddress(Arc::new(floating)), uid);
            self.index.allocations.all.insert(address);
        }
        let Some(mut floating) = self.floating_address(address).cloned() else {
            return;
        };
        if is_new && (self.address_pool_of(address)).is_some_and(|pool| pool.spec.announce == Announce::Hook) {
            Arc::make_mut(&mut floating).status.epoch = self.released_hook_epoch;
        }
        let users = &mut Arc::make_mut(&mut floating).status.users;
        if self.index.allocations.of_user.contains(&(user.clone(), address)) {
            users.retain(|other| other.name != user.name || other.key() != *user);
        }
        if uses {
            let pool = self.address_pool_of(address);
            let is_source = pool.is_some_and(|pool| pool.spec.purpose == PoolPurpose::Source);
            users.push(Arc::new(AddressUser::of(user, is_source)));
            self.index.allocations.of_user.insert((user.clone(), address));
            self.index_site(user);
        } else {
            self.index.allocations.sites.remove(&(address, user.clone()));
            self.index.allocations.of_user.remove(&(user.clone(), address));
        }
        // The other users are affected only if the address comes or goes.
        if is_new || users.is_empty() || self.level < level::INDEPENDENT_USERS {
            events.locality.insert(address);
        }
        if users.is_empty() {
            if self.level >= level::RISING_HOOK_EPOCHS && floating.status.announce == Announce::Hook {
                self.released_hook_epoch = self.released_hook_epoch.max(floating.status.epoch);
            }
            self.remove(batch, &address_key(address));
            self.index.allocations.all.remove(&address);
            self.forget_address_reports(address);
        } else {
            self.put(batch, Object::FloatingAddress(floating));
        }
        events.readdressed.insert(user.clone());
        let pool = self.address_pool_of(address);
        events
            .readdressed
            .extend(pool.map(|pool| Name::of(&pool.metadata).key(Kind::IpAddressPool)));
    }

    /// Marks a user as waiting if it lacks an address or a generated object, and returns whether it does.
    fn update_waiting(&mut self, user: &ObjectKey) -> bool {
        let waits = !self.match_requests(user).unmet.is_empty() || self.missing_generated(user).is_some();
        if waits {
            self.index.allocations.waiting.insert(user.clone());
        }
        waits
    }

    /// Builds the index of allocations from the objects.
    pub(in crate::state) fn index_allocations(&mut self) {
        let objects: Vec<Object> = self.list(Kind::FloatingAddress, None, None).cloned().collect();
        for object in objects {
            if let Object::FloatingAddress(floating) = object
                && let Some(address) = floating.address()
            {
                self.index.allocations.all.insert(address);
                for user in &floating.status.users {
                    self.index.allocations.of_user.insert((user.key(), address));
                }
            }
        }
        for user in self.possible_users() {
            self.index_site(&user);
        }
        for user in self.possible_users() {
            self.update_waiting(&user);
        }
    }
}
