//! The one list of what is wrong in a cluster. The API adds what only the nodes know, and serves it as the kind Problem.

mod remedy;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_plan::traffic::Key;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Condition, ConditionStatus, Timestamp, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::Drained;
use guideway_status::condition::{ACCEPTED, CONFLICTED, PROGRAMMED, RESOLVED_REFS};
use guideway_status::owner::Owner;

use crate::serving::{self, Located};
use crate::state::State;

/// The routes that an endpoint's problem names; the others are counted.
const NAMED_ROUTES: usize = 3;

/// How bad a problem is, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A route or listener serves no client, or the cluster accepts no change.
    Critical,
    /// Some clients fail, or would at the next failure.
    Error,
    /// Clients are served, but something needs repair.
    Warning,
    /// An operator has taken something out of service.
    Info,
}

/// One problem of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The label `scope` of the metric `guideway_cluster_problem`.
    pub scope: &'static str,
    /// A stored kind, or Cluster, Node, Listener or Endpoint.
    pub kind: &'static str,
    /// Empty for an object of the cluster.
    pub namespace: String,
    /// `GATEWAY/LISTENER` for a listener, and `ADDRESS:PORT` for an endpoint.
    pub name: String,
    /// In CamelCase, like the reason of a condition.
    pub reason: String,
    /// The cause.
    pub cause: String,
    /// The remedy.
    pub remedy: String,
    /// How bad it is.
    pub severity: Severity,
    /// When it began, if that is known.
    pub since: Option<Timestamp>,
    /// The revision whose confirmation dismisses it.
    pub revision: Option<u64>,
}

impl Entry {
    /// A problem of a node, from a message that has the cause and the remedy.
    pub fn of_node(name: &str, reason: &str, message: &str, since: Option<Timestamp>) -> Entry {
        Entry::new(("node", "Node", "", name), reason, message, since)
    }

    /// A problem of the whole cluster, from a message that has the cause and the remedy.
    pub fn of_cluster(reason: &str, message: &str, since: Option<Timestamp>) -> Entry {
        Entry::new(("cluster", "Cluster", "", ""), reason, message, since)
    }

    fn new(
        (scope, kind, namespace, name): (&'static str, &'static str, &str, &str),
        reason: &str,
        message: &str,
        since: Option<Timestamp>,
    ) -> Entry {
        let (cause, remedy) = remedy::split(message);
        Entry {
            scope,
            kind,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            reason: reason.to_owned(),
            cause: cause.to_owned(),
            remedy: remedy.map_or_else(|| remedy::inspect(kind, namespace, name), str::to_owned),
            severity: Severity::Error,
            since,
            revision: None,
        }
    }

    fn with(self, severity: Severity) -> Entry {
        Entry { severity, ..self }
    }
}

/// Every problem that the replicated state shows, the worst first.
pub fn list(state: &State, now: UnixMillis) -> Vec<Entry> {
    let mut all = Vec::new();
    for (_, node) in state.nodes().filter(|(_, node)| !node.live) {
        let message = format!(
            "the leader receives no heartbeats from it; start it, or check that the other nodes reach {}. Only if it is gone for good, \
             run `guideway remove {}`",
            node.facts.peer_address, node.facts.name
        );
        all.push(Entry::of_node(
            &node.facts.name,
            "NodeLost",
            &message,
            Some(node.since.into()),
        ));
    }
    all.extend(
        serving::located(state, now)
            .into_iter()
            .map(|found| of_traffic(state, found)),
    );
    all.extend(state.index().ours.iter().flat_map(|owner| of_listeners(state, owner)));
    all.extend(of_endpoints(state));
    for kind in [Kind::FloatingAddress, Kind::KubernetesSource, Kind::Drain] {
        all.extend(state.list(kind, None, None).flat_map(of_cluster_object));
    }
    all.sort_by_key(|entry| entry.severity);
    all
}

fn of_traffic(state: &State, found: Located) -> Entry {
    let Located {
        key,
        object,
        problem,
        since,
    } = found;
    let listener;
    let subject = match (&key, &object) {
        (Key::Listener(name), _) => {
            listener = format!("{}/{}", name.gateway, name.listener);
            ("listener", "Listener", &*name.namespace, &*listener)
        }
        (Key::Route(_), Some(route)) => ("route", route.kind.info().name, &*route.namespace, &*route.name),
        (Key::Namespace(_), Some(own)) => ("namespace", own.kind.info().name, &*own.namespace, &*own.name),
        (Key::Namespace(name), None) => ("namespace", "Namespace", &**name, &**name),
        (Key::Cluster | Key::Route(_) | Key::Endpoint(..), _) => ("cluster", "Cluster", "", ""),
    };
    let mut entry = Entry::new(subject, &problem.reason, &problem.message, since);
    if let Some(parts) = remedy::split_diagnosis(state, &problem.message) {
        (entry.cause, entry.remedy) = parts;
    }
    entry.revision = problem.revision;
    entry.with(if problem.is_down {
        Severity::Critical
    } else {
        Severity::Error
    })
}

