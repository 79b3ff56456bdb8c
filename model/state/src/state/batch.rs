//! Tracks the objects that a command modifies, and assigns their revisions.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::object::{Object, ObjectKey};

use super::roles::affects_access;
use super::{Change, ChangeKind, State};

/// The objects that a command has modified so far, with their previous versions.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// Keys in the order in which they were first touched: the order of their revisions.
    order: Vec<ObjectKey>,
    before: BTreeMap<ObjectKey, Option<Object>>,
    /// Objects that get a new version even if they are unchanged.
    forced: BTreeSet<ObjectKey>,
    /// The length of the prefix of `order` that has been reconciled.
    settled: usize,
    /// If set, the Gateways and ListenerSets whose counts of routes are out of date. Deriving the status of one takes as long as many
    /// commands, so that is done once for a group of commands.
    pub(super) recounted: Option<BTreeSet<ObjectKey>>,
}

impl Batch {
    /// A batch for one command of a group.
    pub(super) fn with_recounted(recounted: Option<BTreeSet<ObjectKey>>) -> Batch {
        Batch {
            recounted,
            ..Batch::default()
        }
    }

    /// The modified objects that are not reconciled yet, with their previous versions.
    pub(super) fn touched(&self) -> Vec<(ObjectKey, Option<Object>)> {
        let with_before = |key: &ObjectKey| (key.clone(), self.before.get(key).cloned().flatten());
        self.order.iter().skip(self.settled).map(with_before).collect()
    }

    /// Every modified object with its previous version, in key order.
    pub(super) fn originals(&self) -> impl Iterator<Item = (&ObjectKey, Option<&Object>)> {
        self.before.iter().map(|(key, before)| (key, before.as_ref()))
    }

    /// The previous version of an object that was modified.
    pub(super) fn original(&self, key: &ObjectKey) -> Option<&Object> {
        self.before.get(key)?.as_ref()
    }

    /// Whether an object was created, modified or deleted.
    pub(super) fn has_touched(&self, key: &ObjectKey) -> bool {
        self.before.contains_key(key)
    }

    /// Merges the already reconciled batch of another command in the same proposal.
    pub(super) fn absorb(&mut self, mut other: Batch) {
        for key in other.order {
            let before = other.before.remove(&key).flatten();
            self.touch(&key, before.as_ref());
        }
        self.forced.append(&mut other.forced);
        self.settled = self.order.len();
    }

    fn touch(&mut self, key: &ObjectKey, before: Option<&Object>) {
        if !self.before.contains_key(key) {
            self.order.push(key.clone());
            self.before.insert(key.clone(), before.cloned());
        }
    }
}

impl State {
    /// Stores an object, and records the previous version in `batch`.
    pub(super) fn put(&mut self, batch: &mut Batch, object: Object) {
        let key = object.key();
        batch.touch(&key, self.objects.get(&key));
        self.objects.insert(key, object);
    }

    /// Removes an object, remembering it in `batch`.
    pub(super) fn remove(&mut self, batch: &mut Batch, key: &ObjectKey) {
        batch.touch(key, self.objects.get(key));
        self.objects.remove(key);
    }

    /// Gives an object a new version even if it is unchanged.
    pub(super) fn force(&mut self, batch: &mut Batch, key: &ObjectKey) {
        if let Some(object) = self.objects.get(key) {
            batch.touch(key, Some(object));
            batch.forced.insert(key.clone());
        }
    }

    /// Assigns a revision and a watch event to each changed object, in order of first modification. Returns the
    /// requested objects, using the last version of deleted ones.
    pub(super) fn commit(&mut self, mut batch: Batch, wanted: &BTreeSet<ObjectKey>) -> BTreeMap<ObjectKey, Object> {
        let mut answers = BTreeMap::new();
        for key in std::mem::take(&mut batch.order) {
            let before = batch.before.remove(&key).flatten();
            let forced = batch.forced.contains(&key);
            if let Some(settled) = self.commit_one(&key, before, forced)
                && wanted.contains(&key)
            {
                answers.insert(key, settled);
            }
        }
        answers
    }

    fn commit_one(&mut self, key: &ObjectKey, before: Option<Object>, forced: bool) -> Option<Object> {
        let (kind, mut object) = match (before.as_ref(), self.objects.get(key)) {
            (None, None) => return None,
            (Some(before), Some(now)) if before == now && !forced => return Some(now.clone()),
            (None, Some(now)) => (ChangeKind::Added, now.clone()),
            (Some(_), Some(now)) => (ChangeKind::Modified, now.clone()),
            (Some(before), None) => (ChangeKind::Deleted, before.clone()),
        };
        self.revision += 1;
        object.meta_mut().resource_version = self.revision;
        if kind != ChangeKind::Deleted {
            self.objects.insert(key.clone(), object.clone());
        }
        if affects_access(key.kind) {
            self.access_revision = self.revision;
        }
        let change = Change {
            revision: self.revision,
            kind,
            object: object.clone(),
            before,
        };
        self.changes.push(change, self.time);
        Some(object)
    }
}
