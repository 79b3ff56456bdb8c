//! Connects through io_uring, with the client's first bytes linked to the connect.
//!
//! The connect has the endpoint side's user data, and the linked send has the client side's. On completion the session
//! leaves the ring and becomes a candidate again.

use rustix::io::Errno;

use crate::core::session::{Event, Side, State};
use crate::core::slab::Key;
use crate::io::sockets;
use crate::io::token::Token;
use crate::io::uring::{Completion, Ring};
use crate::tcp::interest::Interest;
use crate::tcp::record::{Pending, Ready, Record};
use crate::tcp::transfer::{Pulled, pull};
use crate::tcp::uring::RingRelay;

impl RingRelay<'_> {
    /// Connects the socket of an attempt: in the ring, or by a system call if that has no room.
    pub(super) fn dial(&mut self, key: Key) -> Option<Event> {
        if self.hear_first(key)? == Pulled::Lost {
            return Some(Event::Reset { side: Side::Client });
        }
        let record = self.sessions.records.get_mut(key)?;
        let is_plain = record.may_send_with_connect();
        let (port, address) = (record.endpoint.as_mut()?, record.account.endpoint.as_ref()?.target());
        let first: &[u8] = match &record.flights[Side::Client.index()] {
            Pending::Kept(kept) if is_plain && kept.bytes.len() <= Ring::FIRST_BYTES => &kept.bytes,
            _ => &[],
        };
        port.before_send(first.len(), true);
        let [sent, word] = Side::BOTH.map(|side| Token::Session(key, side).encode());
        if let Ok(connecting) = self.ring.connect(&port.socket, (address, word), (first, sent)) {
            self.sessions.streams.enter(record, [false, true]).connecting = Some(connecting);
            self.sessions.timers.time_stay(&mut self.sessions.records, key);
            return None;
        }
        self.sessions.shared.metrics.ring_connects_declined.increment(1);
        let dialed = sockets::connect(&port.socket, address);
        self.sessions.watch(key, Interest::Arrivals);
        self.sessions.dial_failed(key, dialed.err()?)
    }

    /// Buffers the client's first bytes, unless some are pending. They are counted after the connect.
    fn hear_first(&mut self, key: Key) -> Option<Pulled> {
        let record = self.sessions.records.get_mut(key)?;
        let is_plain = record.may_send_with_connect();
        let flight = &mut record.flights[Side::Client.index()];
        if !matches!(flight, Pending::Empty) || !is_plain {
            return Some(Pulled::Nothing);
        }
        let scratch = &mut self.sessions.transfer.scratch[..Ring::FIRST_BYTES];
        let pulled = pull(&mut record.client, scratch);
        if let Pulled::Bytes(bytes) = pulled {
            self.sessions.shared.buffers.take(bytes);
            *flight = Pending::keep(Box::from(&scratch[..bytes]));
        }
        Some(pulled)
    }

    /// The connect has completed, or the send that was linked to it.
    pub(super) fn dialed_in_ring(&mut self, key: Key, completion: Completion) {
        let departure = self
            .sessions
            .streams
            .leave(&mut self.sessions.records, key)
            .unwrap_or_default();
        match completion.result {
            // The connect continues in the kernel.
            Err(Errno::CANCELED | Errno::INPROGRESS | Errno::ALREADY | Errno::AGAIN) => {
                self.sessions.watch(key, Interest::Arrivals)
            }
            result => {
                self.sessions.streams.enlist(&mut self.sessions.records, key);
                let event = self.conclude(key, result);
                self.sessions.after_dial(key, event);
            }
        }
        self.sessions.tell_if(key, departure.then);
    }

    /// Handles the result of a connect, which on success is the number of linked bytes sent.
    fn conclude(&mut self, key: Key, result: Result<u32, Errno>) -> Option<Event> {
        let record = self.sessions.records.get_mut(key)?;
        let port = record.endpoint.as_mut()?;
        port.ready.set(Ready::WRITABLE);
        match (result, &mut record.flights[Side::Client.index()]) {
            (Ok(sent), Pending::Kept(kept)) => kept.sent = sent as usize,
            (Ok(_), _) => record.client.ready.set(Ready::READABLE),
            (Err(errno), _) => return self.sessions.dial_met(key, errno),
        }
        self.sessions.reached(key)
    }
}

impl Record {
    /// Whether the client's first bytes may be linked to the connect: no PROXY header and no TLS handshake goes before
    /// them.
    fn may_send_with_connect(&self) -> bool {
        self.terms.proxy.is_none() && self.endpoint_tls().is_none()
    }

    /// Whether a candidate's endpoint socket still has to be connected.
    pub(super) fn is_to_be_dialed(&self) -> bool {
        let is_new = self.endpoint.as_ref().is_some_and(|port| port.watched == Interest::Not);
        // A TLS handshake with the endpoint also runs in that state, on a socket that is connected.
        is_new && self.machine.state() == State::Dialing && !self.is_sealed(Side::Endpoint)
    }
}
