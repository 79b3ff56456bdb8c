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
use serde_json::{Map, Value, json};

use crate::catalog::api_version;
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
    let mut object = row.encode(&state, target);
    let route = state.get(row.route).map(|route| route.meta().uid.clone());
    add_met(&mut object, &state, &probes, route.as_ref());
    let mut response = response::json(StatusCode::OK, &target.view.one(target, object));
    let silent = not_answered(&state, &probes.silent, "what they have met is missing");
    response::warn(&mut response, silent.as_slice());
    Ok(response)
}

/// Adds to what each node says what its last probe came to, and whether it lets sessions of the route pass the endpoint by.
/// Only one object at a time has it: every node is asked.
fn add_met(object: &mut Value, state: &State, probes: &FoundProbes, route: Option<&Uid>) {
    let nodes = object.pointer_mut("/status/nodes").and_then(Value::as_array_mut);
    for said in nodes.into_iter().flatten() {
        let mut own = probes
            .met
            .iter()
            .filter(|(id, _)| node_name(state, *id) == said["name"]);
        let Some((_, met)) = own.next() else { continue };
        let mut ejections = met.ejections.iter();
        if let Some(ejection) = ejections.find(|ejection| Some(&ejection.pool.route) == route) {
            said["ejected"] = json!({"reason": ejection.cause.word(), "leftMs": ejection.left_ms});
        }
        if let Some(last) = &met.probe {
            said["lastProbe"] = json!({
                "passed": last.passed,
                "tookUs": last.took_us,
                "ageMs": last.age_ms,
            });
            if !last.reason.is_empty() {
                said["lastProbe"]["reason"] = Value::from(last.reason.as_str());
            }
        }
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
            items: rows.iter().map(|row| row.encode(&state, &target)).collect(),
            warnings: Vec::new(),
            next: token,
        })
    });
    found.await?
}

/// The last one of the page before is not there any more.
fn gone() -> Status {
    Status::expired(
        "The provided continue parameter names an endpoint that is not checked any more; start a new list without it",
        None,
    )
}

fn decode_token(text: &str) -> Result<String, Status> {
    let place = text.strip_prefix(FORMAT).map(str::to_owned);
    place.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not given out by a list of endpoint healths; start again without it",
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

    fn encode(&self, state: &State, target: &Target) -> Value {
        let check = &self.watched.check;
        let check = if check.probe == Probe::Sessions {
            json!({"type": check.probe.word()})
        } else {
            json!({
                "type": check.probe.word(),
                "target": self.watched.target().to_string(),
                "intervalMs": check.interval_ms,
                "timeoutMs": check.timeout_ms,
                "unhealthyThreshold": check.unhealthy_threshold,
                "healthyThreshold": check.healthy_threshold,
            })
        };
        json!({
            "apiVersion": api_version(target.resource.group, target.version),
            "kind": target.resource.name,
            "metadata": {
                "name": self.name,
                "namespace": self.route.namespace,
                "uid": format!("endpoint-health-{}-{}", self.route.namespace, self.name),
            },
            "spec": {
                "route": self.route_name(),
                "routeKind": self.route.kind.info().name,
                "endpoint": self.watched.endpoint.to_string(),
                "check": check,
            },
            "status": self.status(state),
        })
    }

    fn status(&self, state: &State) -> Value {
        let unknown = Verdict::default();
        let verdict = state.verdict(&self.watched).unwrap_or(&unknown);
        let mut status = Map::new();
        status.insert("health".to_owned(), Value::from(word(verdict.down)));
        status.insert(
            "takesSessions".to_owned(),
            Value::from(state.takes_sessions(self.route, self.watched.endpoint)),
        );
        if !verdict.reason.is_empty() {
            status.insert("reason".to_owned(), Value::from(verdict.reason.as_str()));
        }
        for (field, time) in [("since", Some(verdict.since)), ("returnsAt", verdict.rises)] {
            if let Some(time) = time.filter(|time| *time > UnixMillis(0)) {
                status.insert(field.to_owned(), Value::from(Timestamp::from(time).to_string()));
            }
        }
        status.insert("relapses".to_owned(), Value::from(verdict.relapses));
        let live = state.nodes().filter(|(_, record)| record.live);
        let nodes = live.map(|(id, record)| said(record, verdict, verdict.votes.get(&id)));
        status.insert("nodes".to_owned(), nodes.collect());
        Value::Object(status)
    }
}

/// What a live node says. One that agrees says nothing to the cluster.
fn said(record: &NodeRecord, verdict: &Verdict, vote: Option<&guideway_model::health::Vote>) -> Value {
    let mut said = json!({ "name": record.facts.name });
    match vote {
        Some(vote) => {
            said["vote"] = Value::from(word(!vote.opinion.up));
            said["since"] = Value::from(Timestamp::from(vote.since).to_string());
            if !vote.opinion.reason.is_empty() {
                said["reason"] = Value::from(vote.opinion.reason.as_str());
            }
        }
        None if verdict.down => said["vote"] = Value::from("Unknown"),
        None => said["vote"] = Value::from("NoObjection"),
    }
    said
}

fn word(down: bool) -> &'static str {
    if down { "Down" } else { "Up" }
}
