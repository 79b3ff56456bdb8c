//! `Server` of `guideway.dev/v1alpha1`: the endpoints of one machine in a namespace. It is computed from the Backends and EndpointSlices.

pub(crate) mod drain;
mod fresh_checks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::traffic::{Key, RouteName, StatsQuery};
use guideway_resources::name::Name;
use guideway_resources::resource::{Drain, DrainPhase};
use guideway_state::State;
use guideway_state::state::ServerEndpoint;
use serde_json::Value;

pub(crate) use self::drain::wait_time;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::names::unresponsive_warning;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::server::{self as wire, ServerBody, ServerDrain, ServerHealth, ServerSpec, ServerStatus};
use crate::resources::types::{self, Metadata};

const FIELDS: &[&str] = &["metadata.name", "metadata.namespace"];

/// Prefix of a `continue` token; `namespace/name` of the page's last server follows.
const TOKEN_PREFIX: &str = "servers.";

/// A server, before the nodes have counted its sessions.
struct Row {
    namespace: String,
    name: String,
    body: ServerBody,
    /// The statistics of its endpoints. They include the sessions that have outlived their route.
    keys: BTreeSet<Key>,
}

/// Handles `GET` on one server, by its name or one of its addresses.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(parameters.freshness()?).await?;
    let endpoints = state.endpoints_of_server(target.namespace.as_deref(), target.name());
    let first = endpoints
        .first()
        .ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    let row = Row::of(&state, first.namespace(), first.server(), &endpoints);
    let mut listing = with_sessions(server, target, vec![row]).await;
    let mut response = response::json(StatusCode::OK, &target.view.one(target, listing.items.remove(0)));
    response::warn(&mut response, &listing.warnings);
    Ok(response)
}

/// One page of the selected servers, by namespace and name.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let after = selection.continue_token.as_deref().map(decode_token).transpose()?;
    let (state, namespace) = (server.state(selection.freshness).await?, target.namespace.clone());
    let (rows, next) = blocking(move || {
        let mut servers = BTreeMap::<(&str, String), Vec<ServerEndpoint<'_>>>::new();
        for endpoint in state.server_endpoints(namespace.as_deref()) {
            servers
                .entry((endpoint.namespace(), endpoint.server()))
                .or_default()
                .push(endpoint);
        }
        servers.retain(|(namespace, name), _| {
            let value = |field: &str| {
                if field == "metadata.name" {
                    name.clone()
                } else {
                    (*namespace).to_owned()
                }
            };
            after
                .as_ref()
                .is_none_or(|(last_namespace, last)| (*namespace, name) > (last_namespace.as_str(), last))
                && selection.matches(|field| vec![value(field)])
        });
        let has_more = servers.len() > selection.limit;
        let page = servers.into_iter().take(selection.limit);
        let rows =
            Vec::from_iter(page.map(|((namespace, name), endpoints)| Row::of(&state, namespace, name, &endpoints)));
        let last = rows.last().filter(|_| has_more);
        let next = last.map(|row| format!("{TOKEN_PREFIX}{}/{}", row.namespace, row.name));
        (rows, next)
    })
    .await?;
    Ok(Listing {
        next,
        ..with_sessions(server, target, rows).await
    })
}

fn decode_token(text: &str) -> Result<(String, String), Status> {
    match text.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split_once('/')) {
        Some((namespace, name)) => Ok((namespace.to_owned(), name.to_owned())),
        None => Err(Status::bad_request(
            "continue key is not valid: it was not issued by a list of Servers; restart the list without it",
        )),
    }
}

async fn with_sessions(server: &Server, target: &Target, rows: Vec<Row>) -> Listing {
    let keys = Vec::from_iter(rows.iter().flat_map(|row| row.keys.iter().cloned()));
    let mut active = vec![0; keys.len()];
    let found = server.cluster.traffic_stats(StatsQuery { keys, history: None }).await;
    for (_, of_node) in &found.nodes {
        for (sum, stats) in active.iter_mut().zip(of_node) {
            *sum += stats.as_ref().map_or(0, |stats| stats.active);
        }
    }
    let mut active = active.into_iter();
    let items = rows.into_iter().map(|mut row| {
        row.body.status.sessions = Some(active.by_ref().take(row.keys.len()).sum());
        row.encode(target)
    });
    let state = Arc::clone(&server.cluster.watch().borrow().state);
    let warning = unresponsive_warning(&state, &found.silent, "their sessions are not counted");
    Listing {
        items: items.collect(),
        warnings: Vec::from_iter(warning),
        next: None,
    }
}

impl Row {
    fn of(state: &State, namespace: &str, name: String, endpoints: &[ServerEndpoint<'_>]) -> Row {
        let mut by_address = BTreeMap::<SocketAddr, wire::ServerEndpoint>::new();
        let (mut keys, mut drains) = (BTreeSet::new(), BTreeMap::new());
        for endpoint in endpoints {
            let address = endpoint.address;
            let listed = by_address.entry(address).or_insert(wire::ServerEndpoint {
                address,
                routes: Vec::new(),
                down: false,
            });
            for route in state.routes_of_server_endpoint(endpoint) {
                listed.routes.push(Name::of_key(route).to_string());
                listed.down |= state.is_failing(route, address);
                keys.insert(Key::Endpoint(RouteName::all_of(&route.namespace), address));
            }
            keys.insert(Key::Endpoint(RouteName::all_of(endpoint.namespace()), address));
            let drain = state.is_draining(endpoint.namespace(), address);
            drains.extend(drain.map(|drain| (&drain.metadata.name, drain)));
        }
        let health = match by_address.values().filter(|endpoint| endpoint.down).count() {
            0 => ServerHealth::Up,
            down if down < by_address.len() => ServerHealth::Degraded,
            _ => ServerHealth::Down,
        };
        let status = ServerStatus {
            health,
            sessions: None,
            drain: combined(&Vec::from_iter(drains.into_values())),
            waiting_for: None,
        };
        let endpoints = by_address.into_values().collect();
        Row {
            namespace: namespace.to_owned(),
            name,
            body: ServerBody {
                spec: ServerSpec { endpoints },
                status,
            },
            keys,
        }
    }

    fn encode(self, target: &Target) -> Value {
        let metadata = Metadata {
            uid: format!("server-{}/{}", self.namespace, self.name),
            namespace: Some(self.namespace).filter(|namespace| !namespace.is_empty()),
            name: self.name,
            ..Metadata::default()
        };
        types::object(target, metadata, self.body)
    }
}

fn combined(drains: &[&Arc<Drain>]) -> Option<ServerDrain> {
    let spec = &drains.first()?.spec;
    let mut phases = drains.iter().map(|drain| drain.status.phase);
    Some(ServerDrain {
        names: drains.iter().map(|drain| drain.metadata.name.clone()).collect(),
        phase: phases
            .find(|phase| *phase != DrainPhase::Drained)
            .unwrap_or(DrainPhase::Drained),
        remaining: drains.iter().map(|drain| drain.remaining()).sum(),
        estimated_end: drains.iter().filter_map(|drain| drain.status.estimated_end).max(),
        options: spec.into(),
    })
}
