//! Computes the writes that restore a revision, and the changes to skip.

use std::sync::Arc;

use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::validate_update;
use guideway_resources::sealing::{self, Sealer};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::command::Part;
use guideway_state::history::{Action, ObjectChange, Revision, is_generated, is_operation, is_recorded};
use guideway_state::{Command, State};
use guideway_status::condition::enumerate;
use uuid::Uuid;

use super::services::{self, Originals, Undone};
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::revisions::visibility::Visibility;
use crate::resources::revisions::{decrypted_if_possible, difference};
use crate::resources::types::revision::RollbackStatus;

/// Objects in one rollback, in which the parts of a service count in its place; a larger one is refused with 422. Every node applies them while other writes wait.
const MAX_OBJECTS: usize = 15_000;

const HIDDEN_REVISIONS: &str = "revisions that you may not read are not undone";

/// The revision numbers in a Rollback's `spec`.
#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) to: Option<u64>,
    pub(super) from: Option<u64>,
    pub(super) only: Option<u64>,
}

/// One write; a Secret in it is not encrypted yet.
pub(super) struct Step {
    pub(super) key: ObjectKey,
    pub(super) command: Command,
}

/// The writes, and their description for the caller.
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) status: RollbackStatus,
}

/// Plans the Rollback of this name. It undoes the revisions that the caller sees, so a tenant's rollback leaves other
/// tenants alone.
pub(super) fn plan(
    state: &State,
    (target, name): (&Target, &str),
    request: Request,
    (sealer, now): (&dyn Sealer, UnixMillis),
) -> Result<Plan, Status> {
    let invalid = |message: String| {
        let cause = Cause {
            field: request.only.map_or("spec.toRevision", |_| "spec.revision").to_owned(),
            reason: CauseReason::FieldValueInvalid,
            message,
        };
        Status::invalid(&target.resource, name, vec![cause])
    };
    let mut visibility = Visibility::new(state, &target.caller.user);
    let latest = visibility.latest().unwrap_or(0);
    if let Some(from) = request.from.filter(|from| *from != latest) {
        let reason = format!("the latest revision is {latest}, not {from}; review the new changes and try again");
        return Err(Status::conflict(&target.resource, name, &reason));
    }
    if let Some(only) = request.only
        && state
            .history()
            .get(only)
            .is_none_or(|revision| visibility.changes(revision).is_empty())
    {
        return Err(invalid(format!(
            "revision {only} is not in the history, or you may not read it"
        )));
    }
    let to = restored_revision(state, &mut visibility, request).map_err(invalid)?;
    let mut plan = Plan {
        steps: Vec::new(),
        status: RollbackStatus {
            from_revision: latest,
            to_revision: to,
            changes: Vec::new(),
            skipped: Vec::new(),
        },
    };
    let wanted = plan.undone(state, &mut visibility, request.only)?;
    for (key, original) in &wanted {
        let original = original.as_ref().map(|object| decrypted(object, sealer));
        let original = original.transpose().map_err(invalid)?;
        let current = state.get(key).map(|object| decrypted_if_possible(object, sealer));
        if key.kind == Kind::Namespace && original.is_none() && keeps_objects(state, &key.name, &wanted) {
            plan.skip(key, "it contains objects that this rollback does not delete");
        } else if original
            .as_ref()
            .is_some_and(|original| is_obsolete(original, current.is_some(), now))
        {
            plan.skip(key, "it has ended, or was created again");
        } else if let Some(status) = original
            .as_ref()
            .and_then(|object| access_refusal(state, target, object))
        {
            plan.skip(key, status.message());
        } else {
            plan.restore(key, current.as_ref(), original);
        }
        if plan.status.changes.len() > MAX_OBJECTS {
            return Err(invalid(format!(
                "the rollback would change more than {MAX_OBJECTS} objects; roll back to a later revision first"
            )));
        }
    }
    plan.check_does_something()?;
    Ok(plan)
}

/// The revision whose configuration a request restores, or why there is none.
fn restored_revision<'a>(state: &'a State, visibility: &mut Visibility<'a>, request: Request) -> Result<u64, String> {
    let undone = request.only.or_else(|| latest_of_configuration(state, visibility));
    let to = request.to.or(undone.and_then(|number| number.checked_sub(1)));
    let to = to.ok_or("the history has no change that you may read")?;
    let kept = state.history().restorable();
    if !kept.contains(&to) {
        let (oldest, newest) = kept.into_inner();
        return Err(format!(
            "revision {to} is not in the history; choose one from {oldest} to {newest}"
        ));
    }
    Ok(to)
}

/// The last revision in which the caller sees more than operations.
fn latest_of_configuration<'a>(state: &'a State, visibility: &mut Visibility<'a>) -> Option<u64> {
    let mut revisions = state.history().revisions().rev();
    let found =
        revisions.find(|revision| !without_operations(state, revision, visibility.changes(revision)).is_empty());
    found.map(|revision| revision.number)
}

/// Revisions from before level 12 have operations too.
fn without_operations<'a>(
    state: &State,
    revision: &Revision,
    mut changes: Vec<&'a ObjectChange>,
) -> Vec<&'a ObjectChange> {
    let deletes_backend = revision.deletes_backend();
    changes.retain(|change| {
        !is_operation(
            &change.key,
            [change.before.as_ref(), state.get(&change.key)],
            deletes_backend,
        )
    });
    changes
}

impl Plan {
    /// A rollback that skips every object must not report success.
    fn check_does_something(&self) -> Result<(), Status> {
        let skipped = Vec::from_iter(self.status.skipped.iter().filter(|note| *note != HIDDEN_REVISIONS));
        if self.steps.is_empty() && !skipped.is_empty() {
            return Err(Status::collision(format!(
                "nothing can be rolled back: {}",
                enumerate(&skipped, "; ")
            )));
        }
        Ok(())
    }

