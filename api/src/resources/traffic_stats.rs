//! `TrafficStats` of `guideway.dev/v1alpha1`. The objects come from this node's configuration, so idle routes are
//! listed and no quorum is needed. Each page costs one request to every live node.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::traffic::{History, Key, RouteName, Stats, StatsQuery, Window};
use guideway_plan::{NodeId, Plan};
use guideway_resources::meta::Timestamp;
use guideway_resources::name::Name;
use guideway_resources::{Kind, duration, parts};
use guideway_state::State;
use guideway_state::inventory::{Item, inventory_with};
use guideway_state::serving::{self, Problem};
use serde_json::Value;

use crate::catalog::selector::FieldTerm;
use crate::context::Server;
use crate::context::continuation::{PageRequest, Rest};
use crate::http::blocking::blocking;
use crate::http::clock::now;
use crate::http::names::{node_name, protocol_name, unresponsive_warning_among};
use crate::http::query::{Freshness, Parameters};
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::traffic_stats::{
    EndpointCounts, NodeCounters, StatsBody, StatsHistory, StatsProblem, StatsScope, StatsSpec, StatsState, StatsStatus,
};
use crate::resources::types::{self, ListenerRef, Metadata};

const FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "spec.scope",
    "spec.listener.gateway",
    "spec.listener.name",
    "spec.route",
    "spec.protocol",
    "spec.endpoint",
    "status.state",
    "status.unfiltered",
];

/// Objects in a page. Their keys must fit into one peer request.
const PAGE_OBJECTS: usize = 1000;

/// Steps of history in a page, over all its objects; a page with a long history has fewer objects.
const PAGE_STEPS: usize = 60_000;

/// Prefix of a `continue` token; the position of the page's last object follows.
const TOKEN_PREFIX: &str = "stats.";

/// An object without its statistics.
struct Row {
    name: String,
    key: Key,
    item: Item,
    problems: Vec<Problem>,
    is_unfiltered: bool,
    /// The name of an endpoint's server.
    server: Option<String>,
    service: Option<String>,
}

#[derive(Clone, Copy)]
struct HistoryTimes {
    requested: Timestamp,
    /// When a node last became live or was lost. A node's history lives in its memory.
    complete_since: Timestamp,
}

/// Handles `GET` on one object.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let selection = Selection {
        freshness: Freshness::Local,
        terms: vec![FieldTerm {
            field: "metadata.name".to_owned(),
            equal: true,
            value: target.name().to_owned(),
        }],
        matches_nothing: false,
        limit: 1,
        continue_token: None,
    };
    let mut listing = page(server, target, parameters, selection).await?;
    let object = listing.items.pop();
    let object = object.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    let mut response = response::json(StatusCode::OK, &target.view.one(target, object));
    response::warn(&mut response, &listing.warnings);
    Ok(response)
}

/// One page of the selected objects.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page.min(PAGE_OBJECTS))?;
    page(server, target, parameters, selection).await
}

async fn page(
    server: &Server,
    target: &Target,
    parameters: &Parameters,
    mut selection: Selection,
) -> Result<Listing, Status> {
    let state = server.state(Freshness::Local).await?;
    let window = parameters.get("history").map(parse_window).transpose()?;
    let only = parameters.get("node").map(|name| find_node(&state, name)).transpose()?;
    if let Some(window) = window {
        selection.limit = selection.limit.min(PAGE_STEPS / window.steps);
    }
    let (rows, next) = rows_of_page(server, &state, target, selection).await?;
    if rows.is_empty() {
        return Ok(Listing {
            items: Vec::new(),
            warnings: Vec::new(),
            next,
        });
    }
    let query = StatsQuery {
        keys: rows.iter().map(|row| row.key.clone()).collect(),
        history: window,
    };
    let requested_at = now();
    let mut found = server.cluster.traffic_stats(query).await;
    let is_wanted = |node: NodeId| only.is_none_or(|wanted| wanted == node);
    found.nodes.retain(|(node, _)| is_wanted(*node));
    let warnings = Vec::from_iter(unresponsive_warning_among(
        &state,
        &found.silent,
        |node, _| is_wanted(node),
        "their statistics are missing",
    ));

    let members = state.serving_nodes().filter(|(node, _)| is_wanted(*node));
    let times = HistoryTimes {
        requested: requested_at,
        complete_since: members
            .map(|(_, record)| record.since.into())
            .max()
            .filter(|_| found.silent.is_empty())
            .unwrap_or(requested_at),
    };
    let target = target.clone();
    let items = blocking(move || {
        let encode = |(index, row): (usize, &Row)| {
            let nodes = found.nodes.iter();
            let nodes = nodes.filter_map(|(node, all)| Some((node_name(&state, *node), all.get(index)?.as_ref()?)));
            row.encode(&target, row.status(nodes, window, times))
        };
        rows.iter().enumerate().map(encode).collect::<Vec<Value>>()
    })
    .await?;
    Ok(Listing { items, warnings, next })
}

