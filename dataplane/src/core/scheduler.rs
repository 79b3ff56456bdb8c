//! Smooth weighted round robin and weighted least connections, for one pool on one node.
//!
//! In each selection every candidate gains its weight as credit, and the one with the most is selected and pays the
//! sum. That interleaves the endpoints: weights 2 and 1 give A, B, A. Least connections does the same among the
//! endpoints with the fewest sessions per weight. A selection looks at every endpoint of the pool.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::plan::{Algorithm, Choice, NoChoice, Pool, Why};

use crate::core::selection::{self, Attempt};
use crate::core::time::Micros;

/// How long per-datagram balancing skips an endpoint that has refused a datagram.
pub(crate) const SUSPENSION: Duration = Duration::from_secs(5);

/// Turns and session counts by endpoint address, so that they outlast plans. It has the pool's endpoints, those with
/// sessions, and at most as many again that have left.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    loads: BTreeMap<SocketAddr, Load>,
}

#[derive(Debug, Default)]
struct Load {
    /// The weight under which the credit was earned.
    weight: u64,
    credit: i128,
    sessions: u64,
    /// The other nodes' sessions, with `scope: Cluster`.
    remote_sessions: u64,
}

/// Per-datagram balancing of one listener on one thread, under one plan.
#[derive(Debug, Default)]
pub struct Rotation {
    scheduler: Scheduler,
    datagrams: u64,
    /// Entries that are skipped, and until when.
    suspended: BTreeMap<u16, Micros>,
}

impl Scheduler {
    /// The entry for a new session; `None` if none takes new sessions and is not skipped.
    pub(crate) fn select(&mut self, pool: &Pool, is_skipped: impl Fn(u16) -> bool) -> Option<u16> {
        if self.loads.len() > 2 * pool.entries.len() {
            self.loads
                .retain(|endpoint, load| load.sessions > 0 || pool.entry(*endpoint).is_some());
        }
        let candidates = pool.balancing.weights.iter().filter_map(|&(entry, weight)| {
            let endpoint = pool.address(entry)?;
            (pool.is_ready(entry) && !is_skipped(entry)).then_some((entry, endpoint, weight))
        });
        let mut least = None;
        if pool.balancing.algorithm == Algorithm::LeastConnections {
            let loads = candidates
                .clone()
                .map(|(_, endpoint, weight)| (self.sessions(endpoint), weight));
            least = loads.min_by(|one, other| by_load(*one, *other));
        }
        let mut total = 0;
        let mut best: Option<(i128, u16, SocketAddr)> = None;
        for (entry, endpoint, weight) in candidates {
            let load = self.loads.entry(endpoint).or_default();
            if least.is_some_and(|least| by_load((load.total(), weight), least).is_gt()) {
                continue;
            }
            if load.weight != weight {
                (load.weight, load.credit) = (weight, 0);
            }
            load.credit += i128::from(weight);
            total += i128::from(weight);
            if best.is_none_or(|(credit, ..)| load.credit > credit) {
                best = Some((load.credit, entry, endpoint));
            }
        }
        let (_, entry, endpoint) = best?;
        self.loads.get_mut(&endpoint)?.credit -= total;
        Some(entry)
    }

    /// Counts a session at an endpoint.
    pub(crate) fn opened(&mut self, endpoint: SocketAddr) {
        self.loads.entry(endpoint).or_default().sessions += 1;
    }

    /// A session that was counted has ended.
    pub(crate) fn closed(&mut self, endpoint: SocketAddr) {
        if let Some(load) = self.loads.get_mut(&endpoint) {
            load.sessions = load.sessions.saturating_sub(1);
        }
    }

    /// This node's sessions at each endpoint that has any.
    pub(crate) fn local_sessions(&self) -> BTreeMap<SocketAddr, u64> {
        let used = self.loads.iter().filter(|(_, load)| load.sessions > 0);
        used.map(|(endpoint, load)| (*endpoint, load.sessions)).collect()
    }

    /// Replaces the other nodes' sessions, which least connections adds to this node's.
    pub(crate) fn set_remote_sessions(&mut self, sessions: &BTreeMap<SocketAddr, u64>) {
        self.loads.retain(|_, load| {
            load.remote_sessions = 0;
            load.sessions > 0 || load.weight > 0
        });
        for (endpoint, sessions) in sessions {
            self.loads.entry(*endpoint).or_default().remote_sessions = *sessions;
        }
    }

    fn sessions(&self, endpoint: SocketAddr) -> u64 {
        self.loads.get(&endpoint).map_or(0, Load::total)
    }
}

impl Load {
    fn total(&self) -> u64 {
        self.sessions.saturating_add(self.remote_sessions)
    }
}

/// Compares sessions per weight, without division.
fn by_load((sessions, weight): (u64, u64), (other_sessions, other_weight): (u64, u64)) -> Ordering {
    (u128::from(sessions) * u128::from(other_weight)).cmp(&(u128::from(other_sessions) * u128::from(weight)))
}

impl Rotation {
    /// Where the next datagram goes. If every endpoint is avoided or suspended, it goes to a standby endpoint, or else
    /// to one of them.
    ///
    /// # Errors
    /// No endpoint is available, or an invalid backendRef was selected.
    pub fn select(&mut self, pool: &Pool, now: Micros, is_avoided: impl Fn(u16) -> bool) -> Result<Attempt, NoChoice> {
        self.datagrams = self.datagrams.wrapping_add(1);
        // Multiples of the golden ratio spread over the rows, so invalid backendRefs get their share.
        let hash = self.datagrams.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let by_tables = pool.by_tables(hash)?;
        let is_skipped = |entry: u16| is_avoided(entry) || self.suspended.get(&entry).is_some_and(|until| *until > now);
        let entry = self.scheduler.select(pool, is_skipped).unwrap_or(by_tables.entry);
        let choice = pool.naming_standby(Choice {
            entry,
            why: Why::Datagram,
        });
        Ok(selection::avoiding(pool, hash, Attempt::first(choice), is_skipped))
    }

    /// Skips an entry for `SUSPENSION`.
    pub fn suspend(&mut self, entry: u16, now: Micros) {
        self.suspended.insert(entry, now.after(SUSPENSION));
    }
}

#[cfg(test)]
mod tests;
