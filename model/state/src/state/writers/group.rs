//! Backends of one namespace that share a server have one writer. One of them elects it, and the others follow.
//!
//! Each Backend keeps its own epochs and leases. So a renamed Backend opens on the writer of the old one, and goes on when that is deleted.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_resources::level;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{Backend, WriterPhase};

use super::checks::Checks;
use super::epoch::Role;
use crate::state::State;
use crate::state::batch::Batch;

impl State {
    /// The Backends with `singleWriter`, in any namespace, that have a server of this one, each with that server. They may repeat, and
    /// include the Backend itself.
    pub(crate) fn writers_of_same_servers(&self, backend: &Backend) -> impl Iterator<Item = (ObjectKey, SocketAddr)> {
        let servers = self.servers_of(backend).into_iter();
        let holders = servers.flat_map(|server| {
            self.holders_of_endpoint(server)
                .into_iter()
                .map(move |key| (key, server))
        });
        holders.filter(|(key, _)| {
            self.backend(key)
                .is_some_and(|other| other.spec.single_writer.is_some())
        })
    }

    /// The warning for writing a Backend with `singleWriter` that shares a server with another.
    pub(in crate::state) fn shared_server_warning(&self, object: &Object, together: &[&Object]) -> Option<String> {
        let (key, backend) = (object.key(), single_writer(object)?);
        let servers = self.servers_of(backend);
        let written = together.iter().filter_map(|other| {
            let theirs = self.servers_of(single_writer(other)?);
            Some((other.key(), *theirs.intersection(&servers).next()?))
        });
        let stored = (self.writers_of_same_servers(backend))
            .filter(|(other, _)| together.iter().all(|written| written.key() != *other));
        let others = written.chain(stored).filter(|(other, _)| *other != key);
        let (other, server) = others.max_by_key(|(other, _)| other.namespace != key.namespace)?;
        Some(if other.namespace != key.namespace {
            format!(
                "spec.singleWriter: a Backend in another namespace also has the server {server}, and may choose another writer; use one \
                 Backend for both, with a ReferenceGrant"
            )
        } else {
            format!(
                "spec.singleWriter: {other} also has the server {server}, so both have one writer, which the older Backend chooses"
            )
        })
    }

    /// A Backend and those that must have the same writer, directly or through others.
    pub(super) fn writer_group(&self, key: &ObjectKey) -> BTreeSet<ObjectKey> {
        let (mut group, mut unvisited) = (BTreeSet::from([key.clone()]), vec![key.clone()]);
        while let Some(member) = unvisited.pop().filter(|_| self.level >= level::WRITER_GROUPS) {
            let backend = self
                .backend(&member)
                .filter(|backend| backend.spec.single_writer.is_some());
            for (other, _) in backend
                .into_iter()
                .flat_map(|backend| self.writers_of_same_servers(backend))
            {
                if other.namespace == key.namespace && group.insert(other.clone()) {
                    unvisited.push(other);
                }
            }
        }
        group
    }

    /// Updates a group's writers, and adds the routes of those that change to `routes`.
    pub(super) fn reconcile_group(
        &mut self,
        batch: &mut Batch,
        group: BTreeSet<ObjectKey>,
        routes: &mut BTreeSet<ObjectKey>,
    ) {
        let mut members = Vec::new();
        for key in group {
            match self.backend(&key).map(|backend| backend.spec.single_writer.is_some()) {
                Some(true) => members.push((self.checks(&key), key)),
                Some(false) => members.push((Checks::default(), key)),
                None => {}
            }
        }
        // The oldest Backend elects, unless another is being switched over or already has the writer.
        members.sort_by_key(|(checks, key)| {
            let writer = self.writer(key);
            (
                !checks.has_routes(),
                writer.is_none_or(|writer| writer.switchover.is_none()),
                writer.is_none_or(|writer| writer.phase != WriterPhase::Open),
                self.backend(key).map(|backend| backend.metadata.creation_timestamp),
            )
        });
        let Some(((_, first), followers)) = members.split_first() else {
            return;
        };
        let has_leases = |key: &ObjectKey| self.writer(key).is_some_and(|writer| !writer.lease_holders.is_empty());
        let elector = Role::Elector {
            awaits_leases: self.orphaned_leases.contains_key(&first.namespace)
                || followers.iter().any(|(_, key)| has_leases(key)),
            may_elect: !self.defers_epochs,
        };
        for (checks, key) in &members {
            let role = if key == first {
                elector
            } else {
                let writer = self.writer(first).and_then(|writer| writer.endpoint);
                let servers = self
                    .backend(key)
                    .map(|backend| self.servers_of(backend))
                    .unwrap_or_default();
                Role::Follower(writer.filter(|writer| checks.has_routes() && servers.contains(writer)))
            };
            if self.reconcile_writer(batch, key, checks, role) {
                routes.extend(self.index.routes_of_backend.of(key).cloned());
            }
        }
    }
}

fn single_writer(object: &Object) -> Option<&Backend> {
    match object {
        Object::Backend(backend) if backend.spec.single_writer.is_some() => Some(backend),
        _ => None,
    }
}
