//! Retires [stale](crate::core::stale) flow entries. An entry is checked when its client is back after a silence and when its listener
//! changes. Pinned entries are also swept after a conflict between pins, so that they release theirs.

use std::sync::atomic::Ordering;

use guideway_model::node::Protocol;

use super::Flows;
use crate::core::flow::Event;
use crate::core::slab::Key;
use crate::core::stale::{self, FlowEntry, QUIET};
use crate::core::time::Micros;
use crate::state::Shared;
use crate::udp::record::{Pin, Record};

/// Slots swept in one round.
const SWEEP: u32 = 256;

/// The sweep of one thread.
#[derive(Debug, Default)]
pub(super) struct StaleSweep {
    /// The count of conflicts when it was last scheduled.
    conflicts: u64,
    /// When it goes on, and at which slot.
    next: Option<(Micros, u32)>,
}

impl StaleSweep {
    pub(super) fn deadline(&self) -> Option<Micros> {
        self.next.map(|(due, _)| due)
    }
}

impl Flows {
    /// Retires an entry if it is stale, and releases its pin.
    pub(super) fn retire_if_stale(&mut self, key: Key) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        let pinned = record.pinned();
        if record.retire_if_stale(&self.shared, self.clock.now()) {
            self.pin_again(key, pinned);
        }
    }

    /// Goes on with the sweep, or schedules one. It starts when every entry that was last used before the conflict is quiet.
    pub(super) fn sweep_stale(&mut self) {
        let now = self.clock.now();
        if let Some((_, start)) = self.stale_sweep.next.filter(|(due, _)| *due <= now) {
            let slots = self.records.slots();
            let end = slots.min(start.saturating_add(SWEEP));
            for index in start..end {
                let is_pinned = self
                    .records
                    .tenant(index)
                    .is_some_and(|record| record.pin == Pin::Needed);
                if let Some(key) = self.records.key(index).filter(|_| is_pinned) {
                    self.retire_if_stale(key);
                }
            }
            self.stale_sweep.next = (end < slots).then_some((now, end));
        }
        let conflicts = self.shared.pin_conflicts.load(Ordering::Acquire);
        if self.stale_sweep.next.is_none() && self.stale_sweep.conflicts != conflicts {
            self.stale_sweep = StaleSweep {
                conflicts,
                next: Some((now.after(QUIET), 0)),
            };
        }
    }
}

impl Record {
    /// Makes the client's next datagram choose anew if the entry is stale; returns whether it is. The caller sees to the pin.
    pub(super) fn retire_if_stale(&mut self, shared: &Shared, now: Micros) -> bool {
        let lane = &self.lane.lane;
        let (Some(pool), Some(key)) = (lane.pool(), lane.pin_key(self.id.client())) else {
            return false;
        };
        let entry = FlowEntry {
            key,
            kind: pool.key_kind(Protocol::Udp),
            endpoint: self.endpoint.address,
            quiet: self.flow.quiet(now),
            pin_serial: self.pin_serial,
        };
        let is_stale = stale::is_stale(&entry, pool, &shared.pins.load(), shared.holder());
        if is_stale {
            self.flow.on(Event::Removed, now);
        }
        is_stale
    }
}
