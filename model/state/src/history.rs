//! Configuration history: the revisions that users' writes leave behind.
//!
//! A revision is a reverse delta: it holds the objects as they were before the change. What they became is in the next revision that
//! changes them, or in the current state. So creating an object costs only its key, and no object is stored twice.

mod manifests;
mod unconfirmed;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use guideway_resources::generated::generator;
use guideway_resources::kind::Kind;
use guideway_resources::meta::UnixMillis;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey, spec_equal};
use guideway_resources::parts;
use guideway_resources::resource::{Blob, Secret, SubjectKind};
use imbl::Vector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::manifests::comparable_manifests;
pub use self::unconfirmed::{Frontend, PendingRevision, RemovedFrontend, Safeguards, Unconfirmed};

/// Marks the objects that are mirrored from Kubernetes.
const MIRROR_LABEL: &str = "guideway.dev/kubernetes-source";

/// kubectl's copy of the manifest; it is bookkeeping, not configuration.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Who made a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Author {
    /// The user whose permissions applied.
    pub user: String,
    /// The authenticated user, if they impersonated `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impersonator: Option<String>,
}

/// One atomic change of the configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Revision {
    /// Rises by one from 1; unrelated to `resourceVersion`.
    pub number: u64,
    /// When it was committed.
    pub time: UnixMillis,
    /// The author of the change.
    pub author: Author,
    /// The revision that it restored, if it was a rollback.
    pub rollback_to: Option<u64>,
    /// The changed objects, in key order.
    pub changes: Vec<ObjectChange>,
    /// Whether it exceeded [`History::BYTES_KEPT`]. It then names only its first objects, without their contents.
    pub truncated: bool,
    /// Its length as JSON, stored so that loading a snapshot does not encode it again.
    pub(crate) bytes: usize,
}

/// One object's change in a revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectChange {
    /// The object.
    pub key: ObjectKey,
    /// The type of change.
    pub action: Action,
    /// The object before the change, without its status. A Secret stays encrypted. From level 13 on, the history omits it if
    /// [`ObjectChange::part_of`] is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Object>,
    /// The floating addresses of a Gateway that was deleted, or whose `spec.addresses` changed. The allocator prefers them when that is undone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// The name of the ExposedService whose change in the same revision stands for this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<String>,
}

/// The type of a change to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Action {
    /// The object is created.
    Created,
    /// The object is modified.
    Configured,
    /// The object is deleted.
    Deleted,
}

/// The newest revisions, without gaps.
#[derive(Clone, Debug, Default)]
pub struct History {
    revisions: Vector<Arc<Revision>>,
    bytes: usize,
    pub(crate) unconfirmed: Unconfirmed,
}

impl Revision {
    /// Its length as JSON.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it deletes a Backend.
    pub fn deletes_backend(&self) -> bool {
        let mut changes = self.changes.iter();
        changes.any(|change| change.key.kind == Kind::Backend && change.action == Action::Deleted)
    }

    /// The index of an object in `changes`.
    pub fn position_of(&self, key: &ObjectKey) -> Option<usize> {
        self.changes.binary_search_by(|change| change.key.cmp(key)).ok()
    }
}

impl ObjectChange {
    /// The object that the user changed: this one, or its ExposedService.
    pub fn subject(&self) -> ObjectKey {
        match &self.part_of {
            Some(service) => Name::new(&self.key.namespace, service).key(Kind::ExposedService),
            None => self.key.clone(),
        }
    }

    /// Like [`ObjectChange::subject`], but also for an object that has become a part or ceased to be one. `current` is the object now.
    pub(crate) fn unit(&self, current: Option<&Object>) -> ObjectKey {
        let owner = self.before.iter().chain(current).find_map(parts::owner);
        owner.unwrap_or_else(|| self.subject())
    }
}

