//! Weights that change at run time. In slow start, an endpoint that joins a non-empty pool gains its weight in steps. An agent
//! sets a percentage of it.
//!
//! Each step is a two-phase table change, and counts toward the pool's rate limit on health changes. `MAX_STEP_CHANGES`
//! reserves one change for a health transition.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use guideway_resources::meta::{UnixMillis, after};
use serde::{Deserialize, Serialize};

use super::{PoolRecord, endpoints, names};

/// The number of weight steps. An endpoint starts at the first, and advances after each third of the window.
const PARTS: u64 = 4;

/// A pool's endpoints in slow start, and the agent weights in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ramp {
    starting: BTreeMap<SocketAddr, Start>,
    /// Percentages other than 100.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    agents: BTreeMap<SocketAddr, u16>,
    /// The endpoints that have awaited their first check since the pool had none that was up. They start at their whole weight.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    initial: BTreeSet<SocketAddr>,
    /// When the next step is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<UnixMillis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Start {
    since: UnixMillis,
    /// The current step, from 1 to [`PARTS`].
    parts: u64,
}

impl Ramp {
    /// Whether every endpoint has its whole weight.
    pub fn is_over(&self) -> bool {
        self.starting.is_empty()
    }

    /// The same, once every slow start has ended.
    #[must_use]
    pub fn completed(&self) -> Ramp {
        Ramp::default().with_agent_weights(self.agents.clone())
    }

    /// Every time that it holds.
    pub fn times_mut(&mut self) -> impl Iterator<Item = &mut UnixMillis> {
        (self.starting.values_mut().map(|start| &mut start.since)).chain(&mut self.next)
    }

    /// An endpoint's current step, out of [`PARTS`].
    pub(crate) fn parts(&self, endpoint: SocketAddr) -> u64 {
        self.starting.get(&endpoint).map_or(PARTS, |start| start.parts)
    }

    /// Whether both give every endpoint the same weight.
    pub fn has_same_weights(&self, other: &Ramp) -> bool {
        let parts = |ramp: &Ramp| {
            let starting = ramp.starting.iter();
            starting
                .map(|(endpoint, start)| (*endpoint, start.parts))
                .collect::<Vec<_>>()
        };
        parts(self) == parts(other) && self.agents == other.agents
    }

    /// The percentage of its weight that an endpoint's agent gives it.
    pub(crate) fn agent_percent(&self, endpoint: SocketAddr) -> u64 {
        self.agents.get(&endpoint).map_or(100, |percent| u64::from(*percent))
    }

    /// The same, with these agent weights.
    #[must_use]
    pub fn with_agent_weights(self, agents: BTreeMap<SocketAddr, u16>) -> Ramp {
        Ramp { agents, ..self }
    }

    /// The same, with the endpoints that a pool without any that is up is waiting for.
    #[must_use]
    pub fn with_initial(self, initial: BTreeSet<SocketAddr>) -> Ramp {
        Ramp { initial, ..self }
    }

    /// The endpoints that start at their whole weight once they pass their first check.
    pub fn initial(&self) -> &BTreeSet<SocketAddr> {
        &self.initial
    }

    /// Computes a pool's slow-start state at the current time.
    pub fn at(now: UnixMillis, record: &PoolRecord, windows: BTreeMap<SocketAddr, u64>) -> Ramp {
        let mut ramp = Ramp::default();
        let wanted = record.wanted();
        let masked = &record.health.masked;
        // Masked endpoints are in the tables, but get no sessions.
        let takes = |endpoint: SocketAddr| names(wanted, endpoint) && masked.binary_search(&endpoint).is_err();
        // Slow start is pointless if all endpoints are new.
        if !endpoints(wanted).any(takes) {
            return ramp;
        }
        for (endpoint, window_ms) in windows {
            let since = match record.health.ramp.starting.get(&endpoint) {
                Some(start) => start.since,
                None if takes(endpoint) || record.health.ramp.initial.contains(&endpoint) => continue,
                None => now,
            };
            let elapsed_ms = now.0.saturating_sub(since.0);
            let parts = 1 + elapsed_ms.saturating_mul(PARTS - 1) / window_ms.max(1);
            if parts < PARTS {
                let next = after(since, parts.saturating_mul(window_ms).div_ceil(PARTS - 1));
                ramp.next = Some(ramp.next.map_or(next, |earlier| earlier.min(next)));
                ramp.starting.insert(endpoint, Start { since, parts });
            }
        }
        ramp
    }
}
