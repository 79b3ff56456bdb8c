//! The problems of one route, from its conditions, its pool and the nodes' reports.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_compiler::record;
use guideway_plan::Explanation;
use guideway_plan::diagnosis::{Cause, Finding, Subject, summarize};
use guideway_plan::node::{BindAddress, BindResult, Protocol};
use guideway_plan::plan::ListenerName;
use guideway_plan::traffic::RouteName;
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Condition, ConditionStatus, UnixMillis};
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{AnyRoute, CONTROLLER_NAME, WriterStatus};
use guideway_resources::settings::ForwardingMode;
use guideway_status::backend_traffic;
use guideway_status::condition::{HEALTHY, PROGRAMMED, RESOLVED_REFS, SUPERSEDED, SURVIVES_NODE_LOSS, enumerate};
use guideway_status::explain;
use guideway_status::healthy::endpoints_down;
use guideway_status::index::backend_key;
use guideway_status::view::StateView;
use guideway_status::wording;

use super::{ENDPOINTS_DOWN, Problem, certificates, coalescing, frontends};
use crate::history::Frontend;
use crate::state::{FirstCheck, State};

/// The problems of a route at the time of the last write, one for each reason, the worst first.
pub fn route_problems(state: &State, key: &ObjectKey) -> Vec<Problem> {
    route_problems_at(state, key, state.time())
}

/// A certificate also expires while nothing is written.
pub(super) fn route_problems_at(state: &State, key: &ObjectKey, now: UnixMillis) -> Vec<Problem> {
    let Some(route) = state.route(key) else {
        return Vec::new();
    };
    let frontends = frontends::of_route(state, key);
    if frontends.is_empty() {
        return vec![without_frontend(state, &route)];
    }
    let is_unreachable = frontends.iter().all(|frontend| is_unreachable(state, frontend));
    let mut problems = Vec::from_iter(of_pool(state, key, &route));
    if problems.iter().all(|problem| !problem.is_down) {
        problems.extend(of_refusing_endpoints(state, key));
    }
    for condition in conditions(&route, HEALTHY, ConditionStatus::False) {
        let is = |cause: &Cause| cause.reason() == condition.reason;
        // `of_pool` judges the health checks.
        if condition.reason == ENDPOINTS_DOWN || problems.iter().any(|known| known.reason == condition.reason) {
            continue;
        }
        let shortages = [Cause::NatPortsExhausted, Cause::FlowTableFull, Cause::Flooded];
        let is_observed =
            Cause::ALL.iter().chain(&shortages).any(is) || is(&Cause::PortBlocked) || is(&Cause::EndpointsEjected);
        problems.push(Problem {
            is_down: (is_unreachable && !is_observed) || is(&Cause::ForwardingNotSupported),
            is_observed,
            ..Problem::degraded(&condition.reason, explain::route(state, &route, condition))
        });
    }
    if !problems.is_empty() && problems.iter().all(Problem::may_be_harmless) {
        problems.extend(of_further_findings(state, key));
    }
    problems.extend(certificates::problem(state, key, now.into()));
    problems.extend(coalescing::problem(state, key));
    problems.sort_by_key(|problem| !problem.is_down);
    problems
}

/// The step that the cluster must still take before it serves a route as configured.
pub fn pending_step(state: &State, key: &ObjectKey) -> Option<String> {
    let route = state.route(key)?;
    if let Some(probing) = conditions(&route, SURVIVES_NODE_LOSS, ConditionStatus::Unknown).next()
        && route_problems(state, key).iter().all(|problem| problem.is_observed)
    {
        return Some(probing.message.clone());
    }
    let writer = state.writer_of_route(key).and_then(|(_, writer)| writer.endpoint);
    if let Some((FirstCheck::Pending, _)) = writer.and_then(|writer| state.first_check_of(key, writer)) {
        return Some("waiting for the first health check of the writer".to_owned());
    }
    if is_resolving(state, &route) {
        return Some("waiting for the DNS names of its endpoints".to_owned());
    }
    if state
        .pool(key)
        .is_some_and(|pool| pool.prepared.is_some() || pool.waiting.is_some())
    {
        return Some("waiting for the nodes to activate the new table".to_owned());
    }
    let points = state.index().attachments_of(key);
    let statuses = points
        .iter()
        .filter_map(|(point, _)| frontends::listener_status(state, point));
    let mut conditions = statuses.flat_map(|status| &status.conditions);
    let pending = conditions.find(|found| found.condition_type == PROGRAMMED && found.reason == "Pending");
    pending.map(|condition| condition.message.clone())
}

