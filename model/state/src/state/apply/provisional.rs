//! Writes that await confirmation, and their rollback at the deadline.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::Uid;
use guideway_resources::object::{Object, ObjectKey, validate_update};

use super::Effect;
use crate::command::{Command, Part};
use crate::history::{
    Action, Author, ObjectChange, Safeguards, Unconfirmed, is_generated, is_operation, rollback_rank,
};
use crate::outcome::Refusal;
use crate::state::batch::Batch;
use crate::state::{State, history};

/// The author of a rollback at a deadline.
const AUTHOR: &str = "system:rollback";

/// Passes over the objects of a rollback. One that is refused may be admitted once the others are restored.
const PASSES: usize = 4;

impl State {
    pub(super) fn execute_provisional(
        &mut self,
        batch: &mut Batch,
        author: Author,
        safeguards: Safeguards,
        command: Command,
    ) -> Result<Effect, Refusal> {
        let (mut next, mut own) = (self.clone(), Batch::default());
        let effect = next.execute_and_reconcile(command, &mut own)?;
        let has_deadline = safeguards.confirm_within_ms.is_some();
        if has_deadline {
            self.check_reversible(&next, &own)?;
        }
        if let Some(mut revision) = next.record_revision(&own, author, None) {
            if has_deadline && self.level >= level::READ_ONLY_PARTS {
                revision = Arc::new(history::bounded(Arc::unwrap_or_clone(revision)));
            }
            next.history.unconfirmed.add(&revision, safeguards);
            if has_deadline {
                check_limits(&next.history.unconfirmed, &revision.author)?;
            }
        }
        *self = next;
        batch.absorb(own);
        Ok(effect)
    }

    fn check_reversible(&self, next: &State, batch: &Batch) -> Result<(), Refusal> {
        let deletes_backend = next.has_deleted_backend(batch);
        for (key, before) in batch.originals() {
            let Some(action) = Action::between(before, next.get(key)) else {
                continue;
            };
            // Access that came back by itself could be hidden from an administrator who wants to revoke it.
            let grants_access = matches!(key.kind, Kind::ApiToken | Kind::RoleBinding | Kind::ClusterRoleBinding);
            let is_unrecorded =
                self.level >= level::CHECKED_CHANGES && is_operation(key, [before, next.get(key)], deletes_backend);
            let verb = if self.level < level::COMMANDS_IN_MESSAGES {
                "run"
            } else {
                "use"
            };
            let message = match self.history.unconfirmed.revision_of(key) {
                Some(number) => format!(
                    "its change in revision {number} awaits confirmation; first {verb} `guideway confirm {number}` or `guideway \
                     rollback --only {number}`"
                ),
                None if next.is_ban_of_deleted_gateway(batch, key) => continue,
                None if is_unrecorded => {
                    "an automatic rollback does not undo Drains, tokens or their role bindings; change it without confirmWithin"
                        .to_owned()
                }
                None if key.kind == Kind::OidcProvider && action != Action::Created => {
                    "an automatic rollback does not restore OIDCProviders; change it without confirmWithin".to_owned()
                }
                None if key.kind == Kind::Ban || (grants_access && action != Action::Created) => {
                    "an automatic rollback does not restore Bans, tokens or role bindings; change it without confirmWithin"
                        .to_owned()
                }
                None if key.kind == Kind::Rebalance => {
                    "a rollback cannot reopen connections; create or delete a Rebalance without confirmWithin"
                        .to_owned()
                }
                None if action == Action::Configured && before.is_some_and(Object::is_acme_secret) => {
                    "a rollback does not restore a Secret from ACME; change it without confirmWithin".to_owned()
                }
                None => continue,
            };
            let key = key.clone();
            return Err(Refusal::Forbidden { key, message });
        }
        Ok(())
    }

    pub(super) fn confirm(&mut self, revisions: &[u64]) -> Result<(), Refusal> {
        let unconfirmed = &mut self.history.unconfirmed;
        for &number in revisions {
            if unconfirmed.get(number).is_none() && unconfirmed.removed.iter().all(|one| one.revision != number) {
                return Err(Refusal::NotPending(number));
            }
        }
        revisions.iter().for_each(|number| unconfirmed.confirm(*number));
        Ok(())
    }

    /// Restores every object and every whole service that it can, because one refusal must not keep a service down. The others stay pending, with the error.
    pub(super) fn roll_back(&mut self, batch: &mut Batch, number: u64) {
        let pending = self.history.unconfirmed.get(number).cloned();
        let Some(mut pending) = pending.filter(|pending| pending.deadline <= self.time && pending.failure.is_none())
        else {
            return;
        };
        self.history.unconfirmed.confirm(number);
        let changes = &mut Arc::make_mut(&mut pending.revision).changes;
        let mut units = in_units(std::mem::take(changes), |change| match self.level {
            level::READ_ONLY_PARTS.. => change.unit(self.get(&change.key)),
            _ => change.subject(),
        });
        for _ in 0..PASSES {
            pending.failure = None;
            units.retain(|unit| {
                let result = self.restore_all(batch, unit, number);
                result
                    .map_err(|refusal| pending.failure = Some(refusal.to_string()))
                    .is_err()
            });
        }
        changes.extend(units.into_iter().flatten());
        changes.sort_by(|one, other| one.key.cmp(&other.key));
        let author = Author {
            user: AUTHOR.to_owned(),
            impersonator: None,
        };
        let is_exact = number == self.history.latest() && pending.failure.is_none();
        self.record_revision(batch, author, is_exact.then(|| number - 1));
        if pending.failure.is_some() {
            self.history.unconfirmed.pending.insert(number, pending);
        }
    }

