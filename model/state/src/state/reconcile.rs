//! Brings indexes and status up to date after a command.
//!
//! The work is proportional to the change's dependents. The order is: edges of changed objects, socket claims,
//! certificate names, route attachments, ListenerSet acceptance, then status, which reads all of these, and the routes'
//! pools.

mod addresses;
mod certificates;
mod derive;
mod merge;
mod relink;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_compiler::affected::Affected;
use guideway_plan::diagnosis::Subject;
use guideway_plan::node::SocketKey;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::CheckTarget;
use guideway_status::attach::attach_points;
use guideway_status::claims::claims;
use guideway_status::drain::phase;
use guideway_status::healthy::{ENDPOINTS_DOWN, refusal_of};
use guideway_status::host::HostKey;
use guideway_status::index::{ClaimScope, Holder, Precedence};
use guideway_status::listener_set;
use guideway_status::owner::Owner;
use guideway_status::view::StateView;

use self::addresses::readdress;
use super::State;
use super::batch::Batch;

/// A command's changes to state other than objects.
#[derive(Debug, Default)]
pub(super) struct Events {
    /// Socket groups that a node reported on.
    pub(super) sockets: BTreeSet<SocketKey>,
    /// The subset of `sockets` with a previous or current bind failure.
    pub(super) failing: BTreeSet<SocketKey>,
    /// Listener addresses that a node has gained or lost.
    pub(super) locality: BTreeSet<IpAddr>,
    /// Floating addresses whose status may have changed.
    pub(super) floating: BTreeSet<IpAddr>,
    /// Gateways, Services and pools whose allocations, or reasons for lacking one, have changed.
    pub(super) readdressed: BTreeSet<ObjectKey>,
    /// Whether the cluster level has risen.
    pub(super) finalized: bool,
    /// Listener-route pairs whose findings have changed.
    pub(super) subjects: BTreeSet<Subject>,
    /// Whether the set of live nodes or their metadata has changed.
    pub(super) members: bool,
    /// DNS names whose addresses have changed.
    pub(super) names: BTreeSet<String>,
    /// Addresses that were added to or removed from a DNS name.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// Targets whose health status has changed.
    pub(super) health: BTreeSet<CheckTarget>,
    /// Routes whose deferred health change is due.
    pub(super) damped: BTreeSet<ObjectKey>,
    /// Whether something has ended that kept Backends with `singleWriter` from opening an epoch.
    pub(super) may_open_epochs: bool,
}

/// The work queues of one reconciliation.
#[derive(Debug, Default)]
pub(super) struct Work {
    /// Gateways and ListenerSets whose spec, class, parent or existence has changed.
    dirty_claims: BTreeSet<ObjectKey>,
    /// Gateways and ListenerSets whose certificates may have changed.
    dirty_certificates: BTreeSet<ObjectKey>,
    /// Routes whose attachments may have changed.
    reattach: BTreeSet<ObjectKey>,
    /// Whether port ranges must be re-evaluated.
    port_ranges: bool,
    /// Drains whose endpoints may have changed.
    pub(super) dirty_drains: BTreeSet<ObjectKey>,
    /// Objects whose status may change, in the order in which their changes are published.
    pub(super) dirty_status: BTreeSet<ObjectKey>,
    /// Routes whose pools may have changed.
    affected: Affected,
}

/// The changes to one socket group's claims.
struct Moved {
    /// The previous holder.
    before: Option<Holder>,
    /// Host names that were claimed or given up.
    names: BTreeSet<HostKey>,
}