/// The listener-route pairs under which nodes count a route's sessions, and those of its listeners that end before routing.
pub fn subjects(state: &State, key: &ObjectKey) -> BTreeSet<Subject> {
    let mut subjects = BTreeSet::new();
    for (point, _) in state.index().attachments_of(key).iter() {
        subjects.extend([Name::of_key(key).to_string(), String::new()].map(|route| Subject {
            listener: ListenerName::of(&point.owner, &point.listener),
            route,
        }));
    }
    subjects
}

/// The causes that any node diagnoses in a route's traffic.
pub fn diagnosed_causes(state: &State, key: &ObjectKey) -> BTreeSet<Cause> {
    let mut causes = BTreeSet::new();
    for subject in subjects(state, key) {
        let findings = state.nodes().filter_map(|(_, node)| node.findings.get(&subject));
        causes.extend(findings.flatten().map(|finding| finding.cause));
    }
    causes
}

/// The endpoints of a route that must accept a TCP connection from a node. With DirectReturn they may listen on the floating
/// address only.
pub fn connect_targets(state: &State, key: &ObjectKey) -> Vec<SocketAddr> {
    let quic = guideway_status::attach::quic_attachments(state, key);
    let is_udp = key.kind == Kind::UdpRoute || (!quic.is_empty() && !quic.contains(&false));
    match state.pool(key) {
        Some(pool) if !is_udp && !has_mode(state, key, ForwardingMode::DirectReturn) => {
            record::endpoints(pool.wanted()).collect()
        }
        _ => Vec::new(),
    }
}

/// The name under which a route has statistics.
pub fn route_name(key: &ObjectKey) -> RouteName {
    RouteName {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        protocol: match key.kind {
            Kind::UdpRoute => Protocol::Udp,
            _ => Protocol::Tcp,
        },
    }
}

/// Whether any backendRef of a route has this forwarding mode.
pub(super) fn has_mode(state: &State, key: &ObjectKey, mode: ForwardingMode) -> bool {
    state
        .route(key)
        .is_some_and(|route| backend_traffic::modes(state, &route).contains(&mode))
}

pub(super) fn conditions<'a>(
    route: &AnyRoute<'a>,
    name: &'a str,
    status: ConditionStatus,
) -> impl Iterator<Item = &'a Condition> + use<'a> {
    let parents = route.status.parents.iter();
    let own = parents.filter(|parent| parent.controller_name == CONTROLLER_NAME);
    let all = own.flat_map(|parent| &parent.conditions);
    all.filter(move |found| found.condition_type == name && found.status == status)
}

fn without_frontend(state: &State, route: &AnyRoute<'_>) -> Problem {
    let superseded = conditions(route, SUPERSEDED, ConditionStatus::True);
    let unhealthy = conditions(route, HEALTHY, ConditionStatus::False);
    let is_of_listener = |found: &&Condition| {
        found.reason != ENDPOINTS_DOWN && Cause::ALL.iter().all(|cause| cause.reason() != found.reason)
    };
    match superseded.chain(unhealthy).find(is_of_listener) {
        Some(condition) => Problem::down(&condition.reason, explain::route(state, route, condition)),
        None => Problem::down(
            "NotAttached",
            Explanation::new(
                "no listener sends it traffic",
                "check spec.parentRefs, and the class and status of the Gateway",
            ),
        ),
    }
}

