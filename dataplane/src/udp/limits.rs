//! Applies a listener's rate and amplification limits to UDP flows.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use guideway_plan::trace::Step;

use super::Arrival;
use crate::admission::flow::FlowGuard;
use crate::core::close_reason::CloseReason;
use crate::core::drops::DropReason;
use crate::core::session::Side;
use crate::core::time::Micros;
use crate::io::send_batch;
use crate::state::Shared;
use crate::telemetry::ejections::flows::FlowOutcome;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::Record;
use crate::udp::state::UdpState;
use crate::udp::stats::UdpStats;

impl UdpListenerState {
    /// Checks the Bans and the source ACL for a new flow. This runs before any shared state is changed, because denied
    /// traffic is unbounded.
    pub(super) fn serves(&self, arrival: &Arrival, state: &mut UdpState) -> bool {
        let (client, shared) = (arrival.id.client(), &state.shared);
        let reason = if shared.is_banned(&self.base.counters.names.listener, client) {
            CloseReason::Banned
        } else if self.base.guard(shared).is_some_and(|guard| !guard.serves(client.ip())) {
            CloseReason::AclDenied
        } else {
            return true;
        };
        let datagrams = arrival.datagrams() as usize;
        state
            .stats
            .dropped_in(self, arrival.id, DropReason::refused(reason), datagrams);
        state.stats.rejected(self, arrival.id, arrival.server_name(), reason);
        false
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
        let permit = self.base.admit(client, None, &state.shared, state.clock.now())?;
        let Some(guard) = self.base.guard(&state.shared) else {
            return Ok(None);
        };
        let Some(mut guard) = FlowGuard::of(guard.flows(), permit) else {
            return Ok(None);
        };
        if truncate_to_rate(&mut guard, arrival, self, &mut state.stats, state.clock.now()) {
            Ok(Some(guard))
        } else {
            Err(CloseReason::RateLimited)
        }
    }
}

impl Record {
    /// Switches to the listener's current state and limits. Returns `false`, and changes nothing, if the ACL now denies
    /// the client.
    pub(super) fn update_listener(
        &mut self,
        listener_state: &Rc<UdpListenerState>,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> bool {
        let client = self.id.client().ip();
        match (
            self.listener_state.base.guard(shared),
            listener_state.base.guard(shared),
        ) {
            (Some(before), Some(guard)) if Rc::ptr_eq(before, guard) => {}
            (_, Some(guard)) if !guard.serves(client) => return false,
            (_, Some(guard)) => self.guard = FlowGuard::renewed(self.guard.take(), guard, client, shared, now),
            (_, None) => self.guard = None,
        }
        self.pass_retry_buffer_to(listener_state);
        self.listener_state = Rc::clone(listener_state);
        true
    }

    /// Truncates an arrival to the rate limit; returns `false` if nothing is left.
    pub(super) fn apply_rate_limit(&mut self, arrival: &mut Arrival, stats: &mut UdpStats, now: Micros) -> bool {
        match &mut self.guard {
            Some(guard) => {
                truncate_to_rate(guard, arrival, &self.listener_state, stats, now) || {
                    stats.dropped_in(
                        &self.listener_state,
                        self.id,
                        DropReason::RateLimited,
                        arrival.datagrams() as usize,
                    );
                    false
                }
            }
            None => true,
        }
    }

    /// Truncates a reply to the amplification limit; `None` if nothing is left.
    pub(super) fn limit_reply(
        &mut self,
        range: Range<usize>,
        segment: Option<u16>,
        stats: &mut UdpStats,
    ) -> Option<Range<usize>> {
        let Some(guard) = &mut self.guard else {
            return Some(range);
        };
        let passed = guard.answer(&range, segment);
        let allowed = passed
            .as_ref()
            .map_or(0, |passed| send_batch::count(passed.len(), segment));
        let lost = send_batch::count(range.len(), segment) - allowed;
        if lost > 0 {
            stats.dropped_in(&self.listener_state, self.id, DropReason::Amplification, lost);
        }
        passed
    }

    /// Counts replies from the endpoint.
    pub(super) fn count_replies(&mut self, datagrams: u32, bytes: usize, stats: &mut UdpStats) {
        let [_, replies] = self.flow.datagrams();
        if datagrams > 0 {
            stats.report_outcome(&self.endpoint, FlowOutcome::Replied);
        }
        if replies == u64::from(datagrams) && datagrams > 0 {
            stats.report_outcome(&self.endpoint, FlowOutcome::Succeeded);
            stats.first_reply(self);
        }
        stats.trace_datagrams(self, Side::Endpoint, (datagrams, bytes), || {
            match replies == u64::from(datagrams) {
                true => Step::Established,
                false => Step::Forwarded,
            }
        });
        self.count_bytes(Side::Endpoint, bytes, stats.now());
        stats.relayed_at(&self.endpoint, Side::Endpoint, bytes);
        stats.received(&self.listener_state, Side::Endpoint, datagrams, bytes);
    }
}

/// Truncates an arrival to the rate limit and counts the excess. If nothing is left, the caller counts the drop.
fn truncate_to_rate(
    guard: &mut FlowGuard,
    arrival: &mut Arrival,
    listener_state: &UdpListenerState,
    stats: &mut UdpStats,
    now: Micros,
) -> bool {
    let before = arrival.datagrams();
    let Some(range) = guard.take(&arrival.range, arrival.segment, now) else {
        return false;
    };
    arrival.range = range;
    let lost = before - arrival.datagrams();
    if lost > 0 {
        stats.dropped_in(listener_state, arrival.id, DropReason::RateLimited, lost as usize);
    }
    true
}
