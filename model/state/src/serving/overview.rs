//! The problems of the whole cluster, by the key under which they appear in the statistics.

use std::collections::BTreeMap;

use guideway_plan::plan::ListenerName;
use guideway_plan::traffic::Key;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Condition, ConditionStatus, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::condition::{ACCEPTED, PROGRAMMED};
use guideway_status::owner::Owner;

use super::route::route_problems_at;
use super::{Problem, removed_frontends, route_name, route_problems};
use crate::state::State;

/// Problems of routes, listeners, namespaces and the cluster.
pub type Problems = BTreeMap<Key, Vec<Problem>>;

/// Every problem at this time.
pub fn problems(state: &State, now: UnixMillis) -> Problems {
    let mut all = Problems::new();
    let mut add = |key: Key, problem: Problem| all.entry(key).or_default().push(problem);
    for route in routes(state, None).map(Object::key) {
        for problem in route_problems_at(state, &route, now) {
            add(Key::Route(route_name(&route)), problem);
        }
    }
    for owner in &state.index().ours {
        for (listener, condition) in unprogrammed(state, owner) {
            let problem = Problem {
                is_down: condition.reason != "Pending",
                ..Problem::degraded("NotProgrammed", &condition.message)
            };
            add(Key::Listener(ListenerName::of(owner, listener)), problem);
        }
    }
    for removed in removed_frontends(state, now) {
        let (number, frontend, route) = (removed.revision, &removed.frontend, &removed.route);
        let text = format!(
            "revision {number} removed {frontend} while {route} had traffic; undo it with `guideway rollback --only {number}`"
        );
        add(
            namespace(state, &route.namespace),
            of_revision("FrontendRemoved", number, &text),
        );
    }
    for pending in state.history().unconfirmed().pending() {
        if let Some(failure) = &pending.failure {
            let number = pending.revision.number;
            let text =
                format!("revision {number} was not confirmed, and is not rolled back in full: {failure}; correct that");
            add(Key::Cluster, of_revision("RollbackFailed", number, &text));
        }
    }
    for (input, message) in state.ignored_updates() {
        add(
            namespace(state, &input.namespace),
            Problem::degraded("UpdateIgnored", message),
        );
    }
    for ban in state.bans().filter(|ban| !ban.has_expired(now)) {
        if let Some(cidr) = ban.spec.cidrs.iter().find(|cidr| cidr.network().parts().1 == 0) {
            let name = &ban.metadata.name;
            let message =
                format!("Ban {name} refuses every client of its address family; lift it with `guideway unban {cidr}`");
            add(Key::Cluster, Problem::degraded("AllClientsBanned", message));
        }
    }
    for certificate in state.acme_certificates() {
        if let Some(failure) = certificate.failure() {
            let problem = Problem::degraded("ACMERenewalFailing", format!("{}: {failure}", certificate.key()));
            add(namespace(state, &certificate.metadata.namespace), problem);
        }
    }
    all
}

/// Why an object is not in force as it is written. For a Gateway or ListenerSet, each reason names a listener.
pub fn object_problems(state: &State, key: &ObjectKey) -> Vec<Problem> {
    if let Some(policy) = state.get(key).and_then(Object::as_policy) {
        let conditions = policy.status.ancestors.iter().flat_map(|ancestor| &ancestor.conditions);
        let refusals =
            conditions.filter(|found| found.condition_type == ACCEPTED && found.status == ConditionStatus::False);
        return refusals
            .map(|found| Problem::degraded(&found.reason, &found.message))
            .collect();
    }
    match key.kind {
        Kind::Gateway | Kind::ListenerSet => unprogrammed(state, key)
            .filter(|(_, found)| found.reason != "Pending")
            .map(|(name, found)| {
                Problem::degraded(
                    &format!("NotProgrammed:{name}"),
                    format!("listener {name:?}: {}", found.message),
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

/// The routes of all kinds, in one namespace or in all.
pub(super) fn routes<'a>(state: &'a State, namespace: Option<&'a str>) -> impl Iterator<Item = &'a Object> {
    let kinds = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute].into_iter();
    kinds.flat_map(move |kind| state.list(kind, namespace, None))
}

/// The problems of a deleted namespace belong to the cluster.
fn namespace(state: &State, name: &str) -> Key {
    match guideway_status::view::StateView::namespace(state, name) {
        Some(_) => Key::Namespace(name.to_owned()),
        None => Key::Cluster,
    }
}

fn of_revision(reason: &str, number: u64, text: &str) -> Problem {
    Problem {
        revision: Some(number),
        ..Problem::degraded(reason, format!("{text}, or accept it with `guideway confirm {number}`"))
    }
}