/// Whether no live node can receive the frontend's traffic.
fn is_unreachable(state: &State, frontend: &Frontend) -> bool {
    let mut live = state.serving_nodes().filter(|(_, node)| node.live);
    live.all(|(_, node)| matches!(node.binds.get(&frontend.socket), Some(BindResult::Failed(_))))
        || match frontend.socket.address {
            BindAddress::Exactly(address) if state.is_announced(address) => state
                .floating_address(address)
                .is_some_and(|floating| floating.status.nodes.is_empty()),
            BindAddress::Exactly(address) => StateView::is_on_no_node(state, address),
            BindAddress::NodeDefault => false,
        }
}

/// The live nodes' findings, if no connection to an endpoint succeeds. Silence counts only if all nodes meet it, because a firewall may
/// block just one.
fn findings_of_total_failure<'a>(state: &'a State, key: &ObjectKey) -> Option<Vec<&'a Finding>> {
    let nodes = Vec::from_iter(state.serving_nodes().map(|(_, node)| node).filter(|node| node.live));
    if nodes.iter().all(|node| node.findings.is_empty()) {
        return None;
    }
    let subjects = subjects(state, key);
    let (mut findings, mut failing_nodes) = (Vec::new(), 0);
    for node in &nodes {
        let own = subjects.iter().filter_map(|subject| node.findings.get(subject));
        let own = Vec::from_iter(own.flatten().filter(|finding| finding.cause.is_of_connecting()));
        failing_nodes += usize::from(!own.is_empty());
        findings.extend(own);
    }
    let is_refused = findings.iter().all(|finding| finding.cause == Cause::ConnectRefused);
    let is_total = findings.iter().all(|finding| finding.seen >= finding.of);
    (!findings.is_empty() && is_total && (is_refused || failing_nodes == nodes.len())).then_some(findings)
}

/// Whether every recent attempt to connect to an endpoint of a route has failed.
pub(crate) fn refuses_all(state: &State, key: &ObjectKey) -> bool {
    findings_of_total_failure(state, key).is_some()
}

fn of_refusing_endpoints(state: &State, key: &ObjectKey) -> Option<Problem> {
    let findings = findings_of_total_failure(state, key)?;
    let endpoints = Vec::from_iter(record::endpoints(state.pool(key)?.wanted()));
    let cause = findings.first()?.cause;
    let text = summarize(&findings, &enumerate(&endpoints, ", "));
    Some(Problem {
        is_observed: true,
        ..Problem::down(cause.reason(), Explanation::new(text, wording::advice(state, cause)))
    })
}

/// A route's condition has only its first cause, and a scanner must not hide that the endpoints fail.
fn of_further_findings(state: &State, key: &ObjectKey) -> Option<Problem> {
    let subjects = subjects(state, key);
    let nodes = state.serving_nodes().filter(|(_, node)| node.live);
    let found = nodes.flat_map(|(_, node)| subjects.iter().filter_map(|subject| node.findings.get(subject)));
    let mut findings = Vec::from_iter(found.flatten());
    let causes = findings.iter().map(|finding| finding.cause);
    let cause = causes
        .filter(|cause| Cause::ALL.contains(cause) && !cause.is_of_scanners())
        .min()?;
    findings.retain(|finding| finding.cause == cause);
    let endpoints = Vec::from_iter(BTreeSet::from_iter(
        findings.iter().filter_map(|finding| finding.endpoint),
    ));
    let text = summarize(&findings, &enumerate(&endpoints, ", "));
    Some(Problem {
        is_observed: true,
        ..Problem::degraded(cause.reason(), Explanation::new(text, wording::advice(state, cause)))
    })
}

