//! The problems of the whole cluster, by the key under which they appear in the statistics.

use std::collections::BTreeMap;

use guideway_plan::Explanation;
use guideway_plan::plan::ListenerName;
use guideway_plan::traffic::Key;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Condition, ConditionStatus, Timestamp, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::AcmeCertificate;
use guideway_status::condition::{ACCEPTED, HEALTHY, PROGRAMMED};
use guideway_status::explain;
use guideway_status::owner::Owner;
use guideway_status::view::StateView;

use super::route::route_problems_at;
use super::{Problem, certificates, removed_frontends, route_name, route_problems};
use crate::history::ObjectChange;
use crate::state::State;

const ACME_REMEDY: &str = "check that the CA reaches the challenge; the order is tried again by itself";

/// Problems of routes, listeners, namespaces and the cluster.
pub type Problems = BTreeMap<Key, Vec<Problem>>;

/// A problem, with the object that has it if there is one, and its start if that is known.
pub(crate) struct Located {
    pub(crate) key: Key,
    pub(crate) object: Option<ObjectKey>,
    pub(crate) problem: Problem,
    pub(crate) since: Option<Timestamp>,
}

/// Every problem at this time.
pub fn problems(state: &State, now: UnixMillis) -> Problems {
    let mut all = Problems::new();
    for Located { key, problem, .. } in located(state, now) {
        all.entry(key).or_default().push(problem);
    }
    all
}

/// Every problem at this time, with its object and its start.
pub(crate) fn located(state: &State, now: UnixMillis) -> Vec<Located> {
    let mut all = Vec::new();
    let mut add = |key, object, problem, since| {
        all.push(Located {
            key,
            object,
            problem,
            since,
        })
    };
    for route in routes(state, None).map(Object::key) {
        for problem in route_problems_at(state, &route, now) {
            let since = route_problem_start(state, &route, &problem.reason);
            add(Key::Route(route_name(&route)), Some(route.clone()), problem, since);
        }
    }
    for owner in &state.index().ours {
        for (listener, condition) in unprogrammed(state, owner) {
            let problem = Problem {
                is_down: condition.reason != "Pending",
                ..Problem::degraded("NotProgrammed", explain_listener(state, owner, listener, condition))
            };
            let key = Key::Listener(ListenerName::of(owner, listener));
            add(key, Some(owner.clone()), problem, Some(condition.last_transition_time));
        }
    }
    all.extend(of_changes(state, now).into_iter().chain(of_conflicts(state)));
    all
}

/// The policies with a setting that an older one overrides.
fn of_conflicts(state: &State) -> impl Iterator<Item = Located> {
    let kinds = [Kind::ClientTrafficPolicy, Kind::BackendTrafficPolicy].into_iter();
    kinds
        .flat_map(|kind| state.list(kind, None, None))
        .filter_map(|object| {
            let ancestors = object.as_policy()?.status.ancestors.iter();
            let mut conditions = ancestors.flat_map(|ancestor| &ancestor.conditions);
            let conflict = conditions.find(|condition| condition.reason == "Conflicted")?;
            let key = object.key();
            Some(Located {
                key: namespace(state, &key.namespace),
                problem: Problem::degraded("Conflicted", explain::by_reason(conflict).about(&key)),
                object: Some(key),
                since: Some(conflict.last_transition_time),
            })
        })
}

/// The problems that no route or listener shows.
fn of_changes(state: &State, now: UnixMillis) -> Vec<Located> {
    let mut all = Vec::new();
    let mut add = |key, object, problem, since| {
        all.push(Located {
            key,
            object,
            problem,
            since,
        })
    };
    for removed in removed_frontends(state, now) {
        let (number, frontend, route) = (removed.revision, &removed.frontend, &removed.route);
        // Only the revision knows the service of a route that is gone.
        let change =
            (state.history().get(number)).and_then(|revision| revision.changes.get(revision.position_of(route)?));
        let subject = change.map_or_else(|| state.subject_of(route), ObjectChange::subject);
        let text = Explanation::new(
            format!("revision {number} removed {frontend} while {subject} had traffic"),
            format!("undo it with `guideway rollback --only {number}`"),
        );
        let since = state.history().get(number).map(|revision| revision.time.into());
        add(
            namespace(state, &route.namespace),
            None,
            of_revision("FrontendRemoved", number, text),
            since,
        );
    }
    for pending in state.history().unconfirmed().pending() {
        if let Some(failure) = &pending.failure {
            let number = pending.revision.number;
            let text = Explanation::new(
                format!("revision {number} was not confirmed, and is not rolled back in full: {failure}"),
                "remove that obstacle",
            );
            let problem = of_revision("RollbackFailed", number, text);
            add(Key::Cluster, None, problem, Some(pending.deadline.into()));
        }
    }
    for (input, message) in state.ignored_updates() {
        let (key, since) = (namespace(state, &input.namespace), last_written(state, &input));
        add(key, Some(input), Problem::degraded("UpdateIgnored", message), since);
    }
    for ban in state.bans().filter(|ban| !ban.has_expired(now)) {
        if let Some(cidr) = ban.spec.cidrs.iter().find(|cidr| cidr.network().parts().1 == 0) {
            let name = &ban.metadata.name;
            let message = Explanation::new(
                format!("Ban {name} refuses every client of its address family"),
                format!("lift it using `guideway unban {cidr}`"),
            );
            let problem = Problem::degraded("AllClientsBanned", message);
            add(Key::Cluster, None, problem, ban.metadata.creation_timestamp);
        }
    }
    for certificate in state.acme_certificates() {
        if let Some(failure) = certificate.failure() {
            let problem = Problem::degraded(
                "ACMERenewalFailing",
                Explanation::new(failure, ACME_REMEDY).about(certificate.key()),
            );
            let mut conditions = certificate.status.conditions.iter();
            let renewable = conditions.find(|one| one.condition_type == AcmeCertificate::RENEWABLE);
            let since = renewable.map(|condition| condition.last_transition_time);
            add(
                namespace(state, &certificate.metadata.namespace),
                Some(certificate.key()),
                problem,
                since,
            );
        }
    }
    all
}

