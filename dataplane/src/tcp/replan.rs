//! Moves a session that has not connected yet to the current plan.

use std::rc::Rc;
use std::sync::Arc;

use crate::core::close_reason::CloseReason;
use crate::core::selection::Attempt;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::tcp::record::Record;

impl Record {
    /// The first attempt of a session whose connect was delayed. Reselects if the endpoint no longer takes sessions.
    pub(super) fn first_attempt(&mut self, shared: &Arc<Shared>, now: Micros) -> Option<Result<Attempt, CloseReason>> {
        self.renew();
        let dial = self.dial.as_mut()?;
        if dial.lane.takes(dial.attempt) {
            return Some(Ok(dial.attempt));
        }
        let (hash, first) = dial.lane.choose_again(self.account.client, shared, now);
        Some(first.map(|first| {
            (dial.hash, dial.attempt, self.held) = (hash, first.attempt, first.held);
            first.attempt
        }))
    }

    /// Maps the attempt to the listener's latest state.
    pub(super) fn renew(&mut self) {
        let Some(dial) = &mut self.dial else { return };
        let newest = dial.lane.newest();
        if Rc::ptr_eq(newest, &dial.lane) {
            return;
        }
        let newest = Rc::clone(newest);
        dial.attempt = dial.lane.carried(dial.attempt, &newest);
        dial.lane = newest;
    }
}
