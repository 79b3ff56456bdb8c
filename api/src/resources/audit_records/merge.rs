//! Merges the nodes' audit pages into one.

use std::collections::{BTreeMap, VecDeque};

use guideway_plan::NodeId;

use crate::ports::{AuditLine, AuditPage, AuditPosition};

/// The pagination position in one node's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cursor {
    /// Lines before this position remain.
    Before(AuditPosition),
    /// The log is exhausted.
    End,
}

/// A merged page.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Merged {
    /// Newest first, preserving each node's log order.
    pub(super) lines: Vec<(NodeId, AuditLine)>,
    /// Cursors for the next page.
    pub(super) cursors: BTreeMap<NodeId, Cursor>,
    /// Whether any responding node has more lines.
    pub(super) more: bool,
}

/// One node's lines that are not merged yet.
struct NodeLines {
    node: NodeId,
    lines: VecDeque<AuditLine>,
    next: Option<AuditPosition>,
}

impl NodeLines {
    fn time(&self) -> Option<&str> {
        self.lines.front().map(AuditLine::time)
    }
}

/// Merges up to `limit` of the newest lines, starting from the previous page's `cursors`. A line is held back while a
/// node that has not scanned as far could still have a newer one.
pub(super) fn merge(
    pages: Vec<(NodeId, Option<AuditPage>)>,
    cursors: BTreeMap<NodeId, Cursor>,
    limit: usize,
) -> Merged {
    let mut merged = Merged {
        cursors,
        ..Merged::default()
    };
    let mut horizon = String::new();
    let mut all = Vec::new();
    for (node, page) in pages {
        let AuditPage { lines, next, reached } = page.unwrap_or_default();
        if next.is_some() {
            horizon = horizon.max(reached);
        }
        let lines = VecDeque::from(lines);
        all.push(NodeLines { node, lines, next });
    }
    while merged.lines.len() < limit {
        let heads = all.iter_mut().filter(|found| found.time() >= Some(horizon.as_str()));
        let Some(newest) = heads.max_by(|one, other| one.time().cmp(&other.time())) else {
            break;
        };
        if let Some(line) = newest.lines.pop_front() {
            merged.cursors.insert(newest.node, Cursor::Before(line.place));
            merged.lines.push((newest.node, line));
        }
    }
    for NodeLines { node, lines, next } in all {
        merged.more |= next.is_some() || !lines.is_empty();
        if lines.is_empty() {
            merged.cursors.insert(node, next.map_or(Cursor::End, Cursor::Before));
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value};

    use super::*;

    const LIMIT: usize = 3;

    fn time(second: u64) -> String {
        format!("2026-01-01T00:00:{second:02}Z")
    }

    /// Simulates a node whose log has a line at each of these seconds, and that scans `seen` lines per query.
    fn node_page(log: &[u64], seen: usize, cursor: Option<&Cursor>) -> Option<AuditPage> {
        let end = match cursor {
            None => log.len(),
            Some(Cursor::Before(position)) => usize::try_from(position.offset).expect("small"),
            Some(Cursor::End) => return None,
        };
        let begin = end.saturating_sub(seen.min(LIMIT));
        let position = |offset: usize| AuditPosition {
            file: 1,
            offset: offset as u64,
        };
        let line = |offset: usize| AuditLine {
            place: position(offset),
            fields: Map::from_iter([("time".to_owned(), Value::from(time(log[offset])))]),
        };
        Some(AuditPage {
            lines: (begin..end).rev().map(line).collect(),
            next: (begin > 0).then(|| position(begin)),
            reached: log[begin..end]
                .iter()
                .min()
                .map(|second| time(*second))
                .unwrap_or_default(),
        })
    }

    #[test]
    fn pagination_is_complete_and_ordered() {
        let logs: [&[u64]; 3] = [&[1, 2, 3, 20, 21, 22, 23, 30], &[], &[5, 5, 6, 21, 21, 40]];
        for seen in [1, 2, 9] {
            let (mut cursors, mut shown) = (BTreeMap::new(), Vec::new());
            for _page in 0..30 {
                let nodes = (1..).map(NodeId).zip(logs);
                let pages =
                    nodes.filter_map(|(node, log)| Some((node, Some(node_page(log, seen, cursors.get(&node))?))));
                let merged = merge(pages.collect(), cursors, LIMIT);
                assert!(merged.lines.len() <= LIMIT);
                shown.extend(merged.lines.iter().map(|(_, line)| line.time().to_owned()));
                cursors = merged.cursors;
                if !merged.more {
                    break;
                }
            }
            let mut all: Vec<String> = logs.concat().into_iter().map(time).collect();
            all.sort_by(|one, other| other.cmp(one));
            assert_eq!(shown, all, "{seen} lines scanned per page");
        }
    }

    #[test]
    fn backward_clock_step_does_not_stall_pagination() {
        let log = [10, 50, 20, 30];
        let (mut cursors, mut shown) = (BTreeMap::new(), 0);
        for _page in 0..10 {
            let page = node_page(&log, 2, cursors.get(&NodeId(1)));
            let merged = merge(vec![(NodeId(1), page)], cursors, LIMIT);
            shown += merged.lines.len();
            cursors = merged.cursors;
            if !merged.more {
                break;
            }
        }
        assert_eq!(shown, log.len());
    }
}
