//! Invariant 7: a rollback restores what clients reach. An export changes nothing when it is applied, and gives an empty cluster the
//! same behaviour.

use std::collections::BTreeSet;

use guideway_resources::Kind;
use serde_json::{Value, json};

use super::{Check, Step, Verdict, violated};
use crate::rest::operators::cluster::Cluster;
use crate::rest::operators::export::export;
use crate::rest::operators::promises::{AtDeadline, Promises};
use crate::rest::operators::reach::{Destination, ServiceName};
use crate::rest::operators::request::{Intent, Request, User};
use crate::rest::operators::snapshot::{Service, Snapshot, name_of};
use crate::rest::operators::spec::{self, items};

pub(super) const CHECKS: &[Check] = &[
    changes_can_be_undone,
    rollbacks_restore,
    deadlines_restore,
    exports_change_nothing,
];

fn changes_can_be_undone(step: &Step<'_>) -> Verdict {
    let is_undo = matches!(step.request.intent, Intent::Rollback) && step.request.body["spec"] == json!({});
    let is_forced = step.promises.forced.contains(&step.before.revision());
    if is_undo && step.request.user == User::Admin && !is_forced && step.rival.is_none() && !step.answer.is_success() {
        return violated(7, "the latest change cannot be undone", step.answer.to_string());
    }
    Ok(())
}

fn rollbacks_restore(step: &Step<'_>) -> Verdict {
    if !matches!(step.request.intent, Intent::Rollback) || !step.answer.is_success() {
        return Ok(());
    }
    let status = &step.answer.body["status"];
    let then = &step.promises.revisions[&status["toRevision"].as_u64().expect("a revision")];
    let undoes_one = step.request.body["spec"].get("revision").is_some();
    let has_seen_all = step.request.user == User::Admin && status["fromRevision"] == step.before.revision();
    let is_complete = !undoes_one && has_seen_all && items(&status["skipped"]).next().is_none();
    let mut restored = BTreeSet::new();
    for change in items(&status["changes"]).filter(|change| change["kind"] == "ExposedService") {
        restored.insert(name_of(&json!({ "metadata": change })));
    }
    if is_complete {
        restored.extend(then.services.keys().chain(step.after.services.keys()).cloned());
    }
    if let Some(detail) = restored
        .iter()
        .find_map(|service| spec_difference(service, then, step.after))
    {
        return violated(7, "a rollback does not restore a service", detail);
    }
    if is_complete {
        let rules = [
            "a rollback gives a service other addresses",
            "a rollback does not restore what clients reach",
        ];
        return same_behaviour(then, step.after, Some(step), step.checks_addresses, rules);
    }
    Ok(())
}

fn deadlines_restore(step: &Step<'_>) -> Verdict {
    let Intent::Deadline(revision) = step.request.intent else {
        return Ok(());
    };
    let then = &step.promises.revisions[&(revision - 1)];
    // A later change may stand in the way. The revision then stays pending, and says why.
    let pending = step.after.state.history().unconfirmed().get(revision);
    let is_latest = step.before.revision() == revision;
    let reports_failure = pending.is_some_and(|pending| pending.failure.is_some()) && !is_latest;
    for (service, fate) in &step.promises.pending[&revision] {
        let not_restored = spec_difference(service, then, step.after);
        let not_kept = spec_difference(service, step.before, step.after);
        match (fate, not_restored, not_kept) {
            (AtDeadline::Kept, _, Some(detail)) => return violated(6, "a deadline undoes a later change", detail),
            (AtDeadline::Restored, Some(detail), None) if !reports_failure => {
                return violated(7, "a deadline does not restore a service", detail);
            }
            (_, Some(detail), Some(_)) => return violated(7, "a deadline restores something else", detail),
            _ => {}
        }
    }
    if is_latest {
        let rules = [
            "a deadline gives a service other addresses",
            "a deadline does not restore what clients reach",
        ];
        return same_behaviour(then, step.after, Some(step), step.checks_addresses, rules);
    }
    Ok(())
}

fn exports_change_nothing(step: &Step<'_>) -> Verdict {
    if !matches!(step.request.intent, Intent::ApplyExport) {
        return Ok(());
    }
    if !step.answer.is_success() {
        return violated(7, "an unchanged export is refused", step.answer.to_string());
    }
    if step.after.revision() != step.before.revision() || step.after.reach != step.before.reach {
        let detail = format!("revision {} follows {}", step.after.revision(), step.before.revision());
        return violated(7, "an unchanged export changes the configuration", detail);
    }
    Ok(())
}