impl State {
    /// Updates index and status for the objects in `batch` and for `events`.
    pub(super) fn reconcile(&mut self, batch: &mut Batch, events: &Events) {
        let mut work = Work::default();
        let drained = self.index.drained.clone();
        let changed = batch.touched();
        for (key, before) in &changed {
            let (key, before) = (key, before.as_ref());
            let now = self.objects.get(key).cloned();
            self.update_last_good(key, before, now.as_ref());
            self.relink(key, before, now.as_ref(), &mut work);
            self.update_names(|names, cx| names.forget_names(cx, before));
        }
        if events.finalized {
            self.queue_all(&mut work);
            work.port_ranges |= self.level >= level::LONG_PORT_RANGES;
        }
        readdress(events, &mut work);
        let (lost, freed) = self.update_claims(&mut work, Some(events));
        for key in lost {
            self.reset_status(batch, &key);
        }
        self.forget_binds(&freed);
        self.index_certificates(&mut work);
        self.reattach(&mut work, batch.recounted.as_mut());
        self.queue_dependents(batch, events, &mut work);
        self.update_set_acceptance(&mut work);
        for drain in self.drains_due() {
            work.dirty_drains.insert(drain.clone());
            work.dirty_status.insert(drain);
        }
        self.record_departed(batch, &work.dirty_drains);
        let now = self.time;
        self.reindex_drains(std::mem::take(&mut work.dirty_drains), |drain| phase(drain, now));
        for (key, before) in &changed {
            work.affected.by_change(self, before.as_ref(), self.objects.get(key));
        }
        for name in &events.names {
            work.affected.by_name(self, name);
        }
        if events.members {
            work.affected.by_cluster_addresses(self);
        }
        for address in drained.differing(&self.index.drained) {
            work.affected.routes.extend(self.routes_of_endpoint(*address));
        }
        self.measure_routes(&work.affected.routes, &mut work.dirty_status);
        // Route status reports whether there is a ready endpoint.
        work.dirty_status.extend(work.affected.routes.iter().cloned());
        self.queue_address_status(events, &freed, &mut work);
        // Gateways and ListenerSets come before routes, whose health depends on the status of their listeners.
        while let Some(key) = work.dirty_status.pop_first() {
            let refusals = self.listener_refusals(&key);
            self.update_status(batch, &key);
            if refusals != self.listener_refusals(&key) {
                work.dirty_status
                    .extend(self.index.routes_of_parent.iter_of(&key).cloned());
            }
        }
        for watched in &events.health {
            work.affected.routes.extend(self.routes_of_target(watched).cloned());
        }
        work.affected.routes.extend(events.damped.iter().cloned());
        self.reconcile_writers(batch, &changed, events, &mut work.affected.routes);
        self.reconcile_pools(&work.affected.routes);
        if self.level >= level::REPORTS {
            // `Healthy` depends on the health check targets, which the pools have just brought up to date.
            let checked = work
                .affected
                .routes
                .iter()
                .filter(|route| !self.check_targets_of(route).is_empty() || self.reports_endpoints_down(route));
            for route in Vec::from_iter(checked) {
                self.update_status(batch, route);
            }
        }
    }

    fn reports_endpoints_down(&self, route: &ObjectKey) -> bool {
        let parents = self.route(route).map_or(&[][..], |route| &route.status.parents);
        (parents.iter().flat_map(|parent| &parent.conditions)).any(|condition| condition.reason == ENDPOINTS_DOWN)
    }

    /// Queues every object, because a new cluster level may change how any is interpreted.
    fn queue_all(&self, work: &mut Work) {
        for (key, object) in &self.objects {
            work.dirty_status.insert(key.clone());
            if object.as_route().is_some() {
                work.affected.routes.insert(key.clone());
            }
        }
        work.dirty_claims.extend(self.index.ours.iter().cloned());
    }

    /// The listeners of a Gateway or ListenerSet that refuse all traffic, each with the reason.
    fn listener_refusals(&self, key: &ObjectKey) -> Vec<(String, String)> {
        let statuses = Owner::of(self, key).filter(|_| self.enforces_settings());
        let statuses = statuses.map_or(&[][..], |owner| owner.statuses).iter();
        let refusals = statuses.filter_map(|status| Some((status.name.clone(), refusal_of(status)?.to_owned())));
        refusals.collect()
    }

    /// Rebuilds the index from the objects.
    pub(super) fn rebuild_index(&mut self) {
        self.index = guideway_status::index::Index::default();
        for (name, addresses) in self.names.resolved() {
            for ip in addresses.iter() {
                self.index.names_of_ip.insert(*ip, name.clone());
            }
        }
        self.index_allocations();
        self.index_held_back();
        let mut work = Work::default();
        for (key, object) in self.objects.clone() {
            self.relink(&key, None, Some(&object), &mut work);
        }
        self.update_claims(&mut work, None);
        self.index_certificates(&mut work);
        let routes = work.reattach.clone();
        self.measure_routes(&routes, &mut work.dirty_status);
        self.reattach(&mut work, None);
        self.update_set_acceptance(&mut work);
        // Use the stored phase: a deadline may have passed without a command having processed it.
        self.reindex_drains(work.dirty_drains, |drain| drain.status.phase);
    }

