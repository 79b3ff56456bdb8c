//! Per-datagram balancing: a sender has one flow for each endpoint, and its datagrams take them in turn.
//!
//! These are ordinary flows whose ids also name an entry of the pool. So they have their own sockets, PROXY headers,
//! limits and drains, and the lookup of other flows does not change. A flow that is refused is not redispatched, since
//! it would never return: its endpoint is suspended for a while instead.

use std::rc::Rc;

use super::Chosen;
use crate::core::close_reason::CloseReason;
use crate::core::drops::DropReason;
use crate::core::flow::{Event, State};
use crate::core::selection::{Attempt, ConnectFailure};
use crate::core::slab::Key;
use crate::io::send_batch;
use crate::io::uring::reactor::Reactor;
use crate::listener::Selection;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::{Arrival, Flows};

impl Flows {
    /// Queues each datagram of an arrival for the flow of the next endpoint.
    #[inline(never)]
    pub(super) fn split(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        listener_state: &Rc<UdpListenerState>,
    ) {
        for range in send_batch::datagrams(arrival.range.clone(), arrival.segment) {
            let mut single = arrival.part(arrival.id, range);
            if let Some(flow) = self.next_flow(ring, &mut single, listener_state) {
                self.sender.queue(flow, single.range, None);
            }
        }
    }

    /// The flow for one datagram, found or opened. The loop ends, since each further round has reset a refused flow.
    fn next_flow(
        &mut self,
        ring: &mut Option<Reactor>,
        single: &mut Arrival,
        listener_state: &Rc<UdpListenerState>,
    ) -> Option<Key> {
        loop {
            let attempt = match listener_state
                .base
                .choose_for_datagram(&self.state.shared, self.state.clock.now())
            {
                Ok(attempt) => attempt,
                Err(reason) => {
                    self.state
                        .stats
                        .dropped_in(listener_state, single.id, DropReason::refused(reason), 1);
                    return None;
                }
            };
            single.id = single.id.split(attempt.entry);
            let hash = single.id.hash(self.state.shared.udp.seed);
            if let Some(key) = self.state.records.find(single.id, hash) {
                if self.check_split(ring, key, attempt, listener_state) {
                    return self.find_or_open(ring, single);
                }
                if self.listing().has(key) {
                    continue;
                }
            }
            let first = Selection::new(attempt);
            let key = self.open_or_migrate(ring, single, hash, Some(Chosen { hash, first }))?;
            if self.state.records.get(key)?.attempt.entry != attempt.entry {
                // This node could not even connect a socket to the endpoint.
                listener_state.base.suspend(attempt.entry, self.state.clock.now());
            }
            return Some(key);
        }
    }

    /// Whether a flow can carry a datagram to the endpoint of `attempt`. One that leads elsewhere, because the pool has
    /// changed, is closed. If its endpoint has refused a datagram, that is suspended, and the flow is ready for the
    /// next try.
    fn check_split(
        &mut self,
        ring: &mut Option<Reactor>,
        key: Key,
        attempt: Attempt,
        listener_state: &UdpListenerState,
    ) -> bool {
        let now = self.state.clock.now();
        let Some(record) = self.state.records.get_mut(key) else {
            return false;
        };
        let endpoint = listener_state.base.pool().and_then(|pool| pool.address(attempt.entry));
        if endpoint != Some(record.endpoint.address) || record.flow.state() == State::Removed {
            self.close(ring, key, CloseReason::EndpointGone);
            return false;
        }
        if record.flow.state() != State::Silent {
            return true;
        }
        record.flow.on(Event::Kept, now);
        // The PROXY header was lost with the first datagram.
        record.prepare_proxy_header(&self.state.shared, self.state.worker_index, key);
        listener_state.base.suspend(attempt.entry, now);
        if let Some(suspect) = listener_state.base.suspect(attempt, ConnectFailure::Refused) {
            self.state
                .shared
                .suspect(listener_state.base.counters.names.namespace(), suspect);
        }
        false
    }
}
