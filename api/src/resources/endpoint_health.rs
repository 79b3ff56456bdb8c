//! `EndpointHealth` of `guideway.dev/v1alpha1`: the cluster health status and node votes of each checked endpoint,
//! ordered by route and endpoint.

use std::net::SocketAddr;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::health::{CheckTarget, Probe};
use guideway_plan::member::NodeRecord;
use guideway_resources::ObjectKey;
use guideway_resources::meta::{Timestamp, Uid, UnixMillis};
use guideway_state::State;
use guideway_state::state::Verdict;
use serde_json::Value;

use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::names::{node_name, unresponsive_warning};
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::ports::{FoundProbes, ProbeAge};
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::endpoint_health::{
    Health, HealthBody, HealthCheck, HealthSpec, HealthStatus, HealthVote, NodeEjection, NodeHealth, ProbeResult,
};
use crate::resources::types::{self, Metadata};

/// Selectable fields.
const FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "spec.route",
    "spec.endpoint",
    "status.health",
];

/// Prefix of a `continue` token, followed by the last object's namespace and name.
const TOKEN_PREFIX: &str = "eph.";

/// One health check of one route's endpoint.
struct Row<'a> {
    name: String,
    route: &'a ObjectKey,
    watched: CheckTarget,
}

/// Handles `GET` on one object.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(parameters.freshness()?).await?;
    let found = rows(&state, target.namespace.as_deref()).find(|row| row.name == target.name());
    let row = found.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    let probes = server.cluster.met(row.watched.clone(), ProbeAge::Any).await;
    let mut status = row.status(&state);
    let route = state.get(row.route).map(|route| route.meta().uid.clone());
    add_local_health(&mut status, &state, &probes, route.as_ref());
    let object = row.encode(target, status);
    let mut response = response::json(StatusCode::OK, &target.view.one(target, object));
    let unresponsive = unresponsive_warning(&state, &probes.silent, "their probe results and ejections are missing");
    response::warn(&mut response, unresponsive.as_slice());
    Ok(response)
}

/// Adds each node's last probe result and its ejection for the route. This queries every node, so lists omit it.
fn add_local_health(status: &mut HealthStatus, state: &State, probes: &FoundProbes, route: Option<&Uid>) {
    for node in &mut status.nodes {
        let own = probes.met.iter().find(|(id, _)| node_name(state, *id) == node.name);
        let Some((_, local)) = own else { continue };
        let mut ejections = local.ejections.iter();
        let ejection = ejections.find(|ejection| Some(&ejection.pool.route) == route);
        node.ejected = ejection.map(|ejection| NodeEjection {
            reason: ejection.cause.into(),
            left_ms: ejection.left_ms,
        });
        node.last_probe = local.probe.as_ref().map(|last| ProbeResult {
            passed: last.passed,
            took_us: last.took_us,
            age_ms: last.age_ms,
            reason: non_empty(&last.reason),
        });
    }
}

/// Lists one page of the selected objects.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let after = selection.continue_token.as_deref().map(decode_token).transpose()?;
    let state = server.state(selection.freshness).await?;
    let target = target.clone();
    let found = blocking(move || {
        let all = || rows(&state, target.namespace.as_deref());
        let begin = match &after {
            None => 0,
            Some(after) => {
                all()
                    .position(|row| row.position() == *after)
                    .ok_or_else(token_expired)?
                    + 1
            }
        };
        let rows = all().skip(begin);
        let rows = rows.filter(|row| selection.matches(|field| row.values(&state, field)));
        let mut rows: Vec<Row<'_>> = rows.take(selection.limit.saturating_add(1)).collect();
        let more = rows.len() > selection.limit;
        rows.truncate(selection.limit);
        let token = rows
            .last()
            .filter(|_| more)
            .map(|row| format!("{TOKEN_PREFIX}{}", row.position()));
        Ok(Listing {
            items: rows.iter().map(|row| row.encode(&target, row.status(&state))).collect(),
            warnings: Vec::new(),
            next: token,
        })
    });
    found.await?
}

/// The error for a `continue` token whose object no longer exists.
fn token_expired() -> Status {
    Status::expired(
        "The provided continue parameter refers to an endpoint that is no longer health-checked; start a new list \
         without it",
        None,
    )
}

fn decode_token(text: &str) -> Result<String, Status> {
    let position = text.strip_prefix(TOKEN_PREFIX).map(str::to_owned);
    position.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of EndpointHealth objects; restart the list \
             without it",
        )
    })
}

/// All rows, optionally in one namespace.
fn rows<'a>(state: &'a State, namespace: Option<&'a str>) -> impl Iterator<Item = Row<'a>> {
    let routes = state.watching_routes();
    let routes = routes.filter(move |(route, _)| namespace.is_none_or(|wanted| wanted == route.namespace));
    routes.flat_map(|(route, watched)| {
        let mut last: Option<(SocketAddr, u32)> = None;
        let watched: Vec<CheckTarget> = watched.iter().cloned().collect();
        watched.into_iter().map(move |watched| {
            // An endpoint with several checks has adjacent rows, which are numbered.
            let nth = match last {
                Some((endpoint, nth)) if endpoint == watched.endpoint => nth + 1,
                _ => 1,
            };
            last = Some((watched.endpoint, nth));
            Row {
                name: name(route, watched.endpoint, nth),
                route,
                watched,
            }
        })
    })
}