    /// Recomputes the claims of the Gateways and ListenerSets in `work`, and queues their dependents. Returns the
    /// owners that this controller no longer manages, and the socket groups that are no longer claimed.
    ///
    /// Without `events` the index is being rebuilt, and the stored held-back set is kept.
    fn update_claims(&mut self, work: &mut Work, events: Option<&Events>) -> (Vec<ObjectKey>, BTreeSet<SocketKey>) {
        let mut lost = Vec::new();
        let mut moved: BTreeMap<SocketKey, Moved> = BTreeMap::new();
        self.merge(work);
        let mut round: Vec<ObjectKey> = std::mem::take(&mut work.dirty_claims).into_iter().collect();
        // A listener that waits inside a port range does not know the range's first port, so retry all waiting
        // listeners.
        let has_ranges = events.is_some() && self.index.port_ranges.is_used();
        let are_nodes_changed = events.is_some_and(|events| events.members || !events.locality.is_empty());
        if are_nodes_changed || (has_ranges && work.port_ranges) {
            round.extend(self.waiting_for(None));
        }
        // Process all releases first, then retry the listeners that wait for those ports.
        while !round.is_empty() {
            let mut ports = BTreeSet::new();
            for key in round {
                let was_ours = self.index.ours.contains(&key);
                ports.extend(self.claim(&key, events, &mut moved));
                if was_ours && !self.index.ours.contains(&key) {
                    lost.push(key.clone());
                }
                work.reattach.extend(self.index.routes_of_parent.iter_of(&key).cloned());
                self.queue_policy_status(&key, work);
                work.dirty_certificates.insert(key.clone());
                work.dirty_status.insert(key);
            }
            round = self.waiting_for((!has_ranges || ports.is_empty()).then_some(&ports));
        }
        work.port_ranges |= are_nodes_changed || !moved.is_empty();
        for (socket, moved) in &moved {
            self.queue_claimant_status(socket, moved, work);
        }
        let freed = moved.into_keys();
        let freed = freed.filter(|socket| self.index.claims.first(socket).is_none());
        (lost, freed.collect())
    }

    /// Recomputes the claims of one Gateway or ListenerSet. Returns the ports whose claims changed.
    fn claim(&mut self, key: &ObjectKey, events: Option<&Events>, moved: &mut BTreeMap<SocketKey, Moved>) -> Vec<u16> {
        let wanted = Owner::of(self, key).map(|owner| claims(self, &owner));
        if wanted.is_some() {
            self.index.ours.insert(key.clone());
        } else {
            self.index.ours.remove(key);
        }
        let mut claims = wanted.unwrap_or_default();
        if let Some(events) = events {
            self.hold_back(key, &claims, events.finalized);
        }
        claims.retain(|(socket, claim)| !self.is_held_back(socket, claim));
        let mut ports = Vec::new();
        for (socket, claim) in self.index.claims_of(key).symmetric_difference(&claims) {
            let moved = moved.entry(*socket).or_insert_with(|| Moved {
                before: self.index.holder(socket),
                names: BTreeSet::new(),
            });
            if let ClaimScope::Name(name) = &claim.scope {
                moved.names.insert(name.clone());
            }
            ports.push(socket.port);
        }
        self.index.set_claims(key, claims);
        ports
    }

    fn queue_claimant_status(&self, socket: &SocketKey, moved: &Moved, work: &mut Work) {
        if self.index.holder(socket) != moved.before {
            let claims = self.index.claims.of(socket);
            work.dirty_status.extend(claims.map(|claim| claim.rank.owner.clone()));
            return;
        }
        for name in &moved.names {
            let concerned = self.index.concerned(socket, name).into_iter();
            work.dirty_status
                .extend(concerned.map(|claim| claim.rank.owner.clone()));
        }
    }

