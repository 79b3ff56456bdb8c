//! The cluster's health status of one endpoint, and the votes behind it.

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::{UnixMillis, after};
use serde::{Deserialize, Serialize};

/// The cluster's health status of one target. A target without a record is up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the endpoint is down.
    pub down: bool,
    /// Time of the last transition; 0 if there was none.
    pub since: UnixMillis,
    /// The reason from one of the deciding votes.
    pub reason: String,
    /// Flap count: consecutive times that the endpoint went down soon after coming up.
    pub relapses: u32,
    /// When the endpoint comes up, if only flap damping keeps it down.
    pub rises: Option<UnixMillis>,
    /// The votes of live nodes. A missing vote counts as up.
    pub votes: imbl::OrdMap<NodeId, Vote>,
    /// The percentage of its weight that the endpoint's agent gives it; `None` for 100. With 0 it is draining.
    pub weight_percent: Option<u16>,
    /// Set until an endpoint that starts down has a result, and for a single writer until it has passed this check.
    pub first_check: Option<FirstCheck>,
}

/// The results of a check that an endpoint has never passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstCheck {
    /// The nodes have not agreed on a result yet.
    Pending,
    /// They agree that it fails.
    Failing,
}

/// A local health status that a node has reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vote {
    /// The reporting node's incarnation.
    pub incarnation: Incarnation,
    /// The reported status.
    pub opinion: LocalHealth,
    /// When it was reported.
    pub since: UnixMillis,
}

/// Going down within this time of coming up counts as a flap.
const FLAP_WINDOW_MS: u64 = 60_000;

/// The hold-down time after the first flap. It doubles with each flap, up to [`MAX_HOLD_DOWN_MS`].
const BASE_HOLD_DOWN_MS: u64 = 1_000;

/// The maximum hold-down time.
const MAX_HOLD_DOWN_MS: u64 = 60_000;

/// Whether a vote says nothing about a target that is up, and so is not stored.
pub(super) fn is_implicit(opinion: &LocalHealth) -> bool {
    opinion.up && opinion.weight_percent.is_none() && opinion.full.is_none()
}

impl Verdict {
    /// The status of a new endpoint under `initialState: Down`.
    pub(super) fn initially_down(now: UnixMillis) -> Verdict {
        Verdict {
            down: true,
            since: now,
            reason: "the endpoint is new, and has not passed its health check yet".to_owned(),
            ..Verdict::default()
        }
    }

    /// The status of an endpoint that must pass a new check before it gets sessions.
    pub(super) fn unchecked(now: UnixMillis) -> Verdict {
        Verdict {
            first_check: Some(FirstCheck::Pending),
            ..Verdict::initially_down(now)
        }
    }

    /// Whether a node finds the endpoint down, or the cluster does.
    pub(super) fn is_disputed(&self) -> bool {
        self.down || self.votes.values().any(|vote| !vote.opinion.up)
    }

    pub(super) fn mark_down(&mut self, now: UnixMillis, reason: String) {
        let flapped = self.since.0 > 0 && now.0.saturating_sub(self.since.0) < FLAP_WINDOW_MS;
        self.relapses = if flapped { self.relapses.saturating_add(1) } else { 0 };
        self.down = true;
        self.since = now;
        self.reason = reason;
    }

    /// Marks the target up, and drops the up votes, which are now implicit.
    pub(super) fn mark_up(&mut self, now: UnixMillis) {
        self.down = false;
        self.since = now;
        self.reason.clear();
        self.first_check = None;
        let objections = self.votes.iter().filter(|(_, vote)| !is_implicit(&vote.opinion));
        self.votes = objections.map(|(node, vote)| (*node, vote.clone())).collect();
    }

    /// The end of the hold-down time.
    pub(super) fn hold_down_end(&self) -> UnixMillis {
        let wait = match self.relapses.checked_sub(1) {
            None => 0,
            Some(doublings) => BASE_HOLD_DOWN_MS
                .saturating_mul(1 << doublings.min(16))
                .min(MAX_HOLD_DOWN_MS),
        };
        after(self.since, wait)
    }
}
