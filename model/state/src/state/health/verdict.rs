//! The cluster's health status of one endpoint, and the votes behind it.

use guideway_plan::health::Opinion;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::{UnixMillis, after};
use serde::{Deserialize, Serialize};

/// What the cluster has agreed on about one endpoint under one check, as far as there is something to say. Without a
/// record the endpoint is up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the endpoint is down.
    pub down: bool,
    /// When that became so; 0 if it was never otherwise.
    pub since: UnixMillis,
    /// Why, in the words of a node that said so.
    pub reason: String,
    /// How often in a row the endpoint went down soon after it had come up.
    pub relapses: u32,
    /// When it comes up, if it is only for its relapses that it has not yet.
    pub rises: Option<UnixMillis>,
    /// What live nodes have reported; who has reported nothing has no objection.
    pub votes: imbl::OrdMap<NodeId, Vote>,
}

/// An opinion that a node has reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vote {
    /// The start of the node that reported it.
    pub incarnation: Incarnation,
    /// What it found.
    pub opinion: Opinion,
    /// When it was reported.
    pub since: UnixMillis,
}

/// Who goes down within this time after it came up has relapsed, in milliseconds.
const CALM_MS: u64 = 60_000;

/// How long an endpoint waits to come up after its first relapse; it doubles with each one, up to [`LONGEST_WAIT_MS`].
const FIRST_WAIT_MS: u64 = 1_000;

/// The longest such wait, in milliseconds.
const LONGEST_WAIT_MS: u64 = 60_000;

impl Verdict {
    pub(super) fn fall(&mut self, now: UnixMillis, reason: String) {
        let relapsed = self.since.0 > 0 && now.0.saturating_sub(self.since.0) < CALM_MS;
        self.relapses = if relapsed { self.relapses.saturating_add(1) } else { 0 };
        self.down = true;
        self.since = now;
        self.reason = reason;
    }

    /// Votes that it is up have done what they were for.
    pub(super) fn rise(&mut self, now: UnixMillis) {
        self.down = false;
        self.since = now;
        self.reason.clear();
        let objections = self.votes.iter().filter(|(_, vote)| !vote.opinion.up);
        self.votes = objections.map(|(node, vote)| (*node, vote.clone())).collect();
    }

    /// When it may come up, if it is down.
    pub(super) fn may_rise(&self) -> UnixMillis {
        let wait = match self.relapses.checked_sub(1) {
            None => 0,
            Some(doublings) => FIRST_WAIT_MS
                .saturating_mul(1 << doublings.min(16))
                .min(LONGEST_WAIT_MS),
        };
        after(self.since, wait)
    }
}
