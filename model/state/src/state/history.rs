//! Records users' writes as revisions.

use std::sync::Arc;

use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::{Kind, level, parts};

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

    /// Adds a revision if a command has changed the configuration.
    pub(super) fn record_revision(&mut self, batch: &Batch, author: Author, rollback_to: Option<u64>) {
        let deletes_backend = self.has_deleted_backend(batch);
        let changes = batch.originals().filter_map(|(key, before)| {
            let after = self.objects.get(key);
            if !before.into_iter().chain(after).all(is_recorded) && !self.is_ban_of_deleted_gateway(batch, key) {
                return None;
            }
            if self.level >= level::CHECKED_CHANGES && is_operation(key, [before, after], deletes_backend) {
                return None;
            }
            Some(ObjectChange {
                action: Action::between(before, after)?,
                key: key.clone(),
                before: before.cloned().map(subresources::with_fresh_status),
                addresses: self.addresses_to_remember(before, after),
                part_of: self.changed_service(batch, before, after),
            })
        });
        let changes: Vec<ObjectChange> = changes.collect();
        if changes.is_empty() {
            return;
        }
        let mut revision = Revision {
            number: self.history.latest() + 1,
            time: self.time,
            author,
            rollback_to,
            changes,
            truncated: false,
            bytes: 0,
        };
        self.history.unconfirmed.supersede(&revision);
        revision.bytes = json_bytes(&revision);
        if revision.bytes > History::BYTES_KEPT {
            revision.truncated = true;
            revision.changes.truncate(TRUNCATED_CHANGES);
            revision.changes.shrink_to_fit();
            revision.changes.iter_mut().for_each(|change| change.before = None);
            revision.bytes = json_bytes(&revision);
        }
        self.history.push(Arc::new(revision));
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

#[cfg(test)]
mod tests;
