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
use crate::tcp::transfer::{RecvResult, recv};
use crate::tcp::uring::RingRelay;

impl RingRelay<'_> {
    /// Connects the socket of an attempt: in the ring, or by a system call if that has no room.
    pub(super) fn dial(&mut self, key: Key) -> Option<Event> {
        if self.read_first_bytes(key)? == RecvResult::Lost {
            return Some(Event::Reset { side: Side::Client });
        }
        let record = self.sessions.records.get_mut(key)?;
        let is_plain = record.may_send_with_connect();
        let (port, address) = (record.endpoint.as_mut()?, record.stats.endpoint.as_ref()?.target());
        let first: &[u8] = match &record.pending[Side::Client.index()] {
            Pending::Buffered(buffered) if is_plain && buffered.bytes.len() <= Ring::FIRST_BYTES => &buffered.bytes,
            _ => &[],
        };
        port.before_send(first.len(), true);
        let [sent, user_data] = Side::BOTH.map(|side| Token::Session(key, side).encode());
        if let Ok(connecting) = self.ring.connect(&port.socket, (address, user_data), (first, sent)) {
            self.sessions.streams.enter(record, [false, true]).connecting = Some(connecting);
            self.sessions.timers.arm_demotion(&mut self.sessions.records, key);
            return None;
        }
        self.sessions.shared.metrics.ring_connects_declined.increment(1);
        let dialed = sockets::connect(&port.socket, address);
        self.sessions.watch(key, Interest::Read);
        self.sessions.dial_failed(key, dialed.err()?)
    }

    /// Buffers the client's first bytes, unless some are pending. They are counted after the connect.
    fn read_first_bytes(&mut self, key: Key) -> Option<RecvResult> {
        let record = self.sessions.records.get_mut(key)?;
        let is_plain = record.may_send_with_connect();
        let pending = &mut record.pending[Side::Client.index()];
        if !matches!(pending, Pending::Empty) || !is_plain {
            return Some(RecvResult::Nothing);
        }
        let scratch = &mut self.sessions.transfer.scratch[..Ring::FIRST_BYTES];
        let result = recv(&mut record.client, scratch);
        if let RecvResult::Bytes(bytes) = result {
            self.sessions.shared.take_buffer(&record.stats.listener, bytes);
            *pending = Pending::keep(Box::from(&scratch[..bytes]));
        }
        Some(result)
    }

    /// The connect has completed, or the send that was linked to it.
    pub(super) fn dialed_in_ring(&mut self, key: Key, completion: Completion) {
        let demotion = self
            .sessions
            .streams
            .leave(&mut self.sessions.records, key)
            .unwrap_or_default();
        match completion.result {
            // The connect continues in the kernel.
            Err(Errno::CANCELED | Errno::INPROGRESS | Errno::ALREADY | Errno::AGAIN) => {
                self.sessions.watch(key, Interest::Read)
            }
            result => {
                self.sessions.streams.add_candidate(&mut self.sessions.records, key);
                let event = self.finish_connect(key, result);
                self.sessions.after_dial(key, event);
            }
        }
        self.sessions.handle_event_if_any(key, demotion.then);
    }

    /// Handles the result of a connect, which on success is the number of linked bytes sent.
    fn finish_connect(&mut self, key: Key, result: Result<u32, Errno>) -> Option<Event> {
        let record = self.sessions.records.get_mut(key)?;
        let port = record.endpoint.as_mut()?;
        port.ready.set(Ready::WRITABLE);
        match (result, &mut record.pending[Side::Client.index()]) {
            (Ok(sent), Pending::Buffered(buffered)) => buffered.sent = sent as usize,
            (Ok(_), _) => record.client.ready.set(Ready::READABLE),
            (Err(errno), _) => return self.sessions.on_connect_error(key, errno),
        }
        self.sessions.on_tcp_connected(key)
    }
}

impl Record {
    /// Whether the client's first bytes may be linked to the connect: no PROXY header and no TLS handshake goes before
    /// them.
    fn may_send_with_connect(&self) -> bool {
        self.session_settings.proxy.is_none() && self.endpoint_tls().is_none()
    }

    /// Whether a candidate's endpoint socket still has to be connected.
    pub(super) fn needs_connect(&self) -> bool {
        let is_new = self
            .endpoint
            .as_ref()
            .is_some_and(|port| port.watched == Interest::None);
        // A TLS handshake with the endpoint also runs in that state, on a socket that is connected.
        is_new && self.machine.state() == State::Dialing && !self.terminates_tls(Side::Endpoint)
    }
}
