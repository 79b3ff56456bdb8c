//! Compares the pings that a node receives with those that it gets answered, to find a peer port that is blocked in one direction. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;
use guideway_resources::meta::UnixMillis;

/// How long pings must pass in only one direction. A member that starts or dies does that for a shorter time.
const ONE_WAY: Duration = Duration::from_secs(4);

/// Bounded by the number of members.
#[derive(Debug, Default)]
pub(crate) struct Pings {
    /// For each member, since when it has pinged without answering, and its last ping.
    received: BTreeMap<NodeId, (Instant, Instant)>,
    /// Since when members have answered, while none has pinged.
    answered_since: Option<Instant>,
    /// When each member last answered. Without a quorum, the replicated state does not record when it stopped.
    answered: BTreeMap<NodeId, UnixMillis>,
}

impl Pings {
    /// Notes a member's ping, and whether the member answered this node's last one.
    pub(crate) fn receive(&mut self, node: NodeId, answers: bool, now: Instant) {
        self.received.retain(|_, (_, last)| now - *last < ONE_WAY);
        let (since, last) = self.received.entry(node).or_insert((now, now));
        (*since, *last) = (if answers { now } else { *since }, now);
        self.answered_since = None;
    }

    /// Notes whether any member answers.
    pub(crate) fn set_answered(&mut self, is_answered: bool, now: Instant) {
        self.answered_since = is_answered.then(|| self.answered_since.unwrap_or(now));
    }

    pub(crate) fn note_answer(&mut self, node: NodeId, now: UnixMillis) {
        self.answered.insert(node, now);
    }

    pub(crate) fn last_answer(&self, node: NodeId) -> Option<UnixMillis> {
        self.answered.get(&node).copied()
    }

    /// Whether a member runs and reaches this node, which cannot reach it.
    pub(crate) fn is_blocked(&self, node: NodeId, now: Instant) -> bool {
        (self.received.get(&node)).is_some_and(|(since, last)| *last - *since >= ONE_WAY && now - *last < ONE_WAY)
    }

    /// Whether members answer this node, and none reaches it.
    pub(crate) fn is_own_port_blocked(&self, now: Instant) -> bool {
        self.answered_since.is_some_and(|since| now - since >= ONE_WAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_one_way_pings_mean_a_blocked_port() {
        let (start, peer, mut pings) = (Instant::now(), NodeId(2), Pings::default());
        let at = |second| start + Duration::from_secs(second);
        // The peer answers until it dies at 5, is back at 20 and unreachable until 30, and dies at 33.
        let blocked = (0..40).filter(|second| {
            if !(5..20).contains(second) && *second < 33 {
                pings.receive(peer, !(20..30).contains(second), at(*second));
            }
            pings.is_blocked(peer, at(*second))
        });
        assert_eq!(Vec::from_iter(blocked), [24, 25, 26, 27, 28, 29]);

        let blocked = (40..60).filter(|second| {
            pings.set_answered(*second >= 45, at(*second));
            if *second >= 52 {
                pings.receive(peer, true, at(*second));
            }
            pings.is_own_port_blocked(at(*second))
        });
        assert_eq!(Vec::from_iter(blocked), [49, 50, 51]);
    }
}
