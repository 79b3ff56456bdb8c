//! `AuditRecord` of `guideway.dev/v1alpha1`: the lines of every node's audit log, the newest first.
//!
//! Records are cluster-scoped so that a RoleBinding cannot grant access: an entry about one namespace can reveal users,
//! addresses and actions elsewhere.

mod merge;
mod token;

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::Response;
use guideway_plan::NodeId;
use guideway_resources::meta::Timestamp;
use guideway_state::State;
use serde_json::Value;

use crate::catalog::selector::FieldTerm;
use crate::context::Server;
use crate::http::clock::now;
use crate::http::names::{node_name, unresponsive_warning};
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::ports::{AuditLine, AuditQuery, AuditTest};
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::types::{self, Metadata};
use crate::rest::list::list_metadata;

use self::merge::{Cursor, merge};

/// Fields that records can be selected by: those of a line, and `since`.
const FIELDS: &[&str] = &[
    "event",
    "user",
    "verb",
    "outcome",
    "resource",
    "namespace",
    "name",
    "node",
    "source",
    "token",
    "code",
    SINCE,
];

const SINCE: &str = "since";

/// Records in one page.
const MAX_PAGE_RECORDS: usize = 1000;

/// The default `since`. It must be bounded, because kubectl prints nothing until it has every page.
const DEFAULT_SINCE_SECONDS: i64 = 24 * 3600;

/// Lists one page. It may be empty and still have a `continue` token, because each node's scan is bounded.
pub(crate) async fn list(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let selection = Selection::read(parameters, FIELDS, MAX_PAGE_RECORDS)?;
    let cursors = selection.continue_token.as_deref().map(token::decode).transpose()?;
    let cursors = cursors.unwrap_or_default();
    let state = server.state(selection.freshness).await?;
    let (since, terms): (Vec<FieldTerm>, Vec<FieldTerm>) =
        selection.terms.into_iter().partition(|term| term.field == SINCE);
    let chosen = since.iter().map(parse_since).collect::<Result<Vec<_>, _>>()?;
    let query = AuditQuery {
        tests: terms.into_iter().map(to_filter).collect(),
        since: chosen
            .iter()
            .max()
            .copied()
            .unwrap_or_else(|| ago(DEFAULT_SINCE_SECONDS)),
        limit: selection.limit,
        before: None,
    };
    let queries = if selection.matches_nothing {
        Vec::new()
    } else {
        node_queries(&state, &query, &cursors)
    };
    let found = server.cluster.audit_lines(queries).await;
    let disabled = found.pages.iter().filter(|(_, page)| page.is_none());
    let disabled: Vec<String> = disabled.map(|(node, _)| node_name(&state, *node)).collect();
    let merged = merge(found.pages, cursors, selection.limit);
    let items = merged
        .lines
        .iter()
        .map(|(node, line)| encode(&state, target, *node, line));
    let token = merged.more.then(|| token::encode(&merged.cursors));
    let list = target.view.list(
        target,
        list_metadata(state.revision(), token.as_deref()),
        items.collect(),
    );
    let mut response = response::json(axum::http::StatusCode::OK, &list);
    let lost = state.nodes().filter(|(_, record)| !record.live).map(|(node, _)| node);
    let unresponsive: Vec<NodeId> = found.silent.into_iter().chain(lost).collect();
    let mut warnings = Vec::from_iter(unresponsive_warning(
        &state,
        &unresponsive,
        "their audit records are missing",
    ));
    if !disabled.is_empty() {
        warnings.push(format!(
            "the audit log is disabled on {}: see audit.to",
            disabled.join(", ")
        ));
    }
    if chosen.is_empty() && token.is_none() {
        warnings.push("showing records of the last 24 hours; use --field-selector since=168h for a week".to_owned());
    }
    response::warn(&mut response, &warnings);
    Ok(response)
}

/// The query for each live node whose log is not exhausted.
fn node_queries(state: &State, query: &AuditQuery, cursors: &BTreeMap<NodeId, Cursor>) -> Vec<(NodeId, AuditQuery)> {
    let live = state.nodes().filter(|(_, record)| record.live);
    let queries = live.filter_map(|(node, _)| {
        let before = match cursors.get(&node) {
            None => None,
            Some(Cursor::Before(position)) => Some(*position),
            Some(Cursor::End) => return None,
        };
        Some((
            node,
            AuditQuery {
                before,
                ..query.clone()
            },
        ))
    });
    queries.collect()
}

fn to_filter(term: FieldTerm) -> AuditTest {
    AuditTest {
        field: term.field,
        value: term.value,
        equal: term.equal,
    }
}

fn ago(seconds: i64) -> Timestamp {
    Timestamp {
        unix_seconds: now().unix_seconds.saturating_sub(seconds),
    }
}

/// Parses `since` as a duration before now or as a timestamp.
fn parse_since(term: &FieldTerm) -> Result<Timestamp, Status> {
    let duration = guideway_resources::duration::parse(&term.value);
    let timestamp = match duration {
        Some(duration) => Some(ago(i64::try_from(duration.as_secs()).unwrap_or(i64::MAX))),
        None => serde_json::from_value(Value::from(term.value.as_str())).ok(),
    };
    timestamp.filter(|_| term.equal).ok_or_else(|| {
        let value: String = term.value.chars().take(100).collect();
        Status::bad_request(format!(
            "fieldSelector: since: {value:?}: must use = with a duration such as 15m or 24h, or a timestamp such as \
             2026-01-31T12:00:00Z"
        ))
    })
}

fn encode(state: &State, target: &Target, node: NodeId, line: &AuditLine) -> Value {
    let position = format!("{:x}-{:x}", line.place.file, line.place.offset);
    let metadata = Metadata {
        name: format!("{}-{position}", node_name(state, node)),
        uid: format!("audit-{node}-{position}"),
        creation_timestamp: Some(line.time().to_owned()),
        ..Metadata::default()
    };
    // The line was written from an `AuditEntry`. It is passed on unparsed, because a newer node may have added fields.
    types::object(target, metadata, &line.fields)
}