    /// Recomputes the attachments of the routes in `work`, and queues the objects affected by a new winning route. Those with a new
    /// route count go to `recounted` instead, if there is one.
    fn reattach(&mut self, work: &mut Work, mut recounted: Option<&mut BTreeSet<ObjectKey>>) {
        let mut carriers = BTreeMap::new();
        for key in std::mem::take(&mut work.reattach) {
            let object = self.objects.get(&key).cloned();
            let route = object.as_ref().and_then(|object| object.as_route());
            let points = route.map(|route| attach_points(self, &route)).unwrap_or_default();
            let before = self.index.attachments_of(&key);
            for pair in before.symmetric_difference(&points) {
                let winner = || self.index.carried.first(pair).cloned();
                carriers.entry(pair.clone()).or_insert_with(winner);
            }
            let precedence = object.as_ref().map(Precedence::of_object);
            self.index.set_attachments(&key, precedence, points);
            if key.kind == Kind::TlsRoute {
                // Whether one of its listeners terminates TLS may have changed.
                work.affected.routes.insert(key.clone());
            }
            if let Some(route) = route.filter(|_| key.kind == Kind::TlsRoute || self.enforces_settings()) {
                self.queue_backend_policy_status(&route, work);
            }
            work.dirty_status.insert(key);
        }
        for (pair, winner) in carriers {
            if self.index.carried.first(&pair) != winner.as_ref() {
                let routes = self.index.carried.of(&pair).map(|route| route.key.clone());
                work.dirty_status.extend(routes);
            }
            (recounted.as_deref_mut().unwrap_or(&mut work.dirty_status)).insert(pair.0.owner);
        }
        // Last, because the limit of a range depends on the listener's route.
        if work.port_ranges {
            for owner in self.evaluate_port_ranges() {
                self.queue_policy_status(&owner, work);
            }
        }
    }

    /// Re-evaluates the acceptance of the ListenerSets in `work`, and queues the Gateways whose count changes.
    fn update_set_acceptance(&mut self, work: &mut Work) {
        let sets: Vec<ObjectKey> = work
            .dirty_status
            .iter()
            .filter(|key| key.kind == Kind::ListenerSet)
            .cloned()
            .collect();
        for key in sets {
            let owner = Owner::of(self, &key);
            let accepted = owner.filter(|owner| listener_set::is_accepted(self, owner));
            let gateway = accepted.map(|owner| Name::of(&owner.gateway.metadata));
            let changed = self.index.set_accepted(&Name::of_key(&key), gateway);
            work.dirty_status
                .extend(changed.iter().map(|gateway| gateway.key(Kind::Gateway)));
        }
    }

    /// Queues the dependents of changes other than object writes.
    fn queue_dependents(&mut self, batch: &mut Batch, events: &Events, work: &mut Work) {
        let relocated = self.sockets_with_changed_locality(events);
        for socket in events.sockets.union(&relocated) {
            let is_failing = events.failing.contains(socket) || relocated.contains(socket);
            for claim in self.index.claims.of(socket) {
                work.dirty_status.insert(claim.rank.owner.clone());
                if is_failing {
                    work.dirty_status.extend(self.attached_to(&claim.point()));
                }
            }
        }
        for subject in &events.subjects {
            self.queue_subject(subject, work);
        }
        if events.members {
            work.dirty_status.extend(self.index.ours.iter().cloned());
            let drains = self.index.drains_of_node.iter();
            work.dirty_status.extend(drains.map(|(_, drain)| drain.key.clone()));
        }
        for ip in &events.addresses {
            let drains = self.index.drains_of_ip.of(ip);
            work.dirty_status.extend(drains.map(|drain| drain.key.clone()));
        }
        if !events.names.is_empty() {
            self.queue_server_drains(None, work);
        }
        for name in &events.names {
            let name = guideway_resources::srv::lookup_key_of(name).to_owned();
            let backends: Vec<Name> = self.index.backends_of_hostname.of(&name).cloned().collect();
            for backend in backends {
                self.queue_backend_drains(&backend, work);
                let key = backend.key(Kind::Backend);
                // Resolved addresses are part of the Backend, so it gets a new version even if its status is unchanged.
                self.force(batch, &key);
                work.dirty_status.insert(key);
            }
        }
    }

    /// Derives an object's status and stores it if it differs. Skips objects of other controllers.
    pub(super) fn update_status(&mut self, batch: &mut Batch, key: &ObjectKey) {
        if let Some(updated) = self
            .objects
            .get(key)
            .and_then(|object| self.with_derived_status(object))
        {
            if self.await_evaluation(&updated) {
                return self.update_status(batch, key);
            }
            if key.kind == Kind::Drain {
                // A Drain's timers depend on its status.
                self.index.relink(self.objects.get(key), Some(&updated));
            }
            self.record_move(&updated);
            self.put(batch, updated);
        }
    }
}
