//! This node's side of the barrier before a prepared generation becomes active. Pure.
//!
//! ```text
//!            the state has a prepared generation
//!  (none) ──────────────────────────────────────► scanning ── the session scan is complete ─► replicating
//!    ▲                                               │                                           │
//!    │ it is active: prepared, or skipped            │            every pin of the scan is held, │
//!    └───────────────────────────────────────────────┴───────────────────────────────────────────┘
//!                                                                                  `Prepared` is due
//! ```

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use guideway_plan::pin::PinKey;

use super::difference::Difference;

/// This node's progress in preparing one generation.
#[derive(Debug)]
pub(super) struct Preparation {
    generation: u64,
    since: Instant,
    step: Step,
    /// Whether the cluster waits for this node.
    awaited: bool,
    /// Whether `Prepared` was proposed and did not fail.
    proposed: bool,
}

#[derive(Debug)]
enum Step {
    /// The data plane is scanning its sessions.
    Scanning,
    /// Waiting for the keys that differed when the scan ended. Later keys are excluded, so that new sessions cannot
    /// delay the generation.
    Replicating(BTreeSet<PinKey>),
}

/// How the preparation of a generation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Time from seeing the generation prepared to seeing it active.
    pub took: Duration,
    /// The number of missing pins, if the cluster skipped this node.
    pub passed_over: Option<usize>,
}

impl Preparation {
    pub(super) fn new(generation: u64, now: Instant) -> Preparation {
        Preparation {
            generation,
            since: now,
            step: Step::Scanning,
            awaited: false,
            proposed: false,
        }
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.awaited
    }

    pub(super) fn set_awaited(&mut self, awaited: bool) {
        self.awaited = awaited;
    }

    /// Records that the session scan for a generation is complete. `difference` must include its desired pins.
    pub(super) fn scanned(&mut self, generation: u64, difference: &Difference) {
        match self.step {
            Step::Scanning if generation == self.generation => {
                self.step = Step::Replicating(difference.unsettled());
            }
            Step::Scanning | Step::Replicating(_) => {}
        }
    }

    /// Whether `Prepared` is to be proposed now.
    pub(super) fn is_due(&mut self, difference: &Difference) -> bool {
        let Step::Replicating(remaining) = &mut self.step else {
            return false;
        };
        while remaining.first().is_some_and(|key| difference.is_settled(key)) {
            remaining.pop_first();
        }
        remaining.is_empty() && self.awaited && !self.proposed
    }

    /// Records that `Prepared` was proposed, or that the proposal failed.
    pub(super) fn set_proposed(&mut self, proposed: bool) {
        self.proposed = proposed;
    }

    /// Whether the cluster still waits although `Prepared` was proposed.
    pub(super) fn was_ignored(&self) -> bool {
        self.awaited && self.proposed
    }

    /// Ends the preparation when the generation becomes active.
    pub(super) fn end(self, difference: &Difference, now: Instant) -> Ended {
        Ended {
            took: now.saturating_duration_since(self.since),
            passed_over: (self.awaited && !self.proposed).then(|| difference.unpinned()),
        }
    }
}