/// The start of a route's problem, from the condition or the object that shows it.
fn route_problem_start(state: &State, key: &ObjectKey, reason: &str) -> Option<Timestamp> {
    match reason {
        "NoWriter" | "WritersDiffer" | "WriterFailsCheck" => return Some(state.writer_of_route(key)?.1.since),
        "CertificateExpired" | "CertificateMismatch" => return certificates::start(state, key, reason),
        _ => {}
    }
    let conditions = state
        .route(key)?
        .status
        .parents
        .iter()
        .flat_map(|parent| &parent.conditions);
    let own = conditions.clone().find(|condition| condition.reason == reason);
    let is_failed = |condition: &&Condition| {
        condition.status == ConditionStatus::False && [HEALTHY, ACCEPTED].contains(&&*condition.condition_type)
    };
    let condition = own.or_else(|| conditions.clone().find(is_failed));
    condition
        .map(|condition| condition.last_transition_time)
        .or_else(|| last_written(state, key))
}

/// When a user last wrote an object.
pub(super) fn last_written(state: &State, key: &ObjectKey) -> Option<Timestamp> {
    let meta = state.get(key)?.meta();
    let times = meta.managed_fields.iter().filter_map(|entry| entry.time);
    times.chain(meta.creation_timestamp).max()
}

/// Why an object is not in force as it is written. For a Gateway or ListenerSet, each reason names a listener.
pub fn object_problems(state: &State, key: &ObjectKey) -> Vec<Problem> {
    if let Some(policy) = state.get(key).and_then(Object::as_policy) {
        let conditions = policy.status.ancestors.iter().flat_map(|ancestor| &ancestor.conditions);
        let refusals =
            conditions.filter(|found| found.condition_type == ACCEPTED && found.status == ConditionStatus::False);
        return refusals
            .map(|found| Problem::degraded(&found.reason, Explanation::new(&found.message, "")))
            .collect();
    }
    match key.kind {
        Kind::Gateway | Kind::ListenerSet => unprogrammed(state, key)
            .filter(|(_, found)| found.reason != "Pending")
            .map(|(name, found)| {
                Problem::degraded(
                    &format!("NotProgrammed:{name}"),
                    explain_listener(state, key, name, found).about(format_args!("listener {name:?}")),
                )
            })
            .collect(),
        Kind::Secret | Kind::ConfigMap => {
            let ignored = state.ignored_updates().into_iter().filter(|(input, _)| input == key);
            ignored
                .map(|(_, message)| Problem::down("UpdateIgnored", message))
                .collect()
        }
        _ => route_problems(state, key),
    }
}

/// The listeners of a Gateway or ListenerSet that are not programmed, each with that condition.
fn unprogrammed<'a>(state: &'a State, owner: &ObjectKey) -> impl Iterator<Item = (&'a str, &'a Condition)> + use<'a> {
    let statuses = Owner::of(state, owner).into_iter().flat_map(|owner| owner.statuses);
    statuses.filter_map(|status| {
        let found = status
            .conditions
            .iter()
            .find(|found| found.condition_type == PROGRAMMED)?;
        (found.status != ConditionStatus::True).then_some((status.name.as_str(), found))
    })
}

fn explain_listener(state: &State, owner: &ObjectKey, listener: &str, condition: &Condition) -> Explanation {
    match Owner::of(state, owner) {
        Some(owner) => explain::listener(state, &owner, listener, condition),
        None => explain::by_reason(condition),
    }
}

/// The routes of all kinds, in one namespace or in all.
pub(super) fn routes<'a>(state: &'a State, namespace: Option<&'a str>) -> impl Iterator<Item = &'a Object> {
    let kinds = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute].into_iter();
    kinds.flat_map(move |kind| state.list(kind, namespace, None))
}

/// The problems of a deleted namespace belong to the cluster.
fn namespace(state: &State, name: &str) -> Key {
    match StateView::namespace(state, name) {
        Some(_) => Key::Namespace(name.to_owned()),
        None => Key::Cluster,
    }
}

fn of_revision(reason: &str, number: u64, mut explanation: Explanation) -> Problem {
    explanation.remedy += &format!(", or accept it with `guideway confirm {number}`");
    Problem {
        revision: Some(number),
        ..Problem::degraded(reason, explanation)
    }
}