    /// The objects that the undone revisions changed. A revision is undone as a whole or not at all, except that `only`
    /// leaves the objects that later revisions have changed again.
    fn undone<'a>(
        &mut self,
        state: &'a State,
        visibility: &mut Visibility<'a>,
        only: Option<u64>,
    ) -> Result<Originals, Status> {
        let (mut changes, mut has_hidden) = (Vec::new(), false);
        for revision in state.history().after(self.status.to_revision) {
            if only.is_some_and(|only| revision.number > only) {
                let is_changed_again = |undone: &mut Undone<'_>| {
                    let service = state.get(&undone.change.key).and_then(parts::owner);
                    let mut keys = [undone.change.key.clone(), undone.change.subject()]
                        .into_iter()
                        .chain(service);
                    keys.any(|key| revision.position_of(&key).is_some())
                };
                for Undone { change, .. } in changes.extract_if(.., is_changed_again) {
                    if change.part_of.is_none() {
                        let reason = format!("revision {} has changed it since", revision.number);
                        self.skip(&change.key, &reason);
                    }
                }
                continue;
            }
            let visible = visibility.changes(revision);
            if !visible.is_empty() && visible.len() < revision.changes.len() {
                return Err(Status::forbidden(format!(
                    "cannot undo revision {}: it also changed objects that you may not read; ask an administrator",
                    revision.number
                )));
            }
            has_hidden |= visible.is_empty();
            let undone = without_operations(state, revision, visible).into_iter();
            changes.extend(undone.map(|change| Undone {
                revision: revision.number,
                change,
            }));
        }
        if has_hidden {
            self.status.skipped.push(HIDDEN_REVISIONS.to_owned());
        }
        let (originals, skipped) = services::originals(state, &changes);
        for (service, reason) in skipped {
            self.skip(&service, &reason);
        }
        Ok(originals)
    }

    fn restore(&mut self, key: &ObjectKey, current: Option<&Object>, original: Option<Object>) {
        if Action::between(current, original.as_ref()).is_none() {
            return;
        }
        if current.is_some_and(|current| !is_recorded(current)) {
            return self.skip(key, "it is now generated, or mirrored from Kubernetes");
        }
        if let Some(change) = difference(key, current, original.as_ref()) {
            self.status.changes.push(change);
            for command in commands(current, original) {
                let key = key.clone();
                self.steps.push(Step { key, command });
            }
        }
    }

    fn skip(&mut self, key: &ObjectKey, reason: &str) {
        self.status.skipped.push(format!("{key}: {reason}"));
    }
}

/// Whether a Ban or a Drain that was deleted with its service is not to be restored.
fn is_obsolete(original: &Object, exists: bool, now: UnixMillis) -> bool {
    match original {
        Object::Ban(ban) => exists || ban.has_expired(now),
        Object::Drain(_) => exists,
        _ => false,
    }
}

/// Why the caller may not restore an object that grants access. The rest of the rollback does not depend on it.
fn access_refusal(state: &State, rollback: &Target, object: &Object) -> Option<Status> {
    let (key, current) = (object.key(), state.get(&object.key()));
    let grants_access = matches!(
        key.kind,
        Kind::RoleBinding | Kind::ClusterRoleBinding | Kind::OidcProvider
    );
    if !grants_access || Action::between(current, Some(object)).is_none() {
        return None;
    }
    let target = rollback.of(&key);
    let (verb, name) = if current.is_some() {
        (Verb::Update, target.name())
    } else {
        (Verb::Create, "")
    };
    let allowed = authorization::check_in(state, &target, verb.as_str(), name);
    allowed
        .and_then(|()| authorization::check_grant(state, &target, object))
        .err()
}

/// The commands that turn `current` into `original`. An object whose immutable fields differ is deleted and created
/// again.
fn commands(current: Option<&Object>, original: Option<Object>) -> Vec<Command> {
    let expected = current.map(|current| current.meta().resource_version);
    let uid = current.map(|current| current.meta().uid.clone());
    match (current, original) {
        (Some(current), Some(object)) if validate_update(current, &object).is_empty() => vec![Command::Replace {
            object,
            part: Part::Main,
            expected,
            uid,
        }],
        (current, original) => {
            let delete = current.map(|current| Command::Delete {
                key: current.key(),
                expected,
                uid,
            });
            let create = original.map(|object| Command::Create {
                object,
                uid: Uid(Uuid::new_v4().to_string()),
            });
            delete.into_iter().chain(create).collect()
        }
    }
}

/// Whether deleting a namespace would take objects with it that the rollback does not delete. Generated ones go with
/// their Service.
fn keeps_objects(state: &State, namespace: &str, wanted: &Originals) -> bool {
    let kinds = Kind::all().filter(|kind| kind.info().namespaced);
    let mut contents = kinds.flat_map(|kind| state.list(kind, Some(namespace), None));
    let is_deleted = |object: &Object| is_recorded(object) && wanted.contains_key(&state.subject_of(&object.key()));
    contents.any(|object| !is_generated(object) && !is_deleted(object))
}

fn decrypted(object: &Object, sealer: &dyn Sealer) -> Result<Object, String> {
    let Object::Secret(secret) = object else {
        return Ok(object.clone());
    };
    match sealing::open(secret, sealer) {
        Ok(plaintext) => Ok(Object::Secret(Arc::new(plaintext))),
        Err(error) => Err(format!("the earlier version of {error}; choose a later revision")),
    }
}