/// Applies an export to an empty cluster. Unless addresses are checked, each service in it names those that it has.
pub(crate) async fn rebuild(cluster: &Cluster, now: &Snapshot, promises: &Promises, checks_addresses: bool) -> Verdict {
    let mut objects = export(cluster, now).await;
    for object in objects.iter_mut().filter(|object| object["kind"] == "ExposedService") {
        let service = &now.services[&name_of(object)];
        if !checks_addresses && !service.addresses.is_empty() {
            object["spec"]["addresses"] = json!(service.addresses);
        }
    }
    let mut request = Request::apply(
        User::Admin,
        "default",
        json!({ "objects": objects }),
        Intent::ApplyExport,
    );
    // Which of two rivals serves depends on their age, and an export does not have that.
    let is_sound = now.services.values().all(Service::is_sound) && now.orphans().next().is_none();
    // A file cannot name the nodes' own addresses, so a service on them may get an address from a pool.
    let has_pool = now.state.list(Kind::IpAddressPool, None, None).next().is_some();
    let may_move = !checks_addresses && has_pool && now.services.values().any(|service| service.addresses.is_empty());
    // What needed the option when it was written needs it again.
    if !is_sound || may_move || !promises.forced.is_empty() {
        request = request.with("ignoreProblems=true");
    }
    let empty = Cluster::empty();
    let answer = empty.send(0, &request).await;
    if !answer.is_success() {
        return violated(7, "an empty cluster refuses an export", answer.to_string());
    }
    let rebuilt = Snapshot::take(&empty, None).await;
    if !rebuilt.services.keys().eq(now.services.keys()) {
        let detail = format!("it has {:?}", rebuilt.services.keys());
        return violated(7, "a rebuilt cluster has other services", detail);
    }
    if is_sound {
        let rules = [
            "a rebuilt cluster gives a service other addresses",
            "a rebuilt cluster behaves differently",
        ];
        return same_behaviour(now, &rebuilt, None, checks_addresses, rules);
    }
    Ok(())
}

fn spec_difference(service: &ServiceName, expected: &Snapshot, actual: &Snapshot) -> Option<String> {
    let (expected, actual) = (expected.spec(service), actual.spec(service));
    if expected.map(spec::in_force) == actual.map(spec::in_force) {
        return None;
    }
    let [expected, actual] = [expected, actual].map(|spec| spec.unwrap_or(&Value::Null));
    Some(format!("{service} is {actual}, and not {expected}"))
}

/// The clients of every service that was sound get what they got. The rules are those for its addresses, and for the rest.
fn same_behaviour(
    then: &Snapshot,
    now: &Snapshot,
    rollback: Option<&Step<'_>>,
    checks_addresses: bool,
    rules: [&'static str; 2],
) -> Verdict {
    let [address_rule, behaviour_rule] = rules;
    let mut has_moved = false;
    for (name, old) in &then.services {
        let new = now.services.get(name).map(|service| &service.addresses);
        if new == Some(&old.addresses) {
            continue;
        }
        has_moved = true;
        if checks_addresses && old.is_sound() {
            return violated(
                7,
                address_rule,
                format!("{name} had {:?}, and has {new:?}", old.addresses),
            );
        }
    }
    if has_moved {
        return Ok(());
    }
    for (destination, old) in then.reach.iter().filter(|(_, old)| then.is_sound(&old.service)) {
        let new = now.reach.get(destination);
        if new != Some(old) && !rollback.is_some_and(|step| yields_to_rival(step, then, destination, &old.service)) {
            return violated(
                7,
                behaviour_rule,
                format!("{destination}\n  then: {old:?}\n  now:  {new:?}"),
            );
        }
    }
    Ok(())
}

/// Invariant 3 comes first: a rival that was forced onto the port of a service, and has got it since, keeps its clients. The restored
/// service must then report its problem.
fn yields_to_rival(step: &Step<'_>, then: &Snapshot, destination: &Destination, service: &ServiceName) -> bool {
    let socket = |one: &Destination| (one.address, one.is_udp, one.port);
    let mut on_socket = step
        .before
        .reach
        .iter()
        .filter(|(other, _)| socket(other) == socket(destination));
    let is_kept_by_rival = on_socket.any(|(other, held)| {
        let stays = step
            .after
            .reach
            .get(other)
            .is_some_and(|kept| kept.service == held.service);
        stays && held.service != *service && !then.is_sound(&held.service)
    });
    is_kept_by_rival && !step.after.is_sound(service)
}