fn of_pool(state: &State, key: &ObjectKey, route: &AnyRoute<'_>) -> Option<Problem> {
    if let Some((backend, writer)) = state.writer_of_route(key) {
        match writer
            .endpoint
            .and_then(|endpoint| Some((endpoint, state.first_check_of(key, endpoint)?)))
        {
            Some((_, (FirstCheck::Pending, _))) => return None,
            Some((endpoint, (FirstCheck::Failing, failure))) => {
                let message = Explanation::new(
                    format!("the writer {endpoint} of {backend} fails this route's health check: {failure}"),
                    "correct the check, because the next writer must pass those of all routes",
                );
                return Some(Problem::degraded("WriterFailsCheck", message));
            }
            None => {}
        }
        if let Some(problem) = of_writer(state, &backend, writer) {
            return Some(problem);
        }
    }
    let targets = state.pool(key).map_or(&[][..], |pool| pool.wanted());
    let down = state.down_endpoints(key);
    let unresolved = conditions(route, RESOLVED_REFS, ConditionStatus::False).next();
    if record::endpoints(targets).any(|endpoint| !down.contains(&endpoint)) {
        let is_rejecting = record::endpoints(targets).count() < targets.len();
        let condition = unresolved.filter(|_| is_rejecting)?;
        return Some(Problem::degraded(
            &condition.reason,
            explain::route(state, route, condition),
        ));
    }
    if !down.is_empty() {
        return Some(Problem {
            is_observed: true,
            ..Problem::down(ENDPOINTS_DOWN, endpoints_down())
        });
    }
    let reason = Cause::NoEndpoints.reason();
    let explains = |found: &&Condition| [reason, "EndpointNotAllowed", "BackendTLSNotValid"].contains(&&*found.reason);
    let unhealthy = conditions(route, HEALTHY, ConditionStatus::False).find(explains);
    if let Some((backend, condition)) = name_conditions(state, route, ConditionStatus::False).next() {
        let message = Explanation::new(&condition.message, "correct the name, or its DNS record").about(backend);
        return (!is_resolving(state, route)).then(|| Problem::down(reason, message));
    }
    match unhealthy.or(unresolved) {
        _ if is_resolving(state, route) => None,
        // ResolvedRefs names the reference.
        Some(condition) if condition.reason == reason => Some(Problem::down(
            reason,
            explain::route(state, route, unresolved.unwrap_or(condition)),
        )),
        Some(condition) => Some(Problem::down(
            &condition.reason,
            explain::route(state, route, condition),
        )),
        None => Some(Problem::down(
            reason,
            Explanation::new(
                "no endpoint takes new sessions",
                "check its backends, their weights and the Drains",
            ),
        )),
    }
}

fn of_writer(state: &State, key: &ObjectKey, writer: &WriterStatus) -> Option<Problem> {
    let observed = |problem| Problem {
        is_observed: true,
        ..problem
    };
    if let Some(vacancy) = writer.vacancy() {
        let remedy = "`guideway get endpointhealths` has the results of the endpoints' checks";
        return Some(observed(Problem::down(
            "NoWriter",
            Explanation::new(format!("{key} has no writer: {vacancy}"), remedy),
        )));
    }
    let Some(Object::Backend(backend)) = state.get(key) else {
        return None;
    };
    let has_other_writer = |(other, _): &(ObjectKey, SocketAddr)| match state.get(other) {
        Some(Object::Backend(other)) => {
            (other.status.writer.iter()).any(|other| other.endpoint.is_some() && other.endpoint != writer.endpoint)
        }
        _ => false,
    };
    let (_, server) = state.writers_of_same_servers(backend).find(has_other_writer)?;
    let message = Explanation::new(
        format!("{key} shares the server {server} with another Backend, which has another writer"),
        "use one Backend for both",
    );
    Some(observed(Problem::degraded("WritersDiffer", message)))
}

/// Whether a Backend of the route has a DNS name on which the nodes have not reported yet.
fn is_resolving(state: &State, route: &AnyRoute<'_>) -> bool {
    name_conditions(state, route, ConditionStatus::Unknown).next().is_some()
}

/// The route's Backends whose condition about their DNS names has this status.
fn name_conditions<'a>(
    state: &'a State,
    route: &AnyRoute<'a>,
    status: ConditionStatus,
) -> impl Iterator<Item = (ObjectKey, &'a Condition)> + use<'a> {
    let namespace = &route.metadata.namespace;
    route.spec.backend_refs().iter().filter_map(move |reference| {
        let key = backend_key(reference, namespace)?;
        let Object::Backend(backend) = state.get(&key)? else {
            return None;
        };
        let mut conditions = backend.status.conditions.iter();
        Some((
            key,
            conditions.find(|found| found.condition_type == RESOLVED_REFS && found.status == status)?,
        ))
    })
}
