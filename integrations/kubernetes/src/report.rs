//! The conditions of a KubernetesSource.

use guideway_resources::ObjectKey;
use guideway_resources::meta::{Condition, ConditionStatus, Timestamp};
use guideway_resources::resource::KubernetesSource;

use crate::cache::{Failure, Watch};
use crate::selection::Problem;

/// How many resources or objects a message names.
const NAMED: usize = 12;

/// One condition; it is True without a problem.
pub(crate) struct Check {
    pub(crate) name: &'static str,
    pub(crate) problem: Option<Problem>,
    /// The message while it is True.
    note: String,
}

pub(crate) const CONNECTED: &str = "Connected";
pub(crate) const SYNCED: &str = "Synced";

/// The conditions of a source that cannot be reached. The others are omitted, because nothing is known of them.
pub(crate) fn disconnected(reason: &'static str, message: &str) -> Vec<Check> {
    let stale = "the last mirrored state stays in force";
    vec![
        check(CONNECTED, reason, Some(message.to_owned())),
        check(SYNCED, "Disconnected", Some(stale.to_owned())),
    ]
}

/// The conditions, from the watches that fail, the status writes that fail, and the objects that are rejected. `absent` has the
/// kinds of the Gateway API that the cluster does without.
pub(crate) fn checks(
    watches: &[(&Watch, &Failure)],
    absent: &[String],
    writes: &[(&ObjectKey, &Failure)],
    rejected: &[(&ObjectKey, &Problem)],
) -> Vec<Check> {
    if let Some((_, failure)) = watches.iter().find(|(watch, _)| **watch == Watch::Connection) {
        return match failure.code {
            Some(401) => disconnected(
                "Unauthorized",
                "the API server rejects the credentials, which may have expired; run `guideway kubernetes connect` with new ones",
            ),
            _ => disconnected("Unreachable", &failure.message),
        };
    }
    let (mut missing, mut forbidden, mut failing) = (Vec::new(), Vec::new(), Vec::new());
    for (watch, failure) in watches {
        match failure.code {
            Some(404) => missing.push(watch.name()),
            Some(403) => forbidden.push(format!("list and watch {}", watch.name())),
            _ => failing.push(format!("{}: {}", watch.name(), failure.message)),
        }
    }
    for (key, failure) in writes {
        match failure.code {
            Some(403) => forbidden.push(format!("patch {}/status", key.kind.info().plural)),
            _ => failing.push(format!("status of {key}: {}", failure.message)),
        }
    }
    forbidden.dedup();
    let objects: Vec<String> = rejected
        .iter()
        .map(|(key, problem)| format!("{key}: {}", problem.message))
        .collect();
    let remedy = "apply `guideway kubernetes manifest`";
    let missing = list(&missing).map(|kinds| {
        format!("not served: {kinds}; install their CRDs; Guideway's are in `guideway kubernetes manifest`")
    });
    let forbidden = list(&forbidden).map(|verbs| format!("not permitted: {verbs}; {remedy}"));
    vec![
        check(CONNECTED, "", None),
        Check {
            note: list(absent)
                .map(|kinds| format!("optional kinds that are not installed: {kinds}"))
                .unwrap_or_default(),
            ..check("CRDsInstalled", "MissingCRDs", missing)
        },
        check("Authorized", "Forbidden", forbidden),
        check(SYNCED, "RequestFailed", list(&failing)),
        check(
            "ObjectsAccepted",
            rejected.first().map_or("", |(_, problem)| problem.reason),
            list(&objects),
        ),
    ]
}

/// The condition of a source that disconnects.
pub(crate) fn status_cleared(failing_watches: usize, outdated: usize) -> Check {
    let obstacle = match (failing_watches, outdated) {
        (0, 0) => None,
        (0, _) => Some(format!("{outdated} objects in Kubernetes still have Guideway's status")),
        _ => Some("some objects in Kubernetes cannot be listed; see the other conditions".to_owned()),
    };
    check(KubernetesSource::STATUS_CLEARED, "Pending", obstacle)
}

/// Each condition keeps its `lastTransitionTime` from `previous` unless its status changes.
pub(crate) fn conditions(
    checks: Vec<Check>,
    previous: &[Condition],
    generation: i64,
    now: Timestamp,
) -> Vec<Condition> {
    let condition = |check: Check| {
        let (status, reason, message) = match check.problem {
            Some(problem) => (ConditionStatus::False, problem.reason, problem.message),
            None => (ConditionStatus::True, check.name, check.note),
        };
        let same = previous
            .iter()
            .find(|old| old.condition_type == check.name && old.status == status);
        Condition {
            condition_type: check.name.to_owned(),
            status,
            observed_generation: generation,
            last_transition_time: same.map_or(now, |old| old.last_transition_time),
            reason: reason.to_owned(),
            message,
        }
    };
    checks.into_iter().map(condition).collect()
}

fn check(name: &'static str, reason: &'static str, message: Option<String>) -> Check {
    let problem = message.map(|message| Problem { reason, message });
    Check {
        name,
        problem,
        note: String::new(),
    }
}

fn list(items: &[String]) -> Option<String> {
    let shown: Vec<String> = items
        .iter()
        .take(NAMED)
        .map(|item| item.chars().take(500).collect())
        .collect();
    match items.len() {
        0 => None,
        count if count > NAMED => Some(format!("{}, and {} more", shown.join(", "), count - NAMED)),
        _ => Some(shown.join(", ")),
    }
}
