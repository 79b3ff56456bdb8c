//! `EndpointHealth` of `guideway.dev/v1alpha1`: what is agreed on about each endpoint that a route has checked, and what each
//! node says of it; by the order of routes and endpoints.

use std::net::SocketAddr;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_model::State;
use guideway_model::health::{Probe, Verdict, Watched};
use guideway_model::meta::{Timestamp, Uid, UnixMillis};
use guideway_model::node::NodeRecord;
use guideway_model::object::ObjectKey;
use serde_json::Value;

use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::names::{node_name, not_answered};
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::ports::FoundProbes;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::endpoint_health::{
    Health, HealthBody, HealthCheck, HealthSpec, HealthStatus, HealthVote, NodeEjection, NodeHealth, ProbeResult,
};
use crate::resources::types::{self, Metadata};

/// Fields that they can be selected by.
const FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "spec.route",
    "spec.endpoint",
    "status.health",
];

/// Begins a `continue` token; the namespace and name of the last one follow.
const FORMAT: &str = "eph.";

/// An endpoint as one route has it checked.
struct Row<'a> {
    name: String,
    route: &'a ObjectKey,
    watched: Watched,
}

/// Answers `GET` on one.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(parameters.freshness()?).await?;
    let found = rows(&state, target.namespace.as_deref()).find(|row| row.name == target.name());
    let row = found.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    let probes = server.cluster.met(row.watched.clone()).await;
    let mut status = row.status(&state);
    let route = state.get(row.route).map(|route| route.meta().uid.clone());
    add_met(&mut status, &state, &probes, route.as_ref());
    let object = row.encode(target, status);
    let mut response = response::json(StatusCode::OK, &target.view.one(target, object));
    let silent = not_answered(&state, &probes.silent, "their probe results and ejections are missing");
    response::warn(&mut response, silent.as_slice());
    Ok(response)
}

/// Adds to what each node says what its last probe came to, and whether it lets sessions of the route pass the endpoint by.
/// Only one object at a time has it: every node is asked.
fn add_met(status: &mut HealthStatus, state: &State, probes: &FoundProbes, route: Option<&Uid>) {
    for node in &mut status.nodes {
        let own = probes.met.iter().find(|(id, _)| node_name(state, *id) == node.name);
        let Some((_, met)) = own else { continue };
        let mut ejections = met.ejections.iter();
        let ejection = ejections.find(|ejection| Some(&ejection.pool.route) == route);
        node.ejected = ejection.map(|ejection| NodeEjection {
            reason: ejection.cause.into(),
            left_ms: ejection.left_ms,
        });
        node.last_probe = met.probe.as_ref().map(|last| ProbeResult {
            passed: last.passed,
            took_us: last.took_us,
            age_ms: last.age_ms,
            reason: non_empty(&last.reason),
        });
    }
}

/// One page of those that are selected.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let after = selection.continue_token.as_deref().map(decode_token).transpose()?;
    let state = server.state(selection.freshness).await?;
    let target = target.clone();
    let found = blocking(move || {
        let all = || rows(&state, target.namespace.as_deref());
        let begin = match &after {
            None => 0,
            Some(after) => all().position(|row| row.place() == *after).ok_or_else(gone)? + 1,
        };
        let rows = all().skip(begin);
        let rows = rows.filter(|row| selection.matches(|field| row.values(&state, field)));
        let mut rows: Vec<Row<'_>> = rows.take(selection.limit.saturating_add(1)).collect();
        let more = rows.len() > selection.limit;
        rows.truncate(selection.limit);
        let token = rows
            .last()
            .filter(|_| more)
            .map(|row| format!("{FORMAT}{}", row.place()));
        Ok(Listing {
            items: rows.iter().map(|row| row.encode(&target, row.status(&state))).collect(),
            warnings: Vec::new(),
            next: token,
        })
    });
    found.await?
}

/// The last one of the page before is not there any more.
fn gone() -> Status {
    Status::expired(
        "The provided continue parameter refers to an endpoint that is no longer health-checked; start a new list \
         without it",
        None,
    )
}

fn decode_token(text: &str) -> Result<String, Status> {
    let place = text.strip_prefix(FORMAT).map(str::to_owned);
    place.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of EndpointHealth objects; restart the list \
             without it",
        )
    })
}

/// Every one, in one namespace or in all.
fn rows<'a>(state: &'a State, namespace: Option<&'a str>) -> impl Iterator<Item = Row<'a>> {
    let routes = state.watching_routes();
    let routes = routes.filter(move |(route, _)| namespace.is_none_or(|wanted| wanted == route.namespace));
    routes.flat_map(|(route, watched)| {
        let mut last: Option<(SocketAddr, u32)> = None;
        let watched: Vec<Watched> = watched.iter().cloned().collect();
        watched.into_iter().map(move |watched| {
            // An endpoint that a route has checked in two ways has two, next to each other.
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
    fn place(&self) -> String {
        format!("{}/{}", self.route.namespace, self.name)
    }

    /// The values of a field that can be selected by.
    fn values(&self, state: &State, field: &str) -> Vec<String> {
        match field {
            "metadata.name" => vec![self.name.clone()],
            "metadata.namespace" => vec![self.route.namespace.clone()],
            "spec.route" => vec![self.route.name.clone(), self.route_name()],
            "spec.endpoint" => vec![self.watched.endpoint.to_string()],
            "status.health" => vec![word(state.is_down(&self.watched)).to_owned()],
            _ => Vec::new(),
        }
    }

    fn route_name(&self) -> String {
        format!("{}/{}", self.route.namespace, self.route.name)
    }

    fn encode(&self, target: &Target, status: HealthStatus) -> Value {
        let check = &self.watched.check;
        let active = check.probe != Probe::Sessions;
        let spec = HealthSpec {
            route: self.route_name(),
            route_kind: self.route.kind.info().name,
            endpoint: self.watched.endpoint,
            check: HealthCheck {
                kind: check.probe.word(),
                target: active.then(|| self.watched.target()),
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
        let verdict = state.verdict(&self.watched).unwrap_or(&unknown);
        let timestamp = |time: UnixMillis| (time > UnixMillis(0)).then(|| Timestamp::from(time));
        let live = state.nodes().filter(|(_, record)| record.live);
        let nodes = live.map(|(id, record)| said(record, verdict, verdict.votes.get(&id)));
        HealthStatus {
            health: if verdict.down { Health::Down } else { Health::Up },
            takes_sessions: state.takes_sessions(self.route, self.watched.endpoint),
            reason: non_empty(&verdict.reason),
            since: timestamp(verdict.since),
            returns_at: verdict.rises.and_then(timestamp),
            relapses: verdict.relapses,
            nodes: nodes.collect(),
        }
    }
}

/// What a live node says. One that agrees says nothing to the cluster.
fn said(record: &NodeRecord, verdict: &Verdict, vote: Option<&guideway_model::health::Vote>) -> NodeHealth {
    NodeHealth {
        name: record.facts.name.clone(),
        vote: match vote {
            Some(vote) if vote.opinion.up => HealthVote::Up,
            Some(_) => HealthVote::Down,
            None if verdict.down => HealthVote::Unknown,
            None => HealthVote::NoObjection,
        },
        since: vote.map(|vote| Timestamp::from(vote.since)),
        reason: vote.and_then(|vote| non_empty(&vote.opinion.reason)),
        ejected: None,
        last_probe: None,
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn word(down: bool) -> &'static str {
    if down { "Down" } else { "Up" }
}
