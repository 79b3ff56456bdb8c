//! `Session` of `guideway.dev/v1alpha1`: the active sessions of all nodes. Deleting one closes it.

mod choice;
mod encode;
pub(crate) mod groups;
mod query;
mod survival;
mod token;
mod watch;

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::NodeId;
use guideway_plan::session::{Sampling, SessionDetail, SessionFilter, SessionId, SessionQuery};
use guideway_state::State;
use serde_json::{Value, json};

use crate::audit::{Event, Record};
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::names::{MISSING, node_name};
use crate::http::query::{Freshness, Parameters};
use crate::http::response;
use crate::http::status::Status;
use crate::ports::{ClosedSessions, FoundSessions};
use crate::request::target::Target;
use crate::rest::delete::DeleteOptions;
use crate::rest::list::list_metadata;
use crate::rest::user_events::Closing;

use self::query::SessionSelection;
pub(crate) use self::watch::watch;

/// Maximum sessions that one `deletecollection` closes. The response warns if more match.
const MAX_CLOSED_PER_REQUEST: usize = 1_000_000;

/// Each 10 000 sessions that a list skips cost the nodes another scan.
const MAX_SKIPPED: usize = 1_000_000;

/// Handles `GET` on one session.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let sampling = match parameters.get("rates") {
        None | Some("true") => Sampling::Measure,
        Some("false") => Sampling::Glance,
        Some(other) => return Err(Status::bad_request(format!("rates: {other:?}: must be true or false"))),
    };
    let state = server.state(Freshness::Local).await?;
    let (id, found) = find(server, &state, target, sampling).await?;
    let plan = server.cluster.plan();
    let object = encode::detail((&state, plan.as_deref()), target, id, &found);
    Ok(response::json(StatusCode::OK, &target.view.one(target, object)))
}

/// Handles `GET` on a collection: one page.
pub(crate) async fn list(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = server.state(Freshness::Local).await?;
    let selection = SessionSelection::read(&state, parameters, target, server.limits.list_page)?.for_watch();
    let skipped = parameters.number("skip")?.unwrap_or(0);
    if skipped > MAX_SKIPPED {
        return Err(Status::bad_request(format!(
            "skip: must be at most {MAX_SKIPPED}; use a selector, or reverse the order"
        )));
    }
    let FoundSessions { page, silent } = selection.page_after(skipped, &*server.cluster, &state).await;
    let unresponsive = selection.missing_nodes(&state, &silent, MISSING);
    let version = selection.version(&page);
    let token = selection.token_after(&page);
    let target = target.clone();
    let list = blocking(move || {
        let sessions = page.sessions.iter();
        let items = sessions
            .map(|found| encode::row(&state, &target, found.id, &found.row))
            .collect();
        let mut metadata = list_metadata(version, token.as_deref());
        if token.is_some() {
            metadata["remainingItemCount"] = Value::from(page.left);
        }
        target.view.list(&target, metadata, items).to_string()
    });
    let mut response = response::stream(Body::from(list.await?));
    response::warn(&mut response, unresponsive.as_slice());
    Ok(response)
}

/// Handles `DELETE` on one session: closes it.
pub(crate) async fn delete(server: &Server, target: &Target, options: DeleteOptions) -> Result<Response<Body>, Status> {
    let state = server.state(Freshness::Local).await?;
    let (id, found) = find(server, &state, target, Sampling::Glance).await?;
    options.check_computed(target, &encode::uid(id))?;
    if options.dry_run {
        target.caller.set_audited();
    } else {
        let closed = close(server, target, Verb::Delete, vec![id]).await?;
        if let Some(node) = closed.silent.first() {
            return Err(node_unavailable(&state, *node));
        }
        if closed.closed > 0 {
            let mut closing = Closing::default();
            closing.add(id, &found.row);
            closing.note(server, &state, &target.caller);
        }
    }
    let details = json!({
        "name": target.name(),
        "group": target.resource.group,
        "kind": target.resource.plural,
        "uid": encode::uid(id),
    });
    Ok(response::json(StatusCode::OK, &success(details, "")))
}

