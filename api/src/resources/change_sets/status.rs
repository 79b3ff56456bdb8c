//! The status of a ChangeSet: its revision, its losses, and the objects whose rollout can be verified.

use std::collections::BTreeSet;

use guideway_resources::meta::Timestamp;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::history::is_generated;
use serde_json::{Value, json};

use super::commit::{Commit, Written};
use crate::context::Server;
use crate::http::query::Freshness;
use crate::resources::rollouts;
use crate::resources::types::change_set::{AppliedObject, ApplyResult, ChangeSetStatus};
use crate::rest::dry_run::shortened;

/// `before` is the state against which the writes were planned. The routes that a replacement deletes are no losses.
pub(super) async fn of(
    server: &Server,
    before: &State,
    (commit, is_replacement): (Commit<'_>, bool),
    written: Written,
    objects: Vec<AppliedObject>,
) -> ChangeSetStatus {
    let mut losses = written.effect.losses;
    if is_replacement {
        let deleted = deleted_routes(before, &objects, &written.objects);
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
        let routes = written
            .objects
            .iter()
            .flat_map(|object| guideway_state::serving::routes_using(before, object));
        let keys = routes.chain(written.objects.iter().map(Object::key));
        let keys = keys.filter(|key| rollouts::may_get(before, commit.caller, key));
        let index = server.cluster.watch().borrow().index;
        status.rollout = Some(rollouts::spec(index, &keys.collect(), None));
        return status;
    };
    let version = written
        .objects
        .iter()
        .map(|object| object.meta().resource_version)
        .max();
    // The change is committed, so a node that lags omits these fields instead of failing the request.
    let Ok(after) = server.state(Freshness::NotOlderThan(version.unwrap_or_default())).await else {
        return status;
    };
    let results = status.objects.iter().zip(&written.objects);
    let changed = results.filter(|(applied, _)| applied.result != ApplyResult::Unchanged);
    let changed: BTreeSet<ObjectKey> = changed.map(|(_, object)| object.key()).collect();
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
    keys.retain(|key| after.get(key).is_some() && rollouts::may_get(&after, commit.caller, key));
    status.rollout = Some(rollouts::spec(index, &keys, Some((before, &after))));
    status
}

/// The deleted objects as a loss names them, and the routes that were generated for them.
fn deleted_routes(before: &State, results: &[AppliedObject], objects: &[Object]) -> BTreeSet<String> {
    let deleted = results
        .iter()
        .zip(objects)
        .filter(|(applied, _)| applied.result == ApplyResult::Deleted);
    let with_generated = |(_, object): (_, &Object)| {
        let routes = guideway_state::serving::routes_using(before, object).into_iter();
        let generated = routes.filter(|route| before.get(route).is_some_and(is_generated));
        Vec::from_iter(
            generated
                .filter(|_| object.kind() == Kind::Service)
                .chain([object.key()]),
        )
    };
    deleted.flat_map(with_generated).map(|key| key.to_string()).collect()
}

/// An object's type and name.
pub(super) fn reference(object: &Object, version: &str) -> Value {
    let (info, meta) = (object.kind().info(), object.meta());
    let metadata = json!({"name": meta.name, "namespace": meta.namespace, "uid": meta.uid.0});
    json!({"apiVersion": info.api_version_as(version), "kind": info.name, "metadata": metadata})
}