/// Rules out other routes before their rows are made, of which there is one for each endpoint.
fn may_select(selection: &Selection, key: &Key) -> bool {
    let route = (selection.terms.iter()).find(|term| term.field == "spec.route" && term.equal);
    match (key, route) {
        (Key::Route(own) | Key::Endpoint(own, _), Some(wanted)) => wanted.value.rsplit('/').next() == Some(&own.name),
        _ => true,
    }
}

fn server_of(state: &State, key: &Key) -> Option<String> {
    let Key::Endpoint(route, address) = key else {
        return None;
    };
    state
        .server_name(&format!("{}/{}", route.namespace, route.name), *address)
        .map(str::to_owned)
}

fn service_of(state: &State, key: &Key, item: &Item) -> Option<String> {
    let part = match key {
        Key::Listener(name) => Name::new(key.namespace(), &name.gateway).key(Kind::Gateway),
        Key::Route(route) | Key::Endpoint(route, _) => Name::new(&route.namespace, &route.name).key(item.route_kind?),
        Key::Cluster | Key::Namespace(_) => return None,
    };
    Some(parts::owner(state.get(&part)?)?.name)
}

/// The rows of a page, with the token of the next.
async fn rows_of_page(
    server: &Server,
    state: &Arc<State>,
    target: &Target,
    selection: Selection,
) -> Result<(Vec<Row>, Option<String>), Status> {
    let mut request = PageRequest {
        namespace: target.namespace.clone(),
        terms: selection.terms.clone(),
        token: selection.continue_token.clone(),
    };
    let limit = selection.limit;
    let computed = Instant::now();
    let Rest { mut rows, computed } = match server.stats_pages.take(&request, computed) {
        Some(rest) => rest,
        None => {
            let after = selection.continue_token.as_deref().map(decode_token).transpose()?;
            let (state, plan, namespace) = (Arc::clone(state), server.cluster.plan(), target.namespace.clone());
            let select = move || {
                select(
                    &state,
                    plan.as_deref(),
                    namespace.as_deref(),
                    &selection,
                    after.as_deref(),
                )
            };
            let rows = blocking(select).await?;
            Rest { rows, computed }
        }
    };
    let page = Vec::from_iter(rows.drain(..limit.min(rows.len())));
    let last = page.last().filter(|_| !rows.is_empty());
    let next = last.map(|row| format!("{TOKEN_PREFIX}{}", row.position()));
    if next.is_some() {
        request.token.clone_from(&next);
        server.stats_pages.keep(request, Rest { rows, computed });
    }
    Ok((page, next))
}

/// All selected rows after a position, in order.
fn select(
    state: &State,
    plan: Option<&Plan>,
    namespace: Option<&str>,
    selection: &Selection,
    after: Option<&str>,
) -> Vec<Row> {
    let mut problems = serving::problems(state, now().into());
    let all = inventory_with(state, plan, &problems).into_iter();
    let visible = all.filter(|(key, _)| namespace.is_none_or(|wanted| wanted == key.namespace()));
    let visible = visible.filter(|(key, _)| may_select(selection, key));
    let unfiltered = (plan.map(|plan| serving::unfiltered_routes(state, plan))).unwrap_or_default();
    let rows = visible.map(|(key, item)| Row {
        is_unfiltered: matches!(&key, Key::Route(route) if unfiltered.contains(route)),
        server: server_of(state, &key),
        service: service_of(state, &key, &item),
        ..Row::new(problems.remove(&key).unwrap_or_default(), key, item)
    });
    let mut rows: Vec<Row> = rows
        .filter(|row| selection.matches(|field| row.values(field)))
        .filter(|row| after.is_none_or(|after| row.position().as_str() > after))
        .collect();
    rows.sort_by_cached_key(Row::position);
    rows
}

fn parse_window(text: &str) -> Result<Window, Status> {
    duration::parse(text).and_then(Window::covering).ok_or_else(|| {
        Status::bad_request(format!(
            "history: {text:?} must be a duration above zero and up to 24h, such as 10m or 1h"
        ))
    })
}

/// The member with a name.
pub(super) fn find_node(state: &State, name: &str) -> Result<NodeId, Status> {
    let found = state.nodes().find(|(_, record)| record.facts.name == name);
    found.map(|(id, _)| id).ok_or_else(|| {
        Status::bad_request(format!(
            "no node is named {name:?}; `guideway status` lists the members"
        ))
    })
}

fn decode_token(text: &str) -> Result<String, Status> {
    text.strip_prefix(TOKEN_PREFIX).map(str::to_owned).ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of TrafficStats; restart the list without it",
        )
    })
}

impl Row {
    fn new(problems: Vec<Problem>, key: Key, item: Item) -> Row {
        let of_route =
            |route: &RouteName| format!("route:{}:{}", route.name, protocol_name(route.protocol).to_lowercase());
        let name = match &key {
            Key::Cluster => "cluster".to_owned(),
            Key::Namespace(_) => "namespace".to_owned(),
            Key::Listener(name) => format!("listener:{}:{}", name.gateway, name.listener),
            Key::Route(route) => of_route(route),
            // Without the brackets of IPv6, which a URL would have to escape.
            Key::Endpoint(route, address) => format!("{}:{}:{}", of_route(route), address.ip(), address.port()),
        };
        Row {
            name,
            key,
            item,
            problems,
            is_unfiltered: false,
            server: None,
            service: None,
        }
    }

