//! Followers whose log has gone back, as after the restore of a disk or VM snapshot (ADR 0037).
//!
//! Such a follower may also have forgotten its vote for a newer leader. So this leader treats it as unreachable, until enough other
//! voters have confirmed that there is none. Only then does openraft see the conflict, and replicate the log again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The log position that each follower has acknowledged to this leader. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reversions(Arc<Mutex<Followers>>);

#[derive(Debug, Default)]
struct Followers {
    term: u64,
    all: BTreeMap<u64, Follower>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// The highest log index that it has acknowledged.
    matched: Option<u64>,
    /// When the last request that it accepted was sent.
    accepted: Option<Instant>,
    /// When it was found to lack an entry that it had acknowledged.
    reverted: Option<Instant>,
}

/// A request that is under way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    node: u64,
    term: u64,
    at: Instant,
    matched: Option<u64>,
}

impl Reversions {
    /// Call it before each append or snapshot.
    pub(crate) fn send(&self, node: u64, term: u64, at: Instant) -> Sent {
        let mut followers = self.followers();
        if term > followers.term {
            (followers.term, followers.all) = (term, BTreeMap::new());
        }
        let matched = followers.all.get(&node).and_then(|follower| follower.matched);
        Sent {
            node,
            term,
            at,
            matched,
        }
    }

    /// The follower has the log up to `index`. Returns whether Raft may see the response.
    pub(crate) fn accept(&self, sent: Sent, index: Option<u64>) -> bool {
        self.update(sent, |follower| {
            follower.matched = follower.matched.max(index);
            follower.accepted = follower.accepted.max(Some(sent.at));
        })
    }

    /// The follower lacks the entry at `index`. Returns whether Raft may see the response.
    pub(crate) fn conflict(&self, sent: Sent, index: u64, now: Instant) -> bool {
        self.update(sent, |follower| {
            if Some(index) <= sent.matched.min(follower.matched) {
                follower.reverted.get_or_insert(now);
            }
        })
    }

    /// The followers that are treated as unreachable, and since when.
    pub(crate) fn excluded(&self) -> BTreeMap<u64, Instant> {
        let followers = self.followers();
        let all = followers.all.iter();
        all.filter_map(|(node, follower)| Some((*node, follower.reverted?)))
            .collect()
    }

    /// Readmits the followers that may catch up now, and returns them. This leader and the voters that still accept it must include a
    /// member of every majority, and must do so after any election with a forgotten vote has timed out.
    pub(crate) fn readmit(&self, voters: &BTreeSet<u64>, election_timeout: Duration) -> Vec<u64> {
        let mut followers = self.followers();
        let intact =
            (followers.all.iter()).filter(|(node, follower)| voters.contains(node) && follower.reverted.is_none());
        let accepted = Vec::from_iter(intact.filter_map(|(_, follower)| follower.accepted));
        let is_safe = |reverted: Instant| {
            let confirming = accepted.iter().filter(|at| **at >= reverted + election_timeout);
            1 + confirming.count() >= voters.len().div_ceil(2)
        };
        let readmitted = (followers.all.iter()).filter(|(_, follower)| follower.reverted.is_some_and(is_safe));
        let readmitted = Vec::from_iter(readmitted.map(|(node, _)| *node));
        followers.all.retain(|node, _| !readmitted.contains(node));
        readmitted
    }

    fn update(&self, sent: Sent, change: impl FnOnce(&mut Follower)) -> bool {
        let mut followers = self.followers();
        if sent.term != followers.term {
            return true;
        }
        let follower = followers.all.entry(sent.node).or_default();
        change(follower);
        follower.reverted.is_none()
    }

    fn followers(&self) -> MutexGuard<'_, Followers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Node 1 leads, and node 2 has lost entry 9. Returns whether it is readmitted once these nodes have answered so much later.
    fn is_readmitted(voters: u64, answering: &[u64], later: Duration) -> bool {
        let (reversions, now) = (Reversions::default(), Instant::now());
        assert!(reversions.accept(reversions.send(2, 7, now), Some(9)));
        assert!(!reversions.conflict(reversions.send(2, 7, now), 9, now));
        assert!(!reversions.accept(reversions.send(2, 7, now + later), Some(3)));
        for node in answering {
            assert!(reversions.accept(reversions.send(*node, 7, now + later), Some(9)));
        }
        let is_readmitted = reversions.readmit(&(1..=voters).collect(), TIMEOUT) == [2];
        assert_eq!(reversions.conflict(reversions.send(2, 7, now), 9, now), is_readmitted);
        is_readmitted
    }

    #[test]
    fn follower_is_readmitted_when_no_newer_leader_can_exist() {
        for (voters, answering, later, expected) in [
            (2, &[][..], TIMEOUT, true),
            (3, &[], TIMEOUT, false),
            (3, &[3], TIMEOUT / 2, false),
            (3, &[3], TIMEOUT, true),
            (3, &[4], TIMEOUT, false),
            (4, &[3], TIMEOUT, true),
            (5, &[3], TIMEOUT, false),
            (5, &[3, 4], TIMEOUT, true),
        ] {
            assert_eq!(
                is_readmitted(voters, answering, later),
                expected,
                "{answering:?} of {voters} after {later:?}"
            );
        }
    }

    #[test]
    fn ordinary_conflicts_are_no_reversion() {
        let (reversions, now) = (Reversions::default(), Instant::now());
        let overtaken = reversions.send(2, 7, now);
        assert!(reversions.accept(reversions.send(2, 7, now), Some(9)));
        assert!(reversions.conflict(overtaken, 5, now), "sent before the match");
        assert!(reversions.conflict(reversions.send(2, 7, now), 10, now));
        assert!(reversions.conflict(reversions.send(2, 8, now), 9, now), "a new term");
        assert!(reversions.excluded().is_empty());
    }
}
