//! Pins for flows that another node's table would send to a different endpoint.
//!
//! A flow is evaluated when it opens, when its listener changes, and once more if it was redispatched and outlives a
//! single request. If the pool's only table chose the endpoint, only a conflicting pin of another node makes a pin
//! necessary.

use guideway_plan::pin::PinKey;
use guideway_plan::plan::Why;

use crate::core::desired_pins::{Move, PROVEN, is_proven};
use crate::core::flow::State;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::udp::record::{Pin, Record};

impl Record {
    /// Requests a pin for a new flow if it needs one. Returns a new timer deadline if the decision is deferred.
    pub(super) fn pin_opened(&mut self, shared: &Shared, now: Micros) -> Option<Micros> {
        let why = self.attempt.why;
        let pin = self.pin_needed(Some(why), shared)?;
        if why == Why::Redispatch || (why == Why::Standby && self.attempt.number > 1) {
            self.pin = Pin::Later;
            return Some(self.next_deadline(now));
        }
        self.pin = Pin::Needed;
        self.move_pin(pin, [false, true], shared);
        None
    }

    /// Re-evaluates the pin under the flow's current listener state. `before` is the pin that it held until now.
    pub(super) fn refresh_pin(&mut self, before: Option<PinKey>, shared: &Shared) {
        let after = self.pin_needed(None, shared);
        self.pin = if after.is_some() { Pin::Needed } else { Pin::None };
        if before != after {
            if let Some(pin) = after {
                self.move_pin(pin, [false, true], shared);
            }
            if let Some(pin) = before {
                self.move_pin(pin, [true, false], shared);
            }
        }
    }

    /// Makes the deferred decision for a redispatched flow once it has lived long enough.
    pub(super) fn pin_if_proven(&mut self, shared: &Shared, now: Micros) {
        if self.pin == Pin::Later && is_proven(self.opened, self.flow.touched(), now) {
            self.refresh_pin(None, shared);
        }
    }

    pub(super) fn unpin(&self, shared: &Shared) {
        if let Some(pin) = self.pinned() {
            self.move_pin(pin, [true, false], shared);
        }
    }

    fn move_pin(&self, key: PinKey, [from, to]: [bool; 2], shared: &Shared) {
        shared.update_pin(Move {
            key,
            from: from.then_some(self.endpoint.address),
            to: to.then_some(self.endpoint.address),
        });
    }

    /// The pin that the flow currently holds.
    pub(super) fn pinned(&self) -> Option<PinKey> {
        match self.pin {
            Pin::Needed => self.listener_state.base.pin_key(self.id.client()),
            Pin::None | Pin::Later => None,
        }
    }

    /// The next timer deadline: the idle timeout, or an earlier deferred pin decision or poll of its handover.
    pub(super) fn next_deadline(&self, now: Micros) -> Micros {
        let idle = self.flow.deadline();
        let proven = self.opened.after(PROVEN);
        match self.pin {
            Pin::Later if now < proven => idle.min(proven),
            Pin::Later | Pin::None | Pin::Needed => {
                idle.min(self.handover().and_then(|handover| handover.due).unwrap_or(idle))
            }
        }
    }

    /// Flows that have lost their endpoint, per-datagram flows and QUIC flows are never pinned.
    fn pin_needed(&self, why: Option<Why>, shared: &Shared) -> Option<PinKey> {
        if self.flow.state() == State::Removed || self.id.is_split() || self.quic.is_some() {
            return None;
        }
        let listener_state = &self.listener_state.base;
        listener_state.pin_needed(self.id.client(), self.endpoint.address, why, shared)
    }
}
