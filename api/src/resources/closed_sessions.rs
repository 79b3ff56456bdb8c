//! `ClosedSession` of `guideway.dev/v1alpha1`: the recently closed sessions of all nodes, newest first. The nodes apply
//! the selector, so each sends at most one page.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
use guideway_plan::traffic::{AddressMatch, ClosedField, ClosedId, ClosedQuery, ClosedSession, NameMatch, Outcome};
use guideway_resources::duration;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_state::State;
use serde_json::Value;

use crate::catalog::selector::FieldTerm;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::clock::now;
use crate::http::names::{MISSING, node_name, unresponsive_warning_among};
use crate::http::query::{Freshness, Parameters};
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::traffic_stats::find_node;
use crate::resources::types::closed_session::{ClosedBody, ClosedSpec, ClosedStatus};
use crate::resources::types::{self, ListenerRef, Metadata};

const FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "spec.node",
    "spec.protocol",
    "spec.listener.gateway",
    "spec.listener.name",
    "spec.route",
    "spec.client",
    "spec.endpoint",
    "status.closeReason",
    "status.outcome",
    "status.error",
    "status.connectFailed",
    "status.failedEndpoints",
    "spec.session",
    "status.id",
    "spec.port",
    "status.sourceAddress",
    "address",
];

/// Objects in a page.
const PAGE_OBJECTS: usize = 1000;

/// Handles `GET` on one object.
pub(crate) async fn get(server: &Server, target: &Target) -> Result<Response<Body>, Status> {
    let tests = vec![(ClosedField::Name(target.name().to_owned()), true)];
    let mut listing = page(server, target, tests, (UnixMillis(0), None), 1).await?;
    let object = listing.items.pop();
    let object = object.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
    Ok(response::json(StatusCode::OK, &target.view.one(target, object)))
}

/// One page of the selected sessions.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page.min(PAGE_OBJECTS))?;
    let state = server.state(Freshness::Local).await?;
    let tests = selection
        .terms
        .iter()
        .map(|term| Ok((field(&state, target, term)?, term.equal)));
    let tests = tests.collect::<Result<Vec<_>, Status>>()?;
    let before = selection.continue_token.as_deref().map(decode_token).transpose()?;
    let limit = if selection.matches_nothing { 0 } else { selection.limit };
    let (since, until) = (time(parameters, "since")?, time(parameters, "until")?);
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Status::bad_request("since: must not be later than until"));
    }
    // `until` includes its whole second.
    let end = until.map(|until| ClosedId {
        closed: UnixMillis(UnixMillis::from(until).0.saturating_add(1000)),
        node: NodeId(0),
        serial: 0,
    });
    let start = match (since, until) {
        (None, None) => None,
        _ => Some(complete_since(server, &state, target, &tests).await),
    };
    let range = (since.unwrap_or_default().into(), before.or(end));
    let mut listing = page(server, target, tests, range, limit).await?;
    if let Some(start) = start.filter(|start| since.is_none_or(|since| since < *start)) {
        listing.warnings.push(format!(
            "the records of these sessions go back to {start}, and only some older ones are left; the access log of each node has the rest"
        ));
    }
    Ok(listing)
}

/// A parameter that is a time, or a duration before now.
fn time(parameters: &Parameters, name: &str) -> Result<Option<Timestamp>, Status> {
    let Some(text) = parameters.get(name) else {
        return Ok(None);
    };
    let ago = duration::parse(text).and_then(|ago| i64::try_from(ago.as_secs()).ok());
    let relative = ago.map(|ago| Timestamp {
        unix_seconds: now().unix_seconds.saturating_sub(ago),
    });
    let found = relative.or_else(|| serde_json::from_value(text.into()).ok());
    found.map(Some).ok_or_else(|| {
        Status::bad_request(format!(
            "{name}: {text:?} must be a time with its zone, such as 2026-01-31T10:32:00+01:00, or a duration before now, such as 10m"
        ))
    })
}

/// From when no record of the selected listeners and routes is missing. Nodes evict them, and lose them at a restart.
async fn complete_since(server: &Server, state: &State, target: &Target, tests: &[(ClosedField, bool)]) -> Timestamp {
    use ClosedField::{Gateway, Listener, Namespace, Node, Route};
    let mut tests = tests.to_vec();
    tests.retain(|(field, _)| matches!(field, Gateway(_) | Listener(_) | Namespace(_) | Node(_) | Route(_)));
    tests.extend(target.namespace.clone().map(|namespace| (Namespace(namespace), true)));
    let query = ClosedQuery {
        tests,
        before: None,
        limit: 1,
        at_eviction: true,
    };
    let evicted = server.cluster.closed_sessions(query).await.sessions;
    let starts = state.serving_nodes().map(|(_, record)| record.since);
    starts
        .chain(evicted.iter().map(|session| session.id.closed))
        .max()
        .unwrap_or_default()
        .into()
}

async fn page(
    server: &Server,
    target: &Target,
    mut tests: Vec<(ClosedField, bool)>,
    (since, before): (UnixMillis, Option<ClosedId>),
    limit: usize,
) -> Result<Listing, Status> {
    if let Some(namespace) = &target.namespace {
        tests.push((ClosedField::Namespace(namespace.clone()), true));
    }
    let of_nodes = Vec::from_iter(tests.iter().filter_map(|(field, equal)| match field {
        ClosedField::Node(node) => Some((*node, *equal)),
        _ => None,
    }));
    let is_wanted = move |node, _: &str| of_nodes.iter().all(|(other, equal)| (*other == node) == *equal);
    // Fetch one extra to detect another page.
    let query = ClosedQuery {
        tests,
        before,
        limit: limit + 1,
        at_eviction: false,
    };
    let found = server.cluster.closed_sessions(query).await;
    let state = server.state(Freshness::Local).await?;
    let target = target.clone();
    blocking(move || {
        let mut sessions = found.sessions;
        sessions.retain(|session| session.id.closed >= since);
        let has_more = sessions.len() > limit;
        sessions.truncate(limit);
        Listing {
            next: sessions.last().filter(|_| has_more).map(|last| last.id.to_string()),
            items: sessions
                .into_iter()
                .map(|session| encode(&target, &state, session))
                .collect(),
            warnings: Vec::from_iter(unresponsive_warning_among(&state, &found.silent, is_wanted, MISSING)),
        }
    })
    .await
}

