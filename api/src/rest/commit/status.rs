//! The status of a ChangeSet: its revision, its losses, and the objects whose rollout can be verified.

use std::collections::BTreeSet;

use guideway_plan::diagnosis::Cause;
use guideway_resources::meta::Timestamp;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_wire::change_set::{AppliedObject, ApplyResult, ChangeSetStatus};

use super::{Commit, Written, rollout};
use crate::context::Server;
use crate::http::query::Freshness;
use crate::rest::dry_run::shortened;

/// `before` is the state against which the writes were planned.
pub(crate) async fn of(
    server: &Server,
    before: &State,
    commit: Commit<'_>,
    written: &Written,
    objects: Vec<AppliedObject>,
) -> ChangeSetStatus {
    let mut status = ChangeSetStatus {
        objects,
        losses: shortened(written.effect.losses.clone()),
        unintended_losses: shortened(written.effect.unintended.clone()),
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
    let mut spec = rollout::spec(index, &keys, Some((before, &after)));
    // The clients of a hostname that was removed still connect to the port.
    if written.effect.lost.iter().any(|(_, lost)| lost.hostname.is_some()) {
        for object in &mut spec.objects {
            object.known_problems.push(Cause::UnknownServerName.reason().to_owned());
        }
    }
    status.rollout = Some(spec);
    status
}
