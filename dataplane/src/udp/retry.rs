//! Retries unanswered datagrams at the next endpoint after an ICMP error.
//!
//! Datagrams that an endpoint refuses before it has answered any go to the next endpoint along the table, as a
//! connection does that is refused. Their client notices nothing.

use std::ops::Range;

use crate::core::flow::State;
use crate::core::flow_id::FlowId;
use crate::core::retry_buffer::{Last, Unanswered};
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::udp::record::Record;

/// Maximum datagrams saved per flow. Resolvers send A and AAAA queries together.
const MAX_SAVED: u64 = 4;

/// A flow whose saved datagrams must be resent.
#[derive(Debug)]
pub(super) struct Retry {
    pub(super) listener: Key,
    pub(super) id: FlowId,
    last: Last,
}

impl Record {
    /// Whether a datagram that its endpoint refuses now is sent to another one.
    pub(super) fn retries_refused(&self) -> bool {
        self.flow.is_unanswered() && self.flow.datagrams()[0] <= MAX_SAVED
    }

    /// Takes the saved datagrams if the endpoint has refused the flow before any reply.
    fn take_refused(&mut self) -> Option<Retry> {
        if self.flow.state() != State::Silent || !self.flow.is_unanswered() {
            return None;
        }
        let last = std::mem::take(&mut self.saved);
        (last != Last::default()).then_some(Retry {
            listener: self.listener,
            id: self.id,
            last,
        })
    }
}

/// Copies of unanswered datagrams, and the flows whose copies must be resent.
#[derive(Debug, Default)]
pub(super) struct Retries {
    buffer: Unanswered,
    pending: Vec<Retry>,
}

impl Retries {
    /// Copies datagrams that are about to be sent, if they may need a retry.
    pub(super) fn save(&mut self, record: &mut Record, bytes: &[u8], datagrams: &[Range<usize>], now: Micros) {
        if !record.flow.is_unanswered() {
            // An answered flow never retries, so the hot path does not even clear its copies.
            return;
        }
        if record.flow.datagrams()[0] > MAX_SAVED {
            // The endpoint accepts datagrams without replying.
            record.saved = Last::default();
            return;
        }
        for range in datagrams {
            record.saved = self.buffer.keep(&bytes[range.clone()], record.saved, now);
        }
        // If an earlier datagram has just been refused, these will be too.
        self.schedule(record);
    }

    /// Schedules a retry if the flow's endpoint has refused it.
    pub(super) fn schedule(&mut self, record: &mut Record) {
        self.pending.extend(record.take_refused());
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn take_pending(&mut self) -> Vec<Retry> {
        std::mem::take(&mut self.pending)
    }

    /// The saved datagrams of a retry that are still in the buffer.
    pub(super) fn datagrams(&self, retry: &Retry, now: Micros) -> Vec<Box<[u8]>> {
        self.buffer.of(retry.last, now)
    }
}