impl Action {
    /// The action that turns `before` into `after`; `None` if they have the same configuration.
    pub fn between(before: Option<&Object>, after: Option<&Object>) -> Option<Action> {
        match (before, after) {
            (None, None) => None,
            (None, Some(_)) => Some(Action::Created),
            (Some(_), None) => Some(Action::Deleted),
            (Some(before), Some(after)) => (!same_configuration(before, after)).then_some(Action::Configured),
        }
    }
}

impl History {
    /// Maximum number of revisions; the oldest is dropped beyond it.
    pub const REVISIONS_KEPT: usize = 1000;

    /// Maximum JSON size of all revisions, which snapshots include; the oldest are dropped beyond it.
    pub const BYTES_KEPT: usize = 8 * 1024 * 1024;

    /// The revisions, oldest first.
    pub fn revisions(&self) -> impl DoubleEndedIterator<Item = &Arc<Revision>> {
        self.revisions.iter()
    }

    /// The revisions, preceded by the older ones that are kept only because they await confirmation.
    pub fn with_pending(&self) -> impl DoubleEndedIterator<Item = &Arc<Revision>> {
        let pending = self.unconfirmed.pending().map(|pending| &pending.revision);
        let dropped = pending.filter(|revision| self.get(revision.number).is_none());
        dropped.chain(self.revisions())
    }

    /// The changes that await confirmation.
    pub fn unconfirmed(&self) -> &Unconfirmed {
        &self.unconfirmed
    }

    /// The revisions after `number`, oldest first.
    pub fn after(&self, number: u64) -> impl Iterator<Item = &Arc<Revision>> {
        self.revisions().skip_while(move |revision| revision.number <= number)
    }

    /// One revision.
    pub fn get(&self, number: u64) -> Option<&Arc<Revision>> {
        self.revisions.get(self.position(number)?)
    }

    /// Number of the newest revision; 0 before the first.
    pub fn latest(&self) -> u64 {
        self.revisions.back().map_or(0, |revision| revision.number)
    }

    /// The revisions whose configuration can be reconstructed. Revision 0 is the configuration before the first change.
    pub fn restorable(&self) -> RangeInclusive<u64> {
        let oldest = match self.revisions.front() {
            Some(first) if first.truncated => first.number,
            Some(first) => first.number.saturating_sub(1),
            None => 0,
        };
        oldest..=self.latest()
    }

    /// Length of all revisions as JSON.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Every earlier version of a Secret, with the number of the revision that holds it.
    pub fn secrets(&self) -> impl Iterator<Item = (u64, &Arc<Secret>)> {
        self.with_pending().flat_map(|revision| {
            revision.changes.iter().filter_map(move |change| match &change.before {
                Some(Object::Secret(secret)) => Some((revision.number, secret)),
                _ => None,
            })
        })
    }

    /// Appends the next revision, and drops what exceeds the limits.
    pub(crate) fn push(&mut self, revision: Arc<Revision>) {
        if revision.truncated {
            // Earlier deltas cannot be applied without this one.
            (self.revisions, self.bytes) = (Vector::new(), 0);
        }
        self.bytes = self.bytes.saturating_add(revision.bytes);
        self.revisions.push_back(revision);
        while self.revisions.len() > History::REVISIONS_KEPT
            || (self.bytes > History::BYTES_KEPT && self.revisions.len() > 1)
        {
            let dropped = self.revisions.pop_front().map_or(0, |dropped| dropped.bytes);
            self.bytes = self.bytes.saturating_sub(dropped);
        }
    }

    /// Replaces the ciphertext of a Secret in a revision, if that revision is still kept.
    pub(crate) fn reseal(&mut self, number: u64, key: &ObjectKey, envelope: &Blob) {
        let kept = self
            .position(number)
            .and_then(|position| self.revisions.get_mut(position));
        let pending = self.unconfirmed.pending.get_mut(&number);
        for revision in kept.into_iter().chain(pending.map(|pending| &mut pending.revision)) {
            if let Some(found) = revision.position_of(key)
                && let Some(Object::Secret(secret)) = &mut Arc::make_mut(revision).changes[found].before
                && let Some(sealed) = &mut Arc::make_mut(secret).sealed
            {
                sealed.envelope = envelope.clone();
            }
        }
    }

