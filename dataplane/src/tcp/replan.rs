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
        if dial.listener_state.accepts_new_sessions(dial.attempt) {
            return Some(Ok(dial.attempt));
        }
        let (hash, first) = dial.listener_state.select_endpoint(self.stats.client, shared, now);
        Some(first.map(|first| {
            (dial.hash, dial.attempt, self.affinity_ref) = (hash, first.attempt, first.affinity_ref);
            first.attempt
        }))
    }

    /// Maps the attempt to the listener's latest state.
    pub(super) fn renew(&mut self) {
        let Some(dial) = &mut self.dial else { return };
        let newest = dial.listener_state.newest();
        if Rc::ptr_eq(newest, &dial.listener_state) {
            return;
        }
        let newest = Rc::clone(newest);
        dial.attempt = dial.listener_state.remap_attempt(dial.attempt, &newest);
        dial.listener_state = newest;
    }
}
