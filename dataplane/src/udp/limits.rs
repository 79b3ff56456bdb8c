//! Applies a listener's rate and amplification limits to UDP flows.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::Arrival;
use crate::admission::flow::FlowGuard;
use crate::core::close_reason::CloseReason;
use crate::core::drops::DropReason;
use crate::core::ejection::Event;
use crate::core::session::Side;
use crate::core::time::Micros;
use crate::io::send_batch;
use crate::state::Shared;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::Record;
use crate::udp::state::UdpState;
use crate::udp::stats::UdpStats;

impl UdpListenerState {
    /// Checks the source ACL for a new flow. This runs before any shared state is touched, because denied traffic is
    /// unbounded.
    pub(super) fn serves(&self, arrival: &Arrival, state: &mut UdpState) -> bool {
        let client = arrival.id.client().ip();
        let serves = self.lane.guard(&state.shared).is_none_or(|guard| guard.serves(client));
        if !serves {
            let datagrams = arrival.datagrams() as usize;
            state.ledger.dropped(self, DropReason::AclDenied, datagrams);
            state.ledger.rejected(self, arrival.id, CloseReason::AclDenied);
        }
        serves
    }

    /// Admits a new flow and rate-limits its first datagrams. A replacement flow keeps its earlier permit.
    pub(super) fn admit(
        &self,
        arrival: &mut Arrival,
        state: &mut UdpState,
    ) -> Result<Option<Box<FlowGuard>>, CloseReason> {
        if let Some(guard) = arrival.guard.take() {
            return Ok(Some(guard));
        }
        let client = arrival.id.client();
        let pass = self.lane.admit(client, None, &state.shared, state.clock.now())?;
        let Some(guard) = self.lane.guard(&state.shared) else {
            return Ok(None);
        };
        let Some(mut guard) = FlowGuard::of(guard.flows(), pass) else {
            return Ok(None);
        };
        if hold(&mut guard, arrival, self, &mut state.ledger, state.clock.now()) {
            Ok(Some(guard))
        } else {
            Err(CloseReason::RateLimited)
        }
    }
}

impl Record {
    /// Switches to the listener's current state and limits. Returns `false`, and changes nothing, if the ACL now denies
    /// the client.
    pub(super) fn take_lane(&mut self, lane: &Rc<UdpListenerState>, shared: &Arc<Shared>, now: Micros) -> bool {
        let client = self.id.client().ip();
        match (self.lane.lane.guard(shared), lane.lane.guard(shared)) {
            (Some(before), Some(guard)) if Rc::ptr_eq(before, guard) => {}
            (_, Some(guard)) if !guard.serves(client) => return false,
            (_, Some(guard)) => self.guard = FlowGuard::renewed(self.guard.take(), guard, client, shared, now),
            (_, None) => self.guard = None,
        }
        self.lane = Rc::clone(lane);
        true
    }

    /// Truncates an arrival to the rate limit; returns `false` if nothing is left.
    pub(super) fn holds(&mut self, arrival: &mut Arrival, ledger: &mut UdpStats, now: Micros) -> bool {
        match &mut self.guard {
            Some(guard) => {
                hold(guard, arrival, &self.lane, ledger, now) || {
                    ledger.dropped(&self.lane, DropReason::RateLimited, arrival.datagrams() as usize);
                    false
                }
            }
            None => true,
        }
    }

    /// Truncates a reply to the amplification limit; `None` if nothing is left.
    pub(super) fn answers(
        &mut self,
        place: Range<usize>,
        segment: Option<u16>,
        ledger: &mut UdpStats,
    ) -> Option<Range<usize>> {
        let Some(guard) = &mut self.guard else {
            return Some(place);
        };
        let passed = guard.answer(&place, segment);
        let kept = passed
            .as_ref()
            .map_or(0, |passed| send_batch::count(passed.len(), segment));
        let lost = send_batch::count(place.len(), segment) - kept;
        if lost > 0 {
            ledger.dropped(&self.lane, DropReason::Amplification, lost);
        }
        passed
    }

    /// Counts replies from the endpoint.
    pub(super) fn answered(&mut self, datagrams: u32, bytes: usize, ledger: &mut UdpStats) {
        let [_, replies] = self.flow.datagrams();
        if replies == u64::from(datagrams) {
            ledger.met(&self.endpoint, Event::Accepted);
        }
        self.bytes[Side::Endpoint.index()] += bytes as u64;
        ledger.relayed_at(&self.endpoint, Side::Endpoint, bytes);
        ledger.taken(&self.lane, Side::Endpoint, datagrams, bytes);
    }
}

/// Truncates an arrival to the rate limit and counts the excess. If nothing is left, the caller counts the drop.
fn hold(
    guard: &mut FlowGuard,
    arrival: &mut Arrival,
    lane: &UdpListenerState,
    ledger: &mut UdpStats,
    now: Micros,
) -> bool {
    let before = arrival.datagrams();
    let Some(place) = guard.take(&arrival.place, arrival.segment, now) else {
        return false;
    };
    arrival.place = place;
    let lost = before - arrival.datagrams();
    if lost > 0 {
        ledger.dropped(lane, DropReason::RateLimited, lost as usize);
    }
    true
}