    fn position(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.revisions.front()?.number)?).ok()
    }
}

/// Each changed object as it was before the first of these changes; `None` if it did not exist.
pub fn originals<'a>(changes: impl Iterator<Item = &'a ObjectChange>) -> BTreeMap<&'a ObjectKey, Option<&'a Object>> {
    let mut originals = BTreeMap::new();
    for change in changes {
        originals.entry(&change.key).or_insert(change.before.as_ref());
    }
    originals
}

/// The order in which a rollback writes objects. Deletes come early, because they free ports, addresses and quota. Restrictions come
/// late, because objects may predate them. A service precedes its parts, which take its UID.
pub fn rollback_rank(kind: Kind, deletes: bool) -> u8 {
    match (kind, deletes) {
        (Kind::Namespace, true) => 6,
        (Kind::IpAddressPool, true) => 1,
        (_, true) => 0,
        (Kind::Namespace | Kind::IpAddressPool, false) => 2,
        (Kind::ExposedService, false) => 3,
        (Kind::ResourceQuota | Kind::ExposurePolicy | Kind::Drain, false) => 5,
        (_, false) => 4,
    }
}

/// Whether an object is users' configuration, and not generated by the cluster or mirrored from Kubernetes. Bans are left out:
/// programs write them often enough to displace every other revision, and a rollback must not lift one, or restore one without its Gateway. Rebalances are
/// left out because a rollback would run one again.
pub fn is_recorded(object: &Object) -> bool {
    !matches!(object.kind(), Kind::Ban | Kind::Rebalance)
        && !is_generated(object)
        && !object.meta().labels.contains_key(MIRROR_LABEL)
}

/// Whether one write changes an object that no rollback touches: a Drain, an API token or the binding of one. The exception is a Drain that
/// goes with its Backend, because undoing that must not send traffic to a drained server.
pub fn is_operation(key: &ObjectKey, [before, after]: [Option<&Object>; 2], deletes_backend: bool) -> bool {
    match key.kind {
        Kind::Drain => !(deletes_backend && before.is_some()),
        Kind::ApiToken => true,
        Kind::RoleBinding | Kind::ClusterRoleBinding => {
            key.name.starts_with("token-") && before.into_iter().chain(after).all(binds_only_its_token)
        }
        _ => false,
    }
}

/// Whether an object is a binding as `guideway token create --role` makes it. Its label is no evidence, because any writer can set that.
pub fn binds_only_its_token(object: &Object) -> bool {
    let subjects = match object {
        Object::RoleBinding(binding) => &binding.subjects,
        Object::ClusterRoleBinding(binding) => &binding.subjects,
        _ => return false,
    };
    match (object.meta().name.strip_prefix("token-"), subjects.as_slice()) {
        (Some(id), [subject]) => subject.kind == SubjectKind::Group && subject.name == format!("token:{id}"),
        _ => false,
    }
}

/// Whether the cluster writes an object itself.
pub fn is_generated(object: &Object) -> bool {
    object.kind() == Kind::FloatingAddress || object.is_acme_secret() || generator(object.meta()).is_some()
}

/// Whether two versions differ at most in status and in the metadata that the server maintains.
fn same_configuration(one: &Object, other: &Object) -> bool {
    fn annotations(object: &Object) -> impl Iterator<Item = (&String, &String)> {
        let all = object.meta().annotations.iter();
        all.filter(|(name, _)| *name != LAST_APPLIED)
    }
    // The annotations of an encrypted Secret are in its ciphertext, which a write keeps if it changes nothing.
    if let (Object::Secret(one), Object::Secret(other)) = (one, other)
        && one.sealed != other.sealed
    {
        return false;
    }
    let (a, b) = (one.meta(), other.meta());
    (&a.labels, &a.finalizers, &a.owner_references) == (&b.labels, &b.finalizers, &b.owner_references)
        && annotations(one).eq(annotations(other))
        && spec_equal(one, other)
}
