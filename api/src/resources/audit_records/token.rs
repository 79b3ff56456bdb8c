//! The `continue` token for audit records: a cursor per node, such as `audit.1-3a2f-4f0_2`. A bare node ID means that
//! its log is exhausted. The token is valid on any node.

use std::collections::BTreeMap;

use guideway_plan::NodeId;

use super::merge::Cursor;
use crate::http::status::Status;
use crate::ports::AuditPosition;

/// Prefix of a `continue` token.
const TOKEN_PREFIX: &str = "audit.";
/// Maximum token length.
const MAX_TOKEN_BYTES: usize = 4096;

/// Writes a token.
pub(super) fn encode(cursors: &BTreeMap<NodeId, Cursor>) -> String {
    let cursors = cursors.iter().map(|(node, cursor)| match cursor {
        Cursor::Before(AuditPosition { file, offset }) => format!("{node}-{file:x}-{offset:x}"),
        Cursor::End => node.to_string(),
    });
    format!("{TOKEN_PREFIX}{}", cursors.collect::<Vec<_>>().join("_"))
}

/// Reads what [`encode`] wrote.
pub(super) fn decode(text: &str) -> Result<BTreeMap<NodeId, Cursor>, Status> {
    let cursors = text
        .strip_prefix(TOKEN_PREFIX)
        .filter(|_| text.len() <= MAX_TOKEN_BYTES);
    let cursors = cursors.and_then(|cursors| cursors.split('_').map(parse_cursor).collect());
    cursors.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of audit records; restart the list without it",
        )
    })
}

fn parse_cursor(text: &str) -> Option<(NodeId, Cursor)> {
    let mut parts = text.split('-');
    let node = NodeId(parts.next()?.parse().ok()?);
    let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
    let cursor = match (number(), number()) {
        (Some(file), Some(offset)) => Cursor::Before(AuditPosition { file, offset }),
        (None, None) if !text.contains('-') => Cursor::End,
        _ => return None,
    };
    Some((node, cursor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_reject_malformed_input() {
        let position = AuditPosition {
            file: 0x3a2f,
            offset: 7,
        };
        let cursors = BTreeMap::from([(NodeId(1), Cursor::Before(position)), (NodeId(12), Cursor::End)]);
        assert_eq!(encode(&cursors), "audit.1-3a2f-7_12");
        assert_eq!(decode("audit.1-3a2f-7_12").ok(), Some(cursors));
        for text in ["", "audit.", "audit.x", "audit.1-", "audit.1-2", "pin.1", "audit.1-2-z"] {
            assert_eq!(
                decode(text).err().map(|status| status.code().as_u16()),
                Some(400),
                "{text}"
            );
        }
    }
}
