//! The status of a ChangeSet: its revision, its losses, and the objects whose rollout can be verified.

use std::collections::BTreeSet;

use guideway_resources::meta::Timestamp;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::history::is_generated;
use guideway_wire::change_set::{AppliedObject, ApplyResult, ChangeSetStatus};

use super::{Commit, Done, Written, rollout};
use crate::context::Server;
use crate::http::query::Freshness;
use crate::rest::dry_run::shortened;

/// `before` is the state against which the writes were planned. The routes that a replacement deletes are no losses.
pub(crate) async fn of(
    server: &Server,
    before: &State,
    (commit, is_replacement): (Commit<'_>, bool),
    written: &Written,
    objects: Vec<AppliedObject>,
) -> ChangeSetStatus {
    let mut losses = written.effect.losses.clone();
    if is_replacement {
        let deleted = deleted_routes(before, &written.done);
        losses.retain(|loss| {
            !loss
                .split_once(" stops serving")
                .is_some_and(|(route, _)| deleted.contains(route))
        });
    }
    let mut status = ChangeSetStatus {
        objects,
        losses: shortened(losses),
        ..ChangeSetStatus::default()
    };
    if commit.dry_run {
        return status;
    }
    let Some(index) = written.index else {
        // Applying a failed change again must not report success.
        let objects = written.done.iter().flat_map(|done| match done.object.kind() {
            Kind::ExposedService => before.parts_of(&done.object.key()),
            _ => vec![&done.object],
        });
        let with_routes = |object: &Object| {
            let routes = guideway_state::serving::routes_using(before, object);
            routes.into_iter().chain([object.key()])
        };
        let keys = objects
            .flat_map(with_routes)
            .filter(|key| rollout::may_get(before, commit.caller, key));
        let index = server.cluster.watch().borrow().index;
        status.rollout = Some(rollout::spec(index, &keys.collect(), None));
        return status;
    };
    let version = written
        .done
        .iter()
        .map(|done| done.object.meta().resource_version)
        .max();
    // The change is committed, so a node that lags omits these fields instead of failing the request.
    let Ok(after) = server.state(Freshness::NotOlderThan(version.unwrap_or_default())).await else {
        return status;
    };
    let changed = written.done.iter().filter(|done| done.result != ApplyResult::Unchanged);
    let changed: BTreeSet<ObjectKey> = changed.map(|done| done.object.key()).collect();
    // The preconditions of the writes rule out an earlier revision of the same objects.
    let mut later = after.history().after(before.history().latest());
    let own = later.find(|revision| {
        revision.author.user == commit.caller.user.name
            && revision.changes.iter().any(|change| changed.contains(&change.key))
    });
    status.revision = own.map(|revision| revision.number);
    let pending = status
        .revision
        .and_then(|number| after.history().unconfirmed().get(number));
    status.confirm_by = pending.map(|pending| Timestamp::from(pending.deadline));
    let mut keys = &written.effect.routes | &changed;
    keys.retain(|key| key.kind != Kind::ExposedService);
    keys.retain(|key| after.get(key).is_some() && rollout::may_get(&after, commit.caller, key));
    status.rollout = Some(rollout::spec(index, &keys, Some((before, &after))));
    status
}

/// The deleted objects as a loss names them, and the routes that were generated for them.
fn deleted_routes(before: &State, done: &[Done]) -> BTreeSet<String> {
    let deleted = done
        .iter()
        .filter(|done| done.result == ApplyResult::Deleted)
        .map(|done| &done.object);
    let with_generated = |object: &Object| {
        let routes = guideway_state::serving::routes_using(before, object).into_iter();
        let generated = routes.filter(|route| before.get(route).is_some_and(is_generated));
        Vec::from_iter(
            generated
                .filter(|_| object.kind() == Kind::Service)
                .chain([object.key()]),
        )
    };
    deleted
        .flat_map(with_generated)
        .map(|key| before.subject_of(&key).to_string())
        .collect()
}
