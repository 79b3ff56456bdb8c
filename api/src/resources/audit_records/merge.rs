//! Makes one page of what several nodes found.

use std::collections::{BTreeMap, VecDeque};

use guideway_model::NodeId;

use crate::ports::{AuditLine, AuditPage, AuditPlace};

/// How far a node's log has been shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cursor {
    /// What is before this place is to come.
    Before(AuditPlace),
    /// All of it.
    End,
}

/// One page.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Merged {
    /// The newest first; of one node in the order of its log.
    pub(super) lines: Vec<(NodeId, AuditLine)>,
    /// Where to go on.
    pub(super) marks: BTreeMap<NodeId, Cursor>,
    /// Whether a node that has answered has more.
    pub(super) more: bool,
}

/// What one node found and is not shown yet.
struct Found {
    node: NodeId,
    lines: VecDeque<AuditLine>,
    next: Option<AuditPlace>,
}

impl Found {
    fn time(&self) -> Option<&str> {
        self.lines.front().map(AuditLine::time)
    }
}

/// The newest of what was found, `limit` lines at most; `marks` are those of the page before. A line waits for the next page
/// while a node that has not looked as far back could have a newer one.
pub(super) fn merge(pages: Vec<(NodeId, Option<AuditPage>)>, marks: BTreeMap<NodeId, Cursor>, limit: usize) -> Merged {
    let mut merged = Merged {
        marks,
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
        all.push(Found { node, lines, next });
    }
    while merged.lines.len() < limit {
        let heads = all.iter_mut().filter(|found| found.time() >= Some(horizon.as_str()));
        let Some(newest) = heads.max_by(|one, other| one.time().cmp(&other.time())) else {
            break;
        };
        if let Some(line) = newest.lines.pop_front() {
            merged.marks.insert(newest.node, Cursor::Before(line.place));
            merged.lines.push((newest.node, line));
        }
    }
    for Found { node, lines, next } in all {
        merged.more |= next.is_some() || !lines.is_empty();
        if lines.is_empty() {
            merged.marks.insert(node, next.map_or(Cursor::End, Cursor::Before));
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

    /// What a node answers whose log has a line in each of these seconds and that looks at `seen` of them at once.
    fn answer(log: &[u64], seen: usize, mark: Option<&Cursor>) -> Option<AuditPage> {
        let end = match mark {
            None => log.len(),
            Some(Cursor::Before(place)) => usize::try_from(place.offset).expect("small"),
            Some(Cursor::End) => return None,
        };
        let begin = end.saturating_sub(seen.min(LIMIT));
        let place = |offset: usize| AuditPlace {
            file: 1,
            offset: offset as u64,
        };
        let line = |offset: usize| AuditLine {
            place: place(offset),
            fields: Map::from_iter([("time".to_owned(), Value::from(time(log[offset])))]),
        };
        Some(AuditPage {
            lines: (begin..end).rev().map(line).collect(),
            next: (begin > 0).then(|| place(begin)),
            reached: log[begin..end]
                .iter()
                .min()
                .map(|second| time(*second))
                .unwrap_or_default(),
        })
    }

    #[test]
    fn pages_have_every_line_once_and_the_newest_first() {
        let logs: [&[u64]; 3] = [&[1, 2, 3, 20, 21, 22, 23, 30], &[], &[5, 5, 6, 21, 21, 40]];
        for seen in [1, 2, 9] {
            let (mut marks, mut shown) = (BTreeMap::new(), Vec::new());
            for _page in 0..30 {
                let nodes = (1..).map(NodeId).zip(logs);
                let pages = nodes.filter_map(|(node, log)| Some((node, Some(answer(log, seen, marks.get(&node))?))));
                let merged = merge(pages.collect(), marks, LIMIT);
                assert!(merged.lines.len() <= LIMIT);
                shown.extend(merged.lines.iter().map(|(_, line)| line.time().to_owned()));
                marks = merged.marks;
                if !merged.more {
                    break;
                }
            }
            let mut all: Vec<String> = logs.concat().into_iter().map(time).collect();
            all.sort_by(|one, other| other.cmp(one));
            assert_eq!(shown, all, "{seen} lines looked at for each page");
        }
    }

    #[test]
    fn a_clock_that_went_back_holds_nothing_up() {
        let log = [10, 50, 20, 30];
        let (mut marks, mut shown) = (BTreeMap::new(), 0);
        for _page in 0..10 {
            let page = answer(&log, 2, marks.get(&NodeId(1)));
            let merged = merge(vec![(NodeId(1), page)], marks, LIMIT);
            shown += merged.lines.len();
            marks = merged.marks;
            if !merged.more {
                break;
            }
        }
        assert_eq!(shown, log.len());
    }
}
