//! The time for which an address had no owner.

use std::time::Duration;

use super::{Address, MoveReason, Ownership, Phase};

impl Address {
    pub(in crate::core) fn unserved(&self) -> Option<Duration> {
        self.unserved.filter(|_| matches!(self.phase, Phase::Owning { .. }))
    }

    /// An owner that hands over serves until it has heard of its successor.
    pub(super) fn time_without_owner(&self, tenure: Ownership, now: Duration) -> Option<Duration> {
        if tenure.reason != MoveReason::OwnerLost {
            return Some(Duration::ZERO);
        }
        let (previous, believed) = self.last_owner?;
        // A silent owner is believed to be one until its timeout.
        let heard = self
            .peers
            .get(&previous.node)
            .map_or(believed, |seen| seen.heard.min(believed));
        Some(now.saturating_sub(heard))
    }
}
