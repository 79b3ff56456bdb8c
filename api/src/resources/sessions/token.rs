//! The `continue` token for sessions: the sort order, issue time, last position and watch cursors. It is
//! self-contained, so it is valid on any node.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use guideway_plan::session::{Position, SessionQuery, WatchCursors};

use crate::http::status::Status;

/// Prefix of a `continue` token.
const TOKEN_PREFIX: &str = "session";
/// Maximum token length.
const MAX_TOKEN_BYTES: usize = 2048;

/// A decoded token.
#[derive(Debug, PartialEq)]
pub(super) struct Token {
    last: Position,
    issued_at: Duration,
    cursors: WatchCursors,
}

/// Encodes a token for the page after `last`, in the order `sort`.
pub(super) fn encode(last: Position, sort: &str, cursors: &WatchCursors) -> String {
    let json = serde_json::to_vec(&last).unwrap_or_default();
    let position = hex::encode(json);
    format!("{TOKEN_PREFIX}.{sort}.{}.{position}.{cursors}", now().as_millis())
}

/// Reads what [`encode`] wrote for the same order.
pub(super) fn decode(text: &str, sort: &str) -> Result<Token, Status> {
    let invalid = |reason: &str| {
        Status::bad_request(format!(
            "continue key is not valid: {reason}; restart the list without it"
        ))
    };
    let parts: Vec<&str> = match text.len() {
        0..=MAX_TOKEN_BYTES => text.split('.').collect(),
        _ => Vec::new(),
    };
    let [TOKEN_PREFIX, order, issued_at, position, cursors] = parts.as_slice() else {
        return Err(invalid("it was not issued by a list of sessions"));
    };
    if *order != sort {
        return Err(invalid("it was issued by a list with a different sortBy"));
    }
    let read = || {
        Some(Token {
            issued_at: Duration::from_millis(issued_at.parse().ok()?),
            last: serde_json::from_slice(&hex::decode(position).ok()?).ok()?,
            cursors: match *cursors {
                "" => WatchCursors::default(),
                text => text.parse().ok()?,
            },
        })
    };
    read().ok_or_else(|| invalid("it was not issued by a list of sessions"))
}

impl Token {
    /// The nodes' event cursors at the first page.
    pub(super) fn cursors(&self) -> &WatchCursors {
        &self.cursors
    }

    /// The query for the next page, adjusted for how much sessions have aged since the token was issued.
    pub(super) fn apply(self, query: SessionQuery) -> SessionQuery {
        let query = SessionQuery {
            after: Some(self.last),
            ..query
        };
        query.later(now().saturating_sub(self.issued_at))
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