    /// Sorts a route before its endpoints.
    fn position(&self) -> String {
        format!("{}/{}", self.key.namespace(), self.name)
    }

    fn spec(&self) -> StatsSpec {
        let (scope, listener, route, endpoint) = match &self.key {
            Key::Cluster => (StatsScope::Cluster, None, None, None),
            Key::Namespace(_) => (StatsScope::Namespace, None, None, None),
            Key::Listener(name) => (StatsScope::Listener, Some(ListenerRef::from(name)), None, None),
            Key::Route(route) => (StatsScope::Route, None, Some(route), None),
            Key::Endpoint(route, address) => (StatsScope::Endpoint, None, Some(route), Some(address.to_string())),
        };
        StatsSpec {
            scope,
            listener,
            route: route.map(|route| format!("{}/{}", route.namespace, route.name)),
            route_kind: self.item.route_kind.map(|kind| kind.info().name.into()),
            protocol: route.map(|route| route.protocol.into()),
            endpoint,
            server: self.server.clone(),
            service: self.service.clone(),
        }
    }

    /// The values of a selectable field. One that is absent equals the empty string.
    fn values(&self, field: &str) -> Vec<String> {
        let label = |value: Value| value.as_str().unwrap_or_default().to_owned();
        match (field, &self.key) {
            ("metadata.name", _) => vec![self.name.clone()],
            ("metadata.namespace", key) => vec![key.namespace().to_owned()],
            ("spec.scope", _) => vec![label(types::to_json(self.spec().scope))],
            ("spec.listener.gateway", Key::Listener(name)) => vec![name.gateway.clone()],
            ("spec.listener.name", Key::Listener(name)) => vec![name.listener.clone()],
            ("spec.route", Key::Route(route) | Key::Endpoint(route, _)) => {
                vec![route.name.clone(), format!("{}/{}", route.namespace, route.name)]
            }
            ("spec.protocol", Key::Route(route) | Key::Endpoint(route, _)) => {
                vec![protocol_name(route.protocol).to_owned()]
            }
            ("spec.endpoint", Key::Endpoint(_, address)) => {
                [address.to_string()].into_iter().chain(self.server.clone()).collect()
            }
            ("status.state", _) => vec![label(types::to_json(StatsState::from(self.item.availability)))],
            ("status.unfiltered", _) => vec![self.is_unfiltered.to_string()],
            _ => vec![String::new()],
        }
    }

    fn status<'a>(
        &self,
        reports: impl Iterator<Item = (String, &'a Stats)>,
        window: Option<Window>,
        times: HistoryTimes,
    ) -> StatsStatus {
        let (mut sum, mut nodes) = (Stats::default(), Vec::new());
        for (name, stats) in reports {
            sum.merge(stats);
            nodes.push(NodeCounters {
                name,
                total: stats.into(),
            });
        }
        let problems = self.problems.iter().map(|problem| StatsProblem {
            reason: problem.reason.clone(),
            message: problem.explanation.to_string(),
            cause: problem.explanation.cause.clone(),
            remedy: problem.explanation.remedy.clone(),
            revision: problem.revision,
        });
        StatsStatus {
            problems: problems.collect(),
            state: self.item.availability.into(),
            endpoints: matches!(self.key, Key::Route(_)).then_some(EndpointCounts {
                up: self.item.endpoints_up,
                total: self.item.endpoints,
            }),
            unfiltered: self.is_unfiltered,
            total: (&sum).into(),
            nodes,
            history: window.map(|window| history(sum.history, window, times)),
        }
    }

    fn encode(&self, target: &Target, status: StatsStatus) -> Value {
        let uid = format!("trafficstats-{}", self.position());
        let metadata = Metadata::namespaced(self.key.namespace(), self.name.clone(), uid);
        let spec = self.spec();
        types::object(target, metadata, StatsBody { spec, status })
    }
}

fn history(summed: History, window: Window, times: HistoryTimes) -> StatsHistory {
    // It is empty if no node has had traffic.
    let padded = |mut values: Vec<u64>| {
        values.resize(window.steps, 0);
        values
    };
    let step_seconds = window.resolution.step_seconds();
    let [from_client, from_endpoint] = summed.bytes;
    let (requested, step) = (times.requested.unix_seconds, step_seconds.cast_signed());
    let end = requested - requested % step;
    let complete_steps = usize::try_from((end - times.complete_since.unix_seconds) / step).unwrap_or(0);
    StatsHistory {
        end: Timestamp { unix_seconds: end },
        incomplete_steps: window.steps.saturating_sub(complete_steps),
        step_seconds,
        active_sessions: padded(summed.active),
        sessions: padded(summed.sessions),
        errors: padded(summed.errors),
        bytes_from_client: padded(from_client),
        bytes_from_endpoint: padded(from_endpoint),
    }
}
