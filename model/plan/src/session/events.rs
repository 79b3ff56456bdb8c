//! Session open and close events, and the cursors for watching them.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{SessionFilter, SessionRow};
use crate::node::{Incarnation, NodeId};

/// A cursor in the event stream of one node incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchCursor {
    /// The incarnation that produces the stream.
    pub incarnation: Incarnation,
    /// The number of the first event that has not been seen.
    pub next: u64,
}

/// A watch cursor for each node. Its text form is the `resourceVersion` of sessions, such as
/// `1-5be8a1c0-2a_2-5be8a1c4-0`: node, incarnation and event number for each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchCursors(BTreeMap<NodeId, WatchCursor>);

/// A request for session events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEventQuery {
    /// Selects the sessions.
    pub filter: SessionFilter,
    /// The cursor to resume from.
    pub after: WatchCursor,
}

/// A session's open or close event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEvent {
    /// The sequence number, contiguous within a node incarnation.
    pub number: u64,
    /// The session as it was then.
    pub row: SessionRow,
    /// The close reason; `None` for an open event, when the endpoint accepted the connection or a UDP flow began.
    pub closed: Option<String>,
}

/// A node's response to an event query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionEvents {
    /// A page of events from the cursor on.
    Told {
        /// The matching events, oldest first.
        events: Vec<SessionEvent>,
        /// The number of the first event after this page.
        next: u64,
        /// Whether more events are available.
        more: bool,
    },
    /// The cursor has expired: the buffer overflowed, was not polled for too long, or the node restarted.
    Lost,
}

impl WatchCursors {
    /// The cursor of one node.
    pub fn get(&self, node: NodeId) -> Option<WatchCursor> {
        self.0.get(&node).copied()
    }

    /// Sets the cursor of one node.
    pub fn set(&mut self, node: NodeId, mark: WatchCursor) {
        self.0.insert(node, mark);
    }

    /// All cursors, by node ID.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, WatchCursor)> + '_ {
        self.0.iter().map(|(node, mark)| (*node, *mark))
    }

    /// Adds the cursors from `others` for nodes that have none yet.
    pub fn add(&mut self, others: WatchCursors) {
        for (node, mark) in others.0 {
            self.0.entry(node).or_insert(mark);
        }
    }
}

impl fmt::Display for WatchCursors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (node, mark)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "_" };
            write!(f, "{separator}{node}-{:x}-{:x}", mark.incarnation.0, mark.next)?;
        }
        Ok(())
    }
}

/// A malformed watch cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it was not returned by a list or watch of sessions")]
pub struct InvalidCursor;

impl FromStr for WatchCursors {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<WatchCursors, InvalidCursor> {
        let mut marks = BTreeMap::new();
        for part in text.split('_') {
            let fields: Vec<&str> = part.split('-').collect();
            let [node, incarnation, next] = fields.as_slice() else {
                return Err(InvalidCursor);
            };
            let number = |digits: &str, radix| u64::from_str_radix(digits, radix).map_err(|_| InvalidCursor);
            let mark = WatchCursor {
                incarnation: Incarnation(number(incarnation, 16)?),
                next: number(next, 16)?,
            };
            marks.insert(NodeId(number(node, 10)?), mark);
        }
        Ok(WatchCursors(marks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(incarnation: u64, next: u64) -> WatchCursor {
        WatchCursor {
            incarnation: Incarnation(incarnation),
            next,
        }
    }

    #[test]
    fn cursors_round_trip_and_reject_invalid_text() {
        let mut marks = WatchCursors::default();
        marks.set(NodeId(10), mark(0xfe, 0));
        marks.set(NodeId(2), mark(u64::MAX, 42));
        assert_eq!(marks.to_string(), "2-ffffffffffffffff-2a_10-fe-0");
        assert_eq!(marks.to_string().parse(), Ok(marks));
        for text in ["", "7", "1-2", "1-2-3_", "1-2-3-4", "x-2-3", "1-2-3_1"] {
            assert_eq!(text.parse::<WatchCursors>(), Err(InvalidCursor), "{text}");
        }
    }

    #[test]
    fn merging_keeps_existing_cursors() {
        let mut marks = WatchCursors::default();
        marks.set(NodeId(1), mark(1, 5));
        let mut others = WatchCursors::default();
        others.set(NodeId(1), mark(1, 9));
        others.set(NodeId(2), mark(2, 3));
        marks.add(others);
        assert_eq!(
            marks.iter().collect::<Vec<_>>(),
            [(NodeId(1), mark(1, 5)), (NodeId(2), mark(2, 3))]
        );
    }
}
