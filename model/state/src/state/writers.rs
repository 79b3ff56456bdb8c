//! The writers of Backends with `singleWriter`: keeps `status.writer` up to date, and executes the commands that change it.

mod checks;
mod epoch;
mod group;
mod orphans;
mod switchover;

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_plan::node::NodeId;
use guideway_plan::pin::PoolNumber;
use guideway_resources::level;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AnyRoute, Backend, WriterPhase, WriterStatus};
use guideway_status::backend_ref::{Referent, resolve};
use guideway_status::index::backend_key;
use guideway_status::view::StateView;

use self::checks::Checks;
use self::epoch::{Inputs, Role};
pub use self::orphans::OrphanedLeases;
use super::batch::Batch;
use super::reconcile::Events;
use super::{Happening, State};
use crate::outcome::Refusal;

impl State {
    /// The Backends with `singleWriter`, each with its writer.
    pub fn single_writers(&self) -> impl Iterator<Item = (&ObjectKey, &Backend, &WriterStatus)> {
        self.index.single_writers.iter().filter_map(|((), key)| {
            let backend = self.backend(key)?;
            Some((key, &**backend, backend.status.writer.as_ref()?))
        })
    }

    /// The routes whose traffic goes to the writer of a Backend, with their pools.
    pub fn routes_of_writer<'a>(&'a self, backend: &'a ObjectKey) -> impl Iterator<Item = (&'a ObjectKey, PoolNumber)> {
        let routes = self.index.routes_of_backend.of(backend);
        routes.filter_map(move |key| {
            let (found, _) = self.writer_of_route(key)?;
            (found == *backend).then_some((key, self.pool(key)?.number))
        })
    }

    /// The Backend with `singleWriter` that has a route's traffic, and its writer.
    pub fn writer_of_route(&self, key: &ObjectKey) -> Option<(ObjectKey, &WriterStatus)> {
        let route = self.route(key)?;
        let reference = route
            .spec
            .backend_refs()
            .iter()
            .find(|reference| reference.weight > 0)?;
        match resolve(self, key, reference).ok()? {
            Referent::Backend(backend, _) => {
                let writer = backend.status.writer.as_ref()?;
                Some((backend_key(reference, &key.namespace)?, writer))
            }
            Referent::Service(..) => None,
        }
    }

    /// Whether a route's traffic goes to one elected endpoint, so that its others are in reserve.
    pub fn elects_endpoint(&self, route: &ObjectKey) -> bool {
        let references = self.route(route).map(|route| backends_of(&route)).unwrap_or_default();
        references.iter().filter_map(|key| self.backend(key)).any(|backend| {
            backend.spec.single_writer.is_some()
                || (backend.spec.endpoints.iter()).any(|endpoint| endpoint.quorum.is_some())
        })
    }

    /// The addresses of a Backend's endpoints.
    pub fn servers_of(&self, backend: &Backend) -> BTreeSet<std::net::SocketAddr> {
        let endpoints = self.endpoints_of_backend(backend).into_iter();
        endpoints.map(|(address, _)| address).collect()
    }

    pub(super) fn next_writer_due(&self) -> Option<UnixMillis> {
        let is_timed_by_leader = |key: &ObjectKey| {
            self.level >= level::WRITER_GROUPS && self.writer(key).is_some_and(|writer| writer.switchover.is_some())
        };
        let mut timers = self.index.writers_due.iter();
        timers.find(|(_, key)| !is_timed_by_leader(key)).map(|(due, _)| *due)
    }

    /// Executes a group of commands, and elects writers only afterwards: a Backend may come before the policy that has its check, and a route may
    /// go before its Backend.
    pub(super) fn defer_epochs<T>(&mut self, events: &mut Events, execute: impl FnOnce(&mut State) -> T) -> T {
        events.may_open_epochs = self.level >= level::WRITER_GROUPS;
        let before = std::mem::replace(&mut self.defers_epochs, events.may_open_epochs);
        let result = execute(self);
        self.defers_epochs = before;
        result
    }

    /// Updates the writers that a command may have affected, and adds the routes of those that change to `routes`.
    pub(super) fn reconcile_writers(
        &mut self,
        batch: &mut Batch,
        changed: &[(ObjectKey, Option<Object>)],
        events: &Events,
        routes: &mut BTreeSet<ObjectKey>,
    ) {
        let mut backends: BTreeSet<ObjectKey> = changed.iter().map(|(key, _)| key.clone()).collect();
        for (key, before) in changed {
            if let Some(Object::Backend(before)) = before
                && before.spec.single_writer.is_some()
                && self.level >= level::WRITER_GROUPS
            {
                self.orphan_leases(key, before);
                backends.extend(self.writers_of_same_servers(before).map(|(other, _)| other));
            }
        }
        if self.index.single_writers.first(&()).is_some() {
            let earlier = changed.iter().filter_map(|(_, before)| before.as_ref()?.as_route());
            let current = routes.iter().filter_map(|route| self.route(route));
            backends.extend(earlier.chain(current).flat_map(|route| backends_of(&route)));
            let due = self.index.writers_due.iter().take_while(|(due, _)| **due <= self.time);
            backends.extend(due.map(|(_, key)| key.clone()));
            if events.members || events.may_open_epochs {
                backends.extend(self.index.single_writers.of(&()).cloned());
            }
        }
        while let Some(key) = backends.pop_first() {
            let group = self.writer_group(&key);
            group.iter().for_each(|member| _ = backends.remove(member));
            self.reconcile_group(batch, group, routes);
        }
    }

    /// Returns whether the Backend has another writer than before.
    fn reconcile_writer(&mut self, batch: &mut Batch, key: &ObjectKey, checks: &Checks, role: Role) -> bool {
        let Some(before) = self.backend(key).cloned() else {
            return false;
        };
        let writer = before.spec.single_writer.as_ref().map(|spec| {
            let endpoint = before.status.writer.as_ref().and_then(|writer| writer.endpoint);
            let inputs = Inputs {
                eligible: checks.eligible(),
                preferred: checks.preferred(),
                is_supported: endpoint.is_some_and(|endpoint| checks.support(self, &before, endpoint)),
                role,
                members: self.serving_nodes().map(|(node, _)| node.0).collect(),
                lease_ms: u64::try_from(spec.lease_duration().as_millis()).unwrap_or(u64::MAX),
                now: self.time.into(),
                expires_switchover: self.level < level::WRITER_GROUPS,
            };
            epoch::advance(before.status.writer.clone(), inputs)
        });
        if writer == before.status.writer {
            return false;
        }
        let open = |writer: &Option<WriterStatus>| writer.as_ref().and_then(|one| Some((one.endpoint?, one.epoch)));
        let has_changed = open(&writer) != open(&before.status.writer);
        let after = with_writer(&before, writer);
        if has_changed && after.status.writer.is_some() {
            self.note(Happening::Writer(Arc::clone(&after)));
        }
        let after = Object::Backend(after);
        self.index.relink(Some(&Object::Backend(before)), Some(&after));
        self.put(batch, after);
        has_changed
    }

    pub(super) fn release_leases(
        &mut self,
        batch: &mut Batch,
        (key, uid): (&ObjectKey, &Uid),
        epoch: u64,
        nodes: &[NodeId],
    ) -> Result<(), Refusal> {
        self.expect(key, None, Some(uid))?;
        self.update_writer(batch, key, |writer| {
            if (writer.phase, writer.epoch) == (WriterPhase::Fencing, epoch) {
                writer.lease_holders.retain(|node| !nodes.contains(&NodeId(*node)));
            }
            Ok(())
        })
    }

    /// Changes a Backend's `status.writer`, unless `update` returns why it may not.
    fn update_writer(
        &mut self,
        batch: &mut Batch,
        key: &ObjectKey,
        update: impl FnOnce(&mut WriterStatus) -> Result<(), &'static str>,
    ) -> Result<(), Refusal> {
        let forbidden = |message: &str| Refusal::Forbidden {
            key: key.clone(),
            message: message.to_owned(),
        };
        let backend = self.backend(key).ok_or_else(|| Refusal::NotFound(key.clone()))?;
        let writer = backend.status.writer.clone();
        let mut writer = writer.ok_or_else(|| forbidden("it has no single writer; set spec.singleWriter first"))?;
        update(&mut writer).map_err(forbidden)?;
        let updated = with_writer(backend, Some(writer));
        self.put(batch, Object::Backend(updated));
        Ok(())
    }

    fn writer(&self, key: &ObjectKey) -> Option<&WriterStatus> {
        self.backend(key)?.status.writer.as_ref()
    }

    fn backend(&self, key: &ObjectKey) -> Option<&Arc<Backend>> {
        match self.objects.get(key)? {
            Object::Backend(backend) => Some(backend),
            _ => None,
        }
    }
}

fn backends_of(route: &AnyRoute<'_>) -> Vec<ObjectKey> {
    let references = route.spec.backend_refs().iter();
    (references.filter_map(|reference| backend_key(reference, &route.metadata.namespace))).collect()
}

fn with_writer(backend: &Arc<Backend>, writer: Option<WriterStatus>) -> Arc<Backend> {
    let mut backend = Arc::clone(backend);
    Arc::make_mut(&mut backend).status.writer = writer;
    backend
}
