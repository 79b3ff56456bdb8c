//! Session pagination: filters, sorts and truncates each node's sessions, and merges the nodes' pages.

use std::cmp::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{SessionFilter, SessionId, SessionRow, SessionSort, SortValue, WatchCursors};
use crate::node::{Incarnation, NodeId};

/// A request for one page of sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionQuery {
    /// Selects the sessions.
    pub filter: SessionFilter,
    /// The sort order.
    pub sort: SessionSort,
    /// The maximum page size.
    pub limit: usize,
    /// The pagination cursor.
    pub after: Option<Position>,
    /// Whether nodes start recording session events, so that a watch can continue from this page.
    pub marked: bool,
}

/// A session's position in a sort order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The value of the sort key.
    pub value: SortValue,
    /// The session ID, which breaks ties.
    pub id: SessionId,
}

/// A session with its cluster-wide ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedSession {
    /// The session ID.
    pub id: SessionId,
    /// The fields that lists include.
    pub row: SessionRow,
}

/// One page of sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionPage {
    /// The sessions, in the requested order.
    pub sessions: Vec<NamedSession>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<Position>,
    /// The number of matching sessions after this page.
    pub left: u64,
    /// Each node's event cursor from before its scan, if requested.
    pub marks: WatchCursors,
}

impl Default for SessionQuery {
    fn default() -> Self {
        SessionQuery {
            filter: SessionFilter::default(),
            sort: SessionSort::default(),
            limit: SessionQuery::LIMIT,
            after: None,
            marked: false,
        }
    }
}

impl SessionQuery {
    /// The default page size.
    pub const LIMIT: usize = 500;

    /// The maximum page size.
    pub const MOST: usize = 10_000;

    /// One node's page of `rows`.
    pub fn page(&self, node: NodeId, incarnation: Incarnation, rows: &[SessionRow]) -> SessionPage {
        let mut page = self.builder(node, incarnation);
        for row in rows.iter().filter(|row| self.filter.matches(row)) {
            page.add(row.clone());
        }
        page.finish()
    }

    /// Begins one node's page. The caller applies the filter.
    pub fn builder(&self, node: NodeId, incarnation: Incarnation) -> PageBuilder<'_> {
        PageBuilder {
            query: self,
            node,
            incarnation,
            kept: Vec::new(),
            cutoff: None,
            left: 0,
        }
    }

    /// Merges the nodes' pages into one.
    pub fn merge(&self, pages: impl IntoIterator<Item = SessionPage>) -> SessionPage {
        let (mut sessions, mut left, mut marks) = (Vec::new(), 0_u64, WatchCursors::default());
        for page in pages {
            sessions.extend(page.sessions);
            left = left.saturating_add(page.left);
            marks.add(page.marks);
        }
        SessionPage {
            marks,
            ..self.finish(sessions, left)
        }
    }

    /// The order of two sessions on a page.
    pub fn compare(&self, one: &NamedSession, other: &NamedSession) -> Ordering {
        self.order(self.position(one), self.position(other))
    }

    /// Adjusts the cursor for the time since the previous page, because age and idle time keep growing.
    #[must_use]
    pub fn later(mut self, by: Duration) -> SessionQuery {
        if let Some(after) = &mut self.after {
            after.value = after.value.later(self.sort.key, by);
        }
        self
    }

    fn position(&self, session: &NamedSession) -> Position {
        Position {
            value: self.sort.value(&session.row),
            id: session.id,
        }
    }

    fn order(&self, one: Position, other: Position) -> Ordering {
        self.sort
            .order(one.value, other.value)
            .then_with(|| one.id.cmp(&other.id))
    }

    fn page_size(&self) -> usize {
        self.limit.clamp(1, SessionQuery::MOST)
    }

    /// Keeps the sessions of the first page, in no order, and returns the number of the others.
    fn truncate(&self, sessions: &mut Vec<NamedSession>) -> u64 {
        let beyond = sessions.len().saturating_sub(self.page_size());
        if beyond > 0 {
            sessions.select_nth_unstable_by(self.page_size(), |one, other| self.compare(one, other));
            sessions.truncate(self.page_size());
        }
        u64::try_from(beyond).unwrap_or(u64::MAX)
    }

    fn finish(&self, mut sessions: Vec<NamedSession>, left: u64) -> SessionPage {
        let left = left.saturating_add(self.truncate(&mut sessions));
        sessions.sort_unstable_by(|one, other| self.compare(one, other));
        let next = sessions.last().filter(|_| left > 0).map(|last| self.position(last));
        SessionPage {
            sessions,
            next,
            left,
            marks: WatchCursors::default(),
        }
    }
}

/// Collects one node's page while its sessions are scanned. It holds at most two pages, however many sessions the node has.
#[derive(Debug)]
pub struct PageBuilder<'a> {
    query: &'a SessionQuery,
    node: NodeId,
    incarnation: Incarnation,
    kept: Vec<NamedSession>,
    /// A whole page is known up to this position, so later sessions are only counted.
    cutoff: Option<Position>,
    left: u64,
}

impl PageBuilder<'_> {
    /// Adds a session that matches the query's filter.
    pub fn add(&mut self, row: SessionRow) {
        let query = self.query;
        let id = SessionId {
            node: self.node,
            incarnation: self.incarnation,
            local: row.id,
        };
        let session = NamedSession { id, row };
        let position = query.position(&session);
        if query.after.is_some_and(|after| query.order(position, after).is_le()) {
            return;
        }
        if self.cutoff.is_some_and(|cutoff| query.order(position, cutoff).is_gt()) {
            self.left += 1;
            return;
        }
        self.kept.push(session);
        if self.kept.len() == 2 * query.page_size() {
            self.left += query.truncate(&mut self.kept);
            let positions = self.kept.iter().map(|session| query.position(session));
            self.cutoff = positions.max_by(|one, other| query.order(*one, *other));
        }
    }

    /// The page, in the requested order.
    pub fn finish(self) -> SessionPage {
        self.query.finish(self.kept, self.left)
    }
}

#[cfg(test)]
mod tests;
