//! How fast flows come, and what follows from that: how often to sweep, and how long the table has room for closed flows. Pure.

use std::collections::VecDeque;

use crate::lifetime::{LONGEST_LINGER, SECOND, UNDER_PRESSURE};

/// With so many new flows a second, one interval's worth would fill much of the half-open budget of a peer.
const BUSY_RATE: i64 = 40_000;
/// A busy node takes samples of one flow in so many.
const BUSY_SAMPLING: u64 = 16;
/// A sweep of new flows that takes longer than this has fallen behind.
const LONGEST_SWEEP: i64 = SECOND / 2;
/// How long a node stays busy or behind, so that it does not change with each sweep.
const HOLD: i64 = 2 * SECOND;
/// The time for which a short connection has its slot besides its linger: until a sweep sees it, and until its slot is freed.
const TURNAROUND: i64 = 3 * SECOND / 10;
/// A shorter linger misses most retransmissions, and is a problem of the host.
const SHORTEST_USEFUL_LINGER: i64 = SECOND / 10;

/// The results of one sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Swept {
    pub(crate) began: i64,
    pub(crate) ended: i64,
    /// Whether it has read every slot, which takes long in any large table.
    pub(crate) has_read_all: bool,
    pub(crate) new_flows: u32,
    /// The TCP connections among them. Only those linger.
    pub(crate) new_connections: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Turnover {
    /// The end of the last sweep.
    now: i64,
    /// The recent sweeps that have found connections, each with the number that the earlier ones had found.
    sweeps: VecDeque<(i64, u64)>,
    connections: u64,
    busy_until: i64,
    behind_until: i64,
}

impl Turnover {
    pub(crate) fn note(&mut self, swept: Swept) {
        let now = swept.ended;
        let elapsed = now - std::mem::replace(&mut self.now, now);
        if i64::from(swept.new_flows) * (SECOND / BUSY_RATE) > elapsed {
            self.busy_until = now + HOLD;
            if !swept.has_read_all && now - swept.began > LONGEST_SWEEP {
                self.behind_until = now + HOLD;
            }
        }
        while (self.sweeps.pop_front_if(|(time, _)| *time < now - LONGEST_LINGER)).is_some() {}
        if swept.new_connections > 0 {
            self.sweeps.push_back((now, self.connections));
            self.connections += u64::from(swept.new_connections);
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.now < self.busy_until
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.now < self.behind_until
    }

    /// Whether the response and round-trip times of the flow with this random ID go into the histograms.
    pub(crate) fn takes_samples(&self, id: u64) -> bool {
        !self.is_busy() || (!self.is_behind() && (id >> 32).is_multiple_of(BUSY_SAMPLING))
    }

    /// How long a closed flow may keep its slot, so that the oldest make room before a new client is refused. `None` if all have room.
    /// `open` is the number of the other slots in use.
    pub(crate) fn longest_linger(&self, capacity: u32, open: u32, is_nearly_full: bool) -> Option<i64> {
        let room = (capacity / 8 * 5)
            .saturating_sub(open)
            .max(capacity.saturating_sub(open) / 2);
        let too_old = (self.sweeps).partition_point(|(_, before)| self.connections - before > room.into());
        let latest = too_old.checked_sub(1).and_then(|index| self.sweeps.get(index));
        let fitting = latest.map(|(time, _)| (self.now - time - TURNAROUND).max(0));
        // Connections that were open for long may close all at once.
        fitting
            .into_iter()
            .chain(is_nearly_full.then_some(UNDER_PRESSURE))
            .min()
    }

    /// Whether connections come so fast that those which have closed have almost no room.
    pub(crate) fn is_table_too_small(&self, longest_linger: Option<i64>) -> bool {
        self.is_busy() && longest_linger.is_some_and(|linger| linger < SHORTEST_USEFUL_LINGER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_TABLE: u32 = 262_144;

    /// Twenty sweeps a second, for a minute.
    fn at_rate(rate: u32, sweep_time: i64) -> Turnover {
        let mut turnover = Turnover::default();
        for ended in (1..=1200).map(|sweep| sweep * SECOND / 20) {
            turnover.note(Swept {
                began: ended - sweep_time,
                ended,
                has_read_all: false,
                new_flows: rate / 20,
                new_connections: rate / 20,
            });
        }
        turnover
    }

    #[test]
    fn closed_flows_stay_as_long_as_the_default_table_has_room() {
        let linger = |rate, open| at_rate(rate, 0).longest_linger(DEFAULT_TABLE, open, false);
        let milliseconds = |rate, open| linger(rate, open).map(|time| time / 1_000_000);
        assert_eq!(
            [2000, 10_000, 100_000, 300_000].map(|rate| milliseconds(rate, 0)),
            [None, Some(16_050), Some(1300), Some(200)]
        );
        assert_eq!(milliseconds(10_000, 222_144), Some(1700));
        let is_too_small = |rate| at_rate(rate, 0).is_table_too_small(linger(rate, 0));
        assert_eq!([300_000, 600_000].map(is_too_small), [false, true]);
    }

    #[test]
    fn table_that_is_full_of_old_connections_frees_the_closed_ones() {
        let linger = Turnover::default().longest_linger(DEFAULT_TABLE, 0, true);
        assert_eq!(linger, Some(UNDER_PRESSURE));
    }

    #[test]
    fn samples_thin_out_with_the_load() {
        let sampled = |(rate, time)| {
            let turnover = at_rate(rate, time);
            (0..64).filter(|id| turnover.takes_samples(id << 32)).count()
        };
        assert_eq!([(30_000, 0), (50_000, 0), (50_000, SECOND)].map(sampled), [64, 4, 0]);
    }

    #[test]
    fn only_a_busy_node_falls_behind() {
        let state = |(rate, time)| (at_rate(rate, time).is_busy(), at_rate(rate, time).is_behind());
        assert_eq!(
            [(30_000, SECOND), (50_000, 0), (50_000, SECOND)].map(state),
            [(false, false), (true, false), (true, true)]
        );
    }
}
