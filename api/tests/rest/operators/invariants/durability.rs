//! Invariant 6: an acknowledged change stays in force until a request names it, or replaces the whole service.
//!
//! These checks read the stored `spec`. Invariant 1 ties that to what clients reach.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Check, Step, Verdict, Violation, violated};
use crate::rest::operators::reach::ServiceName;
use crate::rest::operators::request::{Intent, Write};
use crate::rest::operators::spec::{self, DIRECTIVES, RESTRICTIONS};

pub(super) const CHECKS: &[Check] = &[writes_are_stored, versions_protect_changes, kubectl_is_consistent];

/// The fields that only refine others, and so may follow a patch that names one of those.
const REFINEMENTS: [(&str, &str); 14] = [
    ("protocol", "hostnames"),
    ("httpPorts", "hostnames"),
    ("issuer", "acme certificate"),
    ("endpoints", "addEndpoints removeEndpoints standby"),
    ("standby", "addEndpoints removeEndpoints endpoints"),
    (
        "weights",
        "addEndpoints removeEndpoints endpoints standby ports weights",
    ),
    ("backend.endpoints", "addEndpoints removeEndpoints endpoints standby"),
    ("backend.singleWriter", "singleWriter"),
    ("checkInterval", "check"),
    ("checkSecret", "check"),
    ("affinity", "affinityGroup affinity"),
    ("affinityGroup", "affinity"),
    ("backendPolicy.affinity", "affinity"),
    ("backendPolicy.proxyProtocol", "proxyProtocol"),
];

fn writes_are_stored(step: &Step<'_>) -> Verdict {
    if let Some(service) = step.deletions().iter().find(|one| step.after.spec(one).is_some()) {
        return violated(6, "a deleted service remains", service.to_string());
    }
    for (service, write) in step.writes() {
        if precedes_rival(step, service, write)? {
            continue;
        }
        let Some(after) = step.after.spec(service) else {
            return violated(6, "a written service is not stored", service.to_string());
        };
        let before = step.before.spec(service).unwrap_or(&Value::Null);
        match write {
            Write::Whole(file) if spec::in_force(file) != spec::in_force(after) => {
                return violated(
                    6,
                    "the stored service differs from the file",
                    format!("{service} is {after}"),
                );
            }
            Write::Whole(_) => {}
            Write::Kubectl { file, .. } if spec::in_force(file) == spec::in_force(after) => {}
            Write::Patch(patch) | Write::Kubectl { patch, .. } => {
                check_fields(service, before, patch, after)?;
                check_servers(service, before, patch, after)?;
            }
        }
    }
    Ok(())
}

/// Whether a file had nothing to change in a service that its rival then changed. It counts as the earlier of the two, which needs
/// the rival to have left its other services alone.
fn precedes_rival(step: &Step<'_>, service: &ServiceName, write: &Write) -> Result<bool, Violation> {
    let (Some(rival), Write::Whole(file)) = (step.rival, write) else {
        return Ok(false);
    };
    let is_file = |spec: Option<&Value>| spec.map(spec::in_force) == Some(spec::in_force(file));
    let is_changed = |service: &ServiceName| step.before.spec(service) != step.after.spec(service);
    if !is_file(rival.before.spec(service)) || is_file(step.after.spec(service)) || is_changed(service) {
        return Ok(false);
    }
    if let Some(other) = rival.named.iter().find(|other| is_changed(other)) {
        let detail = format!("{service} is as the first answer has it, and {other} as the second has it");
        violated(6, "two racing applies are each in force in part (write skew)", detail)?;
    }
    Ok(true)
}

