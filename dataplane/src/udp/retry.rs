//! Retries unanswered datagrams at the next endpoint after an ICMP error.
//!
//! Datagrams that an endpoint refuses before it has answered any go to the next endpoint along the table, as a connection does
//! that is refused. Their client notices nothing.

use super::{Arrival, Flows};
use crate::core::drops::DropReason;
use crate::core::flow::State;
use crate::core::flow_id::FlowId;
use crate::core::retry_buffer::Last;
use crate::core::slab::Key;
use crate::io::uring::reactor::Reactor;
use crate::udp::record::Record;

/// Datagrams of a flow at most that are kept for this: a resolver asks for two kinds of address at once.
const KEPT: u64 = 4;

/// What an endpoint has refused.
#[derive(Debug)]
pub(super) struct Returned {
    door: Key,
    id: FlowId,
    last: Last,
}

impl Record {
    /// Whether a datagram that its endpoint refuses now is sent to another one.
    pub(super) fn retries_refused(&self) -> bool {
        self.flow.is_unanswered() && self.flow.datagrams()[0] <= KEPT
    }

    /// What is to go elsewhere now, said once.
    pub(super) fn returned(&mut self) -> Option<Returned> {
        if self.flow.state() != State::Silent || !self.flow.is_unanswered() {
            return None;
        }
        let last = std::mem::take(&mut self.kept);
        (last != Last::default()).then_some(Returned {
            door: self.door,
            id: self.id,
            last,
        })
    }
}

impl Flows {
    /// Keeps what is gathered for a flow and about to be sent, if it may have to be sent elsewhere. The bytes lie in `handed`,
    /// or else where what doors receive does.
    pub(super) fn keep(&mut self, ring: &mut Option<Reactor>, flow: Key, handed: Option<&[u8]>) {
        let Some(record) = self.records.get_mut(flow) else {
            return;
        };
        if !record.flow.is_unanswered() {
            // What is kept of it is asked for no more: not even a write is spent on the many datagrams of such flows.
            return;
        }
        if record.flow.datagrams()[0] > KEPT {
            // Its endpoint takes what comes, and need not answer.
            record.kept = Last::default();
            return;
        }
        let bytes = handed.unwrap_or_else(|| match ring.as_ref() {
            Some(reactor) => reactor.ring.bytes(),
            None => self.intake.bytes(),
        });
        for place in &self.gathered {
            record.kept = self
                .unanswered
                .keep(&bytes[place.clone()], record.kept, self.clock.now());
        }
        // One before it has been refused since it came in: this one will be, too.
        self.returned.extend(record.returned());
    }

    /// Sends to the next endpoints what was refused in this round.
    pub(super) fn send_elsewhere(&mut self, ring: &mut Option<Reactor>) {
        for returned in std::mem::take(&mut self.returned) {
            let kept = self.unanswered.of(returned.last, self.clock.now());
            if let Some(door) = self.doors.get(returned.door).filter(|_| kept.is_empty()) {
                // A refusal is of one datagram, which was written over.
                self.ledger.dropped(&door.lane, DropReason::Refused, 1);
            }
            for datagram in kept {
                self.take_in(
                    ring,
                    Arrival {
                        door: returned.door,
                        id: returned.id,
                        place: 0..datagram.len(),
                        segment: None,
                        handed: true,
                        returned: true,
                        guard: None,
                    },
                );
                self.forward(ring, Some(&datagram));
            }
        }
    }
}
