//! Leases that have outlived their Backend's hold on a server.
//!
//! A node that has not learnt of an edit still passes data under its lease. So after a Backend is deleted, or loses `singleWriter` or a
//! server, its namespace opens no epoch until those leases are released or have expired.

use std::collections::BTreeSet;

use guideway_plan::node::NodeId;
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::Backend;
use serde::{Deserialize, Serialize};

use crate::state::State;
use crate::state::reconcile::Events;

/// The orphaned leases of one namespace. The record ends with its last holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OrphanedLeases {
    /// The state's revision before the last edit that added to them.
    pub serial: u64,
    /// The nodes that may still hold one.
    pub holders: BTreeSet<NodeId>,
    /// The longest `leaseDuration` among them.
    pub longest_lease_ms: u64,
}

impl State {
    /// The orphaned leases of each namespace that has any.
    pub fn orphaned_leases(&self) -> impl Iterator<Item = (&str, &OrphanedLeases)> {
        (self.orphaned_leases.iter()).map(|(namespace, leases)| (namespace.as_str(), leases))
    }

    /// Records the leases of a Backend as it was `before`, if a command has taken a server from it.
    pub(super) fn orphan_leases(&mut self, key: &ObjectKey, before: &Backend) {
        let Some(writer) = (before.status.writer.as_ref()).filter(|writer| !writer.lease_holders.is_empty()) else {
            return;
        };
        let servers = |backend: &Backend| {
            let endpoints = backend.spec.endpoints.iter();
            BTreeSet::from_iter(endpoints.map(|endpoint| (endpoint.ip, endpoint.lookup_key(), endpoint.port)))
        };
        let is_kept = self.backend(key).is_some_and(|now| {
            now.metadata.uid == before.metadata.uid
                && now.spec.single_writer.is_some()
                && servers(before).is_subset(&servers(now))
        });
        if !is_kept {
            let orphaned = self.orphaned_leases.entry(key.namespace.clone()).or_default();
            orphaned.serial = self.revision;
            orphaned
                .holders
                .extend(writer.lease_holders.iter().copied().map(NodeId));
            orphaned.longest_lease_ms = orphaned.longest_lease_ms.max(writer.longest_lease_milliseconds);
        }
    }

    pub(in crate::state) fn release_orphaned_leases(
        &mut self,
        namespace: &str,
        serial: u64,
        nodes: &[NodeId],
        events: &mut Events,
    ) {
        let Some(orphaned) = (self.orphaned_leases.get_mut(namespace)).filter(|orphaned| orphaned.serial == serial)
        else {
            return;
        };
        orphaned.holders.retain(|node| !nodes.contains(node));
        if orphaned.holders.is_empty() {
            self.orphaned_leases.remove(namespace);
            events.may_open_epochs = true;
        }
    }
}
