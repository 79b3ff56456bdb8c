//! The one list of what is wrong in a cluster. The API adds what only the nodes know, and serves it as the kind Problem.

mod endpoints;
mod stale;

use guideway_plan::Explanation;
use guideway_plan::traffic::Key;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Condition, ConditionStatus, Timestamp, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::Drained;
use guideway_status::condition::{ACCEPTED, CONFLICTED, PROGRAMMED, RESOLVED_REFS};
use guideway_status::explain;
use guideway_status::owner::Owner;

use crate::serving::{self, Located};
use crate::state::State;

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
    /// A problem of a node.
    pub fn of_node(name: &str, reason: &str, explanation: Explanation, since: Option<Timestamp>) -> Entry {
        Entry::new(("node", "Node", "", name), reason, explanation, since)
    }

    /// A problem of the whole cluster.
    pub fn of_cluster(reason: &str, explanation: Explanation, since: Option<Timestamp>) -> Entry {
        Entry::new(("cluster", "Cluster", "", ""), reason, explanation, since)
    }

    fn new(
        (scope, kind, namespace, name): (&'static str, &'static str, &str, &str),
        reason: &str,
        Explanation { cause, mut remedy }: Explanation,
        since: Option<Timestamp>,
    ) -> Entry {
        if remedy.is_empty() {
            "check the nodes' logs".clone_into(&mut remedy);
        }
        Entry {
            scope,
            kind,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            reason: reason.to_owned(),
            cause,
            remedy,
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
        let name = &node.facts.name;
        let explanation = Explanation::new(
            "the leader receives no heartbeats from it",
            format!(
                "start it, or check that the other nodes reach {}. Only if it is gone for good, run `guideway remove {name}`",
                node.facts.peer_address
            ),
        );
        all.push(Entry::of_node(name, "NodeLost", explanation, Some(node.since.into())));
    }
    all.extend(stale::names(state));
    all.extend(serving::located(state, now).into_iter().map(of_traffic));
    all.extend(state.index().ours.iter().flat_map(|owner| of_listeners(state, owner)));
    all.extend(endpoints::down(state));
    all.extend(endpoints::full(state));
    for kind in [Kind::FloatingAddress, Kind::KubernetesSource, Kind::Drain] {
        all.extend(
            state
                .list(kind, None, None)
                .flat_map(|object| of_cluster_object(state, object)),
        );
    }
    all.sort_by_key(|entry| entry.severity);
    all
}

fn of_traffic(found: Located) -> Entry {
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
    let severity = if problem.is_down {
        Severity::Critical
    } else if problem.may_be_harmless() {
        Severity::Warning
    } else {
        Severity::Error
    };
    let mut entry = Entry::new(subject, &problem.reason, problem.explanation, since);
    entry.revision = problem.revision;
    entry.with(severity)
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
            let explanation = explain::by_reason(failed).about(format_args!("listener {:?}", status.name));
            all.push(Entry::new(
                subject,
                &failed.reason,
                explanation,
                Some(failed.last_transition_time),
            ));
        }
    }
    all
}

fn of_cluster_object(state: &State, object: &Object) -> Vec<Entry> {
    let (kind, name) = (object.kind().info().name, &*object.meta().name);
    let address = match object {
        Object::FloatingAddress(floating) => floating.address(),
        _ => None,
    };
    let failed = |scope, conditions: &[Condition], severity| {
        let failed = conditions.iter().filter(|one| one.status != ConditionStatus::True);
        let entry = |one: &Condition| {
            Entry::new(
                (scope, kind, "", name),
                &one.reason,
                match address {
                    Some(address) => explain::address(state, address, one),
                    None => explain::by_reason(one),
                },
                Some(one.last_transition_time),
            )
        };
        failed.map(|one| entry(one).with(severity)).collect()
    };
    match object {
        Object::FloatingAddress(address) => failed("address", &address.status.conditions, Severity::Error),
        Object::KubernetesSource(source) => failed("source", &source.status.conditions, Severity::Warning),
        Object::Drain(drain) => {
            let (subject, command) = match drain.spec.target.drained() {
                Some(Drained::Endpoint(endpoint)) => (format!("endpoint {endpoint}"), format!("undrain {endpoint}")),
                Some(Drained::Server {
                    namespace,
                    name: server,
                }) => {
                    let flag = namespace
                        .map(|namespace| format!(" -n {namespace}"))
                        .unwrap_or_default();
                    (format!("server {server}"), format!("undrain {server}{flag}"))
                }
                Some(Drained::Node(node)) => (format!("node {node}"), format!("undrain {node}")),
                Some(Drained::Backend {
                    namespace,
                    name: backend,
                }) => (format!("Backend {namespace}/{backend}"), format!("delete drain {name}")),
                None => return Vec::new(),
            };
            let explanation = Explanation::new(
                format!("{subject} takes no new sessions"),
                format!("run `guideway {command}` when it is ready"),
            );
            let since = drain.metadata.creation_timestamp;
            let namespace = drain.spec.target.namespace().unwrap_or_default();
            vec![Entry::new(("drain", kind, namespace, name), "Drained", explanation, since).with(Severity::Info)]
        }
        _ => Vec::new(),
    }
}