fn name(route: &ObjectKey, endpoint: SocketAddr, nth: u32) -> String {
    let kind = route.kind.info().singular;
    let ip = endpoint.ip().to_string().replace([':', '.'], "-");
    let name = format!("{kind}-{}-{}-{}", route.name, ip.trim_matches('-'), endpoint.port());
    match nth {
        1 => name,
        nth => format!("{name}-{nth}"),
    }
}

impl Row<'_> {
    fn position(&self) -> String {
        format!("{}/{}", self.route.namespace, self.name)
    }

    /// The values of a selectable field.
    fn values(&self, state: &State, field: &str) -> Vec<String> {
        match field {
            "metadata.name" => vec![self.name.clone()],
            "metadata.namespace" => vec![self.route.namespace.clone()],
            "spec.route" => vec![self.route.name.clone(), self.route_name()],
            "spec.endpoint" => {
                let server = state
                    .server_name(&self.route_name(), self.watched.endpoint)
                    .map(str::to_owned);
                [self.watched.endpoint.to_string()].into_iter().chain(server).collect()
            }
            "status.health" => {
                vec![health_label(state.is_down(&self.watched) || self.ejection(state).is_some()).to_owned()]
            }
            _ => Vec::new(),
        }
    }

    /// The reason why an endpoint without another check is down, which names the nodes that have ejected it.
    fn ejection(&self, state: &State) -> Option<String> {
        let ejected = (self.watched.check.probe == Probe::Sessions).then(|| state.ejected_endpoints(self.route))?;
        let nodes = Vec::from_iter(ejected.get(&self.watched.endpoint)?.iter().copied());
        Some(format!(
            "ejected by {}, where its sessions have failed",
            nodes.join(", ")
        ))
    }

    fn route_name(&self) -> String {
        format!("{}/{}", self.route.namespace, self.route.name)
    }

    fn encode(&self, target: &Target, status: HealthStatus) -> Value {
        let check = &self.watched.check;
        let active = check.probe != Probe::Sessions;
        let spec = HealthSpec {
            route: self.route_name(),
            route_kind: self.route.kind.info().name.into(),
            endpoint: self.watched.endpoint,
            check: HealthCheck {
                kind: check.type_name().into(),
                target: match check.probe {
                    Probe::Agent => self.watched.agent_target(),
                    _ => active.then(|| self.watched.target()),
                },
                interval_ms: active.then_some(check.interval_ms),
                timeout_ms: active.then_some(check.timeout_ms),
                unhealthy_threshold: active.then_some(check.unhealthy_threshold),
                healthy_threshold: active.then_some(check.healthy_threshold),
            },
        };
        let uid = format!("endpoint-health-{}-{}", self.route.namespace, self.name);
        let metadata = Metadata::namespaced(&self.route.namespace, self.name.clone(), uid);
        types::object(target, metadata, HealthBody { spec, status })
    }

    fn status(&self, state: &State) -> HealthStatus {
        let unknown = Verdict::default();
        let health = state.verdict(&self.watched).unwrap_or(&unknown);
        let timestamp = |time: UnixMillis| (time > UnixMillis(0)).then(|| Timestamp::from(time));
        let abstains = |id: &_, record: &NodeRecord| record.facts.witness && !health.votes.contains_key(id);
        let live = state
            .nodes()
            .filter(|(id, record)| record.live && !abstains(id, record));
        let nodes = live.map(|(id, record)| node_vote(record, health, health.votes.get(&id)));
        let ejection = self.ejection(state);
        HealthStatus {
            health: if health.down || ejection.is_some() {
                Health::Down
            } else {
                Health::Up
            },
            takes_sessions: state.takes_sessions(self.route, self.watched.endpoint),
            reason: ejection.or_else(|| non_empty(&health.reason)),
            since: timestamp(health.since),
            returns_at: health.rises.and_then(timestamp),
            relapses: health.relapses,
            weight_percent: self
                .watched
                .agent_target()
                .map(|_| health.weight_percent.unwrap_or(100)),
            nodes: nodes.collect(),
        }
    }
}

/// A live node's vote. A node that agrees with a healthy status casts none.
fn node_vote(record: &NodeRecord, health: &Verdict, vote: Option<&guideway_state::state::Vote>) -> NodeHealth {
    NodeHealth {
        name: record.facts.name.clone(),
        vote: match vote {
            Some(vote) if !vote.opinion.up => HealthVote::Down,
            Some(vote) if !vote.opinion.undecided => HealthVote::Up,
            Some(_) | None if health.down => HealthVote::Unknown,
            Some(_) | None => HealthVote::NoObjection,
        },
        since: vote.map(|vote| Timestamp::from(vote.since)),
        reason: vote.and_then(|vote| non_empty(&vote.opinion.reason).or_else(|| vote.opinion.full.clone())),
        ejected: None,
        last_probe: None,
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn health_label(down: bool) -> &'static str {
    if down { "Down" } else { "Up" }
}
