//! Parses a session request's selectors, query parameters and pagination.

use guideway_plan::NodeId;
use guideway_plan::session::{
    NamedSession, Sampling, SessionDetail, SessionFilter, SessionId, SessionPage, SessionQuery, SessionQueryError,
    SessionSort, WatchCursors,
};
use guideway_state::State;

use super::{encode, token};
use crate::catalog::selector::{FieldTerm, split_unescaped, terms};
use crate::http::names::{node_name, unresponsive_warning_among};
use crate::http::query::Parameters;
use crate::http::status::Status;
use crate::ports::{Cluster, FoundSessions, NodeSilent};
use crate::request::target::Target;

/// API field names and their names in the model's filter syntax.
const RENAMED: &[(&str, &str)] = &[
    ("spec.listener.name", "listener"),
    ("spec.listener.gateway", "gateway"),
    ("status.id", "id"),
    ("status.choice.reason", "why"),
    ("status.sourceAddress", "source"),
    ("status.survival.survives", "survives"),
];

/// Query parameters for comparisons that Kubernetes field selectors lack, with their filter syntax.
const PARAMETERS: &[(&str, &str)] = &[
    ("clientCIDR", "client="),
    ("minAge", "age>"),
    ("maxAge", "age<"),
    ("minIdle", "idle>"),
    ("maxIdle", "idle<"),
    ("minBytes", "bytes>"),
];

const NAME: &str = "metadata.name";

/// A session query and its pagination state.
#[derive(Clone)]
pub(super) struct SessionSelection {
    query: SessionQuery,
    /// The raw `sortBy` parameter.
    sort: String,
    /// The nodes' event cursors at the first page.
    cursors: WatchCursors,
    /// Selector terms on `metadata.name`.
    names: Vec<FieldTerm>,
    /// Whether a selector excludes everything.
    matches_nothing: bool,
}

impl SessionSelection {
    /// Reads the parameters of a list or of a delete of a collection.
    pub(super) fn read(
        state: &State,
        parameters: &Parameters,
        target: &Target,
        max: usize,
    ) -> Result<SessionSelection, Status> {
        let selector = parameters.get("fieldSelector").unwrap_or_default();
        let (names, fields): (Vec<&str>, Vec<&str>) =
            split_unescaped(selector).partition(|term| field_of(term).trim() == NAME);
        let names =
            terms(&names.join(","), &[NAME]).map_err(|error| bad_parameter("fieldSelector", &error.to_string()))?;
        let fields: Vec<String> = fields.into_iter().map(renamed).collect();
        let servers = |name: &str| state.server_match(target.namespace.as_deref(), name);
        let mut filter = SessionFilter::parse_with(&fields.join(","), &servers)
            .map_err(|cause| invalid_query("fieldSelector", &cause))?;
        for (name, test) in PARAMETERS {
            if let Some(value) = parameters.get(name) {
                let parsed = SessionFilter::parse(&format!("{test}{}", escaped(value)));
                filter = filter.and(parsed.map_err(|cause| invalid_query(name, &cause))?);
            }
        }
        if let Some(namespace) = &target.namespace {
            filter = filter.in_namespace(namespace);
        }
        let sort = parameters.get("sortBy").unwrap_or_default();
        let order = match sort {
            "" => Ok(SessionSort::default()),
            text => SessionSort::parse(text).map_err(|cause| invalid_query("sortBy", &cause)),
        };
        let mut query = SessionQuery {
            filter,
            sort: order?,
            limit: parameters.limit()?.unwrap_or(max).min(max),
            after: None,
            marked: false,
        };
        let mut cursors = WatchCursors::default();
        if let Some(text) = parameters.get("continue") {
            let token = token::decode(text, sort)?;
            cursors = token.cursors().clone();
            query = token.apply(query);
        }
        Ok(SessionSelection {
            query,
            cursors,
            sort: sort.to_owned(),
            names,
            matches_nothing: !parameters.selects_unlabelled()?,
        })
    }

    /// Asks nodes to buffer open and close events from the first page on.
    pub(super) fn marked(mut self) -> SessionSelection {
        self.query.marked = true;
        self
    }

    /// Enables event buffering if a watch might continue from this list. Sorted lists are excluded, so that polling the
    /// busiest sessions does not keep nodes buffering.
    pub(super) fn for_watch(self) -> SessionSelection {
        let is_first = self.sort.is_empty() && self.query.after.is_none();
        match is_first && !self.names.iter().any(|term| term.equal) {
            true => self.marked(),
            false => self,
        }
    }

    /// The sessions of one node only.
    pub(super) fn on_node(mut self, node: NodeId) -> SessionSelection {
        self.query.filter = self.query.filter.on_node(node);
        self.query.after = None;
        self.marked()
    }

    /// A page's `resourceVersion`. Without cursors it is `0`, from which a watch relists.
    pub(super) fn version(&self, page: &SessionPage) -> String {
        let mut cursors = self.cursors.clone();
        cursors.add(page.marks.clone());
        match cursors.iter().next() {
            Some(_) => cursors.to_string(),
            None => "0".to_owned(),
        }
    }

    /// The filter, excluding the terms on names.
    pub(super) fn filter(&self) -> &SessionFilter {
        &self.query.filter
    }

    /// The filter for the nodes that are live now.
    pub(super) fn filter_in(&self, state: &State) -> SessionFilter {
        match state.serving_nodes().filter(|(_, record)| record.live).count() {
            0 | 1 => self.query.filter.clone().without_peers(),
            _ => self.query.filter.clone(),
        }
    }

