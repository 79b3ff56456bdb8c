//! Detects nodes that stall the prepared generation. Pure: time is passed in.
//!
//! A stalled leader cannot observe progress, so the time between two polls is capped at [`MAX_POLL_GAP`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;
use guideway_plan::node::Incarnation;

/// A node that makes no progress for this long is skipped.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that has not prepared after this long is skipped even if it makes progress.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time counted between two polls.
const MAX_POLL_GAP: Duration = Duration::from_millis(250);

/// A node's position. Any change counts as progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) incarnation: Option<Incarnation>,
    /// Sequence number of the node's last pin batch.
    pub(super) sequence: u64,
}

/// Tracks the nodes that one generation waits for, within one leader term.
#[derive(Debug)]
pub(super) struct Progress {
    generation: u64,
    nodes: BTreeMap<NodeId, Waiting>,
    last_poll: Instant,
}

#[derive(Debug)]
struct Waiting {
    position: Position,
    stalled_for: Duration,
    total: Duration,
}

impl Progress {
    /// Starts with all timers at zero.
    pub(super) fn new(generation: u64, now: Instant) -> Progress {
        Progress {
            generation,
            nodes: BTreeMap::new(),
            last_poll: now,
        }
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Records the positions of the nodes that have not prepared. Returns the nodes to skip.
    pub(super) fn poll(&mut self, waiting: &[(NodeId, Position)], now: Instant) -> Vec<NodeId> {
        let elapsed = now.saturating_duration_since(self.last_poll).min(MAX_POLL_GAP);
        self.last_poll = now;
        self.nodes
            .retain(|node, _| waiting.iter().any(|(other, _)| other == node));
        for (node, position) in waiting {
            let before = self.nodes.get(node);
            // The timers of a new or restarted node start now.
            let known = before.filter(|waiting| waiting.position.incarnation == position.incarnation);
            let moved = known.is_none_or(|waiting| waiting.position != *position);
            let add = |time: fn(&Waiting) -> Duration| known.map_or(Duration::ZERO, |waiting| time(waiting) + elapsed);
            let waiting = Waiting {
                position: *position,
                stalled_for: if moved {
                    Duration::ZERO
                } else {
                    add(|waiting| waiting.stalled_for)
                },
                total: add(|waiting| waiting.total),
            };
            self.nodes.insert(*node, waiting);
        }
        let timed_out = |waiting: &Waiting| waiting.stalled_for >= STALL_TIMEOUT || waiting.total >= PREPARE_TIMEOUT;
        let nodes = self.nodes.iter().filter(|(_, waiting)| timed_out(waiting));
        nodes.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    fn position(incarnation: u64, sequence: u64) -> Position {
        Position {
            incarnation: Some(Incarnation(incarnation)),
            sequence,
        }
    }

    /// Polls every 100 ms, with the positions that `at` returns.
    fn watch(until: u64, at: impl Fn(u64) -> Vec<(NodeId, Position)>) -> Vec<(u64, Vec<NodeId>)> {
        let start = Instant::now();
        let mut progress = Progress::new(5, start);
        (0..=until / 100)
            .map(|poll| poll * 100)
            .map(|millis| {
                (
                    millis,
                    progress.poll(&at(millis), start + Duration::from_millis(millis)),
                )
            })
            .filter(|(_, skipped)| !skipped.is_empty())
            .collect()
    }

    #[test]
    fn stalled_node_is_skipped_after_one_second() {
        let found = watch(1100, |millis| {
            vec![(ONE, position(1, 7)), (TWO, position(1, millis / 500))]
        });
        assert_eq!(found, [(1000, vec![ONE]), (1100, vec![ONE])]);
    }

    #[test]
    fn progressing_node_is_skipped_at_deadline() {
        let found = watch(30_000, |millis| vec![(ONE, position(1, millis / 500))]);
        assert_eq!(found, [(30_000, vec![ONE])]);
    }

    #[test]
    fn restart_resets_timers() {
        let found = watch(40_000, |millis| {
            let start = u64::from(millis >= 20_000);
            vec![(ONE, position(start, millis / 500 % 40))]
        });
        assert_eq!(found, []);
    }

    #[test]
    fn timers_run_only_while_node_is_awaited() {
        let found = watch(1900, |millis| match millis {
            0..=900 => vec![(ONE, position(1, 1))],
            _ => vec![(TWO, position(1, 1))],
        });
        assert_eq!(found, []);
    }

    #[test]
    fn leader_stall_is_not_charged_to_nodes() {
        let start = Instant::now();
        let mut progress = Progress::new(5, start);
        let waiting = [(ONE, position(1, 1))];
        assert_eq!(progress.poll(&waiting, start), []);
        for seconds in [100, 200, 300] {
            let found = progress.poll(&waiting, start + Duration::from_secs(seconds));
            assert_eq!(found, [], "after {seconds} s");
        }
        assert_eq!(progress.poll(&waiting, start + Duration::from_secs(400)), [ONE]);
    }
}
