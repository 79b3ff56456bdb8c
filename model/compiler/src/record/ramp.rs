//! Slow start: an endpoint that comes into a pool which has others takes its weight in steps.
//!
//! Each step changes tables, through the two phases as everything does, and counts against the changes that a pool makes for
//! health alone; [`STEP_TURNS`] leaves one of these to an endpoint that goes down or comes up.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_resources::meta::{UnixMillis, after};
use serde::{Deserialize, Serialize};

use super::{PoolRecord, endpoints, names};

/// Into how many parts the weight of an endpoint is cut: it starts with one, and each third of the window brings another.
const PARTS: u64 = 4;

/// The endpoints of a pool that do not have their whole weight yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ramp {
    starting: BTreeMap<SocketAddr, Start>,
    /// When the next step is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<UnixMillis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Start {
    since: UnixMillis,
    /// Of [`PARTS`], from 1.
    parts: u64,
}

impl Ramp {
    /// Whether every endpoint has its whole weight.
    pub(crate) fn is_over(&self) -> bool {
        self.starting.is_empty()
    }

    /// How many of [`PARTS`] of its weight an endpoint has.
    pub(crate) fn parts(&self, endpoint: SocketAddr) -> u64 {
        self.starting.get(&endpoint).map_or(PARTS, |start| start.parts)
    }

    /// Whether both give every endpoint the same weight.
    pub fn weighs_same(&self, other: &Ramp) -> bool {
        let parts = |ramp: &Ramp| {
            let starting = ramp.starting.iter();
            starting
                .map(|(endpoint, start)| (*endpoint, start.parts))
                .collect::<Vec<_>>()
        };
        parts(self) == parts(other)
    }

    /// What a pool's endpoints have of their weight by now.
    pub fn at(now: UnixMillis, record: &PoolRecord, windows: BTreeMap<SocketAddr, u64>) -> Ramp {
        let mut ramp = Ramp::default();
        let wanted = record.wanted();
        let masked = &record.health.masked;
        // What is masked is in the tables, and takes nothing.
        let takes = |endpoint: SocketAddr| names(wanted, endpoint) && masked.binary_search(&endpoint).is_err();
        // Where all are new none has to be spared.
        if !endpoints(wanted).any(takes) {
            return ramp;
        }
        for (endpoint, window_ms) in windows {
            let since = match record.health.ramp.starting.get(&endpoint) {
                Some(start) => start.since,
                None if takes(endpoint) => continue,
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
