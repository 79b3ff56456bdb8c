//! The `continue` token of records: how far each node's log has been shown, as `audit.1-3a2f-4f0_2`. A node with nothing behind
//! its number has no more. Any node takes it.

use std::collections::BTreeMap;

use guideway_model::NodeId;

use super::merge::Cursor;
use crate::http::status::Status;
use crate::ports::AuditPlace;

/// Begins a token.
const FORMAT: &str = "audit.";
/// Longest token that is looked at.
const LONGEST: usize = 4096;

/// Writes a token.
pub(super) fn encode(marks: &BTreeMap<NodeId, Cursor>) -> String {
    let marks = marks.iter().map(|(node, mark)| match mark {
        Cursor::Before(AuditPlace { file, offset }) => format!("{node}-{file:x}-{offset:x}"),
        Cursor::End => node.to_string(),
    });
    format!("{FORMAT}{}", marks.collect::<Vec<_>>().join("_"))
}

/// Reads what [`encode`] wrote.
pub(super) fn decode(text: &str) -> Result<BTreeMap<NodeId, Cursor>, Status> {
    let marks = text.strip_prefix(FORMAT).filter(|_| text.len() <= LONGEST);
    let marks = marks.and_then(|marks| marks.split('_').map(mark).collect());
    marks.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of audit records; restart the list without it",
        )
    })
}

fn mark(text: &str) -> Option<(NodeId, Cursor)> {
    let mut parts = text.split('-');
    let node = NodeId(parts.next()?.parse().ok()?);
    let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
    let mark = match (number(), number()) {
        (Some(file), Some(offset)) => Cursor::Before(AuditPlace { file, offset }),
        (None, None) if !text.contains('-') => Cursor::End,
        _ => return None,
    };
    Some((node, mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_read_as_they_were_written_and_others_refused() {
        let place = AuditPlace {
            file: 0x3a2f,
            offset: 7,
        };
        let marks = BTreeMap::from([(NodeId(1), Cursor::Before(place)), (NodeId(12), Cursor::End)]);
        assert_eq!(encode(&marks), "audit.1-3a2f-7_12");
        assert_eq!(decode("audit.1-3a2f-7_12").ok(), Some(marks));
        for text in ["", "audit.", "audit.x", "audit.1-", "audit.1-2", "pin.1", "audit.1-2-z"] {
            assert_eq!(
                decode(text).err().map(|status| status.code().as_u16()),
                Some(400),
                "{text}"
            );
        }
    }
}
