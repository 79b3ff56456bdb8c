//! Measured disk and network latency, and the Raft timeouts that it needs. Pure: samples and times are passed in.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config::Tuning;

/// Samples in a [`Window`]. Three slow ones in a row change its median; a single stall does not.
const SAMPLES: usize = 5;

/// The most recent samples of one latency.
#[derive(Clone, Debug, Default)]
pub(crate) struct Window(VecDeque<Duration>);

impl Window {
    pub(crate) fn push(&mut self, sample: Duration) {
        if self.0.len() == SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// The lower median; zero without samples.
    pub(crate) fn median(&self) -> Duration {
        let mut sorted: Vec<Duration> = self.0.iter().copied().collect();
        sorted.sort_unstable();
        sorted
            .get(sorted.len().saturating_sub(1) / 2)
            .copied()
            .unwrap_or_default()
    }

    pub(crate) fn last(&self) -> Duration {
        self.0.back().copied().unwrap_or_default()
    }
}

/// The sync latency of a node's log, as reported to peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskLatency {
    /// Median of the recent syncs.
    pub(crate) median: Duration,
    /// The most recent sync.
    pub(crate) last: Duration,
    /// How long the write or sync in progress has been running; zero if there is none.
    pub(crate) running: Duration,
    /// Time since the last sync ended.
    pub(crate) idle: Duration,
}

/// The slowest disk and the slowest link among the reachable members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Latency {
    pub(crate) sync: Duration,
    /// Name of the node with that disk.
    pub(crate) sync_node: String,
    pub(crate) round_trip: Duration,
    /// Name of the peer at the end of that link.
    pub(crate) round_trip_node: String,
}

impl Latency {
    /// One vote or append at its slowest: a round trip, a sync of the log, and a sync of the durable watermark.
    pub(crate) fn round(&self) -> Duration {
        self.round_trip + 2 * self.sync
    }

    /// The fraction of the configured timeouts that this latency needs; above 1 they are too short.
    ///
    /// A candidate syncs its vote, waits for a voter to do the same, and syncs again as leader before its first
    /// heartbeat: two and a half rounds must fit into the vote timeout. A heartbeat's response waits for the follower's
    /// sync in progress.
    pub(crate) fn usage(&self, tuning: &Tuning) -> f64 {
        let election = 2.5 * self.round().div_duration_f64(tuning.vote_timeout());
        let heartbeat = 1.5 * (self.round_trip + self.sync).div_duration_f64(tuning.heartbeat_interval);
        election.max(heartbeat)
    }

    /// The factor by which the timeouts are stretched.
    pub(crate) fn scale(&self, tuning: &Tuning) -> u32 {
        let usage = self.usage(tuning);
        let most = tuning.max_timeout_scale.max(1);
        (1..most).find(|scale| f64::from(*scale) >= usage).unwrap_or(most)
    }

    pub(crate) fn headroom(&self, tuning: &Tuning) -> Headroom {
        match self.usage(tuning) {
            usage if usage > f64::from(tuning.max_timeout_scale.max(1)) => Headroom::Exceeded,
            usage if usage > 1.0 => Headroom::Stretched,
            usage if usage > 0.75 => Headroom::Close,
            _ => Headroom::Ample,
        }
    }
}

/// How latency compares with the timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Headroom {
    Ample,
    /// Latency needs more than three quarters of the configured timeouts.
    Close,
    /// Latency needs more than the configured timeouts, and they are stretched to fit.
    Stretched,
    /// Latency needs more than the timeouts may be stretched to.
    Exceeded,
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fdatasync takes {} ms on {}", self.sync.as_millis(), self.sync_node)?;
        if !self.round_trip_node.is_empty() {
            write!(
                f,
                ", a round trip to {} takes {} ms",
                self.round_trip_node,
                self.round_trip.as_millis()
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_stretch_only_for_slow_hardware() {
        for (sync_ms, round_trip_ms, scale, headroom) in [
            (0, 0, 1, Headroom::Ample),
            (20, 5, 1, Headroom::Ample),
            (35, 1, 1, Headroom::Close),
            (110, 0, 3, Headroom::Stretched),
            (1, 300, 5, Headroom::Stretched),
            (500, 300, 17, Headroom::Stretched),
            (5000, 0, 32, Headroom::Exceeded),
        ] {
            let latency = Latency {
                sync: Duration::from_millis(sync_ms),
                round_trip: Duration::from_millis(round_trip_ms),
                ..Latency::default()
            };
            let tuning = Tuning::default();
            assert_eq!(
                (latency.scale(&tuning), latency.headroom(&tuning)),
                (scale, headroom),
                "{latency:?}"
            );
        }
    }

    #[test]
    fn short_stall_does_not_move_median() {
        let mut window = Window::default();
        let medians = [1, 900, 1, 1, 1, 1, 900, 900, 900].map(|sample| {
            window.push(Duration::from_millis(sample));
            window.median().as_millis()
        });
        assert_eq!(medians, [1, 1, 1, 1, 1, 1, 1, 1, 900]);
    }
}
