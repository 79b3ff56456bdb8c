//! Retires [stale](crate::core::stale) flow entries. An entry is checked when its client is back after a silence and
//! when its listener changes. Pinned entries are also swept after a conflict between pins, so that they release theirs.

use std::sync::atomic::Ordering;

use guideway_plan::node::Protocol;

use crate::core::flow::Event;
use crate::core::stale::{self, FlowEntry, QUIET};
use crate::core::time::Micros;
use crate::state::Shared;
use crate::udp::record::{Pin, Record};
use crate::udp::state::UdpState;

/// Slots swept in one round.
const SWEEP: u32 = 256;

/// The sweep of one worker.
#[derive(Debug, Default)]
pub(super) struct StaleSweep {
    /// The count of conflicts when it was last scheduled.
    conflicts: u64,
    /// When the sweep continues, and at which slot.
    next: Option<(Micros, u32)>,
}

impl StaleSweep {
    /// Continues the sweep, or schedules one. It starts when every entry that was last used before the conflict is
    /// quiet.
    pub(super) fn advance(&mut self, state: &mut UdpState) {
        let now = state.clock.now();
        if let Some((_, start)) = self.next.filter(|(due, _)| *due <= now) {
            let slots = state.records.slots();
            let end = slots.min(start.saturating_add(SWEEP));
            for index in start..end {
                let record = state.records.key(index).and_then(|key| state.records.get_mut(key));
                if let Some(record) = record.filter(|record| record.pin == Pin::Needed) {
                    record.retire_and_unpin_if_stale(&state.shared, now);
                }
            }
            self.next = (end < slots).then_some((now, end));
        }
        let conflicts = state.shared.pin_conflicts.load(Ordering::Acquire);
        if self.next.is_none() && self.conflicts != conflicts {
            *self = StaleSweep {
                conflicts,
                next: Some((now.after(QUIET), 0)),
            };
        }
    }

    pub(super) fn deadline(&self) -> Option<Micros> {
        self.next.map(|(due, _)| due)
    }
}

impl Record {
    /// Retires an entry if it is stale, and releases its pin.
    pub(super) fn retire_and_unpin_if_stale(&mut self, shared: &Shared, now: Micros) {
        let pinned = self.pinned();
        if self.retire_if_stale(shared, now) {
            self.refresh_pin(pinned, shared);
        }
    }

    /// Marks a stale flow for reselection on its next datagram; returns whether it is stale. The caller updates the
    /// pin.
    pub(super) fn retire_if_stale(&mut self, shared: &Shared, now: Micros) -> bool {
        let listener_state = &self.listener_state.base;
        let (Some(pool), Some(key)) = (listener_state.pool(), listener_state.pin_key(self.id.client())) else {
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
