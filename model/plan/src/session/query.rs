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

    /// One node's page of `rows`. Scans all rows once, but sorts and copies only the result.
    pub fn page(&self, node: NodeId, incarnation: Incarnation, rows: &[SessionRow]) -> SessionPage {
        let named = |row: &SessionRow| SessionId {
            node,
            incarnation,
            local: row.id,
        };
        let passing = rows.iter().filter(|row| self.filter.matches(row));
        let valued = passing.map(|row| (self.sort.value(row), row));
        let found = valued.filter(|(value, row)| self.is_after(*value, named(row)));
        let found: Vec<(SortValue, &SessionRow)> = found.collect();
        let (shown, beyond) = self.first(found, |(one, first), (other, second)| {
            self.sort.order(*one, *other).then_with(|| first.id.cmp(&second.id))
        });
        let sessions = shown.into_iter().map(|(_, row)| NamedSession {
            id: named(row),
            row: row.clone(),
        });
        self.finish(sessions.collect(), beyond)
    }

    /// Merges the nodes' pages into one.
    pub fn merge(&self, pages: impl IntoIterator<Item = SessionPage>) -> SessionPage {
        let (mut sessions, mut left, mut marks) = (Vec::new(), 0_u64, WatchCursors::default());
        for page in pages {
            sessions.extend(page.sessions);
            left = left.saturating_add(page.left);
            marks.add(page.marks);
        }
        let (sessions, beyond) = self.first(sessions, |one, other| self.compare(one, other));
        SessionPage {
            marks,
            ..self.finish(sessions, left.saturating_add(beyond))
        }
    }

    /// The order of two sessions on a page.
    pub fn compare(&self, one: &NamedSession, other: &NamedSession) -> Ordering {
        let by_value = self.sort.order(self.sort.value(&one.row), self.sort.value(&other.row));
        by_value.then_with(|| one.id.cmp(&other.id))
    }

    /// Adjusts the cursor for the time since the previous page, because age and idle time keep growing.
    #[must_use]
    pub fn later(mut self, by: Duration) -> SessionQuery {
        if let Some(after) = &mut self.after {
            after.value = after.value.later(self.sort.key, by);
        }
        self
    }

    fn is_after(&self, value: SortValue, id: SessionId) -> bool {
        self.after.is_none_or(|after| {
            let by_value = self.sort.order(value, after.value);
            by_value.then_with(|| id.cmp(&after.id)) == Ordering::Greater
        })
    }

    /// The first page of `found` in sort order, and the number of remaining items.
    fn first<T>(&self, mut found: Vec<T>, compare: impl Fn(&T, &T) -> Ordering) -> (Vec<T>, u64) {
        let limit = self.limit.clamp(1, SessionQuery::MOST);
        let beyond = found.len().saturating_sub(limit);
        if beyond > 0 {
            found.select_nth_unstable_by(limit, &compare);
            found.truncate(limit);
        }
        found.sort_unstable_by(compare);
        (found, u64::try_from(beyond).unwrap_or(u64::MAX))
    }

    fn finish(&self, sessions: Vec<NamedSession>, left: u64) -> SessionPage {
        let last = sessions.last().filter(|_| left > 0);
        let next = last.map(|last| Position {
            value: self.sort.value(&last.row),
            id: last.id,
        });
        SessionPage {
            sessions,
            next,
            left,
            marks: WatchCursors::default(),
        }
    }
}

#[cfg(test)]
mod tests;
