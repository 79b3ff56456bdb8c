//! Round robin and least connections skip an endpoint at its connection limit, and queue only while all are. A client with affinity or a
//! hash waits for its own endpoint.

use std::rc::Rc;

use crate::core::selection::Attempt;
use crate::core::session::Event;
use crate::core::slab::Key;
use crate::listener::{ListenerState, avoided};
use crate::state::Shared;
use crate::tcp::record::Record;
use crate::tcp::sessions::Sessions;
use guideway_plan::plan::Why;

impl Record {
    /// The listener and the first attempt, if any endpoint of the pool would do as well.
    fn balanced_attempt(&self) -> Option<(&Rc<ListenerState>, Attempt)> {
        let dial = self.dial.as_ref().filter(|_| self.affinity_ref.is_none())?;
        let is_balanced = matches!(dial.attempt.why, Why::RoundRobin | Why::LeastConnections);
        (is_balanced && dial.attempt.number == 1).then_some((&dial.listener_state, dial.attempt))
    }

    /// Changes the first attempt to an endpoint with room, if its own is full.
    pub(super) fn skip_full_endpoint(&mut self, shared: &Shared) {
        let next = (self.balanced_attempt().filter(|_| self.slot.is_none()))
            .filter(|(state, attempt)| is_full(state, *attempt, shared))
            .and_then(|(state, attempt)| with_room(state, attempt, shared));
        if let Some((dial, next)) = self.dial.as_mut().zip(next) {
            dial.attempt = next;
        }
    }
}

impl Sessions {
    /// Moves a queued session to an endpoint that has got room. `full` remembers a listener without any, for the sessions behind it.
    pub(super) fn leave_queue(&mut self, key: Key, full: &mut Option<Rc<ListenerState>>) -> Option<Event> {
        let record = self.records.get(key).filter(|_| self.waits_for_slot(key))?;
        let (state, attempt) = record.balanced_attempt()?;
        if full.as_ref().is_some_and(|full| Rc::ptr_eq(full, state)) {
            return None;
        }
        if with_room(state, attempt, &self.shared).is_none() {
            *full = Some(Rc::clone(state));
            return None;
        }
        // This maps the attempt to the latest plan.
        let Event::ConnectFailed { reason, .. } = self.fail_for_limit(key)? else {
            return None;
        };
        let next = Some(self.records.get(key)?.dial.as_ref()?.attempt);
        Some(Event::ConnectFailed { next, reason })
    }
}

fn is_full(state: &ListenerState, attempt: Attempt, shared: &Shared) -> bool {
    let limit = state.endpoint(attempt, shared).and_then(|endpoint| endpoint.limit);
    limit.is_some_and(|limit| limit.is_reached())
}

/// The next healthy endpoint after the attempt's that is below its limit.
fn with_room(state: &ListenerState, attempt: Attempt, shared: &Shared) -> Option<Attempt> {
    let pool = state.pool()?;
    let is_avoided = avoided(pool, shared, shared.clock.now());
    let entries = pool.balancing.weights.iter().map(|(entry, _)| *entry);
    let later = entries.clone().filter(|entry| *entry > attempt.entry);
    later
        .chain(entries.filter(|entry| *entry < attempt.entry))
        .filter(|entry| pool.is_ready(*entry) && !is_avoided.as_ref().is_some_and(|is_avoided| is_avoided(*entry)))
        .map(|entry| Attempt {
            entry,
            first: entry,
            ..attempt
        })
        .find(|other| !is_full(state, *other, shared))
}