    /// Whether a session that passes the filter also matches the name and label selectors.
    pub(super) fn selects(&self, id: SessionId) -> bool {
        if self.names.is_empty() {
            return !self.matches_nothing;
        }
        let name = id.to_string();
        !self.matches_nothing && self.names.iter().all(|term| (term.value == name) == term.equal)
    }

    /// Restricts the query to the named session, if a name is given.
    pub(super) fn named(mut self, name: Option<&str>) -> SessionSelection {
        self.names.extend(name.map(|name| FieldTerm {
            field: NAME.to_owned(),
            value: name.to_owned(),
            equal: true,
        }));
        self
    }

    /// Fetches the current page.
    pub(super) async fn page(&self, cluster: &dyn Cluster, state: &State) -> FoundSessions {
        let only = self
            .names
            .iter()
            .find(|term| term.equal)
            .map(|term| encode::parse_name(&term.value));
        let query = SessionQuery {
            filter: self.filter_in(state),
            ..self.query.clone()
        };
        let mut found = match (self.matches_nothing, only) {
            // A watch needs every node's cursor.
            _ if self.query.marked => cluster.sessions(query).await,
            (true, _) | (_, Some(None)) => FoundSessions::default(),
            // The name identifies the node, so query only that one.
            (_, Some(Some(id))) => self.one(state, id, cluster.session(id, Sampling::Glance).await),
            (false, None) => cluster.sessions(query).await,
        };
        found.page.sessions.retain(|session| self.selects(session.id));
        found
    }

    /// Fetches the page that begins after so many sessions. Up to [`SessionQuery::MOST`] in all, it is from a single scan.
    pub(super) async fn page_after(&self, mut skipped: usize, cluster: &dyn Cluster, state: &State) -> FoundSessions {
        let (mut selection, mut silent) = (self.clone(), Vec::new());
        loop {
            let is_last = skipped == 0 || skipped + self.query.limit <= SessionQuery::MOST;
            selection.query.limit = match is_last {
                true => skipped + self.query.limit,
                false => skipped.min(SessionQuery::MOST),
            };
            let mut found = selection.page(cluster, state).await;
            let dropped = found.page.sessions.drain(..skipped.min(found.page.sessions.len()));
            skipped -= dropped.count();
            silent.append(&mut found.silent);
            if is_last || !selection.advance(&found.page) {
                return FoundSessions { silent, ..found };
            }
        }
    }

    /// The warning about the selected nodes that an answer lacks.
    pub(super) fn missing_nodes(&self, state: &State, silent: &[NodeId], consequence: &str) -> Option<String> {
        let is_wanted = |node, name: &str| self.query.filter.wants_node(node, name);
        unresponsive_warning_among(state, silent, is_wanted, consequence)
    }

    /// Whether the nodes can apply all of the selection by themselves.
    pub(super) fn is_filter_only(&self) -> bool {
        self.names.is_empty() && !self.matches_nothing
    }

    /// The selection from its start, in the largest pages.
    pub(super) fn whole(mut self) -> SessionSelection {
        (self.query.limit, self.query.after) = (SessionQuery::MOST, None);
        self
    }

    fn one(&self, state: &State, id: SessionId, found: Result<Option<SessionDetail>, NodeSilent>) -> FoundSessions {
        let filter = self.filter_in(state);
        let sessions = match found {
            Ok(found) => found.map(|detail| detail.row),
            Err(NodeSilent { node }) => {
                return FoundSessions {
                    silent: vec![node],
                    ..FoundSessions::default()
                };
            }
        };
        let selection = filter.wants_node(id.node, &node_name(state, id.node));
        let sessions = sessions.filter(|row| selection && filter.matches(row));
        FoundSessions {
            page: SessionPage {
                sessions: sessions.map(|row| NamedSession { id, row }).into_iter().collect(),
                ..SessionPage::default()
            },
            silent: Vec::new(),
        }
    }

    /// The `continue` token for the next page; `None` on the last.
    pub(super) fn token_after(&self, page: &SessionPage) -> Option<String> {
        let mut cursors = self.cursors.clone();
        cursors.add(page.marks.clone());
        page.next.map(|next| token::encode(next, &self.sort, &cursors))
    }

    /// Advances to the next page. Returns false on the last.
    pub(super) fn advance(&mut self, page: &SessionPage) -> bool {
        self.query.after = page.next;
        page.next.is_some()
    }
}

/// The field of a term, with the spaces around it.
fn field_of(term: &str) -> &str {
    let end = term.find(['=', '!', '<', '>']).unwrap_or(term.len());
    &term[..end]
}

fn renamed(term: &str) -> String {
    let field = field_of(term);
    let found = RENAMED.iter().find(|(name, _)| *name == field.trim());
    found.map_or(term.to_owned(), |(_, own)| format!("{own}{}", &term[field.len()..]))
}

/// Escapes a value for a field selector.
fn escaped(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for letter in value.chars() {
        if matches!(letter, ',' | '=' | '\\') {
            text.push('\\');
        }
        text.push(letter);
    }
    text
}

fn invalid_query(parameter: &str, cause: &SessionQueryError) -> Status {
    let SessionQueryError { field, value, rule } = cause;
    let value: String = value.chars().take(100).collect();
    match parameter {
        "fieldSelector" => {
            let field: String = field.chars().take(100).collect();
            bad_parameter(parameter, &format!("{field}: {value:?}: {rule}"))
        }
        _ => bad_parameter(parameter, &format!("{value:?}: {rule}")),
    }
}

fn bad_parameter(parameter: &str, reason: &str) -> Status {
    Status::bad_request(format!("{parameter}: {reason}"))
}
