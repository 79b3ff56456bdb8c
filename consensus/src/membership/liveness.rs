//! The leader's failure detector.
//!
//! Pure: the time is passed in. A member is reachable if its transport responds, regardless of its disk.
//! [`Watchdog::check`] caps the time counted per check, so that a stall of the leader does not fail every member.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;

/// Tracks how long each member has been unreachable.
#[derive(Debug)]
pub(crate) struct Watchdog {
    timeout: Duration,
    silence: BTreeMap<NodeId, Duration>,
    last_check: Instant,
}

impl Watchdog {
    /// Starts with every member reachable.
    pub(crate) fn new(timeout: Duration, now: Instant) -> Watchdog {
        Watchdog {
            timeout,
            silence: BTreeMap::new(),
            last_check: now,
        }
    }

    /// The time of the last check.
    pub(crate) fn last_check(&self) -> Instant {
        self.last_check
    }

    /// Records which members have responded since the last check, and returns those past the timeout.
    pub(crate) fn check(&mut self, members: &[NodeId], reachable: &[NodeId], now: Instant) -> Vec<NodeId> {
        let passed = now.saturating_duration_since(self.last_check).min(self.timeout / 2);
        self.last_check = now;
        self.silence.retain(|node, _| members.contains(node));
        for node in members {
            let silence = self.silence.entry(*node).or_default();
            *silence = if reachable.contains(node) {
                Duration::ZERO
            } else {
                *silence + passed
            };
        }
        let unreachable = self.silence.iter().filter(|(_, silence)| **silence >= self.timeout);
        unreachable.map(|(node, _)| *node).collect()
    }
}

/// Whether the leader reaches a majority, and so may mark the other members down. Otherwise the leader itself is
/// partitioned. If only its inbound traffic is lost, healthy members would append the proposal and commit it under the
/// next leader.
pub(crate) fn may_mark_down(others: usize, reachable: usize) -> bool {
    2 * (reachable + 1) > others + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marking_down_requires_a_reachable_majority() {
        let minimum = |others| {
            (0..=others)
                .filter(move |reachable| may_mark_down(others, *reachable))
                .min()
        };
        assert_eq!([0, 1, 2, 3, 4].map(minimum), [0, 1, 1, 2, 2].map(Some));
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn member_times_out_and_recovers() {
        let start = Instant::now();
        let members = [NodeId(1), NodeId(2)];
        let mut watchdog = Watchdog::new(SECOND, start);
        let at = |quarters: u32| start + quarters * SECOND / 4;
        for quarters in 1..=3 {
            assert_eq!(watchdog.check(&members, &[NodeId(2)], at(quarters)), []);
        }
        assert_eq!(watchdog.check(&members, &[NodeId(2)], at(4)), [NodeId(1)]);
        assert_eq!(watchdog.check(&members, &[NodeId(2)], at(5)), [NodeId(1)]);
        assert_eq!(watchdog.check(&members, &[NodeId(1)], at(6)), []);
    }

    #[test]
    fn leader_stall_does_not_fail_members() {
        let start = Instant::now();
        let mut watchdog = Watchdog::new(SECOND, start);
        assert_eq!(watchdog.check(&[NodeId(1)], &[], start + 100 * SECOND), []);
        assert_eq!(watchdog.check(&[NodeId(1)], &[], start + 200 * SECOND), [NodeId(1)]);
    }

    #[test]
    fn removed_member_is_forgotten() {
        let start = Instant::now();
        let mut watchdog = Watchdog::new(SECOND, start);
        assert_eq!(watchdog.check(&[NodeId(1)], &[], start + SECOND), []);
        assert_eq!(watchdog.check(&[], &[], start + 2 * SECOND), []);
        assert_eq!(watchdog.check(&[NodeId(1)], &[], start + 3 * SECOND), []);
    }
}
