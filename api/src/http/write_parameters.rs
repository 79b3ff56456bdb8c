//! Refuses a write whose query has an unknown, empty or repeated parameter. Ignoring a filter or `dryRun` would make it do more than was asked.

use crate::catalog::parameters::{self, BOOLEAN};
use crate::catalog::{Computed, Resource, Source, Verb};
use crate::http::query::Parameters;
use crate::http::status::Status;

/// Kubernetes clients may send these with any write. None of them narrows it.
const HARMLESS: [&str; 10] = [
    "fieldManager",
    "fieldValidation",
    "force",
    "ignoreStoreReadErrorWithClusterBreakingPotential",
    "includeObject",
    "orphanDependents",
    "pretty",
    "resourceVersion",
    "timeout",
    "timeoutSeconds",
];

/// Names that are easily taken for a parameter, mostly flags of the command line, and what to write instead.
const MISTAKES: [(&str, &str); 3] = [
    ("selector", "labelSelector"),
    ("label", "labelSelector"),
    ("filter", "fieldSelector"),
];

const SESSION_MISTAKES: [(&str, &str); 10] = [
    ("client", "clientCIDR"),
    ("age", "minAge"),
    ("idle", "minIdle"),
    ("bytes", "minBytes"),
    ("route", "fieldSelector=spec.route=NAMESPACE/NAME"),
    ("endpoint", "fieldSelector=spec.endpoint=ADDRESS"),
    ("node", "fieldSelector=spec.node=NAME"),
    ("protocol", "fieldSelector=spec.protocol=PROTOCOL"),
    ("listener", "fieldSelector=spec.listener.name=NAME"),
    ("gateway", "fieldSelector=spec.listener.gateway=NAME"),
];

pub(crate) fn check(resource: &Resource, verb: Verb, given: &Parameters) -> Result<(), Status> {
    let refuse = |name: &str, rule: &str| {
        Err(Status::bad_request(format!(
            "query parameter {name:?} {rule}; nothing was changed"
        )))
    };
    for (name, value) in given.iter() {
        let known = parameters::of(resource, verb).find(|(known, ..)| *known == name);
        let is_empty = value.trim_matches([' ', ',']).is_empty();
        match known {
            None if HARMLESS.contains(&name) => {}
            None => return refuse(name, &unknown(resource, verb, name)),
            Some((_, kind, _)) if is_empty && *kind != BOOLEAN => {
                return refuse(name, "is empty; give it a value, or omit it");
            }
            Some(_) if given.get(name).unwrap_or_default() != value => {
                return refuse(name, "is given twice with different values; give it once");
            }
            Some(_) => {}
        }
    }
    Ok(())
}

fn unknown(resource: &Resource, verb: Verb, name: &str) -> String {
    let known = Vec::from_iter(parameters::of(resource, verb).map(|(known, ..)| *known));
    let plain = name.replace(['-', '_'], "");
    let of_sessions = SESSION_MISTAKES
        .iter()
        .filter(|_| resource.source == Source::Computed(Computed::Session));
    let mistake = of_sessions
        .chain(&MISTAKES)
        .find(|(wrong, _)| *wrong == name && verb == Verb::DeleteCollection);
    match mistake
        .map(|(_, right)| right)
        .or_else(|| known.iter().find(|known| known.eq_ignore_ascii_case(&plain)))
    {
        Some(right) => format!("is unknown; use {right}"),
        None => format!("is unknown; this request takes {}", known.join(", ")),
    }
}
