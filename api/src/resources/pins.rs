//! `Pin` of `guideway.dev/v1alpha1`: the pins of the replicated state, by the order of their keys.

mod name;

use std::net::SocketAddr;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::flow::FlowParts;
use guideway_plan::pin::{Hold, PinKey, PoolNumber};
use guideway_resources::ObjectKey;
use guideway_state::State;
use serde_json::Value;

use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::names::{node_name, protocol_name};
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::types::pin::{PinBody, PinHolder, PinSpec};
use crate::resources::types::{self, Metadata};
use crate::rest::list::list_metadata;

use self::name::PinName;

/// Fields that pins can be selected by.
const FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "spec.route",
    "spec.protocol",
    "spec.client",
    "spec.endpoint",
    "spec.node",
];

/// Prefix of a `continue` token.
const TOKEN_PREFIX: &str = "pin.";

/// A pin and its pool's route.
struct Pin {
    name: PinName,
    holds: Vec<Hold>,
    endpoint: SocketAddr,
    route: ObjectKey,
    rule: u16,
}

/// Handles `GET` on one pin.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(parameters.freshness()?).await?;
    let not_found = || Status::not_found(&target.resource, target.name());
    let key = PinName::parse(target.name()).ok_or_else(not_found)?.key;
    let pin = Routes::new(&state).pin(key, state.pins().holds_of(&key));
    let pin = pin.filter(|pin| target.namespace.as_ref() == Some(&pin.route.namespace));
    let object = pin.ok_or_else(not_found)?.encode(&state, target);
    Ok(response::json(StatusCode::OK, &target.view.one(target, object)))
}

/// Handles `GET` on a collection: one page, by the order of keys.
pub(crate) async fn list(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let after = selection.continue_token.as_deref().map(decode_token).transpose()?;
    let state = server.state(selection.freshness).await?;
    let target = target.clone();
    let list = blocking(move || {
        let (pins, more) = page(&state, &target, &selection, after);
        let token = pins.last().filter(|_| more).map(|pin| encode_token(&pin.name));
        let items = pins.iter().map(|pin| pin.encode(&state, &target)).collect();
        let metadata = list_metadata(state.revision(), token.as_deref());
        target.view.list(&target, metadata, items).to_string()
    });
    Ok(response::stream(Body::from(list.await?)))
}

/// The selected pins after a key, and whether more follow.
fn page(state: &State, target: &Target, selection: &Selection, after: Option<PinKey>) -> (Vec<Pin>, bool) {
    let mut routes = Routes::new(state);
    let pins = state.pins().iter_after(after);
    let mut pins: Vec<Pin> = pins
        .filter_map(|(key, holds)| routes.pin(key, holds))
        .filter(|pin| {
            target
                .namespace
                .as_ref()
                .is_none_or(|wanted| *wanted == pin.route.namespace)
        })
        .filter(|pin| selection.matches(|field| pin.values(state, field)))
        .take(selection.limit.saturating_add(1))
        .collect();
    let more = pins.len() > selection.limit;
    pins.truncate(selection.limit);
    (pins, more)
}

/// The Pin name for a key; `None` only if the flow key is malformed.
pub(crate) fn pin_name(key: PinKey) -> Option<String> {
    PinName::of(key).map(|name| name.to_string())
}

/// The `continue` token: the key of the last pin of the page before.
fn encode_token(last: &PinName) -> String {
    format!("{TOKEN_PREFIX}{last}")
}

fn decode_token(text: &str) -> Result<PinKey, Status> {
    let name = text.strip_prefix(TOKEN_PREFIX).and_then(PinName::parse);
    name.map(|name| name.key).ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of pins; restart the list without it",
        )
    })
}

/// Looks up each pool's route. A pool's pins are adjacent, so one cached entry is enough.
struct Routes<'a> {
    state: &'a State,
    last: Option<(PoolNumber, Option<(ObjectKey, u16)>)>,
}

impl<'a> Routes<'a> {
    fn new(state: &'a State) -> Routes<'a> {
        Routes { state, last: None }
    }

    /// Resolves a pin's route; `None` if the pin or the route does not exist.
    fn pin(&mut self, key: PinKey, holds: Vec<Hold>) -> Option<Pin> {
        let known = self.last.as_ref().is_some_and(|(pool, _)| *pool == key.pool);
        if !known {
            self.last = Some((key.pool, self.state.pool_route(key.pool)));
        }
        let (route, rule) = self.last.as_ref()?.1.clone()?;
        let endpoint = holds.first()?.endpoint;
        Some(Pin {
            name: PinName::of(key)?,
            holds,
            endpoint,
            route,
            rule,
        })
    }
}

impl Pin {
    /// The values of a selectable field.
    fn values(&self, state: &State, field: &str) -> Vec<String> {
        let parts = &self.name.parts;
        match field {
            "metadata.name" => vec![self.name.to_string()],
            "metadata.namespace" => vec![self.route.namespace.clone()],
            "spec.route" => vec![self.route.name.clone(), self.route_name()],
            "spec.protocol" => vec![protocol_name(parts.protocol).to_owned()],
            "spec.client" => vec![parts.client.to_string(), client(parts)],
            "spec.endpoint" => vec![self.endpoint.to_string()],
            "spec.node" => {
                let holds = self.holds.iter();
                holds.map(|hold| node_name(state, hold.holder.node)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn route_name(&self) -> String {
        format!("{}/{}", self.route.namespace, self.route.name)
    }

    fn encode(&self, state: &State, target: &Target) -> Value {
        let name = self.name.to_string();
        let parts = &self.name.parts;
        let protocol = protocol_name(parts.protocol);
        let sessions = match parts.client_port {
            Some(_) => format!(
                "the {protocol} flow from {} to port {} is",
                client(parts),
                parts.listener_port
            ),
            None if parts.listener_port == 0 => format!(
                "new sessions to the routes of the affinity group from the client-IP affinity prefix {} are",
                parts.client
            ),
            None => format!(
                "new {protocol} sessions to port {} from the client-IP affinity prefix {} are",
                parts.listener_port, parts.client
            ),
        };
        let spec = PinSpec {
            route: self.route_name(),
            route_kind: self.route.kind.info().name.into(),
            rule: self.rule,
            protocol: parts.protocol.into(),
            port: parts.listener_port,
            client: client(parts),
            endpoint: self.endpoint,
            message: format!("{sessions} pinned to {}, overriding the Maglev table", self.endpoint),
            holders: self.holds.iter().map(|hold| holder(state, hold)).collect(),
        };
        let uid = format!("pin-{name}");
        let metadata = Metadata::namespaced(&self.route.namespace, name, uid);
        types::object(target, metadata, PinBody { spec })
    }
}

/// The client's address, with its port for a 5-tuple key.
fn client(parts: &FlowParts) -> String {
    match parts.client_port {
        Some(port) => SocketAddr::new(parts.client, port).to_string(),
        None => parts.client.to_string(),
    }
}

/// A pin's holder, and whether that incarnation is live.
fn holder(state: &State, hold: &Hold) -> PinHolder {
    let record = state.node(hold.holder.node);
    let current = record.is_some_and(|record| record.live && record.incarnation == Some(hold.holder.incarnation));
    PinHolder {
        node: node_name(state, hold.holder.node),
        incarnation: format!("{:x}", hold.holder.incarnation.0),
        endpoint: hold.endpoint,
        live: current,
    }
}