/// Handles `DELETE` on a collection: closes the selected sessions, or counts them in a dry run.
pub(crate) async fn delete_collection(
    server: &Server,
    target: &Target,
    parameters: &Parameters,
    options: DeleteOptions,
) -> Result<Response<Body>, Status> {
    let state = server.state(Freshness::Local).await?;
    let mut selection = SessionSelection::read(&state, parameters, target, server.limits.list_page)?;
    let mut ids: Vec<SessionId> = Vec::new();
    let mut closing = Closing::default();
    let mut silent_nodes = BTreeSet::new();
    let more = loop {
        let FoundSessions {
            page,
            silent: unresponsive,
        } = selection.page(&*server.cluster, &state).await;
        for session in &page.sessions {
            ids.push(session.id);
            closing.add(session.id, &session.row);
        }
        silent_nodes.extend(unresponsive);
        if ids.len() >= MAX_CLOSED_PER_REQUEST {
            break page.next.is_some();
        }
        if !selection.advance(&page) {
            break false;
        }
    };
    let nodes: BTreeSet<NodeId> = ids.iter().map(|id| id.node).collect();
    let message = if options.dry_run {
        format!(
            "{} on {} would be closed",
            count(ids.len(), "session"),
            count(nodes.len(), "node")
        )
    } else {
        let closed = close(server, target, Verb::DeleteCollection, ids).await?;
        silent_nodes.extend(closed.silent);
        if closed.closed > 0 {
            closing.note(server, &state, &target.caller);
        }
        format!(
            "{} on {} closed",
            count(closed.closed, "session"),
            count(nodes.len(), "node")
        )
    };
    let mut warnings = Vec::new();
    if options.dry_run {
        target.caller.set_audited();
        warnings.push(message.clone());
    }
    if more {
        warnings.push(format!(
            "more than {MAX_CLOSED_PER_REQUEST} sessions match; repeat the delete to close the rest"
        ));
    }
    let silent_nodes: Vec<NodeId> = silent_nodes.into_iter().collect();
    warnings.extend(selection.missing_nodes(&state, &silent_nodes, "their sessions are not counted, and stay open"));
    let details = json!({ "group": target.resource.group, "kind": target.resource.plural });
    let mut response = response::json(StatusCode::OK, &success(details, &message));
    response::warn(&mut response, &warnings);
    Ok(response)
}

/// Closes sessions and audits the outcome, even if it is unknown.
async fn close(server: &Server, target: &Target, verb: Verb, ids: Vec<SessionId>) -> Result<ClosedSessions, Status> {
    let mut slot = server.admit_audited(&target.caller).await?;
    let record = Record::of(Event::Write, &target.caller).on_target(verb, target);
    slot.begin(&target.caller, [record.clone()]);
    let closed = server.cluster.close_sessions(ids).await;
    if closed.closed > 0 || closed.silent.is_empty() {
        slot.write(record.done(StatusCode::OK));
        target.caller.set_audited();
    }
    Ok(closed)
}

/// The active session in the path, which must be in the path's namespace. Its ID or an earlier name finds it too.
async fn find(
    server: &Server,
    state: &State,
    target: &Target,
    depth: Sampling,
) -> Result<(SessionId, SessionDetail), Status> {
    let fetch = async |id: Option<SessionId>| {
        let Some(id) = id.filter(|id| state.node(id.node).is_some()) else {
            return Ok(None);
        };
        let found = server.cluster.session(id, depth).await;
        let found = found.map_err(|failure| node_unavailable(state, failure.node))?;
        let found = found.filter(|found| target.namespace.as_deref() == Some(found.row.namespace()));
        Ok::<_, Status>(found.map(|found| (id, found)))
    };
    let mut found = fetch(encode::parse_name(target.name())).await;
    if !matches!(found, Ok(Some(_)))
        && let Some(id) = current_name(server, target).await
    {
        found = fetch(Some(id)).await;
    }
    found?.ok_or_else(|| Status::not_found(&target.resource, target.name()))
}

/// Asks every node for the session that has had the name or the ID in the path.
async fn current_name(server: &Server, target: &Target) -> Option<SessionId> {
    let query = SessionQuery {
        filter: SessionFilter::of_session(target.name())?.in_namespace(target.namespace.as_deref()?),
        limit: 1,
        ..SessionQuery::default()
    };
    server
        .cluster
        .sessions(query)
        .await
        .page
        .sessions
        .first()
        .map(|session| session.id)
}

fn node_unavailable(state: &State, node: NodeId) -> Status {
    Status::unavailable(format!(
        "node {}, which handles the session, did not respond in time; it is safe to try again",
        node_name(state, node)
    ))
}

fn count(number: usize, what: &str) -> String {
    match number {
        1 => format!("1 {what}"),
        more => format!("{more} {what}s"),
    }
}

fn success(details: Value, message: &str) -> Value {
    let mut status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": details,
        "code": 200,
    });
    if !message.is_empty() {
        status["message"] = Value::from(message);
    }
    status
}
