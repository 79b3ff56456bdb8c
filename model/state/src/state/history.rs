//! Records users' writes as revisions.

use std::sync::Arc;

use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::{Kind, level, parts};
use imbl::ordmap::DiffItem;

use super::batch::Batch;
use super::changes::json_bytes;
use super::{State, subresources};
use crate::history::{Action, Author, History, ObjectChange, Revision, is_operation, is_recorded};

/// Objects that a truncated revision names.
const TRUNCATED_CHANGES: usize = 1000;

impl State {
    /// The configuration history.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Whether a new revision holds the earlier versions of parts.
    pub fn history_has_parts(&self) -> bool {
        self.level < level::READ_ONLY_PARTS
    }

    /// The objects whose configuration differs from that in an earlier state, each before and after.
    pub fn configuration_changes_since<'a>(
        &'a self,
        before: &'a State,
    ) -> impl Iterator<Item = (Option<&'a Object>, Option<&'a Object>)> {
        let versions = before.objects.diff(&self.objects).map(|difference| match difference {
            DiffItem::Add(_, new) => (None, Some(new)),
            DiffItem::Update { old, new } => (Some(old.1), Some(new.1)),
            DiffItem::Remove(_, old) => (Some(old), None),
        });
        versions.filter(|(old, new)| Action::between(*old, *new).is_some())
    }

    /// Adds a revision if a command has changed the configuration. Returns it with the earlier versions of the parts, which a rollback
    /// at a deadline needs. The history has them only below level 13, since the API derives them from their service.
    pub(super) fn record_revision(
        &mut self,
        batch: &Batch,
        author: Author,
        rollback_to: Option<u64>,
    ) -> Option<Arc<Revision>> {
        let changes = self.recorded_changes(batch);
        if changes.is_empty() {
            return None;
        }
        let revision = Revision {
            number: self.history.latest() + 1,
            time: self.time,
            author,
            rollback_to,
            changes,
            truncated: false,
            bytes: 0,
        };
        let has_units = self.level >= level::READ_ONLY_PARTS;
        let unit_of = |change: &ObjectChange| has_units.then(|| change.unit(self.objects.get(&change.key)));
        self.history.unconfirmed.supersede(&revision, unit_of);
        let has_parts = revision.changes.iter().any(|change| change.part_of.is_some());
        if self.history_has_parts() || !has_parts {
            let revision = Arc::new(bounded(revision));
            self.history.push(Arc::clone(&revision));
            return Some(revision);
        }
        self.history.push(Arc::new(bounded(without_parts(revision.clone()))));
        Some(Arc::new(revision))
    }

    fn recorded_changes(&self, batch: &Batch) -> Vec<ObjectChange> {
        let deletes_backend = self.has_deleted_backend(batch);
        let changes = batch.originals().filter_map(|(key, before)| {
            let after = self.objects.get(key);
            if !before.into_iter().chain(after).all(is_recorded) && !self.is_ban_of_deleted_gateway(batch, key) {
                return None;
            }
            if self.level >= level::CHECKED_CHANGES && is_operation(key, [before, after], deletes_backend) {
                return None;
            }
            let part_of = self.changed_service(batch, before, after);
            // The request to renew a certificate, or a new expansion of the same service.
            let stays_part = before
                .into_iter()
                .chain(after)
                .all(|version| self.service_of(version).is_some());
            if self.level >= level::READ_ONLY_PARTS && stays_part && part_of.is_none() {
                return None;
            }
            Some(ObjectChange {
                action: Action::between(before, after)?,
                key: key.clone(),
                before: before.cloned().map(subresources::with_fresh_status),
                addresses: self.addresses_to_remember(before, after),
                part_of,
            })
        });
        changes.collect()
    }

    pub(super) fn has_deleted_backend(&self, batch: &Batch) -> bool {
        let mut originals = batch.originals();
        originals.any(|(key, before)| key.kind == Kind::Backend && before.is_some() && !self.objects.contains_key(key))
    }

    /// The name of the service that owns both versions of an object, if the batch has changed that service too.
    fn changed_service(&self, batch: &Batch, before: Option<&Object>, after: Option<&Object>) -> Option<String> {
        let mut owners = before.into_iter().chain(after).map(parts::owner);
        let service = owners.next()??;
        if !owners.all(|owner| owner.as_ref() == Some(&service)) || !batch.has_touched(&service) {
            return None;
        }
        Action::between(batch.original(&service), self.get(&service))?;
        Some(service.name)
    }

    /// Whether a batch has deleted a Ban together with one of its Gateways. Undoing that must not let the banned clients in.
    pub(super) fn is_ban_of_deleted_gateway(&self, batch: &Batch, key: &ObjectKey) -> bool {
        let is_deleted = |key: &ObjectKey| batch.original(key).is_some() && !self.objects.contains_key(key);
        let Some(Object::Ban(ban)) = batch.original(key) else {
            return false;
        };
        self.level >= level::BANS_OF_SERVICES && is_deleted(key) && ban.gateways().any(|gateway| is_deleted(&gateway))
    }
}

/// A revision with its size, and truncated if that exceeds the whole history's.
pub(super) fn bounded(mut revision: Revision) -> Revision {
    revision.bytes = 0;
    revision.bytes = json_bytes(&revision);
    if revision.bytes > History::BYTES_KEPT {
        revision.truncated = true;
        revision.changes.truncate(TRUNCATED_CHANGES);
        revision.changes.shrink_to_fit();
        revision.changes.iter_mut().for_each(|change| change.before = None);
        revision.bytes = json_bytes(&revision);
    }
    revision
}

/// A revision that only names the parts. A Gateway that has lost addresses stays, because the allocator compares its request.
fn without_parts(mut revision: Revision) -> Revision {
    for change in &mut revision.changes {
        if change.part_of.is_some() && change.addresses.is_empty() {
            change.before = None;
        }
    }
    revision
}

#[cfg(test)]
mod tests;
