//! Throttles log lines about unreachable members.
//!
//! Transitions are logged once, with periodic reminders. Without quorum a member cannot be marked down, so logging
//! every check would never end.
//!
//! Pure: the time is passed in.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;

/// Interval of reminders about members that are unreachable but not marked down.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks members that are unreachable but not marked down.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle {
    since: BTreeMap<NodeId, Instant>,
    reminded: Option<Instant>,
}

/// An event to log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// A member has become unreachable.
    Unreachable(NodeId),
    /// A member recovered before it was marked down.
    Recovered { node: NodeId, after: Duration },
    /// These members remain unreachable, and there is no quorum to mark them down.
    StillUnreachable { nodes: Vec<NodeId>, longest: Duration },
}

impl LogThrottle {
    /// Returns the events to log, given the unreachable members and the subset that is marked down.
    pub(crate) fn check(&mut self, unreachable: &[NodeId], down: &[NodeId], now: Instant) -> Vec<Notice> {
        let mut notices = Vec::new();
        self.since.retain(|node, since| {
            let reachable = !unreachable.contains(node);
            if reachable {
                let after = now.saturating_duration_since(*since);
                notices.push(Notice::Recovered { node: *node, after });
            }
            !reachable && !down.contains(node)
        });
        for node in unreachable.iter().filter(|node| !down.contains(node)) {
            self.since.entry(*node).or_insert_with(|| {
                notices.push(Notice::Unreachable(*node));
                self.reminded.get_or_insert(now);
                now
            });
        }
        if self.since.is_empty() {
            self.reminded = None;
        }
        if let Some(reminded) = self.reminded
            && now.saturating_duration_since(reminded) >= REMINDER_INTERVAL
        {
            self.reminded = Some(now);
            let longest = self.since.values().map(|since| now.saturating_duration_since(*since));
            notices.push(Notice::StillUnreachable {
                nodes: self.since.keys().copied().collect(),
                longest: longest.max().unwrap_or_default(),
            });
        }
        notices
    }
}

impl Notice {
    pub(crate) fn log(&self, name_of: impl Fn(NodeId) -> String) {
        match self {
            Notice::Unreachable(node) => tracing::warn!(node = name_of(*node), "node is unreachable; marking it DOWN"),
            Notice::Recovered { node, after } => {
                tracing::info!(node = name_of(*node), silent_for = ?after, "node is reachable again")
            }
            Notice::StillUnreachable { nodes, longest } => tracing::warn!(
                nodes = nodes.iter().copied().map(&name_of).collect::<Vec<_>>().join(", "),
                silent_for = ?longest,
                "nodes are unreachable, and cannot be marked DOWN without a quorum"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    type Step<'a> = (u64, &'a [NodeId], &'a [NodeId], Vec<Notice>);

    #[test]
    fn transitions_log_once_with_periodic_reminders() {
        let start = Instant::now();
        let mut throttle = LogThrottle::default();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let steps: [Step<'_>; 8] = [
            (0, &[], &[], vec![]),
            (1, &[ONE], &[], vec![Notice::Unreachable(ONE)]),
            (2, &[ONE], &[], vec![]),
            (3, &[ONE, TWO], &[], vec![Notice::Unreachable(TWO)]),
            (
                61,
                &[ONE, TWO],
                &[],
                vec![Notice::StillUnreachable {
                    nodes: vec![ONE, TWO],
                    longest: Duration::from_secs(60),
                }],
            ),
            (62, &[ONE, TWO], &[], vec![]),
            (
                63,
                &[ONE],
                &[],
                vec![Notice::Recovered {
                    node: TWO,
                    after: Duration::from_secs(60),
                }],
            ),
            // Once it is marked down, nothing more is logged, even when it returns.
            (64, &[ONE], &[ONE], vec![]),
        ];
        for (second, unreachable, down, expected) in steps {
            assert_eq!(
                throttle.check(unreachable, down, at(second)),
                expected,
                "second {second}"
            );
        }
        assert_eq!(throttle.check(&[], &[], at(500)), []);
    }
}
