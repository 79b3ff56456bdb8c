//! Retries unanswered datagrams at the next endpoint after an ICMP error.
//!
//! Datagrams that an endpoint refuses before it has answered any go to the next endpoint along the table, as a
//! connection does that is refused. Their client notices nothing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::{Rc, Weak};

use crate::core::flow::State;
use crate::core::flow_id::FlowId;
use crate::core::retry_buffer::{Last, RetryBuffer};
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::Record;

/// Maximum datagrams saved per flow. Resolvers send A and AAAA queries together.
const MAX_SAVED: u64 = 4;

/// A flow whose saved datagrams must be resent.
#[derive(Debug)]
pub(super) struct Retry {
    pub(super) listener: Key,
    pub(super) id: FlowId,
    last: Last,
    buffer: SharedRetryBuffer,
}

/// The unanswered datagrams of one namespace on one worker, so that a flood displaces no other namespace's. Its listeners own it.
pub(super) type SharedRetryBuffer = Rc<RefCell<RetryBuffer>>;

impl Retry {
    /// The saved datagrams that are still in the buffer.
    pub(super) fn datagrams(&self, now: Micros) -> Vec<Box<[u8]>> {
        self.buffer.borrow().of(self.last, now)
    }
}

impl Record {
    /// Whether a datagram that its endpoint refuses now is sent to another one.
    pub(super) fn retries_refused(&self) -> bool {
        self.flow.is_unanswered() && self.flow.datagrams()[0] <= MAX_SAVED
    }

    /// Keeps the saved datagrams when the flow continues under another state of its listener and route.
    pub(super) fn pass_retry_buffer_to(&self, successor: &UdpListenerState) {
        if let Some(buffer) = self.listener_state.retry_buffer.get() {
            successor.retry_buffer.get_or_init(|| Rc::clone(buffer));
        }
    }

    /// Takes the saved datagrams if the endpoint has refused the flow before any reply.
    fn take_refused(&mut self) -> Option<Retry> {
        if self.flow.state() != State::Silent || !self.flow.is_unanswered() {
            return None;
        }
        let last = std::mem::take(&mut self.saved);
        let buffer = self.listener_state.retry_buffer.get();
        buffer.filter(|_| last != Last::default()).map(|buffer| Retry {
            listener: self.listener,
            id: self.id,
            last,
            buffer: Rc::clone(buffer),
        })
    }
}

/// Copies of unanswered datagrams, and the flows whose copies must be resent.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// By namespace.
    buffers: BTreeMap<String, Weak<RefCell<RetryBuffer>>>,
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
        let listener = &record.listener_state;
        let buffer = (listener.retry_buffer).get_or_init(|| self.buffer(listener.base.counters.names.namespace()));
        for range in datagrams {
            record.saved = buffer.borrow_mut().keep(&bytes[range.clone()], record.saved, now);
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

    fn buffer(&mut self, namespace: &str) -> SharedRetryBuffer {
        self.buffers.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let buffer = SharedRetryBuffer::default();
            self.buffers.retain(|_, buffer| buffer.strong_count() > 0);
            self.buffers.insert(namespace.to_owned(), Rc::downgrade(&buffer));
            buffer
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_only_the_datagrams_of_its_namespace() {
        let (mut retries, now) = (Retries::default(), Micros(0));
        let buffers = ["calm", "busy"].map(|namespace| retries.buffer(namespace));
        let saved = (buffers.each_ref()).map(|buffer| buffer.borrow_mut().keep(b"query", Last::default(), now));
        for _ in 0..1000 {
            retries
                .buffer("busy")
                .borrow_mut()
                .keep(&[0; 1000], Last::default(), now);
        }
        assert_eq!([0, 1].map(|at| buffers[at].borrow().of(saved[at], now).len()), [1, 0]);
        drop(buffers);
        retries.buffer("next");
        assert_eq!(retries.buffers.len(), 1);
    }
}
