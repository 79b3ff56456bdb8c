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
    Acquired,
    Waiting,
    /// The wait queue is full.
    Refused,
}

impl WaitQueue {
    /// Acquires an endpoint slot for a session, or queues it.
    pub(super) fn acquire(
        &mut self,
        records: &mut Slab<Record>,
        key: Key,
        limit: Option<&EndpointLimit>,
        shared: &Arc<Shared>,
    ) -> SlotState {
        let Some(record) = records.get_mut(key) else {
            return SlotState::Refused;
        };
        let has = |slot: &EndpointSlot| slot.is_for(limit) && !slot.is_waiting();
        if record.slot.as_deref().is_some_and(has) {
            return SlotState::Acquired;
        }
        record.slot = None;
        let Some(limit) = limit else { return SlotState::Acquired };
        match EndpointSlot::take(shared, limit) {
            Ok(slot) => {
                let is_waiting = slot.is_waiting();
                record.slot = Some(slot);
                if !is_waiting {
                    return SlotState::Acquired;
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
        let slot = records.get_mut(key)?.slot.as_mut().filter(|slot| slot.is_waiting())?;
        if slot.try_acquire() {
            return Some(key);
        }
        self.keys.push_back(key);
        None
    }

    fn queue(&mut self, records: &Slab<Record>, key: Key) {
        if self.keys.len() >= self.pruned_at {
            let is_waiting = |key: &Key| {
                let slot = records.get(*key).and_then(|record| record.slot.as_ref());
                slot.is_some_and(|slot| slot.is_waiting())
            };
            self.keys.retain(is_waiting);
            self.pruned_at = 64 + 2 * self.keys.len();
        }
        self.keys.push_back(key);
    }
}