    /// Restores all of these objects or none.
    fn restore_all(&mut self, batch: &mut Batch, unit: &[ObjectChange], number: u64) -> Result<(), Refusal> {
        if let [only] = unit {
            return self.restore(batch, only, number);
        }
        let (mut next, mut own) = (self.clone(), Batch::default());
        unit.iter()
            .try_for_each(|change| next.restore(&mut own, change, number))?;
        *self = next;
        batch.absorb(own);
        Ok(())
    }

    fn restore(&mut self, batch: &mut Batch, change: &ObjectChange, number: u64) -> Result<(), Refusal> {
        let (key, expected, uid) = (change.key.clone(), None, None);
        let commands = match (self.get(&key), change.before.clone()) {
            // A rollback never replaces a certificate from ACME with an older one.
            (Some(current), _) if current.is_acme_secret() => return Ok(()),
            (current, Some(Object::Ban(ban))) if current.is_some() || ban.has_expired(self.time) => return Ok(()),
            (Some(_), Some(Object::Drain(_))) if self.level >= level::CHECKED_CHANGES => return Ok(()),
            (Some(current), Some(object)) if validate_update(current, &object).is_empty() => vec![Command::Replace {
                object,
                part: Part::Main,
                expected,
                uid,
            }],
            (Some(_), None) if key.kind == Kind::Namespace && self.has_contents(&key.name) => {
                let message = "it contains objects of later changes".to_owned();
                return Err(Refusal::Forbidden { key, message });
            }
            (current, original) => {
                let delete = current.map(|_| Command::Delete { key, expected, uid });
                let create = original.map(|object| Command::Create {
                    uid: restored_uid(&object, number),
                    object,
                });
                delete.into_iter().chain(create).collect()
            }
        };
        match self.execute_batch(commands, batch) {
            Err(Refusal::Together { refusal, .. }) => Err(*refusal),
            result => result.map(drop),
        }
    }

    fn has_contents(&self, namespace: &str) -> bool {
        let contents = self.contents_of(namespace);
        !contents.iter().filter_map(|key| self.get(key)).all(is_generated)
    }
}

/// The changes in the order of a rollback, with those of a service's parts beside that of the service.
fn in_units(mut changes: Vec<ObjectChange>, unit_of: impl Fn(&ObjectChange) -> ObjectKey) -> Vec<Vec<ObjectChange>> {
    let rank = |change: &ObjectChange| rollback_rank(change.key.kind, change.before.is_none());
    changes.sort_by_key(rank);
    let mut parts = BTreeMap::<ObjectKey, Vec<ObjectChange>>::new();
    for part in changes.extract_if(.., |change| unit_of(change) != change.key) {
        parts.entry(unit_of(&part)).or_default().push(part);
    }
    let mut units = Vec::new();
    for change in changes {
        let mut unit = parts.remove(&change.key).unwrap_or_default();
        unit.push(change);
        unit.sort_by_key(rank);
        units.push(unit);
    }
    units.extend(parts.into_values());
    units
}

/// The old UID with the revision's number as its last group. A Secret keeps its UID, to which its ciphertext is bound.
fn restored_uid(object: &Object, revision: u64) -> Uid {
    let old = &object.meta().uid;
    match object.kind() {
        Kind::Secret => old.clone(),
        _ => Uid(format!("{:.24}{revision:012x}", old.0)),
    }
}

fn check_limits(unconfirmed: &Unconfirmed, author: &Author) -> Result<(), Refusal> {
    let revisions = || unconfirmed.pending().map(|pending| &pending.revision);
    let own = || revisions().filter(|revision| revision.author.user == author.user);
    let sizes = own().map(|revision| if revision.truncated { usize::MAX } else { revision.bytes });
    let limits = [
        ("changes", revisions().count(), Unconfirmed::MAX_PENDING),
        ("changes by one user", own().count(), Unconfirmed::MAX_PENDING_PER_USER),
        (
            "bytes of one user's changes",
            sizes.fold(0, usize::saturating_add),
            Unconfirmed::MAX_BYTES_PER_USER,
        ),
    ];
    match limits.into_iter().find(|(_, used, limit)| used > limit) {
        Some((what, _, limit)) => Err(Refusal::TooMany {
            what: format!("{what} that await confirmation"),
            limit: limit as u64,
        }),
        None => Ok(()),
    }
}
