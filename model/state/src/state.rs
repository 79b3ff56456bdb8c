//! The replicated state and its accessors. [`State::apply`] is the only way to change it.

mod acme;
mod added_roles;
pub(crate) mod addresses;
mod apply;
mod bans;
mod batch;
mod changes;
mod cluster_keys;
mod delegates;
mod drains;
mod dry_run;
mod events;
mod exposure;
mod failback;
mod faults;
mod findings;
mod generations;
mod health;
mod history;
mod holds;
mod incumbents;
mod join_tokens;
mod last_good;
mod level;
mod members;
mod names;
mod nonlocal;
mod parts;
mod policies;
pub(crate) mod pools;
pub(crate) mod port_ranges;
mod quotas;
mod rebalances;
mod reconcile;
mod roles;
mod servers;
mod snapshot;
mod subresources;
mod summary;
mod time;
mod views;
mod warnings;
mod writers;

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use guideway_maglev::Seed;
use guideway_plan::member::NodeRecord;
use guideway_plan::node::NodeId;
use guideway_plan::pin::Pins;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::index::{HeldBack, Index};
use guideway_status::inputs::Input;
use guideway_status::listener::MERGED_LISTENERS;
use imbl::{OrdMap, OrdSet};

use self::changes::ChangeRing;
use self::events::EventRing;
use self::generations::Generations;
use self::health::Health;
use self::names::Names;
use self::pools::Pools;
use crate::history::History;

pub use self::acme::AcmeObstacle;
pub use self::apply::{BUILT_IN_CLASS, DEFAULT_NAMESPACE};
pub use self::changes::{Change, ChangeKind, ChangesExpired};
pub use self::events::{Event, Happening, Renaming, Sighting};
pub use self::exposure::allowed::Allowed;
pub use self::failback::DueFailback;
pub use self::health::{FirstCheck, Verdict, Vote};
pub use self::join_tokens::JoinTokenRecord;
pub use self::rebalances::{RebalanceEvent, RebalancedPool};
pub use self::servers::ServerEndpoint;
pub use self::snapshot::SnapshotDecodeError;
pub use self::writers::OrphanedLeases;
pub use guideway_resources::resource::CONTROLLER_NAME;

/// The replicated state. Cloning is O(1), and the cost of a command is proportional to what it changes.
#[derive(Clone, Debug, Default)]
pub struct State {
    time: UnixMillis,
    revision: u64,
    /// Revision at which roles, bindings or tokens last changed.
    access_revision: u64,
    level: u32,
    cluster: Option<Cluster>,
    objects: OrdMap<ObjectKey, Object>,
    nodes: OrdMap<NodeId, NodeRecord>,
    next_node: u64,
    join_tokens: OrdMap<String, JoinTokenRecord>,
    sealing_key: Option<String>,
    cluster_keys: Option<crate::cluster_keys::ClusterKeys>,
    /// Gateways and Services that get a floating address without asking for one.
    auto_assigned: OrdSet<ObjectKey>,
    /// The highest epoch of a released address with a hook. New addresses continue from it, since the provider may remember it.
    released_hook_epoch: u32,
    /// Listeners that wait for a port or hostname that another Gateway serves.
    held_back: OrdSet<HeldBack>,
    /// Earlier versions of Secrets and ConfigMaps that stay in force because the current ones are unusable.
    last_good: OrdMap<Input, Object>,
    /// By namespace.
    orphaned_leases: OrdMap<String, OrphanedLeases>,
    /// Set only while a group of commands is executed, whose intermediate states must open no epoch.
    defers_epochs: bool,
    names: Names,
    pools: Pools,
    generations: Generations,
    health: Health,
    pins: Pins,
    history: History,
    changes: ChangeRing,
    events: EventRing,
    index: Index,
}

/// The immutable cluster identity from `InitCluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Cluster {
    uid: Uid,
    seed: [u8; 16],
}

impl State {
    /// How many changes are kept for watches that resume; older ones answer [`ChangesExpired`].
    pub const CHANGES_KEPT: usize = 16_384;

    /// Maximum memory of the replaced and deleted objects that are kept for watches. It allows about 1 500 updates of small objects.
    pub(crate) const CHANGES_BYTES: usize = 16 * 1024 * 1024;

    /// Maximum number of objects; a create beyond it is refused with `TooMany`.
    pub const OBJECTS_KEPT: usize = 100_000;

    /// Maximum listeners per Gateway, including those of its ListenerSets. The Gateway's own come first, then the sets'
    /// by age. Excess listeners are rejected with the reason `TooManyListeners`.
    pub const MERGED_LISTENERS: usize = MERGED_LISTENERS;

    /// The latest timestamp of any applied command. It stands still while nothing is written, so it does not tell what time it is now.
    pub fn time(&self) -> UnixMillis {
        self.time
    }