/// The listeners that are programmed although a part of them is invalid.
fn of_listeners(state: &State, owner: &ObjectKey) -> Vec<Entry> {
    let is_true = |condition: &Condition| condition.status == ConditionStatus::True;
    let mut all = Vec::new();
    for status in Owner::of(state, owner).into_iter().flat_map(|owner| owner.statuses) {
        let conditions = || status.conditions.iter();
        let failed = conditions().find(|condition| match &*condition.condition_type {
            CONFLICTED => is_true(condition),
            ACCEPTED | RESOLVED_REFS => !is_true(condition),
            _ => false,
        });
        let is_programmed = conditions().any(|one| one.condition_type == PROGRAMMED && is_true(one));
        if let Some(failed) = failed.filter(|_| is_programmed) {
            let subject = ("gateway", owner.kind.info().name, &*owner.namespace, &*owner.name);
            let message = format!("listener {:?}: {}", status.name, failed.message);
            all.push(Entry::new(
                subject,
                &failed.reason,
                &message,
                Some(failed.last_transition_time),
            ));
        }
    }
    all
}

/// One entry for each endpoint that is down in a namespace. The replicas of an elected endpoint fail their check by design.
fn of_endpoints(state: &State) -> Vec<Entry> {
    let mut down = BTreeMap::<(&str, SocketAddr), (_, Vec<&str>)>::new();
    for (route, targets) in state.watching_routes() {
        for target in targets {
            let verdict = state
                .verdict(target)
                .filter(|verdict| verdict.down && verdict.first_check.is_none());
            if let Some(verdict) = verdict.filter(|_| !state.elects_endpoint(route)) {
                let (_, routes) = down
                    .entry((&route.namespace, target.endpoint))
                    .or_insert((verdict, Vec::new()));
                routes.extend((routes.last() != Some(&&*route.name)).then_some(&*route.name));
            }
        }
    }
    let entries = down.into_iter().map(|((namespace, endpoint), (verdict, routes))| {
        let more = match routes.len().saturating_sub(NAMED_ROUTES) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let names = routes[..routes.len().min(NAMED_ROUTES)].join(", ");
        let since = (verdict.since != UnixMillis(0)).then(|| verdict.since.into());
        Entry {
            cause: format!("it fails the health check of {names}{more}: {}", verdict.reason),
            remedy: "start or repair the server, or correct the check; `guideway get endpointhealths` has each node's result".to_owned(),
            ..Entry::new(("endpoint", "Endpoint", namespace, &endpoint.to_string()), "EndpointDown", "", since)
        }
    });
    entries.map(|entry| entry.with(Severity::Warning)).collect()
}

fn of_cluster_object(object: &Object) -> Vec<Entry> {
    let (kind, name) = (object.kind().info().name, &*object.meta().name);
    let failed = |scope, conditions: &[Condition], severity| {
        let failed = conditions.iter().filter(|one| one.status != ConditionStatus::True);
        let entry = |one: &Condition| {
            Entry::new(
                (scope, kind, "", name),
                &one.reason,
                &one.message,
                Some(one.last_transition_time),
            )
        };
        failed.map(|one| entry(one).with(severity)).collect()
    };
    match object {
        Object::FloatingAddress(address) => failed("address", &address.status.conditions, Severity::Error),
        Object::KubernetesSource(source) => failed("source", &source.status.conditions, Severity::Warning),
        Object::Drain(drain) => {
            let message = match drain.spec.target.drained() {
                Some(Drained::Endpoint(endpoint)) => {
                    format!(
                        "endpoint {endpoint} takes no new sessions; run `guideway undrain {endpoint}` when it is ready"
                    )
                }
                Some(Drained::Node(node)) => {
                    format!("node {node} takes no new sessions; run `guideway undrain {node}` when it is ready")
                }
                Some(Drained::Backend {
                    namespace,
                    name: backend,
                }) => {
                    format!(
                        "Backend {namespace}/{backend} takes no new sessions; run `guideway delete drain {name}` when it is ready"
                    )
                }
                None => return Vec::new(),
            };
            let since = drain.metadata.creation_timestamp;
            vec![Entry::new(("drain", kind, "", name), "Drained", &message, since).with(Severity::Info)]
        }
        _ => Vec::new(),
    }
}
