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
    /// Whether a listener serves the client of datagrams that belong to no flow here. Asked before anything is shared with
    /// other threads, since what is refused may come in any number.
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

    /// Lets a new flow in, and of its first datagrams what it may bring. One whose endpoint is gone was let in before.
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
    /// Takes the lane that its listener has now, with what that allows; `false`, and nothing else, if its client is served no more.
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

    /// Cuts what the client has sent to what the flow may bring; `false` if that is nothing.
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

    /// What of an answer the client gets, if anything.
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

    /// Counts what was taken from the endpoint.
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

/// Cuts what a client has sent to what passes, and counts what does not, unless that is all.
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