    /// The last `resourceVersion` given out.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The `resourceVersion` of the last change to a role, binding or API token. Authorization results are stable while
    /// it is unchanged. After loading a snapshot it is the snapshot's revision, which may be later.
    pub fn access_revision(&self) -> u64 {
        self.access_revision
    }

    /// The cluster level in force; 0 before `InitCluster`.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Identity of the cluster; `None` before `InitCluster`.
    pub fn cluster(&self) -> Option<&Uid> {
        self.cluster.as_ref().map(|cluster| &cluster.uid)
    }

    /// Key of the flow hash; all zeros before `InitCluster`.
    pub fn seed(&self) -> Seed {
        Seed(self.cluster.as_ref().map(|cluster| cluster.seed).unwrap_or_default())
    }

    /// ID of the key that encrypts Secrets; `None` before `SetSealingKey`.
    pub fn sealing_key(&self) -> Option<&str> {
        self.sealing_key.as_deref()
    }

    /// Whether `InitCluster` has been applied.
    pub fn is_initialised(&self) -> bool {
        self.cluster.is_some()
    }

    /// One object.
    pub fn get(&self, key: &ObjectKey) -> Option<&Object> {
        self.objects.get(key)
    }

    /// The number of ListenerSet listeners that are rejected for exceeding [`State::MERGED_LISTENERS`].
    pub fn listeners_beyond(&self) -> usize {
        self.index.listeners_beyond()
    }

    /// How many objects there are, of all kinds.
    pub fn object_count(&self) -> usize {
        self.objects.len()
    }

    /// Objects of a kind, in one namespace or (`None`) in all, ordered by namespace and name, after `after` if given.
    ///
    /// The cost is proportional to the items yielded.
    pub fn list<'a>(
        &'a self,
        kind: Kind,
        namespace: Option<&'a str>,
        after: Option<&ObjectKey>,
    ) -> impl Iterator<Item = &'a Object> + 'a {
        let first = ObjectKey {
            kind,
            namespace: namespace.unwrap_or_default().to_owned(),
            name: String::new(),
        };
        let start = match after {
            Some(after) if *after >= first => Bound::Excluded(after.clone()),
            _ => Bound::Included(first),
        };
        self.objects
            .range((start, Bound::Unbounded))
            .take_while(move |(key, _)| key.kind == kind && namespace.is_none_or(|wanted| wanted == key.namespace))
            .map(|(_, object)| object)
    }

    /// Changes after `revision`, oldest first. The cost is proportional to the items yielded.
    ///
    /// # Errors
    /// The changes right after `revision` are no longer kept: the watcher must list again.
    pub fn changes_since(&self, revision: u64) -> Result<impl Iterator<Item = &Change>, ChangesExpired> {
        self.changes.since(revision)
    }

    /// As [`State::changes_since`], but only the changes of `namespace` need to be complete. Others may be among them.
    ///
    /// # Errors
    /// A change in the namespace after `revision` is no longer kept.
    pub fn changes_since_in<'a>(
        &'a self,
        revision: u64,
        namespace: Option<&str>,
    ) -> Result<impl Iterator<Item = &'a Change> + use<'a>, ChangesExpired> {
        self.changes.since_in(revision, namespace)
    }

    /// All members, by ID.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        self.nodes.iter().map(|(id, record)| (*id, record))
    }

    /// The members that are not witnesses, by ID.
    pub fn serving_nodes(&self) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        self.nodes().filter(|(_, record)| !record.facts.witness)
    }

    /// The members that only vote, by ID.
    pub fn witnesses(&self) -> impl Iterator<Item = NodeId> {
        self.nodes()
            .filter(|(_, record)| record.facts.witness)
            .map(|(id, _)| id)
    }

    /// One member.
    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id)
    }

    /// The sorted addresses that a DNS name of an endpoint last resolved to; `None` if it was never resolved.
    pub fn resolved(&self, name: &str) -> Option<&Arc<[IpAddr]>> {
        self.names.resolved().get(name)
    }

    /// The distinct lower-case DNS names of all Backend endpoints and ExternalName Services, ascending. An SRV name has the
    /// prefix `srv:`.
    pub fn hostnames(&self) -> impl Iterator<Item = &str> {
        self.name_users().names().into_iter()
    }

    /// Every pin.
    pub fn pins(&self) -> &Pins {
        &self.pins
    }

    pub(crate) fn objects(&self) -> &OrdMap<ObjectKey, Object> {
        &self.objects
    }

    pub(crate) fn all_resolved(&self) -> &OrdMap<String, Arc<[IpAddr]>> {
        self.names.resolved()
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }
}

/// A state and its log index, as the consensus layer publishes them.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// Log index of the last entry that was applied; 0 before the first.
    pub index: u64,
    /// The state after it.
    pub state: Arc<State>,
}

#[cfg(test)]
pub(crate) mod tests;