fn decode_token(text: &str) -> Result<ClosedId, Status> {
    ClosedId::parse(text).ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of ClosedSessions; restart the list without it",
        )
    })
}

fn field(state: &State, target: &Target, term: &FieldTerm) -> Result<ClosedField, Status> {
    let (name, value) = (term.field.as_str(), term.value.as_str());
    let invalid = |rule: &str| Status::bad_request(format!("fieldSelector: {name}: {value:?} must be {rule}"));
    let address =
        || AddressMatch::parse(value).ok_or_else(|| invalid("an address, an address:port, a :port or a CIDR"));
    let server = || {
        let rule = "an address, an address:port, a :port or a CIDR, or a name that `guideway get servers` lists";
        (state.server_match(target.namespace.as_deref(), value)).ok_or_else(|| invalid(rule))
    };
    let flag = || value.parse::<bool>().map_err(|_| invalid("true or false"));
    Ok(match name {
        "metadata.name" => ClosedField::Name(value.to_owned()),
        "metadata.namespace" => ClosedField::Namespace(value.to_owned()),
        "spec.node" => ClosedField::Node(find_node(state, value)?),
        "spec.protocol" => ClosedField::Protocol(match value {
            "TCP" => Protocol::Tcp,
            "UDP" => Protocol::Udp,
            _ => return Err(invalid("TCP or UDP")),
        }),
        "spec.listener.gateway" => ClosedField::Gateway(NameMatch(value.to_owned())),
        "spec.listener.name" => ClosedField::Listener(value.to_owned()),
        "spec.route" => ClosedField::Route(NameMatch(value.to_owned())),
        "spec.client" => ClosedField::Client(address()?),
        "spec.endpoint" => match AddressMatch::parse(value) {
            Some(address) => ClosedField::Endpoint(address),
            None => ClosedField::Server(server()?),
        },
        "spec.session" => ClosedField::Session(value.parse().map_err(|_| invalid("the name of a Session"))?),
        "status.id" => ClosedField::Uid(value.parse().map_err(|_| invalid("16 hexadecimal digits"))?),
        "spec.port" => ClosedField::Port(value.parse().map_err(|_| invalid("a port number"))?),
        "status.sourceAddress" => ClosedField::Source(address()?),
        "address" => ClosedField::Address(address()?),
        "status.closeReason" => ClosedField::Reason(value.to_owned()),
        "status.outcome" => ClosedField::Outcome(match value {
            "Normal" => Outcome::Normal,
            "Denied" => Outcome::Denied,
            "Timeout" => Outcome::Timeout,
            "Reset" => Outcome::Reset,
            "Failed" => Outcome::Failed,
            _ => return Err(invalid("Normal, Denied, Timeout, Reset or Failed")),
        }),
        "status.error" => ClosedField::Error(flag()?),
        "status.connectFailed" => ClosedField::ConnectFailed(flag()?),
        "status.failedEndpoints" => match AddressMatch::parse(value) {
            Some(address) => ClosedField::FailedEndpoint(address),
            None => ClosedField::FailedServer(server()?),
        },
        _ => {
            return Err(Status::internal(format!(
                "the field selector {name} is not implemented"
            )));
        }
    })
}

fn encode(target: &Target, state: &State, session: ClosedSession) -> Value {
    let closed_at = Timestamp::from(session.id.closed);
    let uid = format!("closedsession-{}", session.id);
    let metadata = Metadata {
        creation_timestamp: Some(closed_at.to_string()),
        ..Metadata::namespaced(session.namespace(), session.id.to_string(), uid)
    };
    let spec = ClosedSpec {
        node: node_name(state, session.id.node),
        session: session.session_id().map(|id| id.to_string()),
        port: Some(session.port).filter(|port| *port != 0),
        protocol: session.protocol.into(),
        listener: ListenerRef::from(&session.listener),
        server: session
            .endpoint
            .and_then(|endpoint| state.server_name(&session.route, endpoint))
            .map(str::to_owned),
        route: Some(session.route).filter(|route| !route.is_empty()),
        client: session.client.to_string(),
        endpoint: session.endpoint.map(|endpoint| endpoint.to_string()),
        sni: session.sni,
    };
    let status = ClosedStatus {
        id: session.uid.map(|uid| uid.to_string()),
        closed_at,
        close_reason: session.reason,
        outcome: session.outcome.into(),
        error: session.error,
        connect_failed: session.connect_failed,
        failed_endpoints: session.failed_endpoints.iter().map(ToString::to_string).collect(),
        source_address: session.source.map(|source| source.to_string()),
        tries: session.tries,
        connect_errno: session.connect_errno,
        bytes_from_client: session.bytes_from_client,
        bytes_from_endpoint: session.bytes_from_endpoint,
        duration_milliseconds: session.duration_ms,
        performance: types::performance::SessionPerformance::of(session.performance),
    };
    types::object(target, metadata, ClosedBody { spec, status })
}
