//! `AuditRecord` of `guideway.dev/v1alpha1`: the lines of every node's audit log, the newest first.
//!
//! They have no namespace, so that no RoleBinding opens them: a line about one namespace can name users, addresses and what was
//! tried elsewhere.

mod merge;
mod token;

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::Response;
use guideway_model::meta::Timestamp;
use guideway_model::{NodeId, State};
use serde_json::Value;

use crate::catalog::selector::FieldTerm;
use crate::context::Server;
use crate::http::clock::now;
use crate::http::names::{node_name, not_answered};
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
const PAGE: usize = 1000;

/// How far back one looks who does not say it: kubectl shows nothing before it has every page.
const USUAL_SECONDS: i64 = 24 * 3600;

/// Answers `GET` on the collection: one page. It can be empty and yet have a `continue`, since nodes look at so many lines for
/// one page and no more.
pub(crate) async fn list(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let selection = Selection::read(parameters, FIELDS, PAGE)?;
    let marks = selection.continue_token.as_deref().map(token::decode).transpose()?;
    let marks = marks.unwrap_or_default();
    let state = server.state(selection.freshness).await?;
    let (since, terms): (Vec<FieldTerm>, Vec<FieldTerm>) =
        selection.terms.into_iter().partition(|term| term.field == SINCE);
    let chosen = since.iter().map(since_when).collect::<Result<Vec<_>, _>>()?;
    let query = AuditQuery {
        tests: terms.into_iter().map(test).collect(),
        since: chosen.iter().max().copied().unwrap_or_else(|| ago(USUAL_SECONDS)),
        limit: selection.limit,
        before: None,
    };
    let asked = if selection.nothing {
        Vec::new()
    } else {
        asked(&state, &query, &marks)
    };
    let found = server.cluster.audit_lines(asked).await;
    let off = found.pages.iter().filter(|(_, page)| page.is_none());
    let off: Vec<String> = off.map(|(node, _)| node_name(&state, *node)).collect();
    let merged = merge(found.pages, marks, selection.limit);
    let items = merged
        .lines
        .iter()
        .map(|(node, line)| encode(&state, target, *node, line));
    let token = merged.more.then(|| token::encode(&merged.marks));
    let list = target.view.list(
        target,
        list_metadata(state.revision(), token.as_deref()),
        items.collect(),
    );
    let mut response = response::json(axum::http::StatusCode::OK, &list);
    let lost = state.nodes().filter(|(_, record)| !record.live).map(|(node, _)| node);
    let silent: Vec<NodeId> = found.silent.into_iter().chain(lost).collect();
    let mut warnings = Vec::from_iter(not_answered(&state, &silent, "their audit records are missing"));
    if !off.is_empty() {
        warnings.push(format!("the audit log is disabled on {}: see audit.to", off.join(", ")));
    }
    if chosen.is_empty() && token.is_none() {
        warnings.push("showing records of the last 24 hours; use --field-selector since=168h for a week".to_owned());
    }
    response::warn(&mut response, &warnings);
    Ok(response)
}

/// The question for each live node that has more to say.
fn asked(state: &State, query: &AuditQuery, marks: &BTreeMap<NodeId, Cursor>) -> Vec<(NodeId, AuditQuery)> {
    let live = state.nodes().filter(|(_, record)| record.live);
    let questions = live.filter_map(|(node, _)| {
        let before = match marks.get(&node) {
            None => None,
            Some(Cursor::Before(place)) => Some(*place),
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
    questions.collect()
}

fn test(term: FieldTerm) -> AuditTest {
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

/// A moment, or how long ago it was.
fn since_when(term: &FieldTerm) -> Result<Timestamp, Status> {
    let span = guideway_model::duration::parse(&term.value);
    let moment = match span {
        Some(span) => Some(ago(i64::try_from(span.as_secs()).unwrap_or(i64::MAX))),
        None => serde_json::from_value(Value::from(term.value.as_str())).ok(),
    };
    moment.filter(|_| term.equal).ok_or_else(|| {
        let value: String = term.value.chars().take(100).collect();
        Status::bad_request(format!(
            "fieldSelector: since: {value:?}: must use = with a duration such as 15m or 24h, or a timestamp such as \
             2026-01-31T12:00:00Z"
        ))
    })
}

fn encode(state: &State, target: &Target, node: NodeId, line: &AuditLine) -> Value {
    let place = format!("{:x}-{:x}", line.place.file, line.place.offset);
    let metadata = Metadata {
        name: format!("{}-{place}", node_name(state, node)),
        uid: format!("audit-{node}-{place}"),
        creation_timestamp: Some(line.time().to_owned()),
        ..Metadata::default()
    };
    // The line was written from an `AuditEntry`. It is passed on unparsed, because a newer node may have added fields.
    types::object(target, metadata, &line.fields)
}
