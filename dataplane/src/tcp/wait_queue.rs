//! The queue of sessions that wait for a slot at an endpoint with a connection limit.
//!
//! Each worker has its own FIFO queue. Freeing a slot wakes all workers, and one of them wins it. A session that waits
//! for the whole connect timeout tries the next endpoint.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::core::slab::{Key, Slab};
use crate::state::Shared;
use crate::state::limits::endpoint_slots::{EndpointLimit, EndpointSlot, Full};
use crate::tcp::record::Record;

/// One worker's waiting sessions, oldest first. Closed sessions are skipped and pruned lazily.
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    keys: VecDeque<Key>,
    /// The length that triggers the next pruning.
    pruned_at: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotState {
    /// The session has a slot or needs none.
    Placed,
    Waiting,
    /// The wait queue is full.
    Refused,
}

impl WaitQueue {
    /// Acquires an endpoint slot for a session, or queues it.
    pub(super) fn place(
        &mut self,
        records: &mut Slab<Record>,
        key: Key,
        limit: Option<&EndpointLimit>,
        shared: &Arc<Shared>,
    ) -> SlotState {
        let Some(record) = records.get_mut(key) else {
            return SlotState::Refused;
        };
        let has = |place: &EndpointSlot| place.is_for(limit) && !place.waits();
        if record.place.as_deref().is_some_and(has) {
            return SlotState::Placed;
        }
        record.place = None;
        let Some(limit) = limit else { return SlotState::Placed };
        match EndpointSlot::take(shared, limit) {
            Ok(place) => {
                let waits = place.waits();
                record.place = Some(place);
                if !waits {
                    return SlotState::Placed;
                }
                self.queue(records, key);
                SlotState::Waiting
            }
            Err(Full) => SlotState::Refused,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Looks at the first session of the queue; returns it if it has got a slot, and otherwise moves it to the end.
    pub(super) fn try_next(&mut self, records: &mut Slab<Record>) -> Option<Key> {
        let key = self.keys.pop_front()?;
        let place = records.get_mut(key)?.place.as_mut().filter(|place| place.waits())?;
        if place.seat() {
            return Some(key);
        }
        self.keys.push_back(key);
        None
    }

    fn queue(&mut self, records: &Slab<Record>, key: Key) {
        if self.keys.len() >= self.pruned_at {
            let waits = |key: &Key| {
                let place = records.get(*key).and_then(|record| record.place.as_ref());
                place.is_some_and(|place| place.waits())
            };
            self.keys.retain(waits);
            self.pruned_at = 64 + 2 * self.keys.len();
        }
        self.keys.push_back(key);
    }
}
