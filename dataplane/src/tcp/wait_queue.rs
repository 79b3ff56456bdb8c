//! The queue of sessions that wait for a slot at an endpoint with a connection limit, or for a share of a
//! cluster-wide limit.
//!
//! Each worker has its own FIFO queue. Freeing a slot wakes all workers, and one of them wins it. A session that waits
//! for a slot for the whole connect timeout tries the next endpoint.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::core::close_reason::CloseReason;
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;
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

/// The result of a waiting session's try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitOutcome {
    /// It is at the end of the queue again.
    Waiting,
    /// The session may connect.
    Admitted,
    /// The endpoint and its queue are full.
    EndpointFull,
    /// The cluster is at a limit of the listener.
    Refused(CloseReason),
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

    /// Takes the first session of the queue, and lets it try again.
    pub(super) fn try_next(&mut self, records: &mut Slab<Record>, now: Micros) -> Option<(Key, WaitOutcome)> {
        let key = self.keys.pop_front()?;
        let record = records.get_mut(key)?;
        let verdict = if let Some(permit) = record.permit.as_mut().filter(|permit| permit.is_waiting()) {
            permit.retry(now).map_err(WaitOutcome::Refused)
        } else {
            let slot = record.slot.as_mut().filter(|slot| slot.is_waiting())?;
            slot.retry(now).map_err(|Full| WaitOutcome::EndpointFull)
        };
        match verdict {
            Ok(true) => Some((key, WaitOutcome::Admitted)),
            Ok(false) => {
                self.keys.push_back(key);
                Some((key, WaitOutcome::Waiting))
            }
            Err(outcome) => Some((key, outcome)),
        }
    }

    pub(super) fn queue(&mut self, records: &Slab<Record>, key: Key) {
        if self.keys.len() >= self.pruned_at {
            let is_waiting = |key: &Key| {
                records.get(*key).is_some_and(|record| {
                    record.waits_for_share() || record.slot.as_ref().is_some_and(|slot| slot.is_waiting())
                })
            };
            self.keys.retain(is_waiting);
            self.pruned_at = 64 + 2 * self.keys.len();
        }
        self.keys.push_back(key);
    }
}

impl Record {
    /// Whether the session waits for a share of a cluster-wide limit of its listener.
    pub(super) fn waits_for_share(&self) -> bool {
        self.permit.as_ref().is_some_and(|permit| permit.is_waiting())
    }
}
