//! Invariant 5: the answer is true. A dry run predicts the write, a refusal changes nothing, and 404 means that the object is gone.

use guideway_resources::Kind;
use hyper::Method;
use serde_json::{Value, json};

use super::{Check, Step, Verdict, violated};
use crate::rest::operators::reach::ServiceName;
use crate::rest::operators::request::{Answer, Intent, User, Write};
use crate::rest::operators::spec::{self, items};

pub(super) const CHECKS: &[Check] = &[
    refusals_change_nothing,
    existence_is_reported,
    parts_are_read_only,
    roles_grant_their_verbs,
    forced_patches_do_not_conflict,
    accepted_services_serve,
];

fn refusals_change_nothing(step: &Step<'_>) -> Verdict {
    if step.answer.status >= 500 || step.answer.status == 429 {
        return violated(5, "the server fails or gives up", step.answer.to_string());
    }
    if !step.answer.is_success() && step.has_changed() {
        return violated(5, "a refusal changes the cluster", step.answer.to_string());
    }
    Ok(())
}

fn existence_is_reported(step: &Step<'_>) -> Verdict {
    let Intent::Change(change) = &step.request.intent else {
        return Ok(());
    };
    let named = step.named();
    let stored = named
        .iter()
        .filter(|service| step.before.services.contains_key(service));
    let stored = stored.count();
    let is_change_set = step.request.path.ends_with("/changesets");
    let all_exist = match is_change_set {
        true => change.pruned_orphans.is_empty() && change.deletions.iter().all(|one| step.before.spec(one).is_some()),
        false => stored == named.len(),
    };
    if step.answer.status == 404 && all_exist {
        return violated(5, "404 for a service that exists", step.answer.to_string());
    }
    if step.answer.body["reason"] == "AlreadyExists" && stored == 0 && step.before.orphans().next().is_none() {
        return violated(
            5,
            "AlreadyExists for a service that does not exist",
            step.answer.to_string(),
        );
    }
    if step.request.method == Method::DELETE && step.answer.is_success() && stored == 0 {
        return violated(5, "a service that does not exist is deleted", step.answer.to_string());
    }
    Ok(())
}

fn parts_are_read_only(step: &Step<'_>) -> Verdict {
    let Intent::WritePart(key) = &step.request.intent else {
        return Ok(());
    };
    let stored = step.before.state.get(key);
    let is_part = stored.is_some_and(|part| !part.meta().owner_references.is_empty());
    // A write that changes nothing needs no refusal, and one with a stale version may get a conflict.
    let is_harmless = step.answer.is_success() && !step.has_changed();
    let is_stale = step.rival.is_some() && step.answer.status == 409;
    if is_part && ![403, 422].contains(&step.answer.status) && !is_harmless && !is_stale {
        return violated(5, "a write to a part is not refused", format!("{key}: {}", step.answer));
    }
    Ok(())
}

/// The only patch of the request, if it names nothing that another namespace may own.
fn patch_without_frontend<'a>(step: &'a Step<'_>) -> Option<(&'a ServiceName, &'a Value)> {
    let [(service, Write::Patch(patch))] = step.writes() else {
        return None;
    };
    let stored = step.before.spec(service)?;
    let is_site = spec::is_site(stored) || spec::is_site(patch);
    let frontend = ["hostnames", "addresses", "ports", "httpPorts", "quic"];
    let moves_site = is_site && frontend.iter().any(|field| spec::patch_names(patch, field));
    (!moves_site).then_some((service, patch))
}

fn roles_grant_their_verbs(step: &Step<'_>) -> Verdict {
    let Some((service, patch)) = patch_without_frontend(step) else {
        return Ok(());
    };
    let is_granted = match step.request.user {
        User::Admin => true,
        User::Editor(namespace) => service.namespace == namespace,
        User::WebOwner => *service == ServiceName::new("shop", "web"),
        User::Maintainer => spec::fields(patch).into_keys().eq(["weights"]),
    };
    // A second deadline for one service is forbidden to everyone.
    if is_granted && step.answer.status == 403 && !step.request.has_deadline() {
        return violated(5, "403 for a patch that the role grants", step.answer.to_string());
    }
    Ok(())
}

/// With `ignoreProblems`, no other service stands in the way of a patch. Sites, restrictions and protocols have rules of their own.
fn forced_patches_do_not_conflict(step: &Step<'_>) -> Verdict {
    let (Some((service, patch)), Intent::Change(change)) = (patch_without_frontend(step), &step.request.intent) else {
        return Ok(());
    };
    let mut ruled = spec::RESTRICTIONS.into_iter().chain(["protocol"]);
    let has_own_rule = ruled.any(|path| spec::patch_names(patch, path))
        || spec::is_site(&step.before.services[service].spec)
        || change.based_on.is_some()
        || step.request.has_deadline()
        || step.before.orphans().next().is_some();
    if step.request.ignores_problems() && step.answer.status == 409 && !has_own_rule {
        return violated(
            5,
            "409 for a forced patch that conflicts with nothing",
            step.answer.to_string(),
        );
    }
    Ok(())
}

/// Without `ignoreProblems`, success means that the change is not known to stop its services.
fn accepted_services_serve(step: &Step<'_>) -> Verdict {
    if !step.answer.is_success() || step.request.ignores_problems() {
        return Ok(());
    }
    for (name, _) in step.writes() {
        let was_sound = step.before.services.get(name).is_none_or(|service| service.is_sound());
        let Some(service) = step.after.services.get(name) else {
            continue;
        };
        if was_sound && service.is_down && !service.waits_for_nodes() {
            let detail = format!("{name}: {}", service.problems.join("; "));
            return violated(5, "an accepted change leaves its service down", detail);
        }
        // The servers' replies need an address as their gateway that is the service's own.
        let preserves = |spec: &Value| spec["preserveClientAddress"] == true && spec["addresses"].is_null();
        let has_pool = step.after.state.list(Kind::IpAddressPool, None, None).next().is_some();
        if preserves(&service.spec) && !step.before.spec(name).is_some_and(preserves) && !has_pool {
            return violated(
                5,
                "preserveClientAddress is accepted without an address pool",
                name.to_string(),
            );
        }
    }
    Ok(())
}

pub(crate) fn dry_run_predicts(tried: &Answer, has_changed: bool, written: &Answer) -> Verdict {
    if has_changed {
        return violated(5, "a dry run changes the cluster", tried.to_string());
    }
    if tried.status != written.status {
        return violated(
            5,
            "a dry run has another status than the write",
            format!("{tried}, and then {written}"),
        );
    }
    let (predicted, actual) = (claims_of(&tried.body), claims_of(&written.body));
    if tried.is_success() && predicted != actual {
        let detail = format!("\n  dry run: {predicted}\n  write:   {actual}");
        return violated(5, "a dry run has another result than the write", detail);
    }
    Ok(())
}

/// The result that the answer to a write of a service, a ChangeSet or a Rollback reports.
fn claims_of(body: &Value) -> Value {
    let status = &body["status"];
    let objects = items(&status["objects"]).map(|one| json!([one["result"], one["object"]["spec"]]));
    let changes = items(&status["changes"]).map(|one| json!([one["action"], one["kind"], one["name"]]));
    json!([
        body["spec"],
        status["addresses"],
        status["losses"],
        Vec::from_iter(objects.chain(changes))
    ])
}