fn check_fields(service: &ServiceName, before: &Value, patch: &Value, after: &Value) -> Verdict {
    let mut expected = before.clone();
    for field in spec::texts(&patch["reset"]) {
        spec::set(&mut expected, field, Value::Null);
    }
    let expected = spec::in_force(&spec::merged(&expected, patch));
    let stored = spec::in_force(after);
    for path in BTreeSet::from_iter(expected.keys().chain(stored.keys())) {
        if expected.get(path) == stored.get(path) || DIRECTIVES.contains(&path.as_str()) || may_follow(path, patch) {
            continue;
        }
        let detail = format!("{path} of {service}: it was {before}, and is {after}");
        if !spec::patch_names(patch, path) {
            return violated(6, "a patch changes a field that it does not name", detail);
        }
        // The words that remove a restriction need not be merged into it.
        let removes = !spec::in_force(patch).contains_key(path) && !stored.contains_key(path);
        if !removes {
            return violated(6, "a field of a patch is not stored", detail);
        }
    }
    Ok(())
}

fn may_follow(path: &str, patch: &Value) -> bool {
    let sources = REFINEMENTS.iter().filter(|(refinement, _)| *refinement == path);
    let mut sources = sources.flat_map(|(_, sources)| sources.split(' '));
    sources.any(|source| spec::patch_names(patch, source))
}

/// `--add` and `--remove` leave the other servers alone, and each server that stays keeps its weight.
fn check_servers(service: &ServiceName, before: &Value, patch: &Value, after: &Value) -> Verdict {
    let hosts = BTreeSet::from_iter(spec::hosts(&after["endpoints"]));
    let mut expected = BTreeSet::from_iter(spec::hosts(&before["endpoints"]));
    expected.extend(spec::hosts(&patch["addEndpoints"]));
    expected.retain(|host| !spec::hosts(&patch["removeEndpoints"]).contains(host));
    let replaces_servers = spec::patch_names(patch, "endpoints") || spec::patch_names(patch, "standby");
    let detail = || format!("{service} was {before}, and is {after}");
    if !replaces_servers && hosts != expected {
        return violated(6, "a patch adds or removes other servers than it names", detail());
    }
    let is_reset = spec::texts(&patch["reset"]).contains(&"weights");
    let mut weights = json!({"weights": if is_reset { &Value::Null } else { &before["weights"] }});
    weights = spec::merged(&weights, patch);
    for host in hosts {
        if weight(&weights, host) != weight(after, host) {
            return violated(6, "a server has another weight than was written", detail());
        }
    }
    Ok(())
}

fn weight(spec: &Value, host: &str) -> u64 {
    let found = spec::entries(&spec["weights"]).find(|(key, _)| spec::endpoint(key).1 == host);
    found.and_then(|(_, weight)| weight.as_u64()).unwrap_or(1)
}

/// A form, or a file that was read from the cluster, does not overwrite a change that its author has not seen.
fn versions_protect_changes(step: &Step<'_>) -> Verdict {
    if let Intent::Change(change) = &step.request.intent
        && let Some(seen) = &change.based_on
        && let [(service, _)] = step.writes()
        && step.before.spec(service) != Some(seen)
    {
        return violated(6, "a write with a stale version is accepted", service.to_string());
    }
    Ok(())
}

/// kubectl sends no request if the service has what its file has. So the API either makes it send one, or never removes a field for it.
fn kubectl_is_consistent(step: &Step<'_>) -> Verdict {
    match (step.promises.kubectl_removes, kubectl_removes_omitted_fields(step)) {
        (Some(earlier), Some(now)) if earlier != now => {
            let detail = format!("this apply {} it", if now { "removes" } else { "keeps" });
            violated(
                6,
                "kubectl apply sometimes removes a field that its file omits, and sometimes keeps it",
                detail,
            )
        }
        _ => Ok(()),
    }
}

/// `None` unless the step is a `kubectl apply` that says nothing about a stored field. Restrictions have a rule of their own.
pub(crate) fn kubectl_removes_omitted_fields(step: &Step<'_>) -> Option<bool> {
    let [(service, write @ Write::Kubectl { patch, .. })] = step.writes() else {
        return None;
    };
    if step.rival.is_some() {
        return None;
    }
    let mut paths = spec::in_force(step.before.spec(service)?).into_keys();
    let omitted =
        paths.find(|path| !write.names(path) && !may_follow(path, patch) && !RESTRICTIONS.contains(&path.as_str()))?;
    Some(spec::get(step.after.spec(service)?, &omitted).is_null())
}
